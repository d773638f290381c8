//! The RPCs that the benchmarks send.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use futures::TryStreamExt;
use portcullis_client::{Client, v1};

use super::dataset::{self, Dataset};
use super::drive::Call;

/// Relationships per bulk-load call.
pub(super) const LOADED: u32 = 1_000;
/// The mixed workload sends one write in this many calls.
const MIXED: u64 = 20;

/// One check per call.
pub(super) fn checks(dataset: &Dataset) -> Call {
    let questions = Arc::new(dataset.questions());
    Arc::new(move |client: Client, index: u64| {
        let question = questions[position(index, questions.len())].clone();
        let request = v1::CheckRequest { item: Some(question), ..v1::CheckRequest::default() };
        Box::pin(async move { client.check(request).await.is_ok() })
    })
}

/// One check per call, each on a new connection.
pub(super) fn first_checks(dataset: &Dataset) -> Call {
    let check = checks(dataset);
    Arc::new(move |client: Client, index: u64| check(client.with_new_connections(), index))
}

/// One batch of checks per call.
pub(super) fn batches(dataset: &Dataset, batch: u32) -> Call {
    let questions = Arc::new(dataset.questions());
    Arc::new(move |client: Client, index: u64| {
        let first = position(index.wrapping_mul(u64::from(batch)), questions.len());
        let items = questions.iter().cycle().skip(first).take(batch as usize).cloned().collect();
        let request = v1::BatchCheckRequest { items, ..v1::BatchCheckRequest::default() };
        Box::pin(async move { client.batch_check(request).await.is_ok() })
    })
}

/// Lookups of the documents that a user may view.
pub(super) fn lookups(dataset: &Dataset) -> Call {
    let questions = Arc::new(dataset.questions());
    Arc::new(move |client: Client, index: u64| {
        let selected = &questions[position(index, questions.len())];
        let request = v1::LookupResourcesRequest {
            subject: selected.subject.clone(),
            permission: selected.permission.clone(),
            resource_type: "document".to_owned(),
            ..v1::LookupResourcesRequest::default()
        };
        Box::pin(async move {
            let Ok(found) = client.lookup_resources(request).await else { return false };
            found.try_for_each(|_| std::future::ready(Ok(()))).await.is_ok()
        })
    })
}

fn position(index: u64, all: usize) -> usize {
    usize::try_from(index % all as u64).expect("INVARIANT: less than the number of questions")
}

/// One relationship write per call, or one grant if the dataset has no schema.
pub(super) fn writes(dataset: &Dataset) -> Call {
    let has_schema = dataset.has_schema();
    let run = run();
    Arc::new(move |client: Client, index: u64| {
        let user = format!("user:w{}", index % 1_000);
        let document = format!("document:w{run}-{index}");
        Box::pin(async move {
            if has_schema {
                let updates = vec![dataset::touch(format!("{document}#viewer@{user}"))];
                let request = v1::WriteRelationshipsRequest { updates, ..v1::WriteRelationshipsRequest::default() };
                return client.write_relationships(request).await.is_ok();
            }
            let request = v1::CreateGrantRequest {
                subject: user,
                role: "viewer".to_owned(),
                scope: document,
                ..v1::CreateGrantRequest::default()
            };
            client.create_grant(request).await.is_ok()
        })
    })
}

/// Checks mixed with occasional writes.
pub(super) fn mixed(dataset: &Dataset) -> Call {
    let check = checks(dataset);
    let write = writes(dataset);
    Arc::new(move |client, index| if index % MIXED == MIXED - 1 { write(client, index) } else { check(client, index) })
}

/// A thousand new relationships per call.
pub(super) fn loads() -> Call {
    let run = run();
    Arc::new(move |client: Client, index: u64| {
        let relationship = |at: u32| format!("document:l{run}-{index}-{at}#parent@folder:l{run}-{index}-{}", at / 100);
        let updates = (0..LOADED).map(|at| dataset::touch(relationship(at))).collect();
        let request = v1::WriteRelationshipsRequest { updates, ..v1::WriteRelationshipsRequest::default() };
        Box::pin(async move { client.write_relationships(request).await.is_ok() })
    })
}

/// Returns a suffix that makes this run's object names unique.
pub(super) fn run() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() % 100_000_000)
}
