//! A cache of compiled schemas. Every relationship write needs one, and compiling costs more than the rest of the
//! write.

use std::collections::HashMap;
use std::sync::Mutex;

use foldhash::fast::FixedState;
use portcullis_model::{Revision, TenantId};
use portcullis_schema::Schema;

/// The maximum number of cached schemas. When it is reached, the cache is cleared and refilled on demand.
const KEPT_MAX: usize = 100;

/// Each tenant's latest schema and the revision that wrote it. A row with a different revision is a different schema.
#[derive(Default)]
pub(super) struct Schemas {
    by_tenant: Mutex<HashMap<TenantId, (Revision, Schema), FixedState>>,
}

impl Schemas {
    /// The schema that was written at a revision.
    pub(super) fn get(&self, tenant: &TenantId, written: Revision) -> Option<Schema> {
        let kept = self.lock();
        kept.get(tenant).filter(|(kept, _)| *kept == written).map(|(_, schema)| schema.clone())
    }

    pub(super) fn put(&self, tenant: &TenantId, written: Revision, schema: Schema) {
        let mut kept = self.lock();
        if kept.len() >= KEPT_MAX {
            kept.clear();
        }
        kept.insert(tenant.clone(), (written, schema));
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, HashMap<TenantId, (Revision, Schema), FixedState>> {
        self.by_tenant.lock().expect("INVARIANT: nothing panics while holding the schemas")
    }
}
