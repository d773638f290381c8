//! The broker on a secured cluster, with a mock of the Kubernetes API. `cargo xtask interop broker` uses real targets.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use portcullis_client::v1;
use portcullis_model::Timestamp;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, binary, wait};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::callers::key_of;
use crate::credentials::write;
use crate::secrets::metrics;
use crate::shell::run_by;

#[derive(Default)]
struct Api {
    bindings: BTreeMap<String, Value>,
    is_down: bool,
}

/// Serves one request. Lists ignore their selector.
fn serve(stream: TcpStream, api: &Mutex<Api>) -> anyhow::Result<()> {
    let mut stream = BufReader::new(stream);
    let head: Vec<String> = stream.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut body)?;
    let [method, path, _] = head.first().map_or("", String::as_str).split(' ').collect::<Vec<_>>()[..] else {
        return Ok(());
    };
    let mut api = api.lock().unwrap();
    let (status, answer) = match method {
        _ if api.is_down => (503, json!({ "kind": "Status", "message": "etcd is down" })),
        "GET" => (200, json!({ "kind": "RoleBindingList", "items": api.bindings.values().collect::<Vec<_>>() })),
        "POST" => {
            let mut binding: Value = serde_json::from_slice(&body)?;
            binding["metadata"]["namespace"] = json!("shop");
            api.bindings.insert(binding["metadata"]["name"].as_str().unwrap().to_owned(), binding.clone());
            (201, binding)
        }
        "DELETE" => (200, api.bindings.remove(path.rsplit('/').next().unwrap()).unwrap()),
        _ => (405, Value::Null),
    };
    Ok(write!(stream.get_mut(), "HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{answer}")?)
}

/// Starts the mock, with one binding of another broker. Returns the broker's configuration for it.
fn mock(api: &Arc<Mutex<Api>>, token_file: &str) -> anyhow::Result<String> {
    let (listener, served) = (TcpListener::bind("127.0.0.1:0")?, Arc::clone(api));
    let (address, name) = (listener.local_addr()?, format!("portcullis-s{}", "0".repeat(31)));
    let (labels, annotations) = (json!({ "portcullis/owner": "other" }), json!({ "portcullis/namespace": "shop" }));
    let metadata = json!({ "name": name, "namespace": "shop", "labels": labels, "annotations": annotations });
    api.lock().unwrap().bindings.insert(name, json!({ "metadata": metadata, "subjects": [{ "name": "other" }] }));
    std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(serve(stream, &served))));
    let rule = r#"{ role = "ops", scope = "app:shop", namespace = "shop", cluster-role = "edit" }"#;
    Ok(format!("[kubernetes.prod]\nserver = 'http://{address}'\ntoken-file = '{token_file}'\nrules = [{rule}]"))
}

#[tokio::test(flavor = "multi_thread")]
async fn grants_are_mirrored_and_their_state_is_truthful() -> anyhow::Result<()> {
    let (cluster, folder, api) =
        (Cluster::start_authenticated(1, &[]).await?, tempfile::tempdir()?, Arc::<Mutex<Api>>::default());
    let config = write(folder.path(), "broker.toml", &mock(&api, &write(folder.path(), "token", "secret")?)?)?;
    let key = async |subject| anyhow::Ok(key_of(cluster.client(1), subject).await?.key);
    let (root, own, ann) = (key("user:root").await?, key("service:broker").await?, key("user:ann").await?);
    let run = async |key: &str, line: &str| run_by(&cluster, key, &line.split(' ').collect::<Vec<_>>()).await;
    let shows = async |key: &str, line: &str, text: &str| {
        wait::until_true(text, WAIT_TIMEOUT, async || Ok(run(key, line).await?.stdout.contains(text))).await
    };
    let users = || {
        let bindings = api.lock().unwrap().bindings.clone();
        let mut users: Vec<String> = bindings.values().map(|one| one["subjects"][0]["name"].to_string()).collect();
        users.sort();
        users.join(" ").replace('"', "")
    };
    for line in [
        "--tenant=system role create broker --permission tenant#read tenant#mirror",
        "--tenant=system grant service:broker broker tenant:default",
        "role create ops --permission app#edit",
        "entitlement create ops --role=ops --scope=app:shop --who=user:ann --max=1h",
        "grant user:ann ops app:shop --id=a",
        "grant group:ops#member ops app:shop --id=team",
    ] {
        run(&root, line).await?.done();
    }
    let mut command = Command::new(binary::portcullis()?);
    command.args(["broker", "--config", &config, "--endpoint", &cluster.node(1).client_address]);
    command.arg("--ca-file").arg(cluster.authorities(1)).env("PORTCULLIS_API_KEY", &own);
    let mut broker = command.stderr(Stdio::null()).kill_on_drop(true).spawn()?;
    shows(&ann, "grants get a", "ACTIVE\ntarget prod: usable").await?;
    shows(&root, "grants get team", "target prod: failed (only grants to a single subject").await?;
    assert_eq!(users(), "ann other");
    let read = cluster.client(1).get_grant(v1::GetGrantRequest { id: "a".to_owned(), ..<_>::default() }).await?;
    assert_eq!(read.grant.unwrap().confirmations[0].state(), v1::grant::confirmation::State::Confirmed);

    run(&root, "deactivation add user:ann").await?.done();
    shows(&root, "grants get a", "SUSPENDED\ntarget prod: removed").await?;
    assert_eq!(users(), "other");
    run(&root, "deactivation remove user:ann").await?.done();
    shows(&root, "grants get a", "target prod: usable").await?;

    api.lock().unwrap().is_down = true;
    let waited = run(&root, "revoke --subject=user:ann --wait-targets --target-timeout=100ms").await?;
    assert!(waited.status == Some(2) && waited.stderr.contains("a in target prod: not yet removed"), "{waited:?}");
    let early = run(&ann, "exec ops --reason=r --target-timeout=100ms -- echo ran").await?;
    assert!(
        early.status == Some(125) && early.stdout.is_empty() && early.stderr.contains("not yet usable"),
        "{early:?}"
    );
    run(&root, "target delete prod").await?.assert_refused(&["2 grants may still be in `prod`"]);
    shows(&root, "target list", "503: etcd is down").await?;
    shows(&root, "cluster status", "TARGET_FAILING").await?;

    broker.kill().await?;
    api.lock().unwrap().is_down = false;
    run(&root, "grant user:bob ops app:shop --id=b").await?.done();
    shows(&root, "grants get b", "target prod: not yet usable").await?;
    let mut broker = command.spawn()?;
    assert_eq!(run(&root, "revoke a --wait-targets").await?.status, Some(0));
    shows(&root, "grants get b", "target prod: usable").await?;
    assert_eq!(users(), "bob other");
    broker.kill().await?;
    run(&root, "target delete prod --force").await?.done();
    assert!(!run(&root, "grants get b").await?.done().contains("target"));
    cluster.finish()
}

