//! The `audit` workload: creates and revokes grants, and immediately looks for each change in the audit log of a random
//! node.
//!
//! The final reads fetch every node's entire audit log and all of its grants.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt};
use portcullis_client::{Client, Error, v1};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Kind, Workload};
use crate::history::{self, EventOutcome};
use crate::messages::{create_role, grant, revision};
use crate::traffic::{Connections, SharedState, Worker};
use crate::{checker, outcome};

/// The workload.
pub const KIND: Kind = Kind {
    name: "audit",
    what: "creates and revokes grants, and looks for each change in the audit log of a random node",
    checkers: &[checker::audit::CHECKER],
    make: |desk| Arc::new(Audit { desk, next_key: AtomicU64::new(1), newest: AtomicU64::new(0) }),
};

/// A change to a key's grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// The grant is created.
    Grant(u64),
    /// The grant is revoked.
    Revoke(u64),
}

/// A request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "snake_case")]
pub enum ClientAction {
    /// Makes this change.
    Write(Change),
    /// Reads the audit log from this revision on.
    Leaves(u64),
    /// Lists the grants and derives the changes from them.
    Grants,
}

/// Changes, each with its revision.
pub type Changes = Vec<(u64, Change)>;

impl history::Request for ClientAction {
    type Answer = Changes;

    fn writes(&self) -> bool {
        matches!(self, Self::Write(_))
    }
}

/// The longest pause after a call, in milliseconds.
const PAUSE_MS: u64 = 60;
const VIEWER: &str = "viewer";

struct Audit {
    desk: Arc<SharedState>,
    next_key: AtomicU64,
    /// The highest acknowledged revision.
    newest: AtomicU64,
}

impl Audit {
    async fn read(&self, client: u32, node: u64, connection: &Client, from: u64) {
        self.desk.ask(client, node, &ClientAction::Leaves(from), leaves(connection, from).map(answered)).await;
    }

    async fn read_anywhere(&self, worker: &mut Worker, from: u64) {
        let at = worker.any();
        self.read(worker.id, at.node, &at.check, from).await;
        worker.pause(PAUSE_MS).await;
    }
}

impl Workload for Audit {
    fn set_up(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        async { Ok(create_role(&self.desk.nodes[0].last, VIEWER, "document#view").await.map(drop)?) }.boxed()
    }

    fn turn<'a>(&'a self, worker: &'a mut Worker) -> BoxFuture<'a, ()> {
        async move {
            if !self.desk.is_to_write(true) {
                return self.read_anywhere(worker, self.newest.load(Ordering::SeqCst)).await;
            }
            let (key, at) = (self.next_key.fetch_add(1, Ordering::SeqCst), worker.own());
            // Half of the grants stay active, to verify that no leaf reports them as revoked.
            for change in [Change::Grant(key)].into_iter().chain(key.is_multiple_of(2).then_some(Change::Revoke(key))) {
                let call = write(&at.write, change).map(outcome::written);
                let came = self.desk.ask(worker.id, at.node, &ClientAction::Write(change), call).await;
                let EventOutcome::Ok { revision, .. } = came else { return worker.pause(PAUSE_MS).await };
                self.newest.fetch_max(revision, Ordering::SeqCst);
                self.read_anywhere(worker, revision).await;
            }
        }
        .boxed()
    }

    fn last_reads<'a>(&'a self, at: &'a Connections) -> BoxFuture<'a, ()> {
        async move {
            // A write with an unknown outcome may still take effect, so the log is read between two reads of the state.
            let look = || self.desk.ask(0, at.node, &ClientAction::Grants, grants(&at.last).map(answered));
            look().await;
            self.read(0, at.node, &at.last, 0).await;
            look().await;
        }
        .boxed()
    }
}

fn answered(read: Result<Changes, Error>) -> EventOutcome {
    outcome::read(read.map(|changes| {
        let newest = changes.iter().map(|(revision, _)| *revision).max().unwrap_or_default();
        (changes, newest)
    }))
}

async fn write(client: &Client, change: Change) -> Result<(Changes, u64), Error> {
    let at = revision(match change {
        Change::Grant(key) => {
            client
                .create_grant(grant(&format!("g{key}"), &format!("user:u{key}"), VIEWER, "folder:audit"))
                .await?
                .position
        }
        Change::Revoke(key) => {
            let request = v1::RevokeGrantsRequest { ids: vec![format!("g{key}")], ..<_>::default() };
            client.revoke_grants(request).await?.position
        }
    });
    Ok((vec![(at, change)], at))
}

async fn leaves(client: &Client, from: u64) -> Result<Changes, Error> {
    let from = Some(v1::read_leaves_request::From::Revision(from));
    let mut messages = client.read_leaves(v1::ReadLeavesRequest { from, ..<_>::default() }).await?;
    let mut changes = Vec::new();
    while let Some(some) = messages.try_next().await? {
        changes.extend(some.leaves.iter().filter_map(|leaf| change_of_leaf(leaf)));
    }
    Ok(changes)
}

/// Parses a leaf written by this workload. The checker sees an unparsable leaf as missing.
fn change_of_leaf(leaf: &str) -> Option<(u64, Change)> {
    let leaf: Value = serde_json::from_str(leaf).ok()?;
    let (key, _) = leaf["changes"][0].as_str()?.strip_prefix("grant g")?.split_once(' ')?;
    let change = if leaf["command"] == "CreateGrant" { Change::Grant } else { Change::Revoke };
    Some((leaf["revision"].as_u64()?, change(key.parse().ok()?)))
}

async fn grants(client: &Client) -> Result<Changes, Error> {
    let (mut changes, mut page_token) = (Vec::new(), String::new());
    loop {
        let page = client.list_grants(v1::ListGrantsRequest { page_token, ..<_>::default() }).await?;
        for grant in page.grants {
            let Ok(key) = grant.id.trim_start_matches('g').parse() else { continue };
            let (made, last) = (grant.created_revision, grant.modified_revision);
            changes.push((made, Change::Grant(key)));
            if last != made {
                changes.push((last, Change::Revoke(key)));
            }
        }
        if page.next_page_token.is_empty() {
            return Ok(changes);
        }
        page_token = page.next_page_token;
    }
}
