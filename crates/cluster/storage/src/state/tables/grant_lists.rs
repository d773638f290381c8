//! Lists of grants, read through the indexes of live grants and the index of ended ones.
//!
//! A grant's subject, scope, role and labels never change, and its ID is never reused. The two kinds of index therefore
//! also cover every earlier revision.
//!
//! INVARIANT: the rows of [`ENDED_GRANT`] are those of [`ended_keys`] and [`ended_label_keys`] for each ended grant.

use std::collections::BTreeSet;

use portcullis_machine::elevation::Group;
use portcullis_model::{Grant, GrantConstraints, GrantFilter, GrantId, Object, RoleId, Subject, TenantId};

use super::constraints::{GRANT_BY_GROUP, TERMS};
use super::grants::{GRANT, GRANT_BY_ROLE, GRANT_BY_SCOPE, GRANT_BY_SUBJECT};
use crate::state::cursor::{Seekable, after_all};
use crate::state::id_list::{BatchedUnion, IdList};
use crate::state::keys::{Key, Keys, texts};
use crate::state::reads::{StoreError, decode};
use crate::state::source::{Page, Source, TableReader};
use crate::state::table::{Index, Table, key_type, tables};

tables! {
    /// Ended grants by subject, scope, role, session and tag.
    #[kept(Forever("ended grants are evidence"))]
    ENDED_GRANT: Index<(GrantList<'static>, GrantId)> = Table::index(0x91);
}

/// The number of roles up to which all live grants are listed with a cursor for each role.
const MERGED_ROLES_MAX: usize = 256;
/// Starts the keys of [`GrantList::Subject`].
const SUBJECT_LIST: &str = "subject";

#[derive(Clone, Copy, Debug)]
pub struct GrantSelection<'a> {
    pub filter: &'a GrantFilter,
    /// The session and tag, all of which a grant must have.
    pub labels: &'a [Group],
    pub live_only: bool,
    /// Whether to leave out ended grants and those that came from an access request.
    pub standing_only: bool,
}

