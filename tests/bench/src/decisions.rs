//! Queries over full decision logs on three nodes.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::TryStreamExt;
use portcullis_client::{Client, v1};

use crate::cluster::Cluster;
use crate::compare::{Rounds, alternate};
use crate::drive::{CALLERS, Load, connections, percentile};
use crate::report::{Report, Row};
use crate::{Args, checks};

/// Just below the size at which a node deletes its oldest segments.
const LOG_BYTES: usize = 1_000 * 1_024 * 1_024;
const BATCH: usize = 1_000;
/// The number of allows through the request. They are spread over the whole log.
const USES: usize = 4;
const TURN: Duration = Duration::from_secs(1);

pub(crate) async fn run(args: &Args, report: &mut Report) -> Result<()> {
    let recorded = [("PORTCULLIS_DECISION_LOG", Path::new("record#view"))];
    let cluster = Cluster::start(&args.portcullis, 3, false, &recorded).await?;
    let dataset = Arc::new(cluster.load("docs", args.docs_size()?)?);
    cluster.run("role create nurse --permission record#view")?;
    cluster.run("entitlement create ward --role nurse --scope record:1 --who user:ann")?;
    cluster.run("--as user:ann request create ward --id asked --for 1h")?;
    for node in 1..=3 {
        fill(&cluster, node, args.scaled(LOG_BYTES) as u64).await?;
    }
    cluster.cpu_time_when_idle().await?;

    let client = cluster.client(2, "default")?;
    let mut times = Vec::new();
    for _ in 0..5 {
        let begun = Instant::now();
        let found =
            count(&client, v1::ListDecisionsRequest { request: "asked".to_owned(), ..Default::default() }).await?;
        ensure!(found == 3 * USES, "the query found {found} uses");
        times.push(begun.elapsed());
    }
    report.add(Row::amount(
        "Query for one request, with full decision logs",
        (percentile(&mut times, 50).as_secs_f64(), "s"),
    ));

    let absent = v1::ListDecisionsRequest { subject: "user:absent".to_owned(), ..Default::default() };
    let begun = Instant::now();
    count(&client, absent.clone()).await?;
    report.add(Row::amount("Scan of those logs", (begun.elapsed().as_secs_f64(), "s")));

    let load = checks::single(connections(|| cluster.client(2, &dataset.tenant))?, &dataset);
    let beside_scan = async || {
        let scans = async {
            while count(&client, absent.clone()).await? == 0 {}
            anyhow::bail!("the scan found a subject that was never checked")
        };
        let sample = tokio::select! { sample = load.run(CALLERS, TURN) => sample, failed = scans => failed };
        cluster.cpu_time_when_idle().await?;
        sample
    };
    let alone = async || {
        let sample = load.run(CALLERS, TURN).await;
        cluster.cpu_time_when_idle().await?;
        sample
    };
    let rounds = alternate(args.rounds(20), beside_scan, alone).await?;
    report.add(Row::rates("`Check` during that scan", Rounds(rounds), "no scan"));
    Ok(())
}

/// Has a node deny random subjects until its log has a size.
async fn fill(cluster: &Cluster, node: u16, bytes: u64) -> Result<()> {
    let client = cluster.client(node, "default")?;
    let item = |subject: String, resource: String| v1::CheckItem {
        subject,
        permission: "view".to_owned(),
        resource,
        ..<_>::default()
    };
    let denials = Load::new(vec![client.for_filtering()], move |client, _| async move {
        let id = || format!("{:032x}", rand::random::<u128>());
        let items = (0..BATCH).map(|_| item(format!("user:{}", id()), format!("record:{}", id()))).collect();
        Ok(client.batch_check(v1::BatchCheckRequest { items, ..<_>::default() }).await.map(drop)?)
    });
    let folder = cluster.data_dir(node).join("decisions");
    let size = || {
        Ok::<u64, std::io::Error>(
            folder.read_dir()?.flatten().filter_map(|file| Some(file.metadata().ok()?.len())).sum(),
        )
    };
    for part in 1..=USES as u64 {
        // The queue of a busy log could drop the allow.
        cluster.cpu_time_when_idle().await?;
        let item = Some(item("user:ann".to_owned(), "record:1".to_owned()));
        client.check(v1::CheckRequest { item, ..<_>::default() }).await?;
        while size()? < bytes * part / USES as u64 {
            denials.send(1, 20).await?;
        }
    }
    Ok(())
}

async fn count(client: &Client, request: v1::ListDecisionsRequest) -> Result<usize> {
    let messages = client.list_decisions(request).await?;
    Ok(messages.try_fold(0, async |count, message| Ok(count + message.decisions.len())).await?)
}
