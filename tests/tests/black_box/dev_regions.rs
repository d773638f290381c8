//! `portcullis dev --regions`, its partitions, and `bench revoke`.

use std::time::Duration;

use portcullis_client::{Client, Kind, Options, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::dev::Dev;
use portcullis_tests::{binary, requests, schedule, wait};

use crate::checks::{make_viewer, may_view, views};
use crate::shell::run_in;

const THREE_REGIONS: [&str; 2] = ["--regions", "us-east,eu-west,ap-southeast"];

fn client(dev: &Dev, node: usize, timeout: Duration) -> anyhow::Result<Client> {
    Ok(Client::new(Options { timeout, ..Options::new([&dev.nodes[node - 1].client]) })?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_region_stops_answering_and_catches_up_when_healed() -> anyhow::Result<()> {
    let dev = Dev::start(&THREE_REGIONS).await?;
    let (near, far) = (client(&dev, 1, WAIT_TIMEOUT)?, client(&dev, 3, Duration::from_secs(1))?);
    let environment = [("PORTCULLIS_ENDPOINT", dev.nodes[1].client.as_str())];
    make_viewer(&near).await?;
    near.create_grant(may_view("alice", "plan")).await?;
    assert_eq!(client(&dev, 3, WAIT_TIMEOUT)?.check(views("alice", "plan")).await?.decision(), v1::Decision::Allow);

    run_in(&environment, &["dev", "partition", "4"]).await?.assert_refused(&["no node `4`", "1 to 3"]);
    run_in(&environment, &["dev", "partition", "1", "2", "3"]).await?.assert_refused(&["one side"]);
    run_in(&environment, &["dev", "partition", "3"]).await?.done();
    near.revoke_grants(requests::revoke("plan")).await?;
    let refused = far.check(views("alice", "plan")).await.expect_err("node 3 cannot know of the revocation");
    assert_eq!(refused.kind(), Kind::Unavailable, "{refused}");

    run_in(&environment, &["dev", "heal"]).await?.done();
    let answer = async || Ok(far.check(views("alice", "plan")).await.ok());
    assert_eq!(wait::until("node 3 to answer", WAIT_TIMEOUT, answer).await?.decision(), v1::Decision::Deny);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_benchmark_finds_no_revocation_faster_than_the_links_allow() -> anyhow::Result<()> {
    let _machine = schedule::busy().await;
    let dev = Dev::start(&[THREE_REGIONS, ["--link-mbit", "8"]].concat()).await?;
    // Draining the import over slow links can take longer than `run_in` waits.
    let mut bench = tokio::process::Command::new(binary::portcullis()?);
    bench.args(["bench", "revoke", "--for", "2s", "--beside-import", "--output", "json"]);
    let output = bench.env_clear().env("PORTCULLIS_ENDPOINT", &dev.nodes[1].client).output().await?;
    assert!(output.status.success(), "{output:?}");
    let rows: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout)?;
    let scenarios: Vec<_> = rows.iter().map(|row| &row["scenario"]).collect();
    assert_eq!(scenarios, ["alone", "backToBack", "besideImport"]);
    for row in &rows {
        assert!(row["region"] == "eu-west" && row["leader"] == 1 && row["errors"] == 0, "{row}");
        assert_eq!(row["boundUs"], 232_000, "{row}");
        assert!(row["p50ToBound"].as_f64().is_some_and(|ratio| ratio >= 1.0), "{row}");
    }
    assert!(rows[2]["importMbit"].as_f64().is_some_and(|mbit| mbit > 0.0 && mbit < 16.0), "{}", rows[2]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_without_regions_has_no_partitions_and_a_measured_bound() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let data_dir = folder.path().display().to_string();
    let dev = Dev::start(&["--nodes", "2", "--data-dir", &data_dir]).await?;
    let endpoint = dev.nodes[0].client.clone();
    let environment = [("PORTCULLIS_ENDPOINT", endpoint.as_str())];
    run_in(&environment, &["dev", "partition", "2"]).await?.assert_refused(&[&endpoint, "dev --regions"]);
    let printed = run_in(&environment, &["bench", "revoke", "--for", "100ms"]).await?.done();
    assert!(printed.contains("back to back") && printed.contains("longest round trip"), "{printed}");
    drop(dev);

    let args = ["dev", "--base-port", "0", "--data-dir", &data_dir, "--regions", "us-east"];
    run_in(&[], &args).await?.assert_refused(&[&data_dir, "without --regions"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn impossible_regions_are_refused() -> anyhow::Result<()> {
    for (args, says) in [
        ("--regions mars", &["mars", "us-east"][..]),
        ("--regions us-east,eu-west --nodes 1", &["`1`", "at least 2"]),
        ("--regions us-east --link-mbit 0", &["'0'", "--link-mbit"]),
        ("--link-mbit 20", &["--regions"]),
        ("--regions us-east --secure", &["--secure"]),
    ] {
        let args: Vec<&str> = ["dev", "--base-port", "0"].into_iter().chain(args.split(' ')).collect();
        run_in(&[], &args).await?.assert_refused(says);
    }
    Ok(())
}
