//! The key layout of the state store, ordered so that each query is a single range scan.
//!
//! A key is `[group][tenant] 0 [family][parts…]`, where the family identifies the table. Strings end with a zero byte,
//! which no name can contain, and numbers are big-endian. Global rows use the empty tenant, so each tenant's rows form
//! one range that can be deleted at once.

use std::borrow::Borrow;

use portcullis_model::{
    EventPlace, GrantId, GroupId, LockId, NodeId, Object, Relationship, Revision, RoleId, Subject, TenantId, Timestamp,
    WebhookId,
};

use portcullis_machine::IdempotencyRecordKey;

/// The table that a row belongs to. This is a key prefix, not a RocksDB column family. The numbers are stored on disk
/// and must never be reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Table {
    /// This replica's position and local metadata. These are the only rows that differ between nodes.
    Meta = 0x01,
    /// Tenants by id.
    Tenant = 0x02,
    /// Retired node IDs, which cannot be reused.
    RetiredNode = 0x03,
    /// Change records by revision.
    Change = 0x04,
    /// Replicated single values, for the cluster or for a tenant.
    Cluster = 0x05,
    /// Scheduled grants, by start time.
    StartDue = 0x06,
    /// Live grants that expire, by end time.
    EndDue = 0x07,
    /// The IDs of admitted nodes.
    AdmittedNode = 0x08,
    /// Relationships that expire, by expiry time.
    TupleDue = 0x09,
    /// Not-before times, which invalidate earlier credentials, by caller.
    NotBefore = 0x0a,
    /// Pending access requests, by expiry time.
    RequestDue = 0x0f,
    /// Locks that expire, by end time.
    LockDue = 0x0b,
    /// Audit log leaves, by index.
    Leaf = 0x0c,
    /// Hashes of complete subtrees of the audit log, by position.
    TreeHash = 0x0d,
    /// Open access reviews, by due time.
    AccessReviewDue = 0x0e,
    /// Roles by id.
    Role = 0x10,
    /// The roles that inherit a role.
    RoleHeir = 0x11,
    /// Grants by id.
    Grant = 0x20,
    /// Live grants by subject.
    GrantBySubject = 0x21,
    /// Live grants by scope.
    GrantByScope = 0x22,
    /// Live grants by role.
    GrantByRole = 0x23,
    /// Locks by id.
    Lock = 0x24,
    /// Risk scores by subject.
    Risk = 0x25,
    /// Relationships by resource.
    Tuple = 0x30,
    /// Relationships by subject.
    TupleBySubject = 0x31,
    /// The schema of a tenant: one row.
    Schema = 0x32,
    /// Idempotency records by caller and key.
    Remembered = 0x40,
    /// Idempotency records by revision.
    RememberedByAge = 0x41,
    /// A tenant's running totals.
    Totals = 0x42,
    /// A tenant's quotas: one row.
    Quotas = 0x43,
    /// Earlier versions of rows, as [created, deleted).
    History = 0x50,
    /// Entitlements by id.
    Entitlement = 0x60,
    /// Entitlements by the subjects that may request them.
    EntitlementByWho = 0x61,
    /// Access requests by ID.
    AccessRequest = 0x62,
    /// Access requests that await approval, or review of their emergency use.
    OpenRequest = 0x63,
    /// Emergency access that awaits review of its use, by holder.
    UseToJudge = 0x64,
    /// Grant constraints other than the time window, by grant.
    Terms = 0x65,
    /// Live grants by entitlement, session and tag.
    GrantByGroup = 0x66,
    /// End times of grants from an entitlement, by holder, latest first.
    LastHeld = 0x67,
    /// Separations of duty by id.
    Separation = 0x68,
    /// Roles that apply only when granted through an access request, by ID.
    ElevatedOnly = 0x69,
    /// External subjects.
    External = 0x6a,
    /// External subjects by sponsor.
    ExternalBySponsor = 0x6b,
    /// Access reviews by id.
    AccessReview = 0x6c,
    /// Open access reviews.
    OpenAccessReview = 0x6d,
    /// The grants that access reviews cover, by review.
    ReviewedGrant = 0x6e,
    /// Access requests by requester or beneficiary, by reviewer, and by entitlement.
    RequestList = 0x6f,
    /// Webhooks by id.
    Webhook = 0x70,
    /// Webhook delivery progress, by webhook ID.
    WebhookProgress = 0x71,
    /// Dead-lettered webhook events, by webhook and event position.
    DeadLetter = 0x72,
    /// The salts of the audit log's name commitments, by name.
    Salt = 0x80,
    /// The real names for the audit log's pseudonyms.
    Named = 0x81,
    /// The reasons that audit log leaves commit to, by leaf.
    LeafReason = 0x82,
    /// The last witnessed head of each external audit log, by log name.
    WitnessedHead = 0x7a,
}

