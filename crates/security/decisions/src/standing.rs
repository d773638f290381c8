//! A cache of expiring grants known to be standing, that is, not obtained through an access request.
//!
//! Decisions under elevated grants are always recorded, and only the state shows which grants are elevated. The writer
//! thread looks that up and caches standing grants here, so that a check under one costs a hash and a memory read.
//!
//! The cache is direct-mapped: each slot holds one grant, and an evicted grant is looked up again. A recreated tenant
//! can reuse IDs for different grants, so its generation is part of the key.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};

use foldhash::fast::RandomState;
use portcullis_model::{GrantId, Revision, TenantId};

/// The number of slots, which take 128 KiB in total.
const SLOTS: usize = 16_384;

pub(crate) struct StandingGrantCache {
    hasher: RandomState,
    /// The 64-bit hashes of the grants. Two grants collide with probability 2^-64.
    slots: Box<[AtomicU64]>,
}

impl StandingGrantCache {
    pub(crate) fn new() -> Self {
        Self { hasher: RandomState::default(), slots: (0..SLOTS).map(|_| AtomicU64::new(0)).collect() }
    }

    pub(crate) fn has(&self, tenant: &TenantId, generation: Revision, grant: &GrantId) -> bool {
        let hash = self.hasher.hash_one((tenant, generation, grant));
        self.slot(hash).load(Ordering::Relaxed) == hash
    }

    pub(crate) fn learn(&self, tenant: &TenantId, generation: Revision, grant: &GrantId) {
        let hash = self.hasher.hash_one((tenant, generation, grant));
        self.slot(hash).store(hash, Ordering::Relaxed);
    }

    fn slot(&self, hash: u64) -> &AtomicU64 {
        let slots = self.slots.len() as u64;
        &self.slots[usize::try_from(hash % slots).expect("INVARIANT: there are as many places")]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_stay_cached_until_the_tenant_is_recreated() {
        let (standing, tenant) = (StandingGrantCache::new(), TenantId::default_tenant());
        let grants: Vec<GrantId> = (0..100).map(|index| format!("g{index}").parse().unwrap()).collect();
        assert!(grants.iter().all(|grant| !standing.has(&tenant, Revision(1), grant)));
        for grant in &grants {
            standing.learn(&tenant, Revision(1), grant);
            assert!(standing.has(&tenant, Revision(1), grant));
            assert!(
                !standing.has(&TenantId::system(), Revision(1), grant),
                "the same ID in another tenant is a different grant"
            );
        }
        assert!(grants.iter().all(|grant| !standing.has(&tenant, Revision(2), grant)));
    }
}
