//! Responses of `authzed.api.v1` reflect all acknowledged writes, on every node and however slowly they are read.

use std::time::Duration;

use anyhow::Context as _;
use futures::stream::{Stream, StreamExt};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, wait};
use portcullis_wire::authzed::v1::permissions_service_client::PermissionsServiceClient;
use portcullis_wire::authzed::{self as wire, v1};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use v1::relationship_update::Operation::{Create, Delete};

use crate::authzed::{SCHEMA, filter, reading, services, told};

/// The number of lookup results; fewer than a node evaluates in one batch.
const FOUND: usize = 200;
/// A result that is encoded together with the first one, but lies beyond the caller's window.
const EARLY: usize = 8;
/// Ids are long, so that most results stay buffered in the node until the caller reads them.
const ID_BYTES: usize = 900;
/// The slow caller's flow-control window, in bytes.
const WINDOW: u32 = 1_024;
/// The timeout of calls to an isolated node.
const SHORT: Duration = Duration::from_secs(1);

fn id(nth: usize) -> String {
    format!("{nth:0>ID_BYTES$}")
}

/// Reads the first result, revokes the access behind a later one, then reads the rest.
async fn read_slowly<T>(
    mut answers: impl Stream<Item = Result<T, Status>> + Unpin,
    take_away: impl AsyncFnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<(Vec<T>, Status)> {
    let first = answers.next().await.context("an answer")??;
    take_away().await?;
    let mut taken = vec![first];
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(answer) => taken.push(answer),
            Err(status) => return Ok((taken, status)),
        }
    }
    Ok((taken, Status::ok("")))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_buffered_for_a_slow_caller_is_not_sent_after_revocation() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let mut writer = services(&cluster, 2).await?;
    writer.write_schema(SCHEMA).await?;
    let of_alice = |nth: usize| format!("document:{}#viewer@user:alice", id(nth));
    let of_plan = |nth: usize| format!("document:plan#viewer@user:{}", id(nth));
    let relationships: Vec<String> = (0..FOUND).flat_map(|nth| [of_alice(nth), of_plan(nth)]).collect();
    let created: Vec<_> = relationships.iter().map(|one| (Create, one.as_str())).collect();
    writer.write(&created).await?;

    let node = Endpoint::from_shared(format!("http://{}", cluster.node(1).client_address))?;
    let slow = node.initial_stream_window_size(WINDOW).connect().await?;
    let mut slow: PermissionsServiceClient<Channel> = PermissionsServiceClient::new(slow);

    // The last result has not been polled yet, and is dropped. The early one is encoded, and is withheld with its frame.
    for (revoked, sent) in [(FOUND - 1, FOUND - 1..=FOUND - 1), (EARLY, 1..=EARLY)] {
        let assert_withheld = |taken: &[String], status: &Status| {
            assert!(sent.contains(&taken.len()), "{} were sent although result {revoked} was revoked", taken.len());
            assert!(taken.iter().cloned().eq((0..taken.len()).map(id)), "the results are out of order");
            if revoked != EARLY {
                return assert_eq!(status.code(), Code::Ok);
            }
            // Inside a message, the stream is reset, which carries no reason.
            let (code, reason) = told(status);
            let is_reset = format!("{status:?}").contains("REFUSED_STREAM");
            assert!(code == Code::Unavailable && (reason == "ANSWER_CHANGING" || is_reset), "{status}");
        };
        let request = v1::LookupResourcesRequest {
            resource_object_type: "document".to_owned(),
            permission: "view".to_owned(),
            subject: Some(wire::subject_reference(&"user:alice".parse()?)),
            ..v1::LookupResourcesRequest::default()
        };
        let answers = slow.lookup_resources(request).await?.into_inner();
        let take_away = async || Ok(writer.write(&[(Delete, &of_alice(revoked))]).await.map(|_| ())?);
        let (taken, status) = read_slowly(answers, take_away).await?;
        let taken: Vec<String> = taken.into_iter().map(|answer| answer.resource_object_id).collect();
        assert_withheld(&taken, &status);

        let request = v1::LookupSubjectsRequest {
            resource: Some(wire::object_reference(&"document:plan".parse()?)),
            permission: "view".to_owned(),
            subject_object_type: "user".to_owned(),
            ..v1::LookupSubjectsRequest::default()
        };
        let answers = slow.lookup_subjects(request).await?.into_inner();
        let take_away = async || Ok(writer.write(&[(Delete, &of_plan(revoked))]).await.map(|_| ())?);
        let (taken, status) = read_slowly(answers, take_away).await?;
        let taken = taken.into_iter().map(|answer| answer.subject.unwrap_or_default().subject_object_id);
        let taken: Vec<String> = taken.collect();
        assert_withheld(&taken, &status);
    }
    cluster.finish()
}

