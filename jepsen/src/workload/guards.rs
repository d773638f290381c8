//! The `guards` workload: two administrators remove each other at once, each with a write that their own access guards.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use portcullis_client::{Guard, only_if, v1};
use serde::{Deserialize, Serialize};

use super::{Kind, Workload};
use crate::messages::{create_role, grant, revision};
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
}

impl history::Request for ClientAction {
    type Answer = ();

    fn writes(&self) -> bool {
        true
    }
}

/// The longest pause after a turn, in milliseconds.
const PAUSE_MS: u64 = 20;
const ROLE: &str = "administrator";

struct Guards {
    desk: Arc<SharedState>,
    next_key: AtomicU64,
}

impl Guards {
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

    /// The replies show all that the checker needs.
    fn last_reads<'a>(&'a self, _: &'a Connections) -> BoxFuture<'a, ()> {
        async {}.boxed()
    }
}
