//! The `exact` workload: grants and revokes accesses, and repeats reads at exact revisions on all nodes.
//!
//! The accesses are those of `revocation`, with its five mechanisms. Every write saves its consistency token. Readers
//! query a recent access at one of those tokens, by a check, a batch check or a lookup, on every node, both soon after
//! the write and again in the final reads.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use portcullis_client::{Client, Error, v1};
use rand::RngExt;
use serde::{Deserialize, Serialize};
use v1::consistency::Mode;

use super::revocation::Access;
use super::{Kind, Workload};
use crate::history::{self, EventOutcome, Key};
use crate::messages::{consistency, may_view, revision};
use crate::system::portcullis;
use crate::traffic::{Connections, FINAL_READS_AT_ONCE, SharedState, Worker};
use crate::{checker, outcome};

/// The workload.
pub const KIND: Kind = Kind {
    name: "exact",
    what: "grants and revokes accesses, and repeats reads at exact revisions on all nodes",
    checkers: &[checker::exact::CHECKER],
    make: |desk| Arc::new(Exact { desk, next_key: AtomicU64::new(1), past: Mutex::default(), asked: Mutex::default() }),
};

/// A request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "snake_case")]
pub enum ClientAction {
    /// Grants an access.
    Give {
        /// The key.
        key: u64,
    },
    /// Revokes an access.
    Take {
        /// The key.
        key: u64,
    },
    /// Reads an access at an exact revision.
    Ask {
        /// The key.
        key: u64,
        /// The revision.
        revision: u64,
        /// The API to use.
        way: Way,
    },
}

/// The API used for a historical read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Way {
    /// A check.
    Check,
    /// A batch check.
    Batch,
    /// A subject lookup.
    Lookup,
}

impl history::Request for ClientAction {
    /// Whether the access was granted; `None` for writes.
    type Answer = Option<bool>;

    fn writes(&self) -> bool {
        match self {
            Self::Give { .. } | Self::Take { .. } => true,
            Self::Ask { .. } => false,
        }
    }
}

/// One in this many clients is a writer.
const WRITERS_SHARE: u32 = 3;
/// The longest pause after a turn, in milliseconds.
const PAUSE_MS: u64 = 15;
/// The number of recent revisions that are queried, and the number of keys before each.
const PAST_MAX: usize = 40;
const KEYS_MAX: u64 = 6;
/// The maximum number of reads repeated in the final reads.
const FINAL_QUESTIONS_MAX: usize = 1_500;

struct Exact {
    desk: Arc<SharedState>,
    next_key: AtomicU64,
    /// The revisions to query, each with the key written at it.
    past: Mutex<VecDeque<Moment>>,
    /// The reads made so far.
    asked: Mutex<BTreeSet<(Moment, u64)>>,
}

/// A revision, its consistency token, and the key written at it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Moment {
    revision: u64,
    token: String,
    key: u64,
}

impl Exact {
    async fn write(&self, worker: &mut Worker) {
        let key = self.next_key.fetch_add(1, Ordering::SeqCst);
        let access = Access { key: Key(key) };
        portcullis::prepare(&worker.any().write, access).await;
        if matches!(self.change(worker, ClientAction::Give { key }).await, EventOutcome::Ok { .. }) {
            worker.pause(PAUSE_MS).await;
            self.change(worker, ClientAction::Take { key }).await;
        }
    }

    async fn change(&self, worker: &mut Worker, deed: ClientAction) -> EventOutcome {
        let at = worker.any();
        let call = async {
            let (key, changed) = match deed {
                ClientAction::Give { key } => (key, portcullis::give(&at.write, Access { key: Key(key) }).await),
                ClientAction::Take { key } => (key, portcullis::take(&at.write, Access { key: Key(key) }).await),
                ClientAction::Ask { .. } => unreachable!("INVARIANT: a read is not a change"),
            };
            if let Ok(Some(v1::Position { revision, token, .. })) = &changed {
                self.note(Moment { revision: *revision, token: token.clone(), key });
            }
            outcome::written(changed.map(|changed| (None::<bool>, revision(changed))))
        };
        self.desk.ask(worker.id, at.node, &deed, call).await
    }

    async fn read(&self, worker: &mut Worker) {
        let past = self.past.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if past.is_empty() {
            return;
        }
        let moment = past[worker.rng.random_range(0..past.len())].clone();
        let key = (moment.key + 1).saturating_sub(worker.rng.random_range(0..=KEYS_MAX)).max(1);
        let way = [Way::Check, Way::Check, Way::Batch, Way::Lookup][worker.rng.random_range(0..4)];
        let own = worker.own();
        self.ask(worker.id, (own.node, &own.check), &moment, (key, way)).await;
        self.asked.lock().unwrap_or_else(PoisonError::into_inner).insert((moment, key));
    }

