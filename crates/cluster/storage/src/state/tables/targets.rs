//! The targets of brokers, and the grants that may be present in them.

use portcullis_machine::elevation::{Mirror, Target};
use portcullis_machine::old_rules::DECLARED_ERASURE;
use portcullis_model::{GrantId, Label, TenantId};

use crate::state::erasure::rename_value;
use crate::state::source::{Page, Source, TableReader};
use crate::state::table::{Erase, Kind, Table, key_type, tables};

tables! {
    #[kept(Live)]
    TARGET: Table<TenantId, Label, Target> =
        Table::new(0xb0, Kind::Versioned, Erase::With(rename_value::<Target>)).erased_since(DECLARED_ERASURE);
    /// The progress of grants, by target and grant.
    #[kept(Live)]
    MIRROR: Table<TenantId, (Label, GrantId), Mirror> =
        Table::new(0xb1, Kind::Versioned, Erase::With(rename_value::<Mirror>)).erased_since(DECLARED_ERASURE);
}

key_type!(Label, &'a Self, |key, id| key.text(id.as_str()));

impl<R: Source> TableReader<R> {
    /// Returns a tenant's targets, ordered by ID.
    pub fn targets(&self, tenant: &TenantId) -> Result<Vec<Target>, R::Error> {
        self.rows.all(&TARGET, tenant)
    }

    /// Returns the progress of a grant in a target.
    pub fn mirror(&self, tenant: &TenantId, target: &Label, grant: &GrantId) -> Result<Option<Mirror>, R::Error> {
        self.rows.get(&MIRROR, tenant, (target, grant))
    }

    /// Lists the grants that may be present in a target, ordered by ID.
    pub fn mirrors(
        &self,
        tenant: &TenantId,
        target: &Label,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<Mirror>, R::Error> {
        self.rows.page_under(&MIRROR, tenant, target, after, max)
    }
}
