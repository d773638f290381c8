//! The `bulk` workload: the `revocation` workload, plus one client that writes large entries and one that imports.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt, stream};
use portcullis_client::{Client, Error, v1};
use serde::{Deserialize, Serialize};

use super::{Kind, Workload, revocation};
use crate::checker::{self, Checker, Findings};
use crate::history::{self, EventOutcome, History};
use crate::messages::{Touch, revision, updates};
use crate::outcome;
use crate::traffic::{Connections, SharedState, Worker};

/// The workload.
pub const KIND: Kind = Kind {
    name: "bulk",
    what: "like `revocation`, while one client writes entries of 500 kB and another imports",
    checkers: &[checker::revocation::CHECKER, checker::linearizable::CHECKER, checker::by_revision::CHECKER, COVERAGE],
    make: |desk| {
        Arc::new(Bulk { revocation: (revocation::KIND.make)(Arc::clone(&desk)), desk, next: AtomicU64::new(0) })
    },
};

const COVERAGE: Checker =
    Checker { name: "bulk", what: "large writes and imports were acknowledged", analyse: coverage };

const TENANT: &str = "bulk";
/// The clients that do bulk work. In `revocation` they would only read.
const LARGE_WRITER: u32 = 2;
const IMPORTER: u32 = 3;
/// A relationship consists of two IDs of this length, plus about 30 bytes.
const ID_BYTES: usize = 235;
const LARGE_WRITE_RELATIONSHIPS: usize = 1_000;
/// An import is 1 MB, in batches of 32 kB as the command line sends them.
const BATCHES: usize = 32;
const BATCH_RELATIONSHIPS: usize = 64;
/// The longest pause after a large write or an import, in milliseconds.
const PAUSE_MS: u64 = 3_000;

/// A bulk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "snake_case")]
pub enum ClientAction {
    /// One large write.
    LargeWrite,
    /// One import.
    Import,
}

impl history::Request for ClientAction {
    type Answer = ();

    fn writes(&self) -> bool {
        true
    }
}

struct Bulk {
    revocation: Arc<dyn Workload>,
    desk: Arc<SharedState>,
    next: AtomicU64,
}

impl Bulk {
    fn relationships(&self, count: usize) -> Vec<String> {
        let relationship = |_| {
            let id = format!("{:0ID_BYTES$}", self.next.fetch_add(1, Ordering::Relaxed));
            format!("document:{id}#parent@folder:{id}")
        };
        (0..count).map(relationship).collect()
    }

    async fn write_large(&self, client: &Client) -> Result<((), u64), Error> {
        let touches =
            self.relationships(LARGE_WRITE_RELATIONSHIPS).into_iter().map(|relationship| (Touch, relationship));
        let request = v1::WriteRelationshipsRequest { tenant: TENANT.to_owned(), ..updates(touches) };
        Ok(((), revision(client.write_relationships(request).await?.position)))
    }

    async fn import(&self, client: &Client) -> Result<((), u64), Error> {
        let batch = |_| v1::ImportRelationshipsRequest {
            tenant: TENANT.to_owned(),
            relationships: self.relationships(BATCH_RELATIONSHIPS),
            ..v1::ImportRelationshipsRequest::default()
        };
        let batches: Vec<_> = (0..BATCHES).map(batch).collect();
        let progress: Vec<_> = client.import_relationships(stream::iter(batches)).await?.try_collect().await?;
        Ok(((), progress.into_iter().map(|progress| revision(progress.position)).max().unwrap_or_default()))
    }
}

impl Workload for Bulk {
    fn set_up(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        async {
            let tenant = v1::CreateTenantRequest { id: TENANT.to_owned(), ..v1::CreateTenantRequest::default() };
            self.desk.nodes[0].last.create_tenant(tenant).await?;
            self.revocation.set_up().await
        }
        .boxed()
    }

    fn turn<'a>(&'a self, worker: &'a mut Worker) -> BoxFuture<'a, ()> {
        if ![LARGE_WRITER, IMPORTER].contains(&worker.id) {
            return self.revocation.turn(worker);
        }
        async move {
            let (client, at) = (worker.id, worker.any());
            let (deed, call) = match client {
                LARGE_WRITER => (ClientAction::LargeWrite, self.write_large(&at.write).boxed()),
                _ => (ClientAction::Import, self.import(&at.write).boxed()),
            };
            // An import has no deadline, and must not outlast the run.
            let call = async {
                tokio::select! {
                    written = call => outcome::written(written),
                    () = worker.until_stopped() => EventOutcome::Unknown { error: "the run ended".to_owned() },
                }
            };
            self.desk.ask(client, at.node, &deed, call).await;
            worker.pause(PAUSE_MS).await;
        }
        .boxed()
    }

    fn last_reads<'a>(&'a self, at: &'a Connections) -> BoxFuture<'a, ()> {
        self.revocation.last_reads(at)
    }
}

fn coverage(history: &History) -> Findings {
    let mut findings = Findings::default();
    for (name, what) in [("large_write", "large writes"), ("import", "imports")] {
        let attempts = || history.events.iter().filter(|event| event.f == name);
        let acknowledged = attempts().filter(|event| event.is_ok()).count();
        findings.facts.push(format!("bulk: {acknowledged} of {} {what} acknowledged", attempts().count()));
        if acknowledged == 0 {
            findings.untried.push(format!("no {what} were acknowledged"));
        }
    }
    findings
}
