//! The `guards` workload: two administrators remove each other at once, each with a write that their own access guards.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use portcullis_client::{Client, Guard, only_if, v1};
use rand::RngExt;
use serde::{Deserialize, Serialize};

use super::{Kind, Workload};
use crate::messages::{create_role, grant, may_view, revision};
use crate::traffic::{Connections, SharedState, Worker};
use crate::{checker, history, outcome};

/// The workload.
pub const KIND: Kind = Kind {
    name: "guards",
    what: "two administrators remove each other at once with guarded writes",
    checkers: &[checker::guards::CHECKER],
    make: |desk| Arc::new(Guards { desk, next_key: AtomicU64::new(1) }),
};

/// A request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "snake_case")]
pub enum ClientAction {
    /// Revokes the other administrator of a document.
    RemoveOther {
        /// The document.
        key: u64,
        /// The author: 0 or 1.
        by: u8,
    },
    /// Checks whether an administrator still has access.
    Look {
        /// The document.
        key: u64,
        /// The administrator.
        who: u8,
    },
}

impl history::Request for ClientAction {
    /// Whether the check was allowed; `None` for writes.
    type Answer = Option<bool>;

    fn writes(&self) -> bool {
        matches!(self, Self::RemoveOther { .. })
    }
}

/// The longest pause after a turn, in milliseconds.
const PAUSE_MS: u64 = 20;
/// The number of newest documents that are checked.
const RECENT: u64 = 16;
const ROLE: &str = "administrator";

struct Guards {
    desk: Arc<SharedState>,
    next_key: AtomicU64,
}

impl Guards {
    async fn look(&self, client: u32, node: u64, at: &Client, age: u64) {
        let key = self.next_key.load(Ordering::SeqCst).saturating_sub(age);
        for who in [0, 1] {
            let item = Some(may_view(&format!("user:{who}"), &format!("document:{key}")));
            let call = async { outcome::decided(at.check(v1::CheckRequest { item, ..<_>::default() }).await) };
            self.desk.ask(client, node, &ClientAction::Look { key, who }, call).await;
        }
    }

    async fn remove_other(&self, client: u32, at: Connections, key: u64, by: u8) {
        let guard: Guard = format!("user:{by} view document:{key}").parse().expect("INVARIANT: the names are valid");
        let options = Some(v1::WriteOptions { preconditions: vec![only_if(&guard)], ..<_>::default() });
        let request = v1::RevokeGrantsRequest { ids: vec![format!("g-{key}-{}", 1 - by)], options, ..<_>::default() };
        let call =
            async { outcome::written(at.write.revoke_grants(request).await.map(|it| ((), revision(it.position)))) };
        self.desk.ask(client, at.node, &ClientAction::RemoveOther { key, by }, call).await;
    }
}

impl Workload for Guards {
    fn set_up(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        async { Ok(create_role(&self.desk.nodes[0].last, ROLE, "document#view").await.map(drop)?) }.boxed()
    }

    fn turn<'a>(&'a self, worker: &'a mut Worker) -> BoxFuture<'a, ()> {
        async move {
            if !self.desk.is_to_write(worker.id % 2 == 1) {
                let own = worker.own();
                self.look(worker.id, own.node, &own.check, worker.rng.random_range(1..=RECENT)).await;
                return worker.pause(PAUSE_MS).await;
            }
            let (key, at) = (self.next_key.fetch_add(1, Ordering::SeqCst), worker.any());
            let appoint =
                |who| grant(&format!("g-{key}-{who}"), &format!("user:{who}"), ROLE, &format!("document:{key}"));
            if join_all([0, 1].map(|who| at.write.create_grant(appoint(who)))).await.iter().all(Result::is_ok) {
                join_all([0, 1].map(|by| self.remove_other(worker.id, worker.any(), key, by))).await;
            }
            worker.pause(PAUSE_MS).await;
        }
        .boxed()
    }

    fn last_reads<'a>(&'a self, at: &'a Connections) -> BoxFuture<'a, ()> {
        join_all((1..=RECENT).map(|age| self.look(0, at.node, &at.last, age))).map(drop).boxed()
    }
}
