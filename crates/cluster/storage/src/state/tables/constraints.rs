//! Grant constraints, separations of duty and elevated-only roles.

use portcullis_machine::elevation::Group;
use portcullis_model::{
    EntitlementId, Grant, GrantConstraints, GrantId, Object, RoleId, Separation, SeparationId, Subject, TenantId,
    Timestamp, limit,
};

use super::grant_lists::ended_label_keys;
use super::grants::GRANT;
use crate::state::batch::Batch;
use crate::state::erasure::{ErasureAction, Row};
use crate::state::keys::{suffix, texts};
use crate::state::reads::{Reads, StoreError};
use crate::state::source::{Source, TableReader};
use crate::state::table::{Erase, Index, Kind, Table, key_type, tables};

tables! {
    /// Grant constraints other than the time window, by grant.
    #[kept(Forever("ended grants are evidence"))]
    TERMS: Table<TenantId, GrantId, GrantConstraints> = Table::new(0x65, Kind::Versioned, Erase::Skip);
    /// Live grants by entitlement, session and tag.
    #[kept(Live)]
    GRANT_BY_GROUP: Index<(Group, GrantId)> = Table::index(0x66);
    /// End times of grants from an entitlement, by holder, latest first.
    #[kept(Forever("ended grants are evidence"))]
    GRANT_END_BY_HOLDER: Index<((EntitlementId, Object), (LatestFirst, GrantId))> =
        Table::new(0x67, Kind::Unhashed, Erase::With(erase_grant_end));
    #[kept(Live)]
    SEPARATION: Table<TenantId, SeparationId, Separation> = Table::new(0x68, Kind::Versioned, Erase::Skip);
    /// Roles that apply only when granted through an access request.
    #[kept(Live)]
    ELEVATED_ONLY: Table<TenantId, RoleId, ()> = Table::new(0x69, Kind::Versioned, Erase::Skip);
}

/// A timestamp as a key that sorts in descending order.
pub(crate) enum LatestFirst {}

key_type!(LatestFirst, Timestamp, |key, time| key.number(!(time.0.cast_unsigned() ^ (1 << 63))));
key_type!(Group, &'a Group, |key, group| match group {
    Group::Entitlement(id) => key.text("entitlement").text(id.as_str()),
    Group::Session(label) => key.text("session").text(label.as_str()),
    Group::Tag(label) => key.text("tag").text(label.as_str()),
});

impl<R: Source> TableReader<R> {
    /// Returns a grant's constraints other than its time window, if it has any.
    pub fn terms(&self, tenant: &TenantId, grant: &GrantId) -> Result<Option<GrantConstraints>, R::Error> {
        self.rows.get(&TERMS, tenant, grant)
    }

    /// Returns a tenant's separations of duty, ordered by ID.
    pub fn separations(&self, tenant: &TenantId) -> Result<Vec<Separation>, R::Error> {
        Ok(self.rows.page(&SEPARATION, tenant, None, limit::SEPARATIONS_MAX)?.items)
    }

    /// Whether a role applies only when it was granted through an access request.
    pub fn is_elevated_only(&self, tenant: &TenantId, role: &RoleId) -> Result<bool, R::Error> {
        Ok(self.rows.get(&ELEVATED_ONLY, tenant, role)?.is_some())
    }
}

impl Reads {
    /// Returns up to `max` grants of `who` from the entitlement that ended after `after`, latest first.
    pub(crate) fn grant_ends(
        &self,
        tenant: &TenantId,
        entitlement: &EntitlementId,
        who: &Object,
        after: Timestamp,
        max: usize,
    ) -> Result<Vec<(Timestamp, GrantId)>, StoreError> {
        let prefix = GRANT_END_BY_HOLDER.under(self.keys, tenant, (entitlement, who));
        let mut ends = Vec::new();
        for row in self.rows(&prefix).take(max) {
            let (key, _) = row?;
            let parts = key.get(prefix.as_bytes().len()..).and_then(<[u8]>::split_first_chunk);
            let parts = parts.and_then(|(at, id)| Some((*at, texts(id, 0).first()?.parse().ok()?)));
            let (at, id) = parts.ok_or_else(|| StoreError::malformed(&key))?;
            let end = Timestamp((!u64::from_be_bytes(at) ^ (1 << 63)).cast_signed());
            if end <= after {
                break;
            }
            ends.push((end, id));
        }
        Ok(ends)
    }
}

impl Batch<'_> {
    pub(super) fn put_terms(&mut self, tenant: &TenantId, terms: &GrantConstraints) -> Result<(), StoreError> {
        self.put(&TERMS, tenant, &terms.grant, terms)?;
        match self.reads.get(&GRANT, tenant, &terms.grant)? {
            Some(grant) if grant.state.is_live() => self.index_groups(tenant, terms, true),
            // An imported grant may have ended before its constraints are stored, and its cool-down still applies.
            Some(grant) => self.leave_groups(tenant, &grant)?,
            None => {}
        }
        Ok(())
    }

    /// Moves an ended grant out of the indexes of live ones, and records when its holder last held the entitlement that it was
    /// requested under.
    pub(super) fn leave_groups(&mut self, tenant: &TenantId, grant: &Grant) -> Result<(), StoreError> {
        let Some(terms) = self.reads.get(&TERMS, tenant, &grant.id)? else { return Ok(()) };
        self.index_groups(tenant, &terms, false);
        for key in ended_label_keys(self.keys, tenant, &terms) {
            self.index(key, true);
        }
        if let (Some(entitlement), Subject::Object(holder), Some(at)) =
            (&terms.entitlement, &grant.subject, grant.state.ended_at())
        {
            self.index(GRANT_END_BY_HOLDER.key(self.keys, tenant, ((entitlement, holder), (at, &grant.id))), true);
        }
        Ok(())
    }

    fn index_groups(&mut self, tenant: &TenantId, terms: &GrantConstraints, present: bool) {
        for group in Group::of(terms) {
            self.index(GRANT_BY_GROUP.key(self.keys, tenant, (&group, &terms.grant)), present);
        }
    }
}

fn erase_grant_end(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    let malformed = || StoreError::malformed(row.key);
    let mut parts = suffix(row.key).splitn(3, |byte| *byte == 0);
    let (Some(entitlement), Some(who), Some(when)) = (parts.next(), parts.next(), parts.next()) else {
        return Err(malformed());
    };
    let parsed = |part| std::str::from_utf8(part).map_err(|_| malformed());
    let entitlement: EntitlementId = parsed(entitlement)?.parse().map_err(|_| malformed())?;
    let who: Object = parsed(who)?.parse().map_err(|_| malformed())?;
    let Some(who) = row.erasure.of(&who) else { return Ok(ErasureAction::Stays) };
    let key = GRANT_END_BY_HOLDER.under(row.reads.keys, &row.tenant(), (&entitlement, &who)).bytes(when);
    Ok(ErasureAction::Becomes(key, row.value.to_vec()))
}
