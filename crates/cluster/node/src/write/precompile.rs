//! Compiles a schema on every node before it is proposed, so that other tenants' commands do not wait for that in `apply`.
//!
//! The leader compiles the text on a separate thread. If that was slow, it has the other members do the same, and each keeps
//! the result for a while, where `apply` finds it. This affects only timing: a node that lacks the result compiles the text
//! itself.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures::future::join_all;
use portcullis_consensus::Traffic;
use portcullis_machine::command::WriteSchema;
use portcullis_machine::elevation::precompile_conditions;
use portcullis_model::TenantId;
use portcullis_schema::Shared;
use portcullis_storage::codec;
use portcullis_storage::state::{Page, Reader, StoreError};
use tokio::runtime::Handle;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep, timeout};

use crate::facets::Writes;
use crate::internal::Message;
use crate::read::past::blocking;
use crate::write::fair_queue::Overloaded;
use crate::write::write_request::WriteRequest;

/// A schema that the leader compiles faster than this is compiled by the other members when they apply it.
const SLOW: Duration = Duration::from_millis(10);

/// How long a schema write waits for the previous one of its tenant.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// The leader waits for the other members for this long, plus [`PEER_SLOWNESS`] times as long as it took itself.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);
const PEER_SLOWNESS: u32 = 3;

/// How long a result is kept, in addition to the wait for other members. A retry after a timeout finds it too.
const KEPT_FOR: Duration = Duration::from_mins(1);

/// The number of results kept for a tenant: the one that is about to be applied, and the next.
const KEPT_MAX: usize = 2;

/// The number of tenants or entitlements read at a time.
const PAGE_SIZE: usize = 100;

/// A tenant's recent results, oldest first. The lock lets each tenant compile one schema at a time.
type Slot = tokio::sync::Mutex<VecDeque<Compiled>>;

/// The schemas that a node has compiled ahead of `apply`.
#[derive(Default)]
pub(crate) struct Precompiler {
    /// Each use removes the slots that have been dropped.
    slots: Mutex<BTreeMap<TenantId, Weak<Slot>>>,
}

#[derive(Clone)]
struct Compiled {
    version: u32,
    text: Arc<str>,
    took: Duration,
    _results: [Shared; 2],
}

/// A compiled schema. The tenant's next schema write waits until this is dropped.
pub(crate) struct Precompiled {
    compiled: Compiled,
    _guard: OwnedMutexGuard<VecDeque<Compiled>>,
}

impl Writes<'_> {
    /// Compiles the schema of a write, if it has one. The result must be held until the write has been applied.
    pub(crate) async fn precompile(self, request: &WriteRequest) -> Result<Option<Precompiled>, Overloaded> {
        let Some(WriteSchema { text }) = request.schema() else { return Ok(None) };
        // Proposing reports why there is no version.
        let Some(version) = self.node.version_to_propose(request.proposal.command()).ok().flatten() else {
            return Ok(None);
        };
        let tenant = &request.tenant;
        let done = self
            .node
            .process
            .precompiler
            .compile(tenant, version, text)
            .await
            .ok_or_else(|| Overloaded(tenant.clone()))?;
        if done.compiled.took >= SLOW {
            let message = codec::encode(&Message::CompileSchema(tenant.clone(), version, text.clone()));
            let wait = PEER_TIMEOUT + done.compiled.took * PEER_SLOWNESS;
            let members = self.node.group.members().await;
            let others = members.iter().filter(|(id, _)| **id != self.node.id());
            let calls = others
                .map(|(id, peer)| self.node.group.enqueue(*id, peer, Traffic::LargeWrites, message.clone(), wait));
            let calls: Vec<_> = calls.collect();
            // A member that is down must not prevent the write.
            drop(timeout(wait, join_all(calls)).await);
        }
        Ok(Some(done))
    }
}

impl Precompiler {
    /// Compiles a schema on a separate thread. Returns `None` if the tenant's turn does not come, or the node is stopping.
    pub(crate) async fn compile(&self, tenant: &TenantId, version: u32, text: &str) -> Option<Precompiled> {
        let slot = self.slot(tenant);
        let mut guard = timeout(LOCK_TIMEOUT, Arc::clone(&slot).lock_owned()).await.ok()?;
        let kept = guard.iter().find(|kept| kept.version == version && *kept.text == *text).cloned();
        if let Some(compiled) = kept {
            keep(&Handle::current(), slot, compiled.took);
            return Some(Precompiled { compiled, _guard: guard });
        }
        let text = Arc::<str>::from(text);
        let runtime = Handle::current();
        // The thread owns the guard, so callers that give up cannot start any number of compilations.
        let work = move || {
            let began = Instant::now();
            let results = WriteSchema::precompile(version, &text);
            let compiled = Compiled { version, text, took: began.elapsed(), _results: results };
            if compiled.took >= SLOW {
                if guard.len() == KEPT_MAX {
                    guard.pop_front();
                }
                guard.push_back(compiled.clone());
                keep(&runtime, slot, compiled.took);
            }
            Ok(Precompiled { compiled, _guard: guard })
        };
        blocking(work).await.ok()
    }

    fn slot(&self, tenant: &TenantId) -> Arc<Slot> {
        let mut slots = self.slots.lock().expect("INVARIANT: nothing panics while holding the slots");
        slots.retain(|_, slot| slot.strong_count() > 0);
        let slot = slots.get(tenant).and_then(Weak::upgrade).unwrap_or_default();
        slots.insert(tenant.clone(), Arc::downgrade(&slot));
        slot
    }
}

/// Compiles the conditions of all stored entitlements at startup, because those of earlier versions may take seconds.
pub(crate) fn precompile_entitlements(reader: &Reader) -> Result<(), StoreError> {
    let present = reader.present()?;
    visit_pages(
        |after| present.tenants(after, PAGE_SIZE),
        |tenant| {
            visit_pages(
                |after| present.entitlements(&tenant.id, after, PAGE_SIZE),
                |entitlement| {
                    precompile_conditions(&entitlement.policy);
                    Ok(())
                },
            )
        },
    )
}

fn visit_pages<T>(
    read: impl Fn(Option<&[u8]>) -> Result<Page<T>, StoreError>,
    visit: impl Fn(&T) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let mut after: Option<Vec<u8>> = None;
    loop {
        let page = read(after.as_deref())?;
        page.items.iter().try_for_each(&visit)?;
        let Some(next) = page.next else { return Ok(()) };
        after = Some(next);
    }
}

/// Keeps a tenant's results in memory until the write that needs them has had time to arrive.
fn keep(runtime: &Handle, slot: Arc<Slot>, took: Duration) {
    runtime.spawn(async move {
        sleep(KEPT_FOR + took * PEER_SLOWNESS).await;
        drop(slot);
    });
}
