//! In every protocol, an allow that waits for a slow reader does not leave the node once a revocation has returned.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use anyhow::{Context, ensure};
use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::requests::{grant, revoke, role};
use portcullis_tests::{Cluster, wait};
use portcullis_wire::{Message, authzed, envoy};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{Body as _, Service as _, http};
use tonic::transport::{Channel, Endpoint};

use crate::callers::{key_of, right};
use crate::checks::{make_viewer, may_view};
use crate::credentials::{Issuer, write};
use crate::gateways::{forwarded, rule};
use crate::hostile_connections::connect_to;
use crate::methods::Bytes;

/// The size of the request ID. Each response repeats it, so that few of them fill the kernel's buffers.
const ID_BYTES: usize = 12_000;
/// The size of a stalled client's receive buffer. Linux doubles the size that is asked for.
const RECEIVED_BYTES_MAX: usize = 128 * 1_024;
/// How long the buffers must stay full before the node is taken to be stalled.
const SETTLE: Duration = Duration::from_millis(300);

/// Starts a node on which `user:ann` has the grant `g`, which covers the request of each protocol. Returns her token.
async fn start() -> anyhow::Result<(Cluster, String, tempfile::TempDir)> {
    let (folder, issuer) = (tempfile::tempdir()?, Issuer::new(1));
    let users = write(folder.path(), "users.toml", &issuer.trusted(folder.path())?)?;
    let cluster = Cluster::start_with(1, &["--gateway-users-file", &users]).await?;
    let client = cluster.client(1);
    let schema =
        "definition user {} definition group { relation member: user } definition k8s/cluster { permission get = nil }";
    client.write_schema(v1::WriteSchemaRequest { schema: schema.to_owned(), ..<_>::default() }).await?;
    client.create_role(role("viewer", ["k8s/cluster#get", "k8s/url#get"])).await?;
    client.create_grant(grant("g", "user:ann", "viewer", "k8s/cluster:a")).await?;
    client.write_routes(rule("get", "k8s/cluster:{id}")).await?;
    Ok((cluster, format!("Bearer {}", issuer.token(600, &json!({"sub": "ann"}))), folder))
}

/// Returns how many bytes the node has handed to the kernel on a connection whose client has read nothing.
fn sent(client: SocketAddr, node: SocketAddr) -> anyhow::Result<usize> {
    let ends = [client, node].map(|end| format!("0100007F:{:04X}", end.port()));
    let table = std::fs::read_to_string("/proc/net/tcp")?;
    let queue = |local: &str, remote: &str, side: usize| {
        let row = table.lines().find(|row| row.contains(&format!("{local} {remote} 01"))).context("no such socket")?;
        let queue = row.split_whitespace().nth(4).and_then(|queues| queues.split(':').nth(side));
        anyhow::Ok(usize::from_str_radix(queue.context("a socket has no queues")?, 16)?)
    };
    Ok(queue(&ends[1], &ends[0], 0)? + queue(&ends[0], &ends[1], 1)?)
}

/// A client that has pipelined one request until the node could write no more.
struct Stalled {
    reader: tokio::net::tcp::OwnedReadHalf,
    _writer: tokio::net::tcp::OwnedWriteHalf,
    ends: (SocketAddr, SocketAddr),
}

impl Stalled {
    async fn new(node: SocketAddr, path: &str, headers: &str, body: &Value) -> anyhow::Result<Self> {
        let (id, body) = ("x".repeat(ID_BYTES), if body.is_null() { String::new() } else { body.to_string() });
        let request = format!(
            "POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\
             x-request-id: {id}\r\n{headers}\r\n{body}",
            body.len()
        );
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(u32::try_from(RECEIVED_BYTES_MAX / 2)?)?;
        let (reader, mut writer) = socket.connect(node).await?.into_split();
        let (ends, mut last) = ((reader.local_addr()?, node), 0);
        let (mut unsent, deadline) = (request.as_bytes(), tokio::time::Instant::now() + WAIT_TIMEOUT);
        loop {
            if let Ok(written) = tokio::time::timeout(SETTLE, writer.write(unsent)).await {
                unsent = Some(&unsent[written?..]).filter(|rest| !rest.is_empty()).unwrap_or(request.as_bytes());
                continue;
            }
            // The table is not read atomically, so a row can be missed.
            let now = sent(ends.0, ends.1).unwrap_or(0);
            if now > 0 && std::mem::replace(&mut last, now) == now {
                return Ok(Self { reader, _writer: writer, ends });
            }
            ensure!(tokio::time::Instant::now() < deadline, "{path} never stalled");
        }
    }

