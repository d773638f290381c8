//! Remembers where the matches of recent filters begin.
//!
//! A client deletes many relationships by repeating one filter with a limit. RocksDB keeps a tombstone for each until
//! it compacts them, so every command would otherwise step over the rows of all earlier ones.
//!
//! INVARIANT: no relationship that matches a filter sorts before its floor, in the order of commands.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

use portcullis_model::{Relationship, TenantId, TupleFilter};

use super::Order;

/// The number of filters that are remembered. Every write of a relationship is compared with them.
const FILTERS_MAX: usize = 16;
const POISONED: &str = "INVARIANT: nothing panics while holding the floors";

/// The floors of the most recently used filters.
#[derive(Default)]
pub(in crate::state) struct ScanFloors(Mutex<VecDeque<Floor>>);

struct Floor {
    tenant: TenantId,
    filter: TupleFilter,
    /// Whether relationships that an offboarding kept may sort before it.
    skips_kept: bool,
    suffix: Vec<u8>,
}

impl ScanFloors {
    /// Returns the key suffix at which a scan for the filter can start.
    pub(in crate::state) fn get(&self, tenant: &TenantId, filter: &TupleFilter, skips_kept: bool) -> Vec<u8> {
        let floors = self.lock();
        let floor = floors.iter().find(|floor| floor.tenant == *tenant && floor.filter == *filter);
        floor.filter(|floor| skips_kept || !floor.skips_kept).map_or_default(|floor| floor.suffix.clone())
    }

    /// Records the first match of a filter, or that it has none.
    pub(in crate::state) fn set(
        &self,
        tenant: &TenantId,
        filter: &TupleFilter,
        skips_kept: bool,
        first: Option<&Relationship>,
    ) {
        // Keys are text, so `u8::MAX` sorts after all of them.
        let suffix = first.map_or_else(|| vec![u8::MAX], |first| Order::of_commands(filter).suffix(first));
        let mut floors = self.lock();
        floors.retain(|floor| floor.tenant != *tenant || floor.filter != *filter);
        floors.push_front(Floor { tenant: tenant.clone(), filter: filter.clone(), skips_kept, suffix });
        floors.truncate(FILTERS_MAX);
    }

    /// Accounts for a relationship that has been written.
    pub(in crate::state) fn written(&mut self, tenant: &TenantId, relationship: &Relationship) {
        for floor in self.0.get_mut().expect(POISONED) {
            if floor.tenant == *tenant && floor.filter.matches(relationship) {
                floor.suffix =
                    Order::of_commands(&floor.filter).suffix(relationship).min(std::mem::take(&mut floor.suffix));
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Floor>> {
        self.0.lock().expect(POISONED)
    }
}
