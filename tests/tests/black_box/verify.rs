//! `portcullis verify` against running clusters.

use std::process::Stdio;

use anyhow::Context;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use portcullis_client::{Client, Options, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::dev::Dev;
use portcullis_tests::{Cluster, binary, ports, wait};
use serde_json::Value;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;

use crate::shell::run_in;

/// A run that lasts until it is interrupted, and an administrator's client that observes it.
struct Run {
    process: Child,
    client: Client,
}

impl Run {
    /// Starts a run, and waits until it has revoked enough grants to conclude.
    async fn start(
        client: &Client,
        endpoints: &[&str],
        environment: &[(&str, &str)],
        flags: &[&str],
    ) -> anyhow::Result<Self> {
        let mut command = Command::new(binary::portcullis()?);
        command.args(["verify", "--for", "10m", "-o", "json", "--endpoint", &endpoints.join(",")]).args(flags);
        command.env_clear().envs(environment.iter().copied());
        let process = command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let run = Self { process, client: client.clone() };
        run.until_more_revocations().await?;
        Ok(run)
    }

    /// Waits for 60 more grants. At most a third of them are not revoked yet.
    async fn until_more_revocations(&self) -> anyhow::Result<()> {
        let mut first = None;
        wait::until_true("revocations", 2 * WAIT_TIMEOUT, async || {
            let Ok(Some(tenant)) = own_tenant(&self.client).await else { return Ok(false) };
            let request = v1::ListGrantsRequest { tenant, ..<_>::default() };
            let grants = self.client.list_grants(request).await.unwrap_or_default().grants;
            let newest = grants.iter().filter_map(|grant| grant.id.strip_prefix("grant-")?.parse::<u64>().ok()).max();
            Ok(newest.is_some_and(|newest| newest >= *first.get_or_insert(newest) + 60))
        })
        .await
    }

    fn interrupt(&self) -> anyhow::Result<()> {
        Ok(kill(Pid::from_raw(self.process.id().context("it has ended")?.try_into()?), Signal::SIGINT)?)
    }

    /// Returns the output of an interrupted run, which must have this exit status and leave no tenant.
    async fn result(self, status: i32) -> anyhow::Result<Value> {
        let (found, result) = self.finish().await?;
        assert_eq!(found, Some(status), "{result}");
        Ok(result)
    }

    async fn finish(self) -> anyhow::Result<(Option<i32>, Value)> {
        let output = tokio::time::timeout(3 * WAIT_TIMEOUT, self.process.wait_with_output()).await??;
        let result: Value = serde_json::from_slice(&output.stdout)?;
        assert_eq!(result["tenantDeleted"], true, "{result}");
        assert_eq!(own_tenant(&self.client).await?, None);
        Ok((output.status.code(), result))
    }
}

async fn own_tenant(client: &Client) -> anyhow::Result<Option<String>> {
    let tenants = client.list_tenants(v1::ListTenantsRequest::default()).await?.tenants;
    Ok(tenants.into_iter().map(|tenant| tenant.id).find(|id| id.starts_with("verify-")))
}

fn addresses(cluster: &Cluster) -> [String; 3] {
    [1, 2, 3].map(|id| cluster.node(id).client_address.clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_healthy_cluster_passes_and_the_tenant_is_deleted_after_an_outage() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let (folder, addresses) = (tempfile::tempdir()?, addresses(&cluster));
    let report = folder.path().join("report.html").display().to_string();
    let flags = ["--report", &report, "--timeout", "2s"];
    let run = Run::start(&cluster.client_of_all()?, &addresses.each_ref().map(String::as_str), &[], &flags).await?;
    for id in [2, 3] {
        cluster.kill(id)?;
    }
    run.interrupt()?;
    wait::until_true("node 1 to stop serving", WAIT_TIMEOUT, async || Ok(own_tenant(cluster.client(1)).await.is_err()))
        .await?;
    cluster.restart(2).await?;

    let result = run.result(0).await?;
    assert_eq!((&result["verdict"], &result["staleAnswers"]), (&"held".into(), &0.into()), "{result}");
    let page = std::fs::read_to_string(report)?;
    for (nth, address) in addresses.iter().enumerate() {
        let endpoint = &result["endpoints"][nth];
        assert!(endpoint["checks"]["ok"] != 0 && endpoint["revocations"]["ok"] != 0, "{endpoint}");
        assert!(page.contains(&format!("Checks at {address}")), "{page}");
    }
    assert!(page.contains("HELD") && !page.contains("src=") && !page.contains("href="), "{page}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn too_little_to_tell_exits_with_2() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let (live, dead) = (cluster.node(1).client_address.as_str(), format!("127.0.0.1:{}", ports::free()?));
    let nobody = run_in(&[], &["verify", "--endpoint", &dead, "--timeout", "200ms"]).await?;
    nobody.assert_refused(&["nothing was verified", &dead]);

    let brief = run_in(&[], &["verify", "--endpoint", live, "--for", "1ms"]).await?;
    assert!(
        brief.status == Some(2) && brief.stdout.contains("INCONCLUSIVE") && brief.stdout.contains("--for"),
        "{brief:?}"
    );

    // The calls of the dead endpoint must not fail over to the live one.
    let run = Run::start(cluster.client(1), &[live, &dead], &[], &["--timeout", "2s"]).await?;
    run.interrupt()?;
    let result = run.result(2).await?;
    assert!(
        result["notObserved"].to_string().contains(&dead) && result["endpoints"][1]["checks"]["ok"] == 0,
        "{result}"
    );
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_given_twice_does_not_hide_one_that_is_left_out() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let [first, second, third] = addresses(&cluster);
    for (last, warns) in [(first.replace("127.0.0.1", "localhost"), true), (third, false)] {
        let endpoints = format!("{first},{second},{last}");
        let run = run_in(&[], &["verify", "--endpoint", &endpoints, "--for", "1ms", "-o", "csv"]).await?;
        assert_eq!(run.stderr.contains("only 2 of the cluster's 3 nodes"), warns, "{run:?}");
        assert!(run.stdout.starts_with("endpoint,checks,") && run.stdout.lines().count() == 4, "{run:?}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_flags_are_refused_before_anything_is_called() -> anyhow::Result<()> {
    let (folder, dead) = (tempfile::tempdir()?, format!("127.0.0.1:{}", ports::free()?));
    let report = folder.path().join("missing/report.html").display().to_string();
    for (flags, says) in [
        (["--for", "2h"], ["`2h`", "at most `1h`"]),
        (["--report", &report], [&report, "writable folder"]),
        (["--consistency", "at-least-as-fresh"], ["at-least-as-fresh", "minimize-latency"]),
        (["--tenant", "acme"], ["--tenant", "leave it out"]),
    ] {
        run_in(&[], &["verify", "--endpoint", &dead, flags[0], flags[1]]).await?.assert_refused(&says);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_node_gives_stale_answers_with_minimize_latency() -> anyhow::Result<()> {
    let dev = Dev::start(&["--nodes", "3", "--regions", "us-east"]).await?;
    let endpoints: Vec<&str> = dev.nodes.iter().map(|node| node.client.as_str()).collect();
    let client = Client::new(Options::new([endpoints[0]]))?;
    let run = Run::start(&client, &endpoints, &[], &["--consistency", "minimize-latency"]).await?;
    run_in(&[], &["dev", "partition", "3", "--endpoint", endpoints[0]]).await?.done();
    run.until_more_revocations().await?;
    run.interrupt()?;
    let result = run.result(1).await?;
    assert!(result["verdict"] == "violated" && result["endpoints"][2]["staleAnswers"] != 0, "{result}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secured_node_that_ignores_the_expiry_of_its_lease_is_caught() -> anyhow::Result<()> {
    const CUTS_MAX: usize = 5;
    let has_mutants = run_in(&[], &["version"]).await?.done().contains("test build");
    // If the cut leaves the revocations in flight pending at the node, it blocks their checks and gives no stale answer.
    for _ in 0..CUTS_MAX {
        let (status, result) = cut_off_a_learner(has_mutants).await?;
        let is_caught = result["endpoints"][1]["staleAnswers"] != 0;
        assert!(status == Some(i32::from(is_caught)) && (has_mutants || !is_caught), "{result}");
        if is_caught == has_mutants {
            return Ok(());
        }
    }
    anyhow::bail!("none of {CUTS_MAX} cuts showed a stale answer")
}

/// Runs `verify` while a learner loses its leader, and returns the exit status and the output.
async fn cut_off_a_learner(has_mutants: bool) -> anyhow::Result<(Option<i32>, Value)> {
    let mut cluster = Cluster::start_authenticated(1, &[]).await?;
    let admin = cluster.client(1).clone();
    let request = v1::CreateApiKeyRequest { subject: "user:root".to_owned(), ..<_>::default() };
    let (key, authorities) = (admin.create_api_key(request).await?.key, cluster.authorities(1).display().to_string());
    let environment = [("PORTCULLIS_API_KEY", key.as_str()), ("PORTCULLIS_CA_FILE", &authorities)];
    let token = admin.create_join_token(v1::CreateJoinTokenRequest::default()).await?.token;
    cluster.launch_with_token(2, 1, &token)?;
    cluster.until_ready(2).await?;
    // The leader reaches the learner only through this relay.
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let peer = listener.local_addr()?.to_string();
    let relay = tokio::spawn(relay(listener, cluster.node(2).peer_address.clone()));
    cluster.terminate(2).await?;
    admin.update_node(v1::UpdateNodeRequest { id: 2, peer: peer.clone(), ..<_>::default() }).await?;
    cluster.restart_adjusted(2, |command| {
        command.args(["--advertise-peer", &peer]).envs(has_mutants.then_some(("PORTCULLIS_PLANTED_FAULT", "NoExpiry")));
    })?;
    cluster.until_ready(2).await?;
    cluster.until_leased().await?;

    let endpoints = [1, 2].map(|id| cluster.node(id).client_address.as_str());
    let run = Run::start(&admin, &endpoints, &environment, &[]).await?;
    relay.abort();
    run.until_more_revocations().await?;
    run.interrupt()?;
    let ended = run.finish().await?;
    cluster.finish()?;
    Ok(ended)
}

/// Forwards connections. Dropping the future closes them all.
async fn relay(listener: TcpListener, target: String) {
    let mut connections = JoinSet::new();
    while let Ok((mut from, _)) = listener.accept().await {
        let target = target.clone();
        connections.spawn(async move {
            let mut to = TcpStream::connect(target).await?;
            from.set_nodelay(true).and(to.set_nodelay(true))?;
            copy_bidirectional(&mut from, &mut to).await
        });
    }
}
