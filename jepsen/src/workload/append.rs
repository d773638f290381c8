//! The `append` workload: transactions that append to, or read, several lists at once.
//!
//! A list is a group and its elements are members. A write adds an element to two or three groups atomically. A read
//! returns the members of all groups in a block at one revision, using a batch check or a relationship listing, or
//! those of one group using a lookup. Nothing is removed, so a read returns everything added so far. Calls are recorded
//! as Elle list-append transactions.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt};
use portcullis_client::{Client, Error, v1};
use rand::RngExt;
use rand::seq::SliceRandom;
use serde::{Deserialize, Serialize};

use super::{Kind, Workload};
use crate::history;
use crate::messages::{Touch, create_role, grant, may_view, revision, updates};
use crate::traffic::{Connections, SharedState, Worker};
use crate::{checker, outcome};

/// The workload.
pub const KIND: Kind = Kind {
    name: "append",
    what: "atomically adds members to several groups, and reads several groups at once",
    checkers: &[checker::append::CHECKER],
    make: |desk| Arc::new(Append { desk, blocks: AtomicU64::new(0), open: Mutex::default() }),
};

/// A transaction in Elle's notation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "snake_case")]
pub enum ClientAction {
    /// The steps, executed atomically.
    Txn(Vec<MicroOp>),
}

/// One step of a transaction: the operation, the list, and the element or read result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MicroOp(pub Verb, pub u64, pub Content);

/// An operation on a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verb {
    /// Add an element.
    Append,
    /// Read.
    R,
}

/// The value of a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Content {
    /// A read without a result yet.
    Unread,
    /// The element to add.
    Element(u64),
    /// The result of a read.
    List(Vec<u64>),
}

impl history::Request for ClientAction {
    /// The transaction with its read results filled in.
    type Answer = Vec<MicroOp>;

    fn writes(&self) -> bool {
        let Self::Txn(steps) = self;
        steps.iter().any(|step| step.0 == Verb::Append)
    }
}

/// The number of groups per block, and the number of elements added to a block.
const GROUPS: u64 = 3;
const ELEMENTS: u64 = 12;
/// The number of blocks that receive appends at a time.
const OPEN_MAX: usize = 2;
/// One in this many clients is a writer.
const WRITERS_SHARE: u32 = 3;
/// The longest pause after a turn, in milliseconds.
const PAUSE_MS: u64 = 20;
/// The number of newest blocks covered by the final reads.
const FINAL_BLOCKS_MAX: u64 = 400;
const VIEWER: &str = "viewer";
/// A page size that fits a whole block.
const PAGE_SIZE: u32 = 1_000;

struct Append {
    desk: Arc<SharedState>,
    /// The number of blocks.
    blocks: AtomicU64,
    /// The blocks that receive appends, each with its next element.
    open: Mutex<BTreeMap<u64, u64>>,
}

/// How a block is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Batch,
    List,
    /// A lookup of a single group.
    Lookup(u64),
}

impl Append {
    /// Returns the block and element for the next append.
    async fn next(&self, worker: &mut Worker) -> Option<(u64, u64)> {
        if self.lock().len() < OPEN_MAX {
            let block = self.blocks.fetch_add(1, Ordering::SeqCst);
            if prepare(&worker.any().write, block).await.is_ok() {
                self.lock().insert(block, 0);
            }
        }
        let mut open = self.lock();
        let place = worker.rng.random_range(0..OPEN_MAX) % open.len().max(1);
        let (block, element) = open.iter_mut().nth(place)?;
        let (block, issued) = (*block, *element);
        *element += 1;
        if issued + 1 == ELEMENTS {
            open.remove(&block);
        }
        Some((block, issued))
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<u64, u64>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn write(&self, worker: &mut Worker) {
        let Some((block, element)) = self.next(worker).await else { return };
        let (at, mut groups) = (worker.any(), lists(block).collect::<Vec<_>>());
        groups.shuffle(&mut worker.rng);
        groups.truncate(worker.rng.random_range(2..=groups.len()));
        let steps: Vec<MicroOp> =
            groups.iter().map(|list| MicroOp(Verb::Append, *list, Content::Element(element))).collect();
        let links = groups.iter().map(|list| (Touch, format!("{}#member@{}", group(*list), user(element))));
        let request = updates(links);
        let answer = steps.clone();
        let is_impatient = (worker.id / WRITERS_SHARE).is_multiple_of(2);
        let client = if is_impatient { &at.impatient } else { &at.write };
        let call = async {
            let written = client.write_relationships(request).await;
            outcome::written(written.map(|written| (answer, revision(written.position))))
        };
        self.desk.ask(worker.id, at.node, &ClientAction::Txn(steps), call).await;
    }

    async fn read(&self, client: u32, (node, connection): (u64, &Client), block: u64, way: Way) {
        let wanted: Vec<u64> = match way {
            Way::Batch | Way::List => lists(block).collect(),
            Way::Lookup(list) => vec![list],
        };
        let steps = wanted.iter().map(|list| MicroOp(Verb::R, *list, Content::Unread)).collect();
        let call = async {
            let read = match way {
                Way::Batch => batch(connection, block).await,
                Way::List => list(connection, block).await,
                Way::Lookup(list) => lookup(connection, list).await,
            };
            outcome::read(read.map(|(members, revision)| {
                let read = |list: &u64| {
                    let members = members.get(list).cloned().unwrap_or_default();
                    MicroOp(Verb::R, *list, Content::List(members))
                };
                (wanted.iter().map(read).collect::<Vec<_>>(), revision)
            }))
        };
        self.desk.ask(client, node, &ClientAction::Txn(steps), call).await;
    }
}

impl Workload for Append {
    fn set_up(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        async {
            create_role(&self.desk.nodes[0].last, VIEWER, "document#view").await?;
            Ok(())
        }
        .boxed()
    }

