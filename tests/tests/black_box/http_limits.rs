//! The limits that all HTTP routes share, and monitoring under load.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, schedule, wait};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::curl::{JSON, post, send};

/// The connections of a flood.
const CONNECTIONS: usize = 100;

/// Returns a valid request for each protocol that has a body.
fn requests() -> [(&'static str, Value); 4] {
    let (doc, ann) = (json!({"objectType": "doc", "objectId": "a"}), json!({"objectType": "user", "objectId": "ann"}));
    let (subject, resource) = (json!({"type": "user", "id": "ann"}), json!({"type": "doc", "id": "a"}));
    let spec = json!({"user": "ann", "nonResourceAttributes": {"verb": "get", "path": "/"}});
    let item = json!({"subject": "user:ann", "permission": "view", "resource": "doc:a"});
    [
        ("portcullis.v1.Authorization/Check", json!({"item": item})),
        ("v1/permissions/check", json!({"resource": doc, "permission": "view", "subject": {"object": ann}})),
        ("access/v1/evaluation", json!({"subject": subject, "action": {"name": "view"}, "resource": resource})),
        (
            "kubernetes/a/authorize",
            json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec}),
        ),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn every_protocol_limits_size_nesting_and_rate() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let schema = "definition user {} definition doc { permission view = nil }";
    cluster.client(1).write_schema(v1::WriteSchemaRequest { schema: schema.to_owned(), ..<_>::default() }).await?;
    let url = |path| format!("http://{}/{path}", cluster.node(1).http_address);
    let nested = |request: &Value, levels: usize| {
        let mut request = request.clone();
        request["context"] = (1..levels).fold(json!("{[\"\\"), |inner, _| json!({"a": inner}));
        request
    };
    for (nth, (path, request)) in requests().into_iter().enumerate() {
        // The native API has no nested context.
        post(&url(path), &if nth == 0 { request.clone() } else { nested(&request, 32) }).await?.ok();
        post(&url(path), &nested(&request, 33)).await?.assert_refused(400, "context: the body has more than 32 levels");
        send(&url(path), &JSON, Some(&vec![b' '; (4 << 20) + 1])).await?.assert_refused(413, "4194304 bytes");
        let (foreign, body) = ([JSON, ["-H", "Origin: https://other.test"]].concat(), request.to_string());
        send(&url(path), &foreign, Some(body.as_bytes())).await?.assert_refused(403, "other.test");
    }
    let quotas = Some(v1::Quotas { checks_per_second: Some(1), ..<_>::default() });
    cluster
        .client(1)
        .configure_tenant(v1::ConfigureTenantRequest { id: "default".to_owned(), quotas, ..<_>::default() })
        .await?;
    for (path, request) in requests() {
        let over_quota = async || Ok(Some(post(&url(path), &request).await?).filter(|reply| reply.status != 200));
        let refused = wait::until("a check over the quota", WAIT_TIMEOUT, over_quota).await?;
        refused.assert_refused(429, "checks");
        assert!(refused.head.contains("retry-after: "), "{refused:?}");
    }
    cluster.finish()
}

/// The flood never pauses, so a probe that had to wait for it would time out.
#[tokio::test(flavor = "multi_thread")]
async fn probes_and_metrics_are_answered_during_a_flood_of_checks() -> anyhow::Result<()> {
    let _machine = schedule::busy().await;
    let cluster = Cluster::start(1).await?;
    let (node, [(path, body), ..]) = (cluster.node(1), requests());
    let body = body.to_string();
    let head = format!("POST /{path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json");
    let request = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).repeat(100);
    let (mut flood, answered) = (JoinSet::<std::io::Result<()>>::new(), Arc::new(AtomicUsize::new(0)));
    for _ in 0..CONNECTIONS {
        let (mut reader, mut writer) = TcpStream::connect(&node.http_address).await?.into_split();
        let (request, answered) = (request.clone(), Arc::clone(&answered));
        flood.spawn(async move {
            loop {
                writer.write_all(request.as_bytes()).await?;
            }
        });
        flood.spawn(async move {
            reader.read_u8().await?;
            answered.fetch_add(1, Ordering::Relaxed);
            tokio::io::copy(&mut reader, &mut tokio::io::sink()).await.map(drop)
        });
    }
    wait::until_true("the flood", WAIT_TIMEOUT, async || Ok(answered.load(Ordering::Relaxed) == CONNECTIONS)).await?;
    for probe in ["/livez", "/readyz", "/healthz", "/metrics"] {
        assert_eq!(node.http(probe).await?.0, 200, "{probe}");
    }
    assert!(flood.try_join_next().is_none(), "a connection of the flood has ended");
    flood.shutdown().await;
    cluster.finish()
}