/// The initial capacity of a key, which few keys exceed.
const USUAL_BYTES: usize = 128;
const GROUP_BYTES: usize = 4;
const REVISION_BYTES: usize = 8;
/// The length of the suffix of a history key that holds the version's revision range.
pub(super) const LIFETIME_BYTES: usize = 2 * REVISION_BYTES;

const ALL: [Table; 54] = [
    Table::Meta,
    Table::Tenant,
    Table::RetiredNode,
    Table::Change,
    Table::Cluster,
    Table::StartDue,
    Table::EndDue,
    Table::AdmittedNode,
    Table::TupleDue,
    Table::NotBefore,
    Table::LockDue,
    Table::Role,
    Table::RoleHeir,
    Table::Grant,
    Table::GrantBySubject,
    Table::GrantByScope,
    Table::GrantByRole,
    Table::Lock,
    Table::Tuple,
    Table::TupleBySubject,
    Table::Schema,
    Table::Remembered,
    Table::RememberedByAge,
    Table::Totals,
    Table::Quotas,
    Table::History,
    Table::RequestDue,
    Table::Entitlement,
    Table::EntitlementByWho,
    Table::AccessRequest,
    Table::OpenRequest,
    Table::UseToJudge,
    Table::Terms,
    Table::GrantByGroup,
    Table::LastHeld,
    Table::Separation,
    Table::ElevatedOnly,
    Table::External,
    Table::ExternalBySponsor,
    Table::AccessReviewDue,
    Table::AccessReview,
    Table::OpenAccessReview,
    Table::ReviewedGrant,
    Table::Webhook,
    Table::WebhookProgress,
    Table::DeadLetter,
    Table::RequestList,
    Table::Leaf,
    Table::TreeHash,
    Table::Salt,
    Table::Named,
    Table::LeafReason,
    Table::WitnessedHead,
    Table::Risk,
];

impl Table {
    /// Whether this table's rows are included in the state hash. The other tables are derived from hashed ones or are
    /// local to a replica. History is determined by the change records and the history floor.
    pub(super) fn is_hashed(self) -> bool {
        match self {
            Self::Tenant
            | Self::NotBefore
            | Self::RetiredNode
            | Self::AdmittedNode
            | Self::Change
            | Self::Cluster
            | Self::Role
            | Self::Grant
            | Self::Lock
            | Self::Risk
            | Self::Tuple
            | Self::Schema
            | Self::Quotas
            | Self::Remembered
            | Self::Entitlement
            | Self::AccessRequest
            | Self::Terms
            | Self::Separation
            | Self::ElevatedOnly
            | Self::External
            | Self::AccessReview
            | Self::ReviewedGrant
            | Self::Webhook
            | Self::WebhookProgress
            | Self::DeadLetter
            | Self::Leaf
            | Self::Salt
            | Self::LeafReason
            | Self::WitnessedHead => true,
            Self::Meta
            | Self::StartDue
            | Self::EndDue
            | Self::TupleDue
            | Self::LockDue
            | Self::RoleHeir
            | Self::GrantBySubject
            | Self::GrantByScope
            | Self::GrantByRole
            | Self::TupleBySubject
            | Self::RememberedByAge
            | Self::Totals
            | Self::History
            | Self::RequestDue
            | Self::EntitlementByWho
            | Self::OpenRequest
            | Self::AccessReviewDue
            | Self::OpenAccessReview
            | Self::UseToJudge
            | Self::GrantByGroup
            | Self::ExternalBySponsor
            | Self::LastHeld
            | Self::RequestList
            | Self::TreeHash
            | Self::Named => false,
        }
    }

    /// Returns the table of a full key, or `None` if this build does not know it.
    pub(super) fn of(key: &[u8]) -> Option<Self> {
        let tenant_and_rest = key.get(GROUP_BYTES..)?;
        let end = tenant_and_rest.iter().position(|byte| *byte == 0)?;
        let family = tenant_and_rest.get(end + 1)?;
        ALL.into_iter().find(|known| *known as u8 == *family)
    }