/// The wildcard comes last, so it is still waiting when each write is acknowledged. Its exclusions are few on `document:0`,
/// and many on `document:100`.
#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_wildcard_excludes_a_subject_that_lost_access() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let mut writer = services(&cluster, 1).await?;
    writer.write_schema(&SCHEMA.replace("viewer: user |", "viewer: user | user:* |")).await?;
    let node = Endpoint::from_shared(format!("http://{}", cluster.node(1).client_address))?;
    let mut slow = PermissionsServiceClient::new(node.initial_stream_window_size(WINDOW).connect().await?);
    for exclusions in [0, 100] {
        let resource = format!("document:{exclusions}");
        let viewers = (0..FOUND).map(id).chain(["*".to_owned()]).map(|id| format!("{resource}#viewer@user:{id}"));
        let rows: Vec<String> =
            viewers.chain((0..exclusions).map(|nth| format!("{resource}#banned@user:b{nth}"))).collect();
        writer.write(&rows.iter().map(|one| (Create, one.as_str())).collect::<Vec<_>>()).await?;
        for (banned_from, gained) in [("document:other", 0), (resource.as_str(), 1)] {
            let request = v1::LookupSubjectsRequest {
                resource: Some(wire::object_reference(&resource.parse()?)),
                permission: "view".to_owned(),
                subject_object_type: "user".to_owned(),
                ..v1::LookupSubjectsRequest::default()
            };
            let mut answers = slow.lookup_subjects(request).await?.into_inner();
            answers.next().await.context("an answer")??;
            writer.write(&[(Create, &format!("{banned_from}#banned@user:new{exclusions}"))]).await?;
            let mut rest: Vec<_> = answers.collect().await;
            assert_eq!(rest.len(), FOUND);
            let excluded = rest.pop().context("an answer")??.excluded_subjects;
            let new = excluded.iter().filter(|one| one.subject_object_id.starts_with("new")).count();
            assert_eq!((excluded.len(), new), (exclusions + gained, gained));
        }
    }
    cluster.finish()
}

/// A node that missed the schema write and cannot reach its peers has no schema. It must not reject names as unknown.
#[tokio::test(flavor = "multi_thread")]
async fn a_filter_is_not_validated_against_a_stale_schema() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let leader = cluster.leader().await?;
    let followers = cluster.followers().await?;
    let (behind, others) = (followers[0], [leader, followers[1]]);
    cluster.kill(behind)?;
    let mut knows = services(&cluster, leader).await?;
    knows.write_schema(SCHEMA).await?;
    knows.write(&[(Create, "document:plan#viewer@user:alice")]).await?;
    for id in others {
        cluster.pause(id)?;
    }
    cluster.restart_unready(behind)?;
    let mut asked =
        wait::until("the node to listen", WAIT_TIMEOUT, async || Ok(services(&cluster, behind).await.ok())).await?;

    let viewers = v1::RelationshipFilter { optional_relation: "viewer".to_owned(), ..filter("document") };
    let read = reading(viewers.clone());
    let export = v1::ExportBulkRelationshipsRequest {
        optional_relationship_filter: Some(viewers.clone()),
        ..v1::ExportBulkRelationshipsRequest::default()
    };
    let delete = v1::DeleteRelationshipsRequest {
        relationship_filter: Some(viewers),
        ..v1::DeleteRelationshipsRequest::default()
    };
    let service = || asked.permissions.clone();
    assert_not_fresh("read", async || service().read_relationships(soon(read.clone())).await.map(|_| ())).await?;
    assert_not_fresh("export", async || service().export_bulk_relationships(soon(export.clone())).await.map(|_| ()))
        .await?;
    assert_not_fresh("delete", async || service().delete_relationships(soon(delete.clone())).await.map(|_| ())).await?;

    for id in others {
        cluster.resume(id)?;
    }
    cluster.until_ready(behind).await?;
    assert_eq!(asked.read(read).await?.len(), 1);
    let unknown = asked.read(reading(filter("folder"))).await.unwrap_err();
    assert_eq!(told(&unknown), (Code::FailedPrecondition, "UNKNOWN_DEFINITION".to_owned()));
    asked.permissions.delete_relationships(delete).await?;
    cluster.finish()
}

/// Asserts that the node responds with `NOT_FRESH`. Calls cancelled by the client's own timeout are retried.
async fn assert_not_fresh(what: &str, ask: impl AsyncFn() -> Result<(), Status>) -> anyhow::Result<()> {
    let status = wait::until(&format!("the node to refuse to {what}"), WAIT_TIMEOUT, async || {
        let status = ask().await.expect_err("an isolated node cannot serve fresh reads");
        Ok(Some(status).filter(|status| status.code() != Code::Cancelled))
    })
    .await?;
    assert_eq!(told(&status), (Code::Unavailable, "NOT_FRESH".to_owned()), "{what}: {status}");
    Ok(())
}

/// Wraps a message in a request with a short timeout.
fn soon<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(SHORT);
    request
}
