//! Both ends of a request to a member's decision log.

use std::hash::BuildHasher;
use std::time::Duration;

use foldhash::fast::FixedState;
use futures::FutureExt;
use portcullis_decisions::Log;
use portcullis_decisions::query::{Reply, Request};
use portcullis_model::NodeId;
use portcullis_node::Node;
use tokio::sync::Mutex;

use crate::background;

/// Added to the niceness of the reading thread. Under contention, other threads get 28 times as much CPU time.
const NICENESS: i32 = 15;
/// Even at that priority a busy thread delays checks. So after a read that had to wait for a core, reading pauses for this multiple
/// of that wait.
const PAUSE_PER_WAIT: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_secs(1);
const TENANT_SLOTS: usize = 64;

/// The process reads one segment at a time. A request first waits for the others of its tenant, so tenants take turns.
static READING: Mutex<()> = Mutex::const_new(());
static TENANTS: [Mutex<()>; TENANT_SLOTS] = [const { Mutex::const_new(()) }; TENANT_SLOTS];

pub(super) async fn ask(node: &Node, member: NodeId, request: &Request) -> Option<Reply> {
    let reply = node.history().ask_decision_log(member, serde_json::to_string(request).ok()?).await?;
    serde_json::from_str(&reply).ok()
}

/// Lets the members of a replica's shard read its log.
pub(crate) fn serve(node: &Node, log: Log) {
    node.history().serve_decision_log(Box::new(move |request| answer(log.clone(), request).boxed()));
}

async fn answer(log: Log, request: String) -> Option<String> {
    // This starts no thread, which keeps a simulation deterministic.
    if !log.is_on() {
        return serde_json::to_string(&Reply::Off).ok();
    }
    let request: Request = serde_json::from_str(&request).ok()?;
    let turn = match &request {
        Request::Outline(filter) | Request::Read { filter, .. } => {
            let slot = usize::try_from(FixedState::default().hash_one(&filter.tenant) % TENANT_SLOTS as u64).ok()?;
            Some((TENANTS[slot].lock().await, READING.lock().await))
        }
        Request::Erasures { .. } => None,
    };
    let runtime = tokio::runtime::Handle::current();
    let read = move || {
        let reply = serde_json::to_string(&log.answer(&request)).ok();
        let pause = (waited_for_core().unwrap_or_default() * PAUSE_PER_WAIT).min(PAUSE_MAX);
        // The turn outlasts the thread, even if the caller has gone.
        runtime.spawn(async move {
            tokio::time::sleep(pause).await;
            drop(turn);
        });
        reply
    };
    background::spawn("decision query", NICENESS, read).ok()?.await.ok()?
}

/// Returns how long this thread has been ready to run without running, if the kernel says.
fn waited_for_core() -> Option<Duration> {
    let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    statistics.split(' ').nth(1)?.parse().ok().map(Duration::from_nanos)
}
