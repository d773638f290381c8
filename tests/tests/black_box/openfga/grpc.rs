//! OpenFGA's numbers as gRPC statuses. tonic reads them all as `UNKNOWN`, so `curl` makes these calls.

use anyhow::Context;
use portcullis_tests::Cluster;
use prost::Message;
use prost_reflect::{DynamicMessage, MethodDescriptor};
use serde_json::{Value, json};

use super::Sample;
use super::api::{Api, Store, documents_of};
use super::text::{key, keys};
use crate::curl;

const SERVICE: &str = "openfga.v1.OpenFGAService";

pub(super) fn methods() -> Vec<MethodDescriptor> {
    portcullis_wire::openfga::pool().get_service_by_name(SERVICE).unwrap().methods().collect()
}

/// Calls a method about a store, and returns the status on the wire.
pub(super) async fn status(store: &Store, method: &str, mut request: Value) -> anyhow::Result<u32> {
    let input = methods().iter().find(|it| it.name() == method).context("no such method")?.input();
    request["store_id"] = store.id.as_str().into();
    let message = DynamicMessage::deserialize(input, request)?.encode_to_vec();
    let framed = [&[0][..], &u32::try_from(message.len())?.to_be_bytes()[..], &message[..]].concat();
    let grpc = ["--http2-prior-knowledge", "-H", "Content-Type: application/grpc", "-H", "TE: trailers"];
    let args: Vec<&str> = store.api.args.iter().map(String::as_str).chain(grpc).collect();
    let reply = curl::send(&format!("{}/{SERVICE}/{method}", store.api.grpc_origin), &args, Some(&framed)).await?;
    // `curl` prints the trailers after the body.
    let all = format!("{}\r\n{}", reply.head, reply.body);
    let mut lines = all.lines().filter(|line| !line.contains("portcullis-grpc-status"));
    Ok(lines.find_map(|line| line.split_once("grpc-status: ")).with_context(|| format!("{reply:?}"))?.1.parse()?)
}

/// Asserts the statuses of inline, unary and streamed calls about a [`Sample`].
pub(super) async fn assert_statuses(store: &Store) -> anyhow::Result<()> {
    let check = |question| json!({"tuple_key": key(question)});
    let write = |tuples, on_duplicate| json!({"writes": {"tuple_keys": keys(tuples), "on_duplicate": on_duplicate}});
    let list = |object_type, relation| json!({"type": object_type, "relation": relation, "user": "user:ann"});
    let ann = key("doc:a#viewer@user:ann");
    for (method, request, expected) in [
        ("Check", check("doc:a#viewer@user:ann"), 0),
        ("Check", check("doc:a#nothing@user:ann"), 2000),
        ("Check", json!({"tuple_key": ann, "authorization_model_id": store.id}), 2001),
        ("Check", json!({"tuple_key": ann, "contextual_tuples": {"tuple_keys": keys("doc:a#nothing@user:ann")}}), 2027),
        ("Check", json!({}), 3),
        ("Write", write("doc:a#viewer@user:ann", ""), 2017),
        ("Write", write("doc:b#viewer@user:ann doc:b#viewer@user:ann", ""), 2004),
        ("Write", write("doc:a#viewer@user:cat[false]", "ignore"), 10),
        ("Read", json!({"continuation_token": "abc"}), 2007),
        ("ListObjects", list("nothing", "viewer"), 2021),
        ("StreamedListObjects", list("doc", "viewer"), 0),
        ("StreamedListObjects", list("doc", "nothing"), 2022),
        // This error arises after the stream has begun.
        ("StreamedListObjects", documents_of("ann", "doc:z#viewer@user:ann[]"), 2000),
    ] {
        assert_eq!(status(store, method, request.clone()).await?, expected, "{method} {request}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_and_a_follower_send_numeric_statuses() -> anyhow::Result<()> {
    let cluster = Cluster::start(2).await?;
    let sample = Sample::create(&Api::of(&cluster, 2)).await?;
    for node in cluster.up() {
        assert_statuses(&sample.store.at(&Api::of(&cluster, node))).await?;
    }
    sample.store.remove().await?;
    assert_eq!(status(&sample.store, "GetStore", json!({})).await?, 5002);
    assert_eq!(status(&sample.store, "Check", json!({"tuple_key": key("doc:a#viewer@user:ann")})).await?, 2020);
    cluster.finish()
}