    /// Whether this table's rows are always new when written, so there is no old version to look up. Only an erasure
    /// changes them, and it has already read the old version.
    pub(super) fn is_written_once(self) -> bool {
        matches!(self, Self::Change | Self::Leaf | Self::TreeHash | Self::Salt | Self::Named | Self::LeafReason)
    }

    /// Whether earlier versions of rows are kept.
    pub(super) fn keeps_history(self) -> bool {
        matches!(
            self,
            Self::Role
                | Self::Grant
                | Self::Lock
                | Self::Risk
                | Self::Tuple
                | Self::Schema
                | Self::Entitlement
                | Self::AccessRequest
                | Self::Terms
                | Self::Separation
                | Self::ElevatedOnly
                | Self::External
                | Self::AccessReview
                | Self::ReviewedGrant
        )
    }
}

/// A key under construction.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Vec<u8>);

impl Key {
    /// Starts a key in a table of a tenant, or in a global table for `None`.
    pub fn new(group: GroupId, tenant: Option<&TenantId>, family: Table) -> Self {
        let mut bytes = Vec::with_capacity(USUAL_BYTES);
        bytes.extend_from_slice(&group.0.to_be_bytes());
        bytes.extend_from_slice(tenant.map_or("", TenantId::as_str).as_bytes());
        bytes.push(0);
        bytes.push(family as u8);
        Self(bytes)
    }

    /// Returns the prefix of every key of a group.
    pub(super) fn group(group: GroupId) -> Self {
        Self(group.0.to_be_bytes().to_vec())
    }

    /// Returns the prefix of every key of a tenant.
    pub fn tenant(group: GroupId, tenant: &TenantId) -> Self {
        let mut key = Self::new(group, Some(tenant), Table::Meta);
        key.0.pop();
        key
    }

    /// Appends a string and its terminator.
    #[must_use]
    pub fn text(mut self, text: &str) -> Self {
        self.0.extend_from_slice(text.as_bytes());
        self.0.push(0);
        self
    }

    /// Appends `type:id` and a terminator.
    #[must_use]
    pub(super) fn object(self, object: &Object) -> Self {
        self.beginning(object.object_type.as_str()).beginning(":").text(object.key.as_str())
    }

    /// Appends a subject in its text form, and a terminator.
    #[must_use]
    pub(super) fn subject(self, subject: &Subject) -> Self {
        match subject {
            Subject::Object(object) => self.object(object),
            Subject::Userset { object: Object { object_type, key }, relation } => {
                let object = self.beginning(object_type.as_str()).beginning(":").beginning(key.as_str());
                object.beginning("#").text(relation.as_str())
            }
            Subject::Wildcard(object_type) => self.beginning(object_type.as_str()).text(":*"),
        }
    }

    /// Appends a string without a terminator.
    #[must_use]
    pub fn beginning(mut self, text: &str) -> Self {
        self.0.extend_from_slice(text.as_bytes());
        self
    }

    /// Appends a number.
    #[must_use]
    pub fn number(mut self, number: u64) -> Self {
        self.0.extend_from_slice(&number.to_be_bytes());
        self
    }

    /// Appends a timestamp that sorts in ascending order.
    #[must_use]
    pub fn time(self, time: Timestamp) -> Self {
        self.number(time.0.cast_unsigned() ^ (1 << 63))
    }

    /// Appends a timestamp that sorts in descending order.
    #[must_use]
    pub(super) fn last_first(self, time: Timestamp) -> Self {
        self.number(!(time.0.cast_unsigned() ^ (1 << 63)))
    }

    /// Whether this key starts with `beginning`.
    pub(super) fn begins_with(&self, beginning: &Self) -> bool {
        self.0.starts_with(&beginning.0)
    }

    /// Creates a key from stored bytes.
    pub(super) fn read(bytes: &[u8]) -> Self {
        Self(bytes.to_vec())
    }

    /// The key as bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the smallest byte string that is greater than every key with this prefix.
    pub fn end_of_prefix(&self) -> Vec<u8> {
        let mut end = self.0.clone();
        while let Some(last) = end.last_mut() {
            if *last < u8::MAX {
                *last += 1;
                return end;
            }
            end.pop();
        }
        end
    }
}

impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

/// The keys of one group.
#[derive(Clone, Copy, Debug)]
pub struct Keys {
    /// The group.
    pub group: GroupId,
}

impl Keys {
    /// Starts a key in a global table.
    pub fn global(self, family: Table) -> Key {
        Key::new(self.group, None, family)
    }

