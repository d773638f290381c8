//! Finds the rows that mention a subject, and decides what erasure does to each.
//!
//! Names occur in too many rows to index, so the node that proposes an erasure scans all rows in bounded batches. Each
//! command lists the rows that were found, and every node decides independently, with the code here, how to change
//! them. Live data is never touched: anything that the subject still holds must end first.
//!
//! History is kept, with a pseudonym in place of the name. A read at an earlier revision therefore returns the same
//! results for other subjects, and the erased subject's data belongs to a pseudonym that cannot be traced back.

use memchr::memmem;
use portcullis_audit::Salt;
use portcullis_machine::erasure::Erasure;
use portcullis_machine::{Change, Remembered};
use portcullis_model::{
    AccessRequest, AccessReview, AccessReviewId, Entitlement, EntitlementId, External, Grant, GrantId, Lock, LockId,
    Object, ObjectKey, Qualifier, Relationship, RequestId, ReviewedGrant, Revision, Risk, Subject, TenantId, Timestamp,
    limit,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::historical::decode;
use super::keys::{Key, LIFETIME_BYTES, Table, lifetime, texts};
use super::reader::Reader;
use super::reads::{Reads, StoreError, whole_tuple};
use super::row;
use crate::codec::DecodeError;
use crate::tables;

/// The approximate number of row bytes scanned in one batch.
const LOOKED_AT_BYTES: usize = 64 * 1_024 * 1_024;

/// The name of the row that records the last erasure after which this replica's files were rewritten.
pub(super) const CLEAN: &str = "clean";

/// A live reference to the subject, which must end before the subject can be erased.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InUse {
    /// A grant to or on the subject. An API key is also a grant.
    #[error("grant `{1}` of tenant `{0}` is live: revoke it, and the API key if it is one")]
    Grant(TenantId, GrantId),
    /// A relationship.
    #[error("relationship `{1}` of tenant `{0}` is stored: delete it")]
    Relationship(TenantId, Box<Relationship>),
    /// A lock on the subject.
    #[error("lock `{1}` of tenant `{0}` targets the subject: delete the lock once it has no access left to deny")]
    Lock(TenantId, LockId),
    /// A risk score for the subject.
    #[error("tenant `{0}` has a risk score for the subject: remove the score")]
    Risk(TenantId),
    /// An entitlement that names the subject.
    #[error("entitlement `{1}` of tenant `{0}` names the subject: update the entitlement")]
    Entitlement(TenantId, EntitlementId),
    /// An open access request.
    #[error("access request `{1}` of tenant `{0}` is open: decide or cancel it, and review any emergency use")]
    Request(TenantId, RequestId),
    /// An open access review.
    #[error("access review `{1}` of tenant `{0}` is open: complete or cancel it")]
    AccessReview(TenantId, AccessReviewId),
    /// The subject is external, or sponsors an external subject.
    #[error(
        "external subject `{1}` of tenant `{0}` is the subject or is sponsored by it: delete or update the \
     external subject"
    )]
    External(TenantId, Object),
    /// The subject has a not-before time that invalidates its earlier credentials.
    #[error(
        "the subject's credentials issued before {0} are invalidated and would become valid again: wait until \
         those certificates and tokens have expired, then confirm that they have"
    )]
    NotBefore(Timestamp),
}

/// Rows that mention a subject.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SubjectRows {
    /// Their keys, at most [`limit::ERASED_ROWS_MAX`].
    pub rows: Vec<Vec<u8>>,
    /// A live reference that blocks the erasure, if any.
    pub in_use: Option<InUse>,
    /// The key after which the scan continues, or `None` at the end.
    pub next: Option<Vec<u8>>,
}

/// What erasure does to a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ErasureAction {
    Stays,
    Goes,
    Becomes(Key, Vec<u8>),
    InUse(InUse),
}

