//! A node refuses a native request with a field that it does not know. The other APIs ignore such a field.

use futures::{StreamExt, TryStreamExt, stream};
use portcullis_client::{Client, v1};
use portcullis_tests::Cluster;
use portcullis_wire::{Message, rpc};
use tonic::client::Grpc;
use tonic::{Code, Request, Status};

use crate::checks::{make_viewer, may_view, views};
use crate::methods::{Bytes, Method};

const CHECK: &str = "/portcullis.v1.Authorization/Check";
/// The field 1000, with the value 1.
const UNKNOWN: &[u8] = b"\xc0\x3e\x01";

/// Sends encoded messages, and returns the first response, if there is one.
async fn call(client: &Client, path: &str, messages: Vec<Vec<u8>>) -> Result<Option<Vec<u8>>, Status> {
    let mut grpc = Grpc::new(client.channel());
    grpc.ready().await.unwrap();
    let response = grpc.streaming(Request::new(stream::iter(messages)), path.parse().unwrap(), Bytes).await?;
    response.into_inner().boxed().try_next().await
}

fn assert_unknown(status: &Status, message: &str) {
    let problem = format!("`{message}` has no field 1000");
    assert!(status.code() == Code::InvalidArgument && status.message().contains(&problem), "{message}: {status}");
}

#[tokio::test]
async fn every_native_method_refuses_an_unknown_field() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    for method in Method::native() {
        for suffix in ["", rpc::STRICT_SUFFIX] {
            let path = format!("/portcullis.v1.{}{suffix}", method.name());
            let refused = call(cluster.client(1), &path, vec![UNKNOWN.to_vec()]).await.expect_err(&path);
            assert_unknown(&refused, method.input.as_ref().unwrap().full_name());
        }
    }
    cluster.finish()
}

#[tokio::test]
async fn a_check_may_have_any_encoding_but_no_unknown_field() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    make_viewer(client).await?;
    client.create_grant(may_view("alice", "plan")).await?;
    // A second `item` is merged into the first.
    let with_item = |item: &[u8]| {
        vec![[&views("alice", "plan").encode_to_vec(), &[0x12, u8::try_from(item.len()).unwrap()][..], item].concat()]
    };
    for path in [CHECK.to_owned(), [CHECK, rpc::STRICT_SUFFIX].concat()] {
        let response = call(client, &path, with_item(b"")).await?.unwrap();
        assert_eq!(v1::CheckResponse::decode(&response[..])?.decision(), v1::Decision::Allow);
        assert_unknown(&call(client, &path, with_item(UNKNOWN)).await.unwrap_err(), "portcullis.v1.CheckItem");
    }
    cluster.finish()
}

#[tokio::test]
async fn a_later_message_of_a_stream_is_refused_too() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let messages = vec![v1::ImportRelationshipsRequest::default().encode_to_vec(), UNKNOWN.to_vec()];
    let refused = call(cluster.client(1), "/portcullis.v1.Relationships/ImportRelationships", messages).await;
    assert_unknown(&refused.unwrap_err(), "portcullis.v1.ImportRelationshipsRequest");
    cluster.finish()
}

#[tokio::test]
async fn the_other_apis_ignore_an_unknown_field() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    for path in [
        "/authzed.api.v1.PermissionsService/CheckPermission",
        "/authzed.api.v1.SchemaService/ReadSchema",
        "/envoy.service.auth.v3.Authorization/Check",
        "/openfga.v1.OpenFGAService/Check",
        "/openfga.v1.OpenFGAService/ListStores",
    ] {
        let answer = async |message: &[u8]| {
            let answer = call(cluster.client(1), path, vec![message.to_vec()]).await;
            answer.map_err(|status| status.message().to_owned())
        };
        assert_eq!(answer(UNKNOWN).await, answer(b"").await, "{path}");
    }
    cluster.finish()
}