    /// Reads on, and asserts that every whole allow had left the node before this call.
    async fn assert_no_late_allow(mut self, allow: &str) -> anyhow::Result<()> {
        let left = wait::until("the socket's row", WAIT_TIMEOUT, async || {
            // A node that wakes after the revocation resets the connection at once. Only what has arrived can then be read.
            if self.reader.peer_addr().is_err() {
                return Ok(Some(RECEIVED_BYTES_MAX));
            }
            Ok(sent(self.ends.0, self.ends.1).ok())
        })
        .await?;
        let mut received = Vec::new();
        // The node closes the connection, which is a reset because it has unread requests.
        let mut bounded = (&mut self.reader).take((left + 4 * ID_BYTES) as u64);
        let _ = tokio::time::timeout(WAIT_TIMEOUT, bounded.read_to_end(&mut received)).await?;
        let (received, mut end) = (String::from_utf8(received)?, 0);
        let responses: Vec<&str> = received.split("HTTP/1.1 ").skip(1).collect();
        let first = responses.first().context("nothing was received")?;
        ensure!(first.contains(allow), "`{allow}` was never allowed: {}", first.replace("xx", ""));
        for response in &responses {
            end += "HTTP/1.1 ".len() + response.len();
            ensure!(end <= left || !response.contains(allow), "`{allow}` was sent up to byte {end}, after byte {left}");
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_http_protocol_sends_an_allow_after_its_revocation() -> anyhow::Result<()> {
    let (cluster, token, _folder) = start().await?;
    let (ann, of_gateway) = (json!({"type": "user", "id": "ann"}), json!({"objectType": "user", "objectId": "ann"}));
    let json = json!({"item": {"subject": "user:ann", "permission": "get", "resource": "k8s/cluster:a"}});
    let resource = json!({"objectType": "k8s/cluster", "objectId": "a"});
    let spicedb = json!({"resource": resource, "permission": "get", "subject": {"object": of_gateway}});
    let authzen = json!({"subject": ann, "action": {"name": "get"}, "resource": {"type": "k8s/cluster", "id": "a"}});
    let spec = json!({"user": "ann", "nonResourceAttributes": {"verb": "get", "path": "/metrics"}});
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec});
    let original = format!(
        "x-original-host: app\r\nx-original-method: GET\r\nx-original-uri: /docs/a\r\nauthorization: {token}\r\n"
    );
    let protocols = [
        ("/portcullis.v1.Authorization/Check", "", json, "DECISION_ALLOW"),
        ("/v1/permissions/check", "", spicedb, "PERMISSIONSHIP_HAS_PERMISSION"),
        ("/access/v1/evaluation", "", authzen, r#""decision":true"#),
        ("/kubernetes/a/authorize", "", review, r#""allowed":true"#),
        ("/forward-auth/nginx", original.as_str(), Value::Null, "portcullis-subject: user:ann"),
    ];
    let node = cluster.node(1).http_address.parse()?;
    let stalling = protocols.iter().map(|(path, headers, body, _)| Stalled::new(node, path, headers, body));
    let stalled = futures::future::try_join_all(stalling).await?;
    cluster.client(1).revoke_grants(revoke("g")).await?;
    for (client, (.., allow)) in stalled.into_iter().zip(&protocols) {
        client.assert_no_late_allow(allow).await?;
    }
    // Kubernetes may still allow a request on which the webhook has no opinion.
    let (path, _, review, _) = &protocols[3];
    let abstaining = Stalled::new(node, path, "", review).await?;
    cluster.client(1).create_lock(portcullis_tests::requests::lock("l", "user:ann")).await?;
    abstaining.assert_no_late_allow("nothing allows").await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn ext_authz_sends_no_allow_after_a_change_of_the_grant_the_rule_or_the_credential() -> anyhow::Result<()> {
    let (cluster, token, _folder) = start().await?;
    let (client, node) =
        (cluster.client(1), Endpoint::from_shared(format!("http://{}", cluster.node(1).client_address))?);
    // The response has begun when the call returns, and all but one byte of it waits for the window.
    let mut slow = tonic::client::Grpc::new(node.initial_stream_window_size(1).connect().await?);
    let request = Message::encode_to_vec(&forwarded("/docs/a", &[("authorization", &token)], &[]));
    let mut begin = async || {
        slow.ready().await?;
        let path = PathAndQuery::from_static("/envoy.service.auth.v3.Authorization/Check");
        anyhow::Ok(slow.server_streaming(tonic::Request::new(request.clone()), path, Bytes).await?.into_inner())
    };
    let is_allow = |message: Option<Vec<u8>>| {
        let response = <envoy::CheckResponse as Message>::decode(&message.unwrap_or_default()[..]);
        response.is_ok_and(|response| response.ok_response.is_some())
    };
    let mut waiting = begin().await?;
    client.create_grant(grant("other", "user:bob", "viewer", "k8s/cluster:a")).await?;
    client.revoke_grants(revoke("other")).await?;
    assert!(is_allow(waiting.message().await?), "an unrelated revocation keeps the allow");

    let mut waiting = begin().await?;
    client.revoke_grants(revoke("g")).await?;
    assert_eq!(waiting.message().await.unwrap_err().code(), tonic::Code::Unavailable, "the grant");
    client.create_grant(grant("h", "user:ann", "viewer", "k8s/cluster:a")).await?;

    let mut waiting = begin().await?;
    client.write_routes(rule("get", "k8s/cluster:b")).await?;
    assert_eq!(waiting.message().await.unwrap_err().code(), tonic::Code::Unavailable, "the rule");
    client.write_routes(rule("get", "k8s/cluster:a")).await?;

    let mut waiting = begin().await?;
    client.set_not_before(v1::SetNotBeforeRequest { subject: "user:ann".to_owned(), ..<_>::default() }).await?;
    assert_eq!(waiting.message().await.unwrap_err().code(), tonic::Code::Unavailable, "the credential");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_contextual_allow_is_revalidated_with_its_relationships() -> anyhow::Result<()> {
    let (cluster, _, _folder) = start().await?;
    let (client, node) =
        (cluster.client(1), Endpoint::from_shared(format!("http://{}", cluster.node(1).client_address))?);
    let mut slow = tonic::client::Grpc::new(node.initial_stream_window_size(1).connect().await?);
    let request = portcullis_tests::requests::question("user:bob", "get", "k8s/cluster:a");
    let request = request.with_relationships(vec!["group:eng#member@user:bob".to_owned()]);
    client.create_grant(grant("eng", "group:eng#member", "viewer", "k8s/cluster:a")).await?;
    for (revoked, expected) in [("g", Ok(v1::Decision::Allow)), ("eng", Err(tonic::Code::Unavailable))] {
        slow.ready().await?;
        let path = PathAndQuery::from_static("/portcullis.v1.ContextualAuthorization/CheckContextual");
        let message = tonic::Request::new(Message::encode_to_vec(&request));
        let mut waiting = slow.server_streaming(message, path, Bytes).await?.into_inner();
        client.revoke_grants(revoke(revoked)).await?;
        let received = waiting.message().await.map_err(|status| status.code()).map(|message| {
            let response = <v1::CheckResponse as Message>::decode(&message.unwrap_or_default()[..]);
            response.unwrap_or_default().decision()
        });
        assert_eq!(received, expected, "after revoking `{revoked}`");
    }
    cluster.finish()
}

/// Returns a plaintext endpoint that relays one connection to node 1 over TLS.
async fn tls_relay(cluster: &Cluster) -> anyhow::Result<Endpoint> {
    let mut node = connect_to(cluster, &cluster.node(1).client_address, &rustls::version::TLS13, b"h2").await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let endpoint = Endpoint::from_shared(format!("http://{}", listener.local_addr()?))?;
    node.get_ref().0.set_nodelay(true)?;
    tokio::spawn(async move {
        let (mut client, _) = listener.accept().await?;
        client.set_nodelay(true)?;
        tokio::io::copy_bidirectional(&mut client, &mut node).await
    });
    Ok(endpoint)
}

/// Returns the next bytes of a response, unless it has ended or was reset.
async fn next_data(body: &mut tonic::body::Body) -> Option<Vec<u8>> {
    let frame = poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await?.ok()?;
    frame.into_data().ok().map(Vec::from)
}

/// Sends a request and reads the first byte of its results, which shows that the node has encoded one.
async fn begin_lookup(
    channel: &mut Channel,
    path: &str,
    key: &str,
    message: &[u8],
) -> anyhow::Result<tonic::body::Body> {
    // Short messages of ASCII fields are valid UTF-8.
    let framed = String::from_utf8([&[0][..], &u32::try_from(message.len())?.to_be_bytes(), message].concat())?;
    let request = http::Request::post(path).header("content-type", "application/grpc").header("te", "trailers");
    let request = request.header("authorization", format!("Bearer {key}")).body(tonic::body::Body::new(framed))?;
    poll_fn(|context| channel.poll_ready(context)).await?;
    let mut body = channel.call(request).await?.into_body();
    next_data(&mut body).await.with_context(|| format!("{path} sent no result"))?;
    Ok(body)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_lookup_sends_a_result_after_the_revocation_of_its_grant_or_of_the_callers_key() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let root = cluster.client(1);
    let schema = "definition user {} definition document { permission view = nil }".to_owned();
    root.write_schema(v1::WriteSchemaRequest { schema, ..<_>::default() }).await?;
    make_viewer(root).await?;
    root.create_grant(right("service:app", "reader", "default")).await?;
    let native = v1::LookupResourcesRequest {
        subject: "user:ann".to_owned(),
        permission: "view".to_owned(),
        resource_type: "document".to_owned(),
        ..<_>::default()
    };
    let spicedb = authzed::v1::LookupResourcesRequest {
        subject: Some(authzed::subject_reference(&"user:ann".parse()?)),
        permission: "view".to_owned(),
        resource_object_type: "document".to_owned(),
        ..<_>::default()
    };
    for (path, request, document) in [
        ("/portcullis.v1.Authorization/LookupResources", native.encode_to_vec(), "plan"),
        ("/authzed.api.v1.PermissionsService/LookupResources", spicedb.encode_to_vec(), "draft"),
    ] {
        root.create_grant(may_view("ann", document)).await?;
        for revoked in ["nothing", "key", "grant"] {
            let key = key_of(root, "service:app").await?;
            // A revocation closes the whole connection if it overtakes a byte that is already queued for the socket.
            let mut slow = tls_relay(&cluster).await?.initial_stream_window_size(1).connect().await?;
            let mut waiting = begin_lookup(&mut slow, path, &key.key, &request).await?;
            if revoked == "key" {
                let id = key.api_key.context("no key")?.id;
                root.revoke_api_key(v1::RevokeApiKeyRequest { id, ..<_>::default() }).await?;
            } else if revoked == "grant" {
                root.revoke_grants(revoke(document)).await?;
            }
            let mut received = Vec::new();
            while let Some(data) = next_data(&mut waiting).await {
                received.extend(data);
            }
            let is_sent = String::from_utf8_lossy(&received).contains(document);
            assert_eq!(is_sent, revoked == "nothing", "{path}, after revoking: {revoked}");
        }
    }
    cluster.finish()
}
