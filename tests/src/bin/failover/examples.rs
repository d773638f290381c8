//! Runs the programs in `examples/` against real clusters.

use std::process::{Output, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use portcullis_client::{Client, Credential, Options, TrustBundle, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use tokio::process::Command;

use crate::Programs;

/// Long enough for an example to start while the lease of a paused node holds up writes.
const LEASE: Duration = Duration::from_secs(6);

pub(crate) async fn run(programs: &Programs) -> anyhow::Result<()> {
    let python = || programs.python("main.py");
    let go = || {
        let mut command = programs.go("go-example");
        command.arg("--service-config").arg(programs.service_config());
        command
    };
    let examples: [(&str, &dyn Fn() -> Command); 2] = [("Python", &python), ("Go", &go)];
    for (name, example) in examples {
        secured_with_a_dead_node(example()).await.with_context(|| format!("{name}, on a secured cluster"))?;
        println!("{name}: works on a secured cluster whose first node is down");
        leader_dies_during_the_grant(example()).await.with_context(|| format!("{name}, when the leader dies"))?;
        println!("{name}: a retried write is applied once");
    }
    Ok(())
}

async fn secured_with_a_dead_node(mut example: Command) -> anyhow::Result<()> {
    let mut cluster = Cluster::start_authenticated(3, &["--tls-name", "localhost"]).await?;
    cluster.client(1).create_role(requests::role("viewer", ["document#view"])).await?;
    let request = v1::CreateApiKeyRequest { subject: "user:root".to_owned(), ..Default::default() };
    let key = cluster.client(1).create_api_key(request).await?.key;
    // A node adds the name to its certificate shortly after it starts.
    for id in [2, 3] {
        let endpoint = cluster.node(id).client_address.replace("127.0.0.1", "localhost");
        let trust = Some(TrustBundle::Authorities(std::fs::read_to_string(cluster.authorities(id))?));
        let options = Options { trust, credential: Some(Credential::new(&key)), ..Options::new([endpoint]) };
        Client::new(Options { timeout: WAIT_TIMEOUT, ..options })?.status(v1::StatusRequest {}).await?;
    }
    cluster.kill(1)?;
    cluster.leader().await?;
    example.arg("--ca-file").arg(cluster.authorities(2)).env("PORTCULLIS_API_KEY", key);
    require_success(&example.arg(endpoints(&cluster, &[1, 2, 3])).output().await?)?;
    cluster.finish()
}

/// The example revokes the grant that it was given. If the retry had made a second one, access would remain.
async fn leader_dies_during_the_grant(mut example: Command) -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let (leader, followers) = (cluster.leader().await?, cluster.followers().await?);
    let client = cluster.client(leader).clone();
    client.create_role(requests::role("viewer", ["document#view"])).await?;
    client.set_lease_config(v1::SetLeaseConfigRequest { length: LEASE.try_into().ok(), ..Default::default() }).await?;
    wait::until_true("leases of the new length", WAIT_TIMEOUT, async || {
        let nodes = client.status(v1::StatusRequest {}).await?.nodes;
        Ok(nodes.iter().all(|node| node.lease.as_ref().is_some_and(|lease| lease.seconds_left > 5.0)))
    })
    .await?;
    let before = last_log(&cluster, followers[1]).await?;
    cluster.pause(followers[0])?;
    example.arg(endpoints(&cluster, &[leader, followers[1]]));
    let running = example.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    wait::until_true("the grant to be replicated", WAIT_TIMEOUT, async || {
        Ok(last_log(&cluster, followers[1]).await? > before)
    })
    .await?;
    cluster.kill(leader)?;
    cluster.resume(followers[0])?;
    require_success(&running.wait_with_output().await?)?;
    cluster.finish()
}

async fn last_log(cluster: &Cluster, id: u64) -> anyhow::Result<u64> {
    let nodes = cluster.client(id).status(v1::StatusRequest {}).await?.nodes;
    Ok(nodes.iter().find(|node| node.id == id).context("the node is not a member")?.last_log)
}

fn endpoints(cluster: &Cluster, ids: &[u64]) -> String {
    ids.iter().map(|id| cluster.node(*id).client_address.as_str()).collect::<Vec<_>>().join(",")
}

fn require_success(output: &Output) -> anyhow::Result<()> {
    let is_expected = output.stdout == b"after the grant: allowed\nafter the revocation: denied\n";
    ensure!(output.status.success() && is_expected, "the example ended with {output:?}");
    Ok(())
}