    async fn ask(&self, client: u32, at: (u64, &Client), moment: &Moment, (key, way): (u64, Way)) {
        let deed = ClientAction::Ask { key, revision: moment.revision, way };
        let call = async { outcome::read(answer(at.1, moment, Access { key: Key(key) }, way).await) };
        self.desk.ask(client, at.0, &deed, call).await;
    }

    fn note(&self, moment: Moment) {
        let mut past = self.past.lock().unwrap_or_else(PoisonError::into_inner);
        past.push_back(moment);
        if past.len() > PAST_MAX {
            past.pop_front();
        }
    }
}

impl Workload for Exact {
    fn set_up(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        async { Ok(portcullis::set_up(&self.desk.nodes[0].last).await?) }.boxed()
    }

    fn turn<'a>(&'a self, worker: &'a mut Worker) -> BoxFuture<'a, ()> {
        async move {
            if self.desk.is_to_write(worker.id % WRITERS_SHARE == 1) {
                self.write(worker).await;
            } else {
                self.read(worker).await;
            }
            worker.pause(PAUSE_MS).await;
        }
        .boxed()
    }

    fn last_reads<'a>(&'a self, at: &'a Connections) -> BoxFuture<'a, ()> {
        async move {
            let asked = self.asked.lock().unwrap_or_else(PoisonError::into_inner).clone();
            // Sample evenly across the run, so that the oldest revisions are included.
            let step = asked.len() / FINAL_QUESTIONS_MAX + 1;
            let reads = stream::iter(asked.into_iter().step_by(step)).map(|(moment, key)| async move {
                self.ask(0, (at.node, &at.last), &moment, (key, Way::Check)).await;
            });
            reads.buffer_unordered(FINAL_READS_AT_ONCE).collect::<()>().await;
        }
        .boxed()
    }
}

/// Returns whether an access was granted, and the revision at which the read was served.
async fn answer(client: &Client, moment: &Moment, access: Access, way: Way) -> Result<(Option<bool>, u64), Error> {
    let (subject, resource) = access.question();
    let item = may_view(&subject, &resource);
    let consistency = consistency(Mode::AtExact(moment.token.clone()));
    let at = |evaluation: Option<v1::Evaluation>| revision(evaluation.and_then(|evaluation| evaluation.position));
    Ok(match way {
        Way::Check => {
            let request = v1::CheckRequest { item: Some(item), consistency, ..v1::CheckRequest::default() };
            let response = client.check(request).await?;
            (decided(response.decision()), at(response.evaluation))
        }
        Way::Batch => {
            let request = v1::BatchCheckRequest { items: vec![item], consistency, ..v1::BatchCheckRequest::default() };
            let response = client.batch_check(request).await?;
            let result = response.results.first();
            if let Some(result) = result.filter(|result| !result.error_reason.is_empty()) {
                let (kind, reason) = (portcullis_client::Kind::Unavailable, result.error_reason.clone());
                return Err(Error::Answered { kind, reason, message: result.error_message.clone(), retry_after: None });
            }
            (result.and_then(|result| decided(result.decision())), at(response.evaluation))
        }
        Way::Lookup => {
            let [permission, subject_type] = ["view", "user"].map(str::to_owned);
            let request = v1::LookupSubjectsRequest {
                permission,
                resource,
                subject_type,
                consistency,
                ..v1::LookupSubjectsRequest::default()
            };
            let answers: Vec<v1::LookupSubjectsResponse> = client.lookup_subjects(request).await?.try_collect().await?;
            let mut found = answers.iter().flat_map(|answer| &answer.subjects);
            let is_found = found.any(|found| found.subject == subject);
            // An empty lookup result may omit its revision.
            let evaluation = answers.into_iter().next().and_then(|answer| answer.evaluation);
            (Some(is_found), evaluation.map_or(moment.revision, |evaluation| at(Some(evaluation))))
        }
    })
}

/// Converts a definite decision to a boolean.
fn decided(decision: v1::Decision) -> Option<bool> {
    match decision {
        v1::Decision::Allow => Some(true),
        v1::Decision::Deny => Some(false),
        v1::Decision::Conditional | v1::Decision::Unspecified => None,
    }
}