    fn turn<'a>(&'a self, worker: &'a mut Worker) -> BoxFuture<'a, ()> {
        async move {
            if self.desk.is_to_write(worker.id % WRITERS_SHARE == 1) {
                self.write(worker).await;
            } else if let Some(newest) = self.blocks.load(Ordering::SeqCst).checked_sub(1) {
                let block = newest.saturating_sub(worker.rng.random_range(0..=OPEN_MAX as u64));
                let way = match worker.rng.random_range(0..5) {
                    0 => Way::List,
                    1 => Way::Lookup(block * GROUPS + worker.rng.random_range(0..GROUPS)),
                    _ => Way::Batch,
                };
                let own = worker.own();
                self.read(worker.id, (own.node, &own.check), block, way).await;
            }
            worker.pause(PAUSE_MS).await;
        }
        .boxed()
    }

    fn last_reads<'a>(&'a self, at: &'a Connections) -> BoxFuture<'a, ()> {
        async move {
            let end = self.blocks.load(Ordering::SeqCst);
            for block in end.saturating_sub(FINAL_BLOCKS_MAX)..end {
                self.read(0, (at.node, &at.last), block, Way::Batch).await;
                self.read(0, (at.node, &at.last), block, Way::List).await;
            }
        }
        .boxed()
    }
}

/// Returns the lists of a block.
fn lists(block: u64) -> impl Iterator<Item = u64> {
    block * GROUPS..(block + 1) * GROUPS
}

/// Grants the members of each group in the block access to that group's document.
async fn prepare(client: &Client, block: u64) -> Result<(), Error> {
    for list in lists(block) {
        let members = format!("{}#member", group(list));
        client.create_grant(grant(&format!("list-{list}"), &members, VIEWER, &document(list))).await?;
    }
    Ok(())
}

/// The elements of each list, and the revision of the read.
type Members = (BTreeMap<u64, Vec<u64>>, u64);

async fn batch(client: &Client, block: u64) -> Result<Members, Error> {
    let asked: Vec<(u64, u64)> =
        lists(block).flat_map(|list| (0..ELEMENTS).map(move |element| (list, element))).collect();
    let items = asked.iter().map(|(list, element)| may_view(&user(*element), &document(*list))).collect();
    let answer = client.batch_check(v1::BatchCheckRequest { items, ..v1::BatchCheckRequest::default() }).await?;
    let mut members: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    for ((list, element), result) in asked.into_iter().zip(&answer.results) {
        match result.decision() {
            v1::Decision::Allow => members.entry(list).or_default().push(element),
            v1::Decision::Deny => {}
            // One missing decision makes the whole read indeterminate.
            v1::Decision::Unspecified | v1::Decision::Conditional => {
                let (reason, message) = (result.error_reason.clone(), result.error_message.clone());
                return Err(Error::Answered {
                    kind: portcullis_client::Kind::Unavailable,
                    reason,
                    message,
                    retry_after: None,
                });
            }
        }
    }
    Ok((members, revision(answer.evaluation.and_then(|evaluation| evaluation.position))))
}

async fn list(client: &Client, block: u64) -> Result<Members, Error> {
    let filter = v1::RelationshipFilter {
        resource_type: "group".to_owned(),
        resource_id_prefix: format!("block{block}-"),
        ..v1::RelationshipFilter::default()
    };
    let (filter, page_size) = (Some(filter), PAGE_SIZE);
    let request = v1::ReadRelationshipsRequest { filter, page_size, ..v1::ReadRelationshipsRequest::default() };
    let page = client.read_relationships(request).await?;
    let mut members: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    for relationship in &page.relationships {
        let found = lists(block).find(|list| relationship.starts_with(&format!("{}#", group(*list))));
        let element = relationship.rsplit_once("@user:element").and_then(|(_, element)| element.parse().ok());
        if let (Some(list), Some(element)) = (found, element) {
            members.entry(list).or_default().push(element);
        }
    }
    Ok((members, revision(page.position)))
}

async fn lookup(client: &Client, list: u64) -> Result<Members, Error> {
    let request = v1::LookupSubjectsRequest {
        permission: "view".to_owned(),
        resource: document(list),
        subject_type: "user".to_owned(),
        ..v1::LookupSubjectsRequest::default()
    };
    let answers: Vec<v1::LookupSubjectsResponse> = client.lookup_subjects(request).await?.try_collect().await?;
    let found = answers.iter().flat_map(|answer| &answer.subjects);
    let elements = found.filter_map(|found| found.subject.strip_prefix("user:element")?.parse().ok()).collect();
    let evaluation = answers.first().and_then(|answer| answer.evaluation.clone());
    Ok((BTreeMap::from([(list, elements)]), revision(evaluation.and_then(|evaluation| evaluation.position))))
}

fn group(list: u64) -> String {
    format!("group:block{}-{}", list / GROUPS, list % GROUPS)
}

fn document(list: u64) -> String {
    format!("document:list{list}")
}

fn user(element: u64) -> String {
    format!("user:element{element}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_use_elle_notation() {
        let text = |steps: &[MicroOp]| serde_json::to_string(steps).unwrap();
        let steps = [
            MicroOp(Verb::Append, 3, Content::Element(7)),
            MicroOp(Verb::R, 4, Content::Unread),
            MicroOp(Verb::R, 5, Content::List(vec![1, 2])),
        ];
        assert_eq!(text(&steps), r#"[["append",3,7],["r",4,null],["r",5,[1,2]]]"#);
        assert_eq!(serde_json::from_str::<Vec<MicroOp>>(&text(&steps)).unwrap(), steps);
    }
}