impl Reader {
    /// Scans one batch of rows after the key `after` for mentions of `subject`. Blocks on disk I/O.
    pub fn named_in(&self, subject: &Object, after: Option<&[u8]>) -> Result<SubjectRows, StoreError> {
        let reads = self.reads();
        let erasure = reads.erasure(subject)?;
        let (name, stand_in) = (memmem::Finder::new(subject.key.as_str()), erasure.stand_in().to_string());
        let stand_in = memmem::Finder::new(&stand_in);
        let group = Key::group(reads.keys.group);
        let after = after.map(|after| after.get(group.as_bytes().len()..).unwrap_or_default());
        let (mut found, mut bytes) = (SubjectRows::default(), 0);
        for row in reads.rows_after(&group, after) {
            let (key, value) = row?;
            bytes += key.len() + value.len();
            if Table::of(&key) == Some(Table::Leaf) && stand_in.find(&value).is_some() {
                let reason = reads.keys.global(Table::LeafReason).as_bytes().to_vec();
                let reason = Key::read(&[&reason, &key[reason.len()..]].concat());
                found.rows.extend(reads.raw(&reason)?.map(|_| reason.as_bytes().to_vec()));
            } else if name.find(&key).or_else(|| name.find(&value)).is_some() {
                match reads.fate(&erasure, &key, &value)? {
                    ErasureAction::Goes | ErasureAction::Becomes(..) => found.rows.push(key.to_vec()),
                    // A not-before time can be overridden, so it must not hide a reference that cannot.
                    ErasureAction::InUse(what) if matches!(found.in_use, None | Some(InUse::NotBefore(_))) => {
                        found.in_use = Some(what);
                    }
                    ErasureAction::Stays | ErasureAction::InUse(_) => {}
                }
            }
            if found.rows.len() == limit::ERASED_ROWS_MAX || bytes > LOOKED_AT_BYTES {
                found.next = Some(key.into_vec());
                break;
            }
        }
        Ok(found)
    }

    /// Returns the revision of the last completed erasure, unless this replica's files have been rewritten since.
    pub fn unpurged_erasure(&self) -> Result<Option<Revision>, StoreError> {
        let reads = self.reads();
        let erased: Option<Revision> = reads.get(&reads.keys.erased())?;
        let done: Option<Revision> = reads.get(&reads.keys.global(Table::Meta).text(CLEAN))?;
        Ok(erased.filter(|erased| done.is_none_or(|done| done < *erased)))
    }

    /// Compacts every SST file to drop overwritten and deleted data. Blocks until done. The state remains readable and
    /// writable meanwhile.
    pub fn rewrite_tables(&self) -> Result<(), StoreError> {
        let reads = self.reads();
        Ok(tables::rewrite(&reads.db)?)
    }

    /// Records that this replica's files contain no data erased up to a revision. This is the only row that is written
    /// by anything but the store's owner, and only its writer reads it.
    pub fn mark_erasure_purged(&self, erased: Revision) -> Result<(), StoreError> {
        let reads = self.reads();
        Ok(reads.db.put(reads.keys.global(Table::Meta).text(CLEAN).as_bytes(), row::encode(erased, &erased))?)
    }
}

impl Reads {
    /// Builds an erasure that uses the subject's audit log pseudonym everywhere, or an all-zero pseudonym if the
    /// subject never appeared in the audit log.
    fn erasure(&self, subject: &Object) -> Result<Erasure, StoreError> {
        let salt: Option<Salt> = self.get(&self.keys.salt_of(subject))?;
        let commitment = salt.map(|salt| portcullis_audit::commit(&salt, &subject.to_string()));
        let key = ObjectKey::stand_in(&commitment.unwrap_or_default());
        Ok(Erasure::new(subject.clone(), Object { object_type: subject.object_type.clone(), key }))
    }

