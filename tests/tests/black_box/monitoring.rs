//! Metrics by method, their descriptions, the runbook, and access to a node's health without a majority.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context;
use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::requests::{check_minimize_latency, grant, question, role};
use portcullis_tests::{Cluster, wait};
use portcullis_wire::authzed::v1::ReadSchemaRequest;
use portcullis_wire::authzed::v1::schema_service_client::SchemaServiceClient;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::callers::key_of;
use crate::credentials::write;
use crate::hostile_connections::connect_to;
use crate::reference::sources;
use crate::shell::run_in;

const TOKEN: &str = "00112233445566778899aabbccddeeff";

#[tokio::test(flavor = "multi_thread")]
async fn calls_of_every_api_are_measured_and_every_metric_is_described() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(1, &["--memory-budget-mib=0"]).await?;
    let client = cluster.client(1);
    client.create_role(role("viewer", ["document#view"])).await?;
    client.create_role(role("viewer", ["document#edit"])).await.unwrap_err();
    client.create_grant(grant("g", "user:ann", "viewer", "document:plan")).await?;
    for _ in 0..3 {
        client.check(question("user:ann", "view", "document:plan")).await?;
    }
    let mut schemas = SchemaServiceClient::connect(format!("http://{}", cluster.node(1).client_address)).await?;
    schemas.read_schema(ReadSchemaRequest::default()).await.unwrap_err();
    for (path, body) in
        [("/portcullis.v1.Roles/GetRole", r#"{"id":"viewer"}"#), ("/access/v1/evaluation", "{}"), ("/stores", "{}")]
    {
        let mut stream = TcpStream::connect(&cluster.node(1).http_address).await?;
        let head = format!("host: localhost\r\ncontent-type: application/json\r\ncontent-length: {}", body.len());
        stream.write_all(format!("POST {path} HTTP/1.0\r\n{head}\r\n\r\n{body}").as_bytes()).await?;
        stream.read_to_end(&mut Vec::new()).await?;
    }

    let expected = [
        r#"method="Check",type="unary",code="OK"} 3"#,
        r#"method="Check",type="unary",le="+Inf"} 3"#,
        r#"method="CreateRole",type="unary",code="OK"} 1"#,
        r#"method="CreateRole",type="unary",code="ALREADY_EXISTS"} 1"#,
        r#"{service="authzed.api.v1.SchemaService",method="ReadSchema",type="unary",code="NOT_FOUND"} 1"#,
        r#"method="GetRole",type="unary",code="OK"} 1"#,
        r#"{service="access/v1",method="evaluation",type="unary",code="INVALID_ARGUMENT"} 1"#,
        r#"{service="openfga.v1.OpenFGAService",method="CreateStore",type="unary",code="INVALID_ARGUMENT"} 1"#,
        r#"portcullis_alarm{group="1",alarm="MEMORY_BUDGET"} 1"#,
        r#"portcullis_ready{group="1"} 1"#,
    ];
    let mut metrics = String::new();
    let seen = wait::until_true("the calls to be counted", WAIT_TIMEOUT, async || {
        metrics = cluster.node(1).http("/metrics").await?.1;
        Ok(expected.iter().all(|end| metrics.lines().any(|line| line.ends_with(end))))
    });
    seen.await.with_context(|| metrics.clone())?;
    for name in metrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()) {
        assert_eq!(metrics.matches(&format!("# HELP {name} ")).count(), 1, "{name} in {metrics}");
    }
    for db in ["log", "state"] {
        let name = format!("portcullis_rocksdb_memtable_bytes{{group=\"1\",db=\"{db}\"}}");
        assert!(cluster.node(1).gauge(&name).await? > 0, "{name}");
    }
    for name in ["process_resident_memory_bytes", "process_open_fds", "process_threads"] {
        assert!(cluster.node(1).gauge(name).await? > 0, "{name}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn health_stays_readable_without_a_majority_but_not_with_an_api_key() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let file = write(folder.path(), "token", &format!("{TOKEN}\n"))?;
    let mut cluster = Cluster::start_authenticated(2, &["--monitoring-token-file", &file]).await?;
    let root = cluster.client(1).clone();
    let (valid, revoked) = (key_of(&root, "user:root").await?.key, key_of(&root, "user:root").await?);
    assert!(get(&cluster, "/metrics", Some(&revoked.key)).await?.1.contains("portcullis_tenant_"));
    let id = revoked.api_key.context("the key has no description")?.id;
    root.revoke_api_key(v1::RevokeApiKeyRequest { id, ..<_>::default() }).await?;
    assert_eq!(get(&cluster, "/metrics", Some(&revoked.key)).await?.0, 401);
    let refused = cluster.node(1).client_of(TOKEN)?.status(v1::StatusRequest {}).await.unwrap_err();
    assert!(refused.to_string().contains("token"), "the monitoring token opens no RPC: {refused}");

    // On a busy machine, a client may have abandoned a real handshake while the cluster started.
    let failures = |metrics: &str| -> Vec<String> {
        metrics
            .lines()
            .filter(|line| line.starts_with("portcullis_handshakes_failed_total"))
            .map(str::to_owned)
            .collect()
    };
    let before = failures(&get(&cluster, "/metrics", Some(TOKEN)).await?.1);
    let node = cluster.node(1);
    for address in [&node.client_address, &node.peer_address, &node.http_address] {
        let mut probe = TcpStream::connect(address).await?;
        probe.shutdown().await?;
        probe.read_to_end(&mut Vec::new()).await?;
    }
    let data_dir = node.data_dir.display().to_string();
    let local = async |what: &str| {
        let args: Vec<&str> = ["node"].into_iter().chain(what.split(' ')).collect();
        run_in(&[("PORTCULLIS_DATA_DIR", data_dir.as_str())], &args).await
    };

    cluster.kill(2)?;
    let status = wait::until("the node to notice the loss", WAIT_TIMEOUT, async || {
        let status: Value = serde_json::from_str(&get(&cluster, "/status", Some(TOKEN)).await?.1)?;
        Ok((status["ready"] == false).then_some(status))
    });
    assert_eq!(status.await?["voters"], serde_json::json!([1, 2]));
    let status: Value = serde_json::from_str(&local("status -o json").await?.done())?;
    assert!(status["node"] == 1 && status["unreadyReason"].is_string(), "{status}");
    let table = local("status").await?.done();
    assert!(table.contains("shards.root.term") && !table.contains('{'), "{table}");
    for metrics in [get(&cluster, "/metrics", Some(TOKEN)).await?.1, local("metrics").await?.done()] {
        assert!(metrics.contains("process_open_fds ") && !metrics.contains("tenant=\""), "{metrics}");
        assert_eq!(failures(&metrics), before, "a probe is not a failure");
    }
    // All of these arrive over loopback.
    for (path, credential, code) in [
        ("/metrics", None, 401),
        ("/status", None, 401),
        ("/status", Some(&TOKEN[1..]), 401),
        ("/metrics", Some(&*revoked.key), 503),
        ("/status", Some(&*valid), 503),
    ] {
        assert_eq!(get(&cluster, path, credential).await?.0, code, "{path}");
    }
    let impatient = cluster.node(1).client_within(std::time::Duration::from_millis(500))?;
    impatient.check(check_minimize_latency("user:ann", "view", "document:plan")).await.unwrap_err();

    let replaced = TOKEN.to_uppercase();
    std::fs::write(&file, &replaced)?;
    assert_eq!(get(&cluster, "/metrics", Some(TOKEN)).await?.0, 401);
    assert_eq!(get(&cluster, "/metrics", Some(&replaced)).await?.0, 200);
    std::fs::write(&file, &revoked.key)?;
    assert_eq!(get(&cluster, "/metrics", Some(&revoked.key)).await?.0, 503);
    run_in(&[], &["serve", "--monitoring-token-file", &file]).await?.assert_refused(&["contains an API key"]);
    std::fs::write(&file, "short")?;
    run_in(&[], &["serve", "--monitoring-token-file", &file]).await?.assert_refused(&["at least 32"]);

    assert!(!cluster.node(1).log().contains("a handshake failed"), "a probe was logged");
    cluster.kill(1)?;
    local("status").await?.assert_refused(&["no node is serving"]);
    cluster.finish_unchecked();
    Ok(())
}

#[test]
fn every_metric_has_help_and_every_alarm_and_alert_a_runbook_entry() -> anyhow::Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let read = |path: &str| std::fs::read_to_string(root.join(path));
    let (code, help) = (sources(&root.join("crates"))?, read("crates/runtime/server/src/metric_help.txt")?);
    let is_metric = |text: &&str| {
        let is_name = text.bytes().all(|byte| byte == b'_' || byte.is_ascii_lowercase());
        // The bare prefix begins the names of the broker's database roles, and the others belong to schemas and metadata.
        is_name
            && !["portcullis_", "portcullis_parent", "portcullis_kept", "portcullis_agent_user", "portcullis_only_if"]
                .contains(text)
            && (text.starts_with("portcullis_") || text.starts_with("process_"))
    };
    let described: BTreeSet<&str> = help.lines().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(code.split('"').filter(is_metric).collect::<BTreeSet<_>>(), described, "update metric_help.txt");

    // An alarm is a message that starts with its name or, in replication, the name alone.
    let is_alarm =
        |text: &&str| text.contains('_') && text.bytes().all(|byte| byte == b'_' || byte.is_ascii_uppercase());
    let replication = sources(&root.join("crates/cluster/node/src/tasks/replication"))?
        + &read("crates/cluster/node/src/tasks/replication.rs")?;
    let named = code.split('"').filter_map(|text| Some(text.split_once(": ")?.0));
    let alarms = named.chain(replication.split('"')).filter(is_alarm);
    let (rules, runbook) = (read("deploy/monitoring/alerts.yml")?, read("docs/runbook.md")?);
    let alerts = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: "));
    let needed: BTreeSet<&str> = alarms.filter(|name| !name.starts_with("PORTCULLIS_")).chain(alerts).collect();
    let entries: BTreeSet<&str> = runbook.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    assert_eq!(needed, entries, "update docs/runbook.md");
    Ok(())
}

/// Sends a request to node 1 over TLS, and returns the status and the body.
async fn get(cluster: &Cluster, path: &str, credential: Option<&str>) -> anyhow::Result<(u16, String)> {
    let mut stream = connect_to(cluster, &cluster.node(1).http_address, &rustls::version::TLS13, b"http/1.1").await?;
    let header = credential.map_or_default(|credential| format!("authorization: Bearer {credential}\r\n"));
    stream.write_all(format!("GET {path} HTTP/1.0\r\n{header}\r\n").as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    let (head, body) = answer.split_once("\r\n\r\n").context("the answer has no body")?;
    Ok((head.split(' ').nth(1).context("the answer has no status")?.parse()?, body.to_owned()))
}
