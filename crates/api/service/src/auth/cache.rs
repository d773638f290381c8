//! Per-connection auth cache. Most calls on a connection present the same credential and require the same permissions,
//! so only the changes since the last call need to be checked.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use http::{HeaderMap, HeaderValue};
use portcullis_model::{GroupId, TenantId};
use portcullis_node::{Admission, CachedAdmission, Node};

use crate::auth::{AS, AUTHORIZATION, RequiredPermissions};

/// The last successful authorization on a connection.
#[derive(Default)]
pub(crate) struct AuthCache {
    last: Mutex<Option<Last>>,
    /// The last API key whose default tenant was looked up, as it was presented, and that tenant. It never changes.
    default_tenant: Mutex<Option<(HeaderValue, Option<TenantId>)>>,
    /// The generation of the configuration that last accepted the connection's certificate chain.
    chain_generation: AtomicU64,
}

struct Last {
    presented: Presented,
    needed: RequiredPermissions,
    found: CachedAdmission,
}

/// The identity metadata of a call. Together with the connection's certificate, it fully identifies the caller.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Presented {
    credential: Option<HeaderValue>,
    on_behalf_of: Option<HeaderValue>,
    /// The generation of the configuration that interprets them.
    generation: u64,
    /// The shard that authorizes them. A cached result holds a position in its log.
    shard: GroupId,
}

impl Presented {
    pub(crate) fn new(headers: &HeaderMap, generation: u64, shard: GroupId) -> Self {
        Self {
            credential: headers.get(AUTHORIZATION).cloned(),
            on_behalf_of: headers.get(AS).cloned(),
            generation,
            shard,
        }
    }
}

impl AuthCache {
    /// Reuses the cached authorization if the caller and the required permissions are the same and it cannot have been
    /// invalidated.
    pub(crate) fn admit<E>(
        &self,
        node: &Node,
        presented: &Presented,
        needed: impl FnOnce() -> Result<RequiredPermissions, E>,
    ) -> Result<Option<Admission>, E> {
        let mut last = self.last();
        let Some(last) = last.as_mut().filter(|last| last.presented == *presented) else { return Ok(None) };
        let admission = (last.needed == needed()?).then(|| node.auth().admit_cached(&last.found)).flatten();
        if let Some(admission) = &admission {
            last.found.advance(admission);
        }
        Ok(admission)
    }

    pub(crate) fn remember(&self, presented: Presented, needed: RequiredPermissions, admission: &Admission) {
        *self.last() = admission.cached().map(|found| Last { presented, needed, found });
    }

    /// Returns whether a configuration accepts the connection's certificate chain. A success of `verify` is cached, and
    /// the handshake stands for it until the first reload.
    pub(crate) fn is_chain_trusted(&self, generation: u64, verify: impl FnOnce() -> bool) -> bool {
        let is_trusted = self.chain_generation.load(Ordering::Relaxed) == generation || verify();
        if is_trusted {
            self.chain_generation.store(generation, Ordering::Relaxed);
        }
        is_trusted
    }

    /// Returns the cached default tenant of an API key.
    pub(crate) fn default_tenant(&self) -> MutexGuard<'_, Option<(HeaderValue, Option<TenantId>)>> {
        self.default_tenant.lock().expect("INVARIANT: nothing panics while holding the auth cache")
    }

    fn last(&self) -> MutexGuard<'_, Option<Last>> {
        self.last.lock().expect("INVARIANT: nothing panics while holding the auth cache")
    }
}