    /// Decides what an erasure does to a row.
    pub(super) fn fate(&self, erasure: &Erasure, key: &[u8], value: &[u8]) -> Result<ErasureAction, StoreError> {
        let row = Row { reads: self, erasure, key, value };
        let Some(family) = Table::of(key) else { return Ok(ErasureAction::Stays) };
        match family {
            Table::Change => row.renamed::<Change>(|_| None),
            Table::Grant => row.grant(),
            Table::Lock => row.lock(),
            Table::Risk => row.risk(),
            Table::Entitlement => row.entitlement(),
            Table::AccessRequest => row.request(),
            Table::AccessReview => row.review(),
            Table::External => row.external(),
            Table::ReviewedGrant => row.renamed::<ReviewedGrant>(|_| None),
            Table::Remembered => row.remembered(),
            Table::Tuple => row.relationship(),
            Table::NotBefore => row.not_before(),
            Table::History => row.earlier(),
            Table::LastHeld => row.held(),
            Table::LeafReason => row.reason(),
            // These tables contain no names, are cleaned up by the last erasure step, or are derived from other tables.
            Table::Meta
            | Table::Tenant
            | Table::RetiredNode
            | Table::Cluster
            | Table::StartDue
            | Table::EndDue
            | Table::AdmittedNode
            | Table::TupleDue
            | Table::RequestDue
            | Table::LockDue
            | Table::Leaf
            | Table::TreeHash
            | Table::AccessReviewDue
            | Table::Role
            | Table::RoleHeir
            | Table::GrantBySubject
            | Table::GrantByScope
            | Table::GrantByRole
            | Table::TupleBySubject
            | Table::Schema
            | Table::RememberedByAge
            | Table::Totals
            | Table::Quotas
            | Table::EntitlementByWho
            | Table::OpenRequest
            | Table::UseToJudge
            | Table::Terms
            | Table::GrantByGroup
            | Table::Separation
            | Table::ElevatedOnly
            | Table::ExternalBySponsor
            | Table::OpenAccessReview
            | Table::RequestList
            | Table::Webhook
            | Table::WebhookProgress
            | Table::DeadLetter
            | Table::Salt
            | Table::Named
            | Table::WitnessedHead => Ok(ErasureAction::Stays),
        }
    }
}

/// A row that may mention the subject.
#[derive(Clone, Copy)]
struct Row<'a> {
    reads: &'a Reads,
    erasure: &'a Erasure,
    key: &'a [u8],
    value: &'a [u8],
}

