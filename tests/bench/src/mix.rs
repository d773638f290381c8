//! A mix of writes to the production tenant of a secured cluster, and checks beside it.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use portcullis_client::v1::relationship_update::Operation::{Delete, Touch};
use portcullis_client::{Client, v1};

use crate::checks::{self, FOLLOWER};
use crate::cluster::{self, Cluster};
use crate::compare::{Rounds, alternate};
use crate::drive::{CALLERS, Load, connections};
use crate::production::Source;
use crate::report::{Report, Row};
use crate::{Args, writes};

const WRITES_PER_S: usize = 200;
/// Long enough for 100 of those writes.
const SLICE: Duration = Duration::from_millis(500);
const GRANT_LASTS: Duration = Duration::from_hours(1);
/// The teams whose members change. One of them is eligible for the strict entitlement, and none is locked.
const TEAMS: usize = 8;
const CYCLE: [Step; 7] = [Step::LinkKept, Step::Link, Step::Join, Step::Grant, Step::Unlink, Step::Leave, Step::Revoke];

#[derive(Clone, Copy)]
enum Step {
    LinkKept,
    Link,
    Join,
    Grant,
    Unlink,
    Leave,
    Revoke,
}

/// One caller. It removes only what it has added itself, so every write changes something.
struct Writer {
    id: usize,
    client: Client,
    source: Arc<Source>,
    sent: AtomicUsize,
}

pub(crate) async fn run(args: &Args, report: &mut Report) -> Result<()> {
    let source = Source::generate(&args.portcullis, args.docs_size()?).await?;
    let cluster = Cluster::start(&args.portcullis, 3, true, &[]).await?;
    let dataset = source.load(&cluster).await?;
    let writers = connections(|| cluster.client(1, &dataset.tenant))?;
    let mix = load(&writers, &source).await?;

    let checks = checks::single(connections(|| cluster.client(FOLLOWER, &dataset.tenant))?, &dataset);
    let (_empty, empty) = checks::empty(&args.portcullis, &dataset).await?;
    tokio::try_join!(checks.run(CALLERS, SLICE), empty.run(CALLERS, SLICE))?;
    let rates = RefCell::new(Vec::new());
    // The writes use the same cores, so the reference runs beside them too.
    let beside = async |load: &Load| {
        let has_ended = Cell::new(false);
        let checked = async {
            let sample = load.run(CALLERS, SLICE).await;
            has_ended.set(true);
            sample
        };
        let (sample, rate) = tokio::try_join!(checked, mix.pace(WRITES_PER_S, &has_ended))?;
        rates.borrow_mut().push(rate);
        anyhow::Ok(sample)
    };
    let rounds =
        alternate(args.schedule().rounds, async || beside(&checks).await, async || beside(&empty).await).await?;
    let rates = rates.into_inner();
    let reference =
        format!("an empty gRPC service beside {:.0} a second", rates.iter().sum::<f64>() / rates.len() as f64);
    report.add(Row::rates("`Check` beside 200 mixed writes a second, secured", Rounds(rounds), &reference));

    let rounds = args.schedule().compare(&mix, &writes::load(writers), CALLERS).await?;
    report.add(Row::rates("Mixed writes, secured", rounds, "only new viewers"));
    Ok(())
}

/// Returns a load for at most [`CALLERS`] callers.
async fn load(clients: &[Client], source: &Arc<Source>) -> Result<Load> {
    let mut writers = Vec::new();
    for (id, client) in clients.iter().cycle().take(CALLERS).enumerate() {
        let writer = Writer { id, client: client.clone(), source: Arc::clone(source), sent: AtomicUsize::new(0) };
        // Otherwise all callers would make the same kind of write at once.
        for _ in 0..id % CYCLE.len() {
            writer.write().await?;
        }
        writers.push(Arc::new(writer));
    }
    Ok(Load::new(writers, |writer, _| async move { writer.write().await }))
}

impl Writer {
    async fn write(&self) -> Result<()> {
        let sent = self.sent.fetch_add(1, Ordering::Relaxed);
        let nth = sent / CYCLE.len() * CALLERS + self.id;
        let link = |name: &str| format!("document:{name}{nth}#parent@{}", self.source.folder(nth));
        let membership = || format!("group:team{}#member@user:m{nth}", nth % TEAMS);
        let (operation, relationship) = match CYCLE[sent % CYCLE.len()] {
            Step::LinkKept => (Touch, link("kept")),
            Step::Link => (Touch, link("draft")),
            Step::Join => (Touch, membership()),
            Step::Grant => return self.grant(nth).await,
            Step::Unlink => (Delete, link("draft")),
            Step::Leave => (Delete, membership()),
            Step::Revoke => return self.revoke(nth).await,
        };
        cluster::write(&self.client, operation, vec![relationship]).await
    }

    async fn grant(&self, nth: usize) -> Result<()> {
        let until = Some(v1::create_grant_request::Until::Duration(GRANT_LASTS.try_into()?));
        let grant = self.source.grant(format!("user:m{nth}"), nth);
        self.client.create_grant(v1::CreateGrantRequest { id: format!("m{nth}"), until, ..grant }).await?;
        Ok(())
    }

    async fn revoke(&self, nth: usize) -> Result<()> {
        let request = v1::RevokeGrantsRequest { ids: vec![format!("m{nth}")], ..<_>::default() };
        ensure!(self.client.revoke_grants(request).await?.ids.len() == 1, "the grant `m{nth}` was not revoked");
        Ok(())
    }
}
