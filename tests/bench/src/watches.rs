//! `WatchCheck`: how soon a revocation arrives, and what open streams cost the writes of their tenant.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use futures::{StreamExt, TryStreamExt};
use portcullis_client::v1::relationship_update::Operation::{Delete, Touch};
use portcullis_client::{CheckWatch, Client, v1};
use tokio::task::JoinSet;

use crate::checks::DOCS_SIZE;
use crate::cluster::{self, Check, Cluster, Dataset};
use crate::compare::{LONG_ROUNDS, repeat};
use crate::drive::{CALLERS, Sample, connections, percentile};
use crate::report::Row;
use crate::writes;

const STREAMS: usize = 10_000;
const REVOCATIONS: usize = 300;
/// The default heartbeat interval. A round spans two.
const HEARTBEAT: Duration = Duration::from_secs(5);

pub(crate) async fn run(binary: &Path) -> Result<Vec<Row>> {
    let cluster = Cluster::start(binary, 3, false, &[]).await?;
    let dataset = cluster.load("docs", DOCS_SIZE)?;
    let writers = connections(|| cluster.client(1, &dataset.tenant))?;
    let followers = [cluster.client(2, &dataset.tenant)?, cluster.client(3, &dataset.tenant)?];
    let load = writes::load(writers.clone());
    let round = async || {
        let alone = load.run(CALLERS, HEARTBEAT / 2).await?;
        let mut streams = open(&followers, &dataset).await?;
        let beside = load.run(CALLERS, 2 * HEARTBEAT).await?;
        if let Some(ended) = streams.try_join_next() {
            bail!("a decision changed to {:?}", ended?.context("a stream ended")?);
        }
        streams.shutdown().await;
        let reference = f64::midpoint(alone.rate, load.run(CALLERS, HEARTBEAT / 2).await?.rate);
        Ok((beside, Sample { rate: reference, ..alone }))
    };
    let rates = repeat(LONG_ROUNDS, round).await?;
    let _streams = open(&followers, &dataset).await?;
    let delay = revocations(&writers[0], &followers[0]).await?;
    Ok(vec![
        Row::rates("Single writes beside 10,000 `WatchCheck` streams", rates, "no streams"),
        Row::amount("From a revocation's return to its watcher, p99", (delay.as_secs_f64() * 1e3, "ms")),
    ])
}

/// Opens the streams, each with a task that ends when its decision changes.
async fn open(clients: &[Client], dataset: &Dataset) -> Result<JoinSet<Result<v1::Decision>>> {
    let opened = futures::stream::iter(0..STREAMS).map(|nth| follow(&clients[nth % clients.len()], dataset.nth(nth)));
    let watches: Vec<_> = opened.buffer_unordered(CALLERS).try_collect().await?;
    Ok(watches.into_iter().map(|mut watch| async move { Ok(watch.changed().await?.decision()) }).collect())
}

async fn follow(client: &Client, check: &Check) -> Result<CheckWatch> {
    let mut watch = client.watch_check(v1::WatchCheckRequest { item: Some(check.item()), ..<_>::default() });
    check.verify(watch.changed().await?.decision() == v1::Decision::Allow)?;
    Ok(watch)
}

async fn revocations(writer: &Client, follower: &Client) -> Result<Duration> {
    let mut delays = Vec::new();
    for nth in 0..REVOCATIONS {
        let check = Check { subject: format!("user:r{nth}"), resource: format!("document:r{nth}"), allowed: true };
        let relationship = vec![format!("{}#viewer@{}", check.resource, check.subject)];
        cluster::write(writer, Touch, relationship.clone()).await?;
        let mut watch = follow(follower, &check).await?;
        cluster::write(writer, Delete, relationship).await?;
        let returned = Instant::now();
        watch.denied().await?;
        delays.push(returned.elapsed());
        tokio::time::sleep(2 * HEARTBEAT / u32::try_from(REVOCATIONS)?).await;
    }
    Ok(percentile(&mut delays, 99))
}