impl Row<'_> {
    /// Returns the row with the name replaced in its value, unless `in_use` reports a live reference.
    fn renamed<T: Serialize + DeserializeOwned>(
        &self,
        in_use: impl FnOnce(&T) -> Option<InUse>,
    ) -> Result<ErasureAction, StoreError> {
        let value: T = decode(self.key, self.value)?;
        let Some(renamed) = self.erasure.of(&value) else { return Ok(ErasureAction::Stays) };
        match in_use(&value) {
            Some(what) => Ok(ErasureAction::InUse(what)),
            None => Ok(ErasureAction::Becomes(Key::read(self.key), row::encode(self.written()?, &renamed))),
        }
    }

    fn grant(&self) -> Result<ErasureAction, StoreError> {
        self.renamed(|grant: &Grant| {
            let is_theirs = self.is(&grant.subject) || grant.scope == *self.erasure.subject();
            (grant.state.is_live() && is_theirs).then(|| InUse::Grant(self.tenant(), grant.id.clone()))
        })
    }

    fn lock(&self) -> Result<ErasureAction, StoreError> {
        self.renamed(|lock: &Lock| {
            self.is(lock.target.as_subject()).then(|| InUse::Lock(self.tenant(), lock.id.clone()))
        })
    }

    fn risk(&self) -> Result<ErasureAction, StoreError> {
        self.renamed(|_: &Risk| Some(InUse::Risk(self.tenant())))
    }

    fn entitlement(&self) -> Result<ErasureAction, StoreError> {
        self.renamed(|one: &Entitlement| Some(InUse::Entitlement(self.tenant(), one.id.clone())))
    }

    fn request(&self) -> Result<ErasureAction, StoreError> {
        self.renamed(|request: &AccessRequest| {
            request.is_open().then(|| InUse::Request(self.tenant(), request.id.clone()))
        })
    }

    fn review(&self) -> Result<ErasureAction, StoreError> {
        self.renamed(|review: &AccessReview| {
            review.is_open().then(|| InUse::AccessReview(self.tenant(), review.id.clone()))
        })
    }

    fn external(&self) -> Result<ErasureAction, StoreError> {
        self.renamed(|external: &External| {
            let is_theirs = [&external.subject, &external.sponsor].contains(&self.erasure.subject());
            is_theirs.then(|| InUse::External(self.tenant(), external.subject.clone()))
        })
    }

    fn relationship(&self) -> Result<ErasureAction, StoreError> {
        let relationship = whole_tuple(self.key, self.skip(), self.value)?.relationship;
        if self.is(&relationship.subject) || relationship.resource == *self.erasure.subject() {
            return Ok(ErasureAction::InUse(InUse::Relationship(self.tenant(), Box::new(relationship))));
        }
        Ok(ErasureAction::Stays)
    }

    fn not_before(&self) -> Result<ErasureAction, StoreError> {
        let is_theirs = self.first_text().as_ref() == Some(self.erasure.subject());
        Ok(if is_theirs {
            ErasureAction::InUse(InUse::NotBefore(decode(self.key, self.value)?))
        } else {
            ErasureAction::Stays
        })
    }

    /// Handles an idempotency record. Other callers' records keep their keys, so that their requests are not executed
    /// twice.
    fn remembered(&self) -> Result<ErasureAction, StoreError> {
        let is_theirs = self.first_text().is_some_and(|caller| self.is(&caller));
        if is_theirs { Ok(ErasureAction::Goes) } else { self.renamed::<Remembered>(|_| None) }
    }

    /// Whether `subject` is the erased subject or one of its usersets.
    fn is(&self, subject: &Subject) -> bool {
        match subject {
            Subject::Object(object) | Subject::Userset { object, .. } => object == self.erasure.subject(),
            Subject::Wildcard(_) => false,
        }
    }

    /// Handles a history row.
    fn earlier(&self) -> Result<ErasureAction, StoreError> {
        let keys = self.reads.keys;
        let (created, deleted) = lifetime(self.key).ok_or_else(|| self.damaged())?;
        if deleted <= self.reads.get(&keys.history_floor())?.unwrap_or_default() {
            return Ok(ErasureAction::Goes);
        }
        let tenant = self.tenant();
        let body = &self.key[self.skip()..self.key.len() - LIFETIME_BYTES];
        let then = Key::read(&[Key::tenant(keys.group, &tenant).as_bytes(), body].concat());
        let row = Row { key: then.as_bytes(), ..*self };
        let (renamed_key, fate) = match Table::of(row.key) {
            Some(Table::Tuple) => {
                let tuple = whole_tuple(row.key, row.skip(), row.value)?;
                let renamed = self.erasure.of(&tuple.relationship).map(|renamed| keys.tuple(&tenant, &renamed));
                let is_plain = tuple.qualifier.is_none();
                (renamed, if is_plain { ErasureAction::Stays } else { row.renamed::<Qualifier>(|_| None)? })
            }
            Some(Table::External) => {
                let subject = row.first_text::<Object>().and_then(|subject| self.erasure.of(&subject));
                (subject.map(|subject| keys.external(&tenant, &subject)), row.renamed::<External>(|_| None)?)
            }
            Some(Table::Risk) => {
                let subject = row.first_text::<Object>().and_then(|subject| self.erasure.of(&subject));
                (subject.map(|subject| keys.risk(&tenant, &subject)), row.renamed::<Risk>(|_| None)?)
            }
            Some(Table::Grant) => (None, row.renamed::<Grant>(|_| None)?),
            Some(Table::Lock) => (None, row.renamed::<Lock>(|_| None)?),
            Some(Table::Entitlement) => (None, row.renamed::<Entitlement>(|_| None)?),
            Some(Table::AccessRequest) => (None, row.renamed::<AccessRequest>(|_| None)?),
            Some(Table::AccessReview) => (None, row.renamed::<AccessReview>(|_| None)?),
            Some(Table::ReviewedGrant) => (None, row.renamed::<ReviewedGrant>(|_| None)?),
            // The other tables either have no history or contain no names.
            Some(_) | None => (None, ErasureAction::Stays),
        };
        let value = match fate {
            ErasureAction::Becomes(_, value) => Some(value),
            ErasureAction::Stays | ErasureAction::Goes | ErasureAction::InUse(_) => None,
        };
        if renamed_key.is_none() && value.is_none() {
            return Ok(ErasureAction::Stays);
        }
        let key = keys.history(&tenant, renamed_key.as_ref().unwrap_or(&then), created, deleted);
        Ok(ErasureAction::Becomes(key, value.unwrap_or_else(|| self.value.to_vec())))
    }

    /// Handles a row that records when a subject last held an entitlement.
    fn held(&self) -> Result<ErasureAction, StoreError> {
        let mut parts = self.key[self.skip()..].splitn(3, |byte| *byte == 0);
        let (Some(entitlement), Some(who), Some(when)) = (parts.next(), parts.next(), parts.next()) else {
            return Err(self.damaged());
        };
        let parsed = |part| std::str::from_utf8(part).map_err(|_| self.damaged());
        let entitlement: EntitlementId = parsed(entitlement)?.parse().map_err(|_| self.damaged())?;
        let who: Object = parsed(who)?.parse().map_err(|_| self.damaged())?;
        let Some(who) = self.erasure.of(&who) else { return Ok(ErasureAction::Stays) };
        let held = self.reads.keys.held(&self.tenant(), &entitlement, &who);
        Ok(ErasureAction::Becomes(Key::read(&[held.as_bytes(), when].concat()), self.value.to_vec()))
    }

    /// Deletes an audit reason if it contains the name or belongs to a leaf that mentions the subject.
    fn reason(&self) -> Result<ErasureAction, StoreError> {
        let (_, reason): (Salt, String) = decode(self.key, self.value)?;
        if self.erasure.of(&reason).is_some() {
            return Ok(ErasureAction::Goes);
        }
        let leaf = self.reads.keys.global(Table::Leaf);
        let leaf = Key::read(&[leaf.as_bytes(), &self.key[self.skip()..]].concat());
        let stand_in = self.erasure.stand_in().to_string();
        let is_named = self.reads.raw(&leaf)?.is_some_and(|leaf| memmem::find(&leaf, stand_in.as_bytes()).is_some());
        Ok(if is_named { ErasureAction::Goes } else { ErasureAction::Stays })
    }

    fn first_text<T: std::str::FromStr>(&self) -> Option<T> {
        texts(self.key, self.skip()).first()?.parse().ok()
    }

    /// Returns the tenant that owns the row.
    fn tenant(&self) -> TenantId {
        let group = Key::group(self.reads.keys.group).as_bytes().len();
        let tenant = texts(self.key, group).first().and_then(|tenant| tenant.parse().ok());
        tenant.expect("INVARIANT: the row belongs to a tenant")
    }

    /// Returns the length of the key prefix that holds the group, tenant and table.
    fn skip(&self) -> usize {
        let group = Key::group(self.reads.keys.group).as_bytes().len();
        let tenant = self.key[group..].iter().take_while(|byte| **byte != 0).count();
        group + tenant + 2
    }

    fn written(&self) -> Result<Revision, StoreError> {
        row::revision(self.value).map_err(|source| StoreError::Damaged { key: self.key.to_vec(), source })
    }

    fn damaged(&self) -> StoreError {
        StoreError::Damaged { key: self.key.to_vec(), source: DecodeError::Empty }
    }
}
