//! Makes every call about a tenant in each lasting state of a root's replica, and compares which calls the state refuses.
//!
//! A shard's replica that is forming or superseded cannot be reached from outside, so the unit test of `serving.rs` has those rows.

use std::time::Duration;

use futures::future::try_join_all;
use portcullis_client::Client;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, wait};
use prost_reflect::DynamicMessage;

use super::Drill;
use super::waiting_root::WAITS;
use crate::fields::Table;
use crate::methods::Method;

/// Guards against a sweep that has lost its methods.
const METHODS_MIN: usize = 100;
const EMPTY: &str = "belongs to no cluster";

/// Returns the methods that are not refused with `words`, and those that are.
async fn sweep(client: &Client, key: &str, tenant: &str, words: &str) -> anyhow::Result<[Vec<String>; 2]> {
    let mut methods: Vec<Method> = Method::native().into_iter().chain(Method::authzed()).collect();
    for method in &mut methods {
        method.timeout = Some(Duration::from_secs(10));
    }
    let tables = [Table::read("fields.txt", "none")?, Table::read("fields-authzed.txt", "none")?];
    let mut calls = Vec::new();
    for (name, request, _) in tables.iter().flat_map(|table| &table.methods) {
        let method = methods.iter().find(|method| method.name() == name).unwrap();
        let input = method.input.clone().unwrap();
        if input.package_name() == "portcullis.v1" && input.get_field_by_name("tenant").is_none() {
            continue;
        }
        calls.push(async move {
            let message = DynamicMessage::deserialize(input, request)?;
            // A stream of checks reports errors in its messages.
            let answer = match method.call(client, key, tenant, Some(&message)).await? {
                Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
                Err(status) => status.message().to_owned(),
            };
            anyhow::Ok((name.clone(), answer.contains(words)))
        });
    }
    let mut sorted = [Vec::new(), Vec::new()];
    for (name, is_refused) in try_join_all(calls).await? {
        sorted[usize::from(is_refused)].push(name);
    }
    Ok(sorted)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_state_refuses_either_every_call_about_a_tenant_or_none() -> anyhow::Result<()> {
    // The restore's flag for `eu`, and whether `default` and a tenant that can move are refused.
    for (shards, refuses_default, refuses_movable) in
        [(None, false, false), (Some("--lost-shards"), false, true), (Some("--running-shards"), true, true)]
    {
        let mut drill = Drill::without_us().await?;
        drill.must("tenant create movable --shard root").await?;
        if let Some(shards) = shards {
            drill.must("backup create DIR/root.pcb").await?;
            drill.wait_for_eu(shards).await?;
        }
        let client = drill.sharded.cluster.client(drill.nodes["root"]);
        for (tenant, refuses) in [("default", refuses_default), ("movable", refuses_movable)] {
            let [passed, refused] = sweep(client, &drill.sharded.admin, tenant, WAITS).await?;
            let (expected, others) = if refuses { (refused, passed) } else { (passed, refused) };
            assert!(expected.len() > METHODS_MIN && others.is_empty(), "`{tenant}` with {shards:?}: {others:?}");
        }
        drill.sharded.cluster.finish_unchecked();
    }

    let mut cluster = Cluster::start(1).await?;
    cluster.kill(1)?;
    cluster.launch_flagged(2, Some(1), &[])?;
    let is_up = async || Ok(cluster.node(2).http("/status").await.is_ok());
    wait::until_true("node 2 to listen", WAIT_TIMEOUT, is_up).await?;
    let [passed, refused] = sweep(cluster.client(2), "none", "default", EMPTY).await?;
    // Without authentication, it reads nothing.
    assert_eq!(passed, ["Credentials/WhoAmI"]);
    assert!(refused.len() > METHODS_MIN);
    cluster.finish_unchecked();
    Ok(())
}
