//! Measures the cost of authorizing an authenticated caller against the rights in the state. Prints the median and
//! fastest rounds.
//!
//! Run with `cargo bench -p portcullis-node`. The node is an in-process, single-node cluster.

use std::hint::black_box;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_consensus::{Ack, Timing, Traffic, Transport, TransportError};
use portcullis_machine::command::{CreateGrant, End};
use portcullis_machine::{Operation, placeholder};
use portcullis_model::{Actor, BuiltInRole, Context, KeyId, NodeId, Object, Subject, TenantId, Verified, limit};
use portcullis_node::{ClockSync, Config, Credential, Databases, Dependencies, Node, Request, Right, WriteRequest};
use tokio::time::Instant;

/// Number of measured rounds.
const ROUNDS: usize = 51;
/// Authorizations per round.
const COUNT: u32 = 10_000;
/// Timeout for each call to the node.
const PATIENCE: Duration = Duration::from_secs(30);

/// A transport with no peers.
struct Nobody;

impl Transport for Nobody {
    fn call(
        &self,
        to: NodeId,
        address: &str,
        _: Vec<u8>,
        _: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        let why = "there is no other node".to_owned();
        std::future::ready(Err(TransportError::Unreachable { to, address: address.to_owned(), why })).boxed()
    }

    fn enqueue(
        &self,
        to: NodeId,
        address: &str,
        _traffic: Traffic,
        message: Vec<u8>,
    ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        self.call(to, address, message, Duration::MAX)
    }

    fn send(&self, _: NodeId, _: &str, _: Vec<u8>) {}
}

#[tokio::main]
async fn main() {
    // `cargo test --benches` only checks that the benchmark runs.
    let rounds = if std::env::args().any(|argument| argument == "--bench") { ROUNDS } else { 1 };
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(config(folder.path().to_owned()), Dependencies::system(Arc::new(Nobody))).await.unwrap();
    let root: Object = "user:root".parse().unwrap();
    node.admin().initialise(None, Some(root.clone()), Instant::now() + PATIENCE).await.unwrap();
    let key = key_of(&node, &root).await;
    let token = Credential::Proven {
        subject: root,
        groups: Vec::new(),
        verified: Verified::Token,
        issued: None,
        expires: None,
        context: Context::default(),
    };
    for (name, claim) in [("an API key", key), ("a token", token)] {
        let request = Request { claim, on_behalf_of: None, needs: &[Right::Check], tenant: TenantId::default_tenant() };
        let admit = || node.auth().admit(black_box(request.clone()), Instant::now() + PATIENCE);
        let mut admission = admit().await.unwrap();
        let mut times = Vec::new();
        for _ in 0..rounds {
            let started = Instant::now();
            for _ in 0..COUNT {
                admission = admit().await.unwrap();
            }
            times.push(started.elapsed() / COUNT);
        }
        print(&format!("rights of {name}, decided"), times);
        let Some(cached) = admission.cached() else { continue };
        let mut times = Vec::new();
        for _ in 0..rounds {
            let started = Instant::now();
            for _ in 0..COUNT {
                assert!(node.auth().admit_cached(black_box(&cached)).is_some());
            }
            times.push(started.elapsed() / COUNT);
        }
        print(&format!("rights of {name}, cached per connection"), times);
    }
    node.stop().await;
}

/// Grants an API key all rights of its holder.
async fn key_of(node: &Node, holder: &Object) -> Credential {
    let (id, key) = (KeyId::from_bytes([7; KeyId::BYTES]), "api_key:measured".parse::<Object>().unwrap());
    let command = Box::new(CreateGrant {
        id: placeholder(),
        subject: Subject::Object(key.clone()),
        role: BuiltInRole::Admin.id(),
        scope: holder.clone(),
        start: None,
        end: End::Never,
    })
    .proposal()
    .generating_id(true);
    let write_request = WriteRequest {
        tenant: TenantId::system(),
        actor: Actor { caller: Subject::Object(holder.clone()), on_behalf_of: None, verified: Verified::Assumed },
        reason: None,
        idempotency_key: None,
        preconditions: Vec::new(),
        ack: Ack::Everywhere,
        metadata: None,
        proposal: command.untyped(),
    };
    node.writes().write(write_request, Instant::now() + PATIENCE).await.unwrap();
    Credential::Key(id, key)
}

fn config(data_dir: std::path::PathBuf) -> Config {
    Config {
        id: NodeId(1),
        data_dir,
        region: None,
        peer: "localhost:1".to_owned(),
        client: "localhost:2".to_owned(),
        max_clock_error_ms: 250,
        clock_sync: ClockSync::Ignore,
        history_retention: Duration::MAX,
        is_history_retention_set: false,
        active_version_max: None,
        disk_reserve_bytes: 0,
        memory_budget_bytes: u64::MAX,
        watchers_max: limit::WATCHERS_MAX,
        watcher_patience: Duration::from_secs(limit::WATCHER_PATIENCE_S),
        timing: Timing::LAN,
        snapshot_every: u64::MAX,
        databases: Databases::default(),
    }
}

fn print(name: &str, mut times: Vec<Duration>) {
    times.sort();
    println!("{name:<48} {:>10} ns, at best {:>10} ns", times[times.len() / 2].as_nanos(), times[0].as_nanos());
}