/// The grants that have one property.
#[derive(Clone, Copy, Debug)]
pub(crate) enum GrantList<'a> {
    Subject(&'a Subject),
    Scope(&'a Object),
    Role(&'a RoleId),
    Label(&'a Group),
}

key_type!(GrantList<'static>, GrantList<'a>, |key, list| match list {
    GrantList::Subject(subject) => key.text(SUBJECT_LIST).subject(subject),
    GrantList::Scope(scope) => key.text("scope").object(scope),
    GrantList::Role(role) => key.text("role").text(role.as_str()),
    GrantList::Label(label) => Group::append(key, label),
});

impl<R: Source> TableReader<R> {
    /// Lists a tenant's matching grants, ordered by ID. Includes ended grants unless `live_only` is set.
    pub fn grants(
        &self,
        tenant: &TenantId,
        filter: &GrantFilter,
        live_only: bool,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<Grant>, R::Error> {
        self.select_grants(tenant, GrantSelection { filter, labels: &[], live_only, standing_only: false }, after, max)
    }

    /// Lists a tenant's selected grants, ordered by ID.
    pub fn select_grants(
        &self,
        tenant: &TenantId,
        selection: GrantSelection<'_>,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<Grant>, R::Error> {
        let live_only = selection.live_only || selection.standing_only;
        if !live_only && selection.filter.is_everything() && selection.labels.is_empty() {
            return self.rows.page(&GRANT, tenant, after, max);
        }
        self.rows.seekable(|rows| GrantSelection { live_only, ..selection }.page(rows, tenant, after, max))
    }

    /// Returns up to `max` subjects that start with one of the prefixes, and have a grant at any revision. Reads no grant.
    pub(in crate::state) fn grant_subjects(
        &self,
        tenant: &TenantId,
        prefixes: &BTreeSet<String>,
        max: usize,
    ) -> Result<BTreeSet<Subject>, R::Error> {
        let end = prefixes.iter().map(|prefix| after_all(prefix.as_bytes())).max();
        self.rows.seekable(|rows| {
            let keys = rows.key_space();
            let mut subjects = BTreeSet::new();
            for index in [GRANT_BY_SUBJECT.prefix(keys, tenant), ENDED_GRANT.prefix(keys, tenant).text(SUBJECT_LIST)] {
                let mut cursor = rows.cursor(&index, end.as_deref());
                let mut target = Vec::new();
                for prefix in prefixes.iter().map(String::as_bytes) {
                    target = std::cmp::max(target, prefix.to_vec());
                    while let Some(suffix) = cursor.advance(&target)?.filter(|suffix| suffix.starts_with(prefix)) {
                        let text = texts(suffix, 0).first().copied().unwrap_or_default();
                        subjects.insert(text.parse::<Subject>().map_err(|_| StoreError::malformed(suffix))?);
                        if subjects.len() >= max {
                            return Ok(subjects);
                        }
                        target = after_all(format!("{text}\0").as_bytes());
                    }
                }
            }
            Ok(subjects)
        })
    }
}

impl GrantSelection<'_> {
    pub(in crate::state) fn page(
        self,
        rows: &dyn Seekable,
        tenant: &TenantId,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<Grant>, StoreError> {
        let keys = rows.key_space();
        let find = |id: &GrantId| -> Result<Option<Grant>, StoreError> {
            let key = GRANT.key(keys, tenant, id);
            let Some(row) = rows.row(&key)? else { return Ok(None) };
            let grant: Grant = decode(key.as_bytes(), &row)?;
            if !self.filter.matches(&grant) || (self.live_only && !grant.state.is_live()) {
                return Ok(None);
            }
            if !self.standing_only {
                return Ok(Some(grant));
            }
            let key = TERMS.key(keys, tenant, id);
            let terms: Option<GrantConstraints> =
                rows.row(&key)?.map(|row| decode(key.as_bytes(), &row)).transpose()?;
            Ok(terms.is_none_or(|terms| terms.entitlement.is_none()).then_some(grant))
        };
        self.candidates(rows, tenant)?.page(after, max, &find)
    }

    /// Returns a list that includes the IDs of all selected grants, and only grants with the labels.
    fn candidates<'r>(self, rows: &'r dyn Seekable, tenant: &TenantId) -> Result<IdList<'r>, StoreError> {
        let keys = rows.key_space();
        let GrantFilter { subject, role, scope } = self.filter;
        let lists = subject.iter().map(GrantList::Subject).chain(scope.iter().map(GrantList::Scope));
        let lists: Vec<_> =
            lists.chain(role.iter().map(GrantList::Role)).chain(self.labels.iter().map(GrantList::Label)).collect();
        let index = |prefix: Key| IdList::of(rows.cursor(&prefix, None));
        let table = GRANT.prefix(keys, tenant);
        // A grant that was live at an earlier revision is either live or has changed since.
        let changed = rows.changed(&table).map(IdList::of);
        if lists.is_empty() {
            let roles = granted_roles(rows, tenant)?;
            let live = if roles.len() > MERGED_ROLES_MAX {
                vec![IdList::Batched(BatchedUnion::new(rows, roles))]
            } else {
                roles.into_iter().map(index).collect()
            };
            return Ok(IdList::Any(live.into_iter().chain(changed).collect()));
        }
        let live = IdList::All(lists.iter().map(|list| index(list.live(keys, tenant))).collect());
        let ended = lists.iter().map(|list| index(ENDED_GRANT.under(keys, tenant, *list)));
        Ok(match (self.live_only, changed) {
            (false, _) => IdList::Any(vec![live, IdList::All(ended.collect())]),
            (true, Some(changed)) => IdList::Any(vec![live, IdList::All(ended.chain([changed]).collect())]),
            (true, None) => live,
        })
    }
}

impl GrantList<'_> {
    /// Returns the key prefix of the live grants.
    fn live(self, keys: Keys, tenant: &TenantId) -> Key {
        match self {
            Self::Subject(subject) => GRANT_BY_SUBJECT.under(keys, tenant, subject),
            Self::Scope(scope) => GRANT_BY_SCOPE.under(keys, tenant, scope),
            Self::Role(role) => GRANT_BY_ROLE.under(keys, tenant, role),
            Self::Label(label) => GRANT_BY_GROUP.under(keys, tenant, label),
        }
    }
}

/// Returns the key prefix of each role that has live grants.
fn granted_roles(rows: &dyn Seekable, tenant: &TenantId) -> Result<Vec<Key>, StoreError> {
    let index = GRANT_BY_ROLE.prefix(rows.key_space(), tenant);
    let mut cursor = rows.cursor(&index, None);
    let mut roles = Vec::new();
    let mut target = Vec::new();
    while let Some(suffix) = cursor.advance(&target)? {
        let role = suffix.split_inclusive(|byte| *byte == 0).next().unwrap_or_default();
        roles.push(index.clone().bytes(role));
        target = after_all(role);
    }
    Ok(roles)
}

/// Returns the index keys of a grant by its subject, scope and role. A live grant has none.
pub(in crate::state) fn ended_keys(keys: Keys, tenant: &TenantId, grant: &Grant) -> BTreeSet<Key> {
    if grant.state.is_live() {
        return BTreeSet::new();
    }
    let lists = [GrantList::Subject(&grant.subject), GrantList::Scope(&grant.scope), GrantList::Role(&grant.role)];
    lists.into_iter().map(|list| ENDED_GRANT.key(keys, tenant, (list, &grant.id))).collect()
}

/// Returns the index keys of an ended grant by its session and tags.
pub(in crate::state) fn ended_label_keys(keys: Keys, tenant: &TenantId, terms: &GrantConstraints) -> Vec<Key> {
    let labels = Group::of(terms).filter(|group| !matches!(group, Group::Entitlement(_)));
    labels.map(|label| ENDED_GRANT.key(keys, tenant, (GrantList::Label(&label), &terms.grant))).collect()
}