    /// Starts a key in a tenant's table.
    pub fn of(self, tenant: &TenantId, family: Table) -> Key {
        Key::new(self.group, Some(tenant), family)
    }

    pub(super) fn history_floor(self) -> Key {
        self.global(Table::Cluster).text("history")
    }

    pub(super) fn not_before(self, subject: &Object) -> Key {
        self.global(Table::NotBefore).text(&subject.to_string())
    }

    pub(super) fn rights_reduced(self) -> Key {
        self.global(Table::Cluster).text("rights")
    }

    pub(super) fn holdings_reduced(self, tenant: &TenantId) -> Key {
        self.of(tenant, Table::Cluster).text("holdings")
    }

    pub(super) fn leader_preference(self) -> Key {
        self.global(Table::Cluster).text("leader-preference")
    }

    pub(super) fn time_resets(self) -> Key {
        self.global(Table::Cluster).text("time-resets")
    }

    pub(super) fn signing_keys(self) -> Key {
        self.global(Table::Cluster).text("signing-keys")
    }

    pub(super) fn witnessed_head(self, log: &str) -> Key {
        self.global(Table::WitnessedHead).text(log)
    }

    pub(super) fn tenant(self, tenant: &TenantId) -> Key {
        self.global(Table::Tenant).text(tenant.as_str())
    }

    pub(super) fn retired(self, node: NodeId) -> Key {
        self.global(Table::RetiredNode).number(node.0)
    }

    pub(super) fn admitted(self, node: NodeId) -> Key {
        self.global(Table::AdmittedNode).number(node.0)
    }

    pub(super) fn change(self, revision: Revision) -> Key {
        self.global(Table::Change).number(revision.0)
    }

    /// The key of the number of leaves in the audit log.
    pub(super) fn tree_size(self) -> Key {
        self.global(Table::Cluster).text("tree")
    }

    pub(super) fn leaf(self, index: u64) -> Key {
        self.global(Table::Leaf).number(index)
    }

    pub(super) fn salt_of(self, somebody: &Object) -> Key {
        self.global(Table::Salt).object(somebody)
    }

    /// The key of the row that maps an audit log pseudonym to the real name.
    pub(super) fn named(self, stand_in: &str) -> Key {
        self.global(Table::Named).text(stand_in)
    }

    pub(super) fn leaf_reason(self, index: u64) -> Key {
        self.global(Table::LeafReason).number(index)
    }

    /// The key of the revision at which the last erasure completed. The erased data must not remain on disk.
    pub(super) fn erased(self) -> Key {
        self.global(Table::Cluster).text("erased")
    }

    pub(super) fn tree_hash(self, place: u64) -> Key {
        self.global(Table::TreeHash).number(place)
    }

    pub(super) fn role(self, tenant: &TenantId, role: &RoleId) -> Key {
        self.of(tenant, Table::Role).text(role.as_str())
    }

    pub(super) fn role_heirs(self, tenant: &TenantId, role: &RoleId) -> Key {
        self.of(tenant, Table::RoleHeir).text(role.as_str())
    }

    pub(super) fn grant(self, tenant: &TenantId, grant: &GrantId) -> Key {
        self.of(tenant, Table::Grant).text(grant.as_str())
    }

    pub(super) fn lock(self, tenant: &TenantId, lock: &LockId) -> Key {
        self.of(tenant, Table::Lock).text(lock.as_str())
    }

    pub(super) fn risk(self, tenant: &TenantId, subject: &Object) -> Key {
        self.of(tenant, Table::Risk).object(subject)
    }

    pub(super) fn lock_due(self, at: Timestamp, tenant: &TenantId, lock: &LockId) -> Key {
        self.global(Table::LockDue).time(at).text(tenant.as_str()).text(lock.as_str())
    }

    pub(super) fn grants_by_subject(self, tenant: &TenantId, subject: &Subject) -> Key {
        self.of(tenant, Table::GrantBySubject).subject(subject)
    }

    pub(super) fn grants_by_scope(self, tenant: &TenantId, scope: &Object) -> Key {
        self.of(tenant, Table::GrantByScope).object(scope)
    }

    pub(super) fn grants_by_role(self, tenant: &TenantId, role: &RoleId) -> Key {
        self.of(tenant, Table::GrantByRole).text(role.as_str())
    }

