//! A node refuses a native request with a field that it does not know. The other APIs ignore such a field.
//! A client makes the nodes of 0.6.0, which ignore it too, refuse the request.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::task::{Context, Poll};

use futures::{StreamExt, TryStreamExt, stream};
use portcullis_client::{Client, Options, v1};
use portcullis_tests::Cluster;
use portcullis_wire::{Message, rpc};
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::codegen::{Service, http};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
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

/// Routes calls as 0.6.0 does. A call that reaches a method fails with the message `reached`.
#[derive(Clone)]
struct OldNode;

impl Service<http::Request<Body>> for OldNode {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let is_method = rpc::PORTCULLIS_V1.contains(&request.uri().path());
        ready(Ok(if is_method { Status::aborted("reached") } else { Status::unimplemented("") }.into_http()))
    }
}

#[tokio::test]
async fn a_recent_field_reaches_no_method_of_an_old_node() -> anyhow::Result<()> {
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse()?)?;
    let client = Client::new(Options::new([incoming.local_addr()?.to_string()]))?;
    tokio::spawn(Server::builder().serve_with_incoming(OldNode, incoming));
    let errors = async |is_set| {
        let write = v1::OffboardSubjectRequest { keep_links: is_set, ..Default::default() };
        let stream = v1::ReportAccessRequest { include_held_back: is_set, ..Default::default() };
        [client.offboard_subject(write).await.unwrap_err(), client.report_access(stream).await.map(drop).unwrap_err()]
    };
    assert_eq!(errors(false).await.map(|error| error.to_string()), ["reached"; 2]);
    for (error, field) in errors(true).await.iter().zip(["keep_links", "include_held_back"]) {
        assert_eq!(error.reason(), "NODE_TOO_OLD");
        assert!(error.to_string().ends_with(&format!("{field}`: upgrade all nodes first")), "{error}");
    }
    Ok(())
}
