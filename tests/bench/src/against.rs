//! Compares two builds, whose clusters run side by side. Both have the plain tenant, which earlier releases can load too.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, ensure};
use portcullis_client::Client;

use crate::checks::{self, BATCH, FOLLOWER};
use crate::cluster::{Cluster, Dataset};
use crate::compare::{Rounds, alternate};
use crate::drive::{CALLERS, CONNECTIONS, Load, channel, connections};
use crate::lookups::{self, look_up, look_up_natively};
use crate::report::{Report, Row};
use crate::{Args, writes};

pub(crate) const OTHER: &str = "the other build";
/// The rounds of a measurement whose turns take up to a second.
const SLOW_ROUNDS: usize = 16;
const SINGLE_WRITES_PER_TURN: usize = 32 * CALLERS;
const BATCHES_PER_TURN: usize = 4 * CALLERS;

/// The cluster of this build, and that of the other.
struct Pair([Cluster; 2]);

pub(crate) async fn checks(args: &Args, other: &Path, report: &mut Report) -> Result<()> {
    let pair = Pair::start(args, other).await?;
    let dataset = Arc::new(pair.load(args).await?);
    let clients = pair.clients(FOLLOWER, &dataset.tenant)?;
    let [ours, theirs] = clients.clone().map(|clients| checks::single(clients, &dataset));
    report.add(Row::rates("`Check`", args.schedule().compare(&ours, &theirs, CALLERS).await?, OTHER));
    let [ours, theirs] = clients.map(|clients| checks::batches(clients, &dataset));
    let rounds = args.schedule().compare(&ours, &theirs, CONNECTIONS).await?;
    report.add(Row::rates("Checks in batches of 1,000", rounds.of_items(BATCH, BATCH), OTHER));
    Ok(())
}

pub(crate) async fn lookups(args: &Args, other: &Path, report: &mut Report) -> Result<()> {
    let pair = Pair::start(args, other).await?;
    let folders = args.scaled(lookups::FOLDERS);
    let channels = [channel(&pair.0[0].endpoint(FOLLOWER))?, channel(&pair.0[1].endpoint(FOLLOWER))?];
    tokio::try_join!(lookups::load(&channels[0], folders), lookups::load(&channels[1], folders))?;
    pair.settle().await?;

    let clients = pair.clients(FOLLOWER, "default")?;
    let turn = async |side: usize| look_up_natively(&clients[side][0], 1, folders).await;
    // The first call also connects.
    tokio::try_join!(turn(0), turn(1))?;
    let rounds = alternate(args.schedule().rounds, async || turn(0).await, async || turn(1).await).await?;
    report.add(Row::rates(lookups::NATIVE, Rounds(rounds), OTHER));

    let turn = async |side: usize| look_up(&channels[side], 1, folders).await;
    let rounds = alternate(args.rounds(SLOW_ROUNDS), async || turn(0).await, async || turn(1).await).await?;
    report.add(Row::rates(lookups::COMPATIBLE, Rounds(rounds), OTHER));
    Ok(())
}

pub(crate) async fn writes(args: &Args, other: &Path, report: &mut Report) -> Result<()> {
    let pair = Pair::start(args, other).await?;
    let tenant = pair.load(args).await?.tenant;
    let clients = pair.clients(1, &tenant)?;
    let singles = clients.clone().map(writes::load);
    let [ours, theirs] = &singles;
    report.add(Row::latencies("A lone write, median", args.schedule().compare(ours, theirs, 1).await?, OTHER));
    for (name, callers) in [("Single writes", CALLERS), ("Single writes, 256 callers", writes::MANY_CALLERS)] {
        report.add(Row::rates(name, writes::schedule(args).compare(ours, theirs, callers).await?, OTHER));
    }
    pair.settle().await?;

    let measure = async |loads: &[Load; 2], calls: usize| {
        let turn = async |side: usize| pair.0[side].cost(&loads[side], CALLERS, args.scaled(calls)).await;
        alternate(args.rounds(SLOW_ROUNDS), async || turn(0).await, async || turn(1).await).await
    };
    let costs = measure(&singles, SINGLE_WRITES_PER_TURN).await?;
    report.add(Row::cpu_times("CPU time of a single write", &costs, OTHER));

    // In turns of equal time, the faster build would soon have much more data.
    let costs = measure(&clients.map(writes::batches), BATCHES_PER_TURN).await?;
    let rounds = costs.iter().map(|(ours, theirs)| (ours.sample, theirs.sample)).collect();
    report.add(Row::rates("Writes of 100 relationships", Rounds(rounds), OTHER));
    report.add(Row::cpu_times("CPU time of a write of 100", &costs, OTHER));
    Ok(())
}

impl Pair {
    async fn start(args: &Args, other: &Path) -> Result<Self> {
        Ok(Self(
            tokio::try_join!(Cluster::start(&args.portcullis, 3, false, &[]), Cluster::start(other, 3, false, &[]))?
                .into(),
        ))
    }

    async fn load(&self, args: &Args) -> Result<Dataset> {
        let dataset = self.0[0].load("docs", args.docs_size()?)?;
        ensure!(dataset == self.0[1].load("docs", args.docs_size()?)?, "the two builds generate different datasets");
        self.settle().await?;
        Ok(dataset)
    }

    async fn settle(&self) -> Result<()> {
        tokio::try_join!(self.0[0].cpu_time_when_idle(), self.0[1].cpu_time_when_idle()).map(drop)
    }

    fn clients(&self, node: u16, tenant: &str) -> Result<[Vec<Client>; 2]> {
        let [ours, theirs] = self.0.each_ref().map(|cluster| connections(|| cluster.client(node, tenant)));
        Ok([ours?, theirs?])
    }
}