    pub(super) fn tuple(self, tenant: &TenantId, relationship: &Relationship) -> Key {
        let Relationship { resource, relation, subject } = relationship;
        let key = self.of(tenant, Table::Tuple).text(resource.object_type.as_str()).text(resource.key.as_str());
        key.text(relation.as_str()).subject(subject)
    }

    pub(super) fn tuple_by_subject(self, tenant: &TenantId, relationship: &Relationship) -> Key {
        let Relationship { resource, relation, subject } = relationship;
        let key = self.of(tenant, Table::TupleBySubject).subject(subject);
        key.text(relation.as_str()).object(resource)
    }

    pub(super) fn schema(self, tenant: &TenantId) -> Key {
        self.of(tenant, Table::Schema)
    }

    pub(super) fn quotas(self, tenant: &TenantId) -> Key {
        self.of(tenant, Table::Quotas)
    }

    pub(super) fn webhook(self, tenant: &TenantId, webhook: &WebhookId) -> Key {
        self.of(tenant, Table::Webhook).text(webhook.as_str())
    }

    pub(super) fn webhook_progress(self, tenant: &TenantId, webhook: &WebhookId) -> Key {
        self.of(tenant, Table::WebhookProgress).text(webhook.as_str())
    }

    pub(super) fn dead_letters(self, tenant: &TenantId, webhook: &WebhookId) -> Key {
        self.of(tenant, Table::DeadLetter).text(webhook.as_str())
    }

    pub(super) fn dead_letter(self, tenant: &TenantId, webhook: &WebhookId, place: EventPlace) -> Key {
        self.dead_letters(tenant, webhook).number(place.revision.0).number(place.effect.into())
    }

    pub(super) fn tuple_due(self, at: Timestamp, tenant: &TenantId, relationship: &Relationship) -> Key {
        self.global(Table::TupleDue).time(at).text(tenant.as_str()).text(&relationship.to_string())
    }

    pub(super) fn remembered(self, memory: &IdempotencyRecordKey) -> Key {
        let key = self.of(&memory.tenant, Table::Remembered);
        key.text(&memory.caller.to_string()).text(memory.key.as_str())
    }

    pub(super) fn remembered_by_age(self, memory: &IdempotencyRecordKey, revision: Revision) -> Key {
        let key = self.of(&memory.tenant, Table::RememberedByAge).number(revision.0);
        key.text(&memory.caller.to_string()).text(memory.key.as_str())
    }

    /// The history key of the version of a tenant's row `key` that was current from `created` until `deleted`.
    pub(super) fn history(self, tenant: &TenantId, key: &Key, created: Revision, deleted: Revision) -> Key {
        self.history_of(tenant, key).number(created.0).number(deleted.0)
    }

    /// The history key prefix for all earlier versions of a tenant's row, or of all rows with the prefix `key`.
    pub(super) fn history_of(self, tenant: &TenantId, key: &Key) -> Key {
        let mut history = self.of(tenant, Table::History);
        let prefix_bytes = Key::tenant(self.group, tenant).as_bytes().len();
        history.0.extend_from_slice(&key.as_bytes()[prefix_bytes..]);
        history
    }

    pub(super) fn due(self, family: Table, at: Timestamp, tenant: &TenantId, grant: &GrantId) -> Key {
        self.global(family).time(at).text(tenant.as_str()).text(grant.as_str())
    }
}

/// Returns the key suffix of a relationship. It orders a tenant's relationships, so it can be used as a page cursor.
pub fn place(relationship: &Relationship) -> String {
    let Relationship { resource, relation, subject } = relationship;
    format!("{}\0{}\0{relation}\0{subject}\0", resource.object_type, resource.key)
}

/// Returns the revisions at which a history row's version was created and replaced, from the end of its key.
pub(super) fn lifetime(key: &[u8]) -> Option<(Revision, Revision)> {
    let (rest, deleted) = key.split_last_chunk::<REVISION_BYTES>()?;
    let (_, created) = rest.split_last_chunk::<REVISION_BYTES>()?;
    Some((Revision(u64::from_be_bytes(*created)), Revision(u64::from_be_bytes(*deleted))))
}

/// Returns the strings that follow the first `skip` bytes of a key, in order.
pub(super) fn texts(key: &[u8], skip: usize) -> Vec<&str> {
    let tail = key.get(skip..).unwrap_or_default();
    let parts = tail.split(|byte| *byte == 0).filter(|part| !part.is_empty());
    parts.filter_map(|part| std::str::from_utf8(part).ok()).collect()
}
