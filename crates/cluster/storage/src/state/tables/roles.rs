//! Roles.

use portcullis_model::{Role, RoleId, TenantId};

use crate::state::batch::Batch;
use crate::state::reads::StoreError;
use crate::state::source::{Page, Source, TableReader};
use crate::state::table::{Erase, Index, Kind, Meter, Table, tables};

tables! {
    #[kept(Live)]
    ROLE: Table<TenantId, RoleId, Role> = Table::new(0x10, Kind::Versioned, Erase::Skip).metered(Meter::Bytes).cached();
    /// The roles that inherit a role.
    #[kept(Live)]
    ROLE_HEIR: Index<(RoleId, RoleId)> = Table::index(0x11);
}

impl<R: Source> TableReader<R> {
    pub fn role(&self, tenant: &TenantId, role: &RoleId) -> Result<Option<Role>, R::Error> {
        self.rows.get(&ROLE, tenant, role)
    }

    /// Lists a tenant's roles, ordered by ID.
    pub fn roles(&self, tenant: &TenantId, after: Option<&[u8]>, max: usize) -> Result<Page<Role>, R::Error> {
        self.rows.page(&ROLE, tenant, after, max)
    }
}

impl Batch<'_> {
    /// Writes a role, or deletes it if `new` is `None`.
    pub(super) fn write_role(&mut self, tenant: &TenantId, id: &RoleId, new: Option<&Role>) -> Result<(), StoreError> {
        let old = self.reads.get(&ROLE, tenant, id)?;
        for (role, present) in [(old.as_ref(), false), (new, true)] {
            for inherited in role.into_iter().flat_map(|role| &role.inherits) {
                self.index(ROLE_HEIR.key(self.keys, tenant, (inherited, id)), present);
            }
        }
        self.put_or_delete(&ROLE, tenant, id, new)
    }
}