const SCHEMA: &str = "use expiration
    caveat risky(subject_risk int) { subject_risk > 50 }
    definition user {} definition org {}
    definition group { relation member: user | user with risky | user with expiration }
    definition app { relation parent: org relation owner: org relation editor: user permission edit = editor }";

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_causes_lists_only_when_its_coverage_may_have_changed() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let folder = tempfile::tempdir()?;
    let api = Arc::<Mutex<Api>>::default();
    let target = mock(&api, &write(folder.path(), "token", "secret")?)?;
    let config = write(folder.path(), "broker.toml", &format!("reconcile-every = '1h'\n{target}"))?;
    let root = key_of(cluster.client(1), "user:root").await?.key;
    let run = async |line: &str| run_by(&cluster, &root, &line.split(' ').collect::<Vec<_>>()).await;
    let calls = async |method: &str| {
        let page = metrics(&cluster, 1, &root).await?;
        let rows = page.lines().filter(|row| row.starts_with("portcullis_rpc_requests_total") && row.contains(method));
        anyhow::Ok(rows.filter_map(|row| row.rsplit(' ').next()?.parse::<u64>().ok()).sum::<u64>())
    };
    let until_bound = async |what: &str, is_bound: bool| {
        let count = 1 + usize::from(is_bound);
        wait::until_true(what, WAIT_TIMEOUT, async || Ok(api.lock().unwrap().bindings.len() == count)).await
    };
    let lists_after_heartbeats = async || {
        let awaited = calls("ListLocks").await? + 3;
        wait::until_true("heartbeats", WAIT_TIMEOUT, async || Ok(calls("ListLocks").await? >= awaited)).await?;
        calls("ListGrants").await
    };
    for line in [
        &format!("schema write {}", write(folder.path(), "first.zed", SCHEMA)?),
        "role create ops --permission app#edit",
        "grant user:ann ops app:shop",
        "risk set user:ann 10",
        "relationship create app:shop#owner@org:closed",
        "lock add --reason=r group:out#member",
        "lock add --reason=r org:closed --id=closed",
    ] {
        run(line).await?.done();
    }
    let mut command = Command::new(binary::portcullis()?);
    command.args(["broker", "--config", &config, "--endpoint", &cluster.node(1).client_address]);
    command.arg("--ca-file").arg(cluster.authorities(1)).env("PORTCULLIS_API_KEY", &root);
    let mut broker = command.stderr(Stdio::null()).kill_on_drop(true).spawn()?;
    until_bound("the first list", true).await?;
    run("relationship create group:out#member@user:ann[risky]").await?.done();
    lists_after_heartbeats().await?;
    until_bound("a membership whose caveat is false", true).await?;

    let contained = SCHEMA.replace("permission edit", "permission portcullis_parent = owner permission edit");
    for (line, is_bound) in [
        ("risk set user:ann 90", false),
        ("relationship delete group:out#member@user:ann", true),
        ("relationship create app:shop#parent@org:closed", false),
        ("relationship delete app:shop#parent@org:closed", true),
        (&format!("schema write {}", write(folder.path(), "second.zed", &contained)?), false),
        ("lock remove closed --reason=r", true),
        ("relationship create group:out#member@user:ann", false),
    ] {
        run(line).await?.done();
        until_bound(line, is_bound).await?;
    }
    let soon = Timestamp(UNIX_EPOCH.elapsed()?.as_millis().try_into()?).plus_ms(5_000);
    run(&format!("relationship touch group:out#member@user:ann[expiration:{soon}]")).await?.done();
    until_bound("the membership expires", true).await?;

    // A busy machine can delay a watch, which rightly causes a list.
    wait::until_true("heartbeats without a list", WAIT_TIMEOUT, async || {
        let before = calls("ListGrants").await?;
        run("grant user:bob ops app:other").await?.done();
        Ok(before > 0 && lists_after_heartbeats().await? == before)
    })
    .await?;
    broker.kill().await?;
    cluster.finish()
}
