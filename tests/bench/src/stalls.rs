//! How long one tenant's removals and checks take beside another tenant's long operations.

mod operations;

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::FutureExt;
use portcullis_client::{Client, v1};

use crate::Args;
use crate::cluster::Cluster;
use crate::report::Row;
use operations::{Operation, grant};

/// The pause between two calls of one kind.
const PAUSE: Duration = Duration::from_millis(50);
/// How many grants and keys are ready before each operation. Creating them meanwhile could hide a stall.
const SPARE: usize = 1_200;
/// How long the calls continue after an operation, while followers apply it and the leader cleans up.
const AFTERMATH: Duration = Duration::from_secs(1);
const IDLE: Duration = Duration::from_secs(5);
/// Locks expire, because a tenant may have only so many.
const LOCK_LASTS: Duration = Duration::from_secs(30);

/// The tenant whose calls are measured, at a follower.
struct Bystander {
    client: Client,
    grants: Vec<String>,
    keys: Vec<String>,
    leavers: Cell<usize>,
}

/// The time of some work, and of the slowest calls beside it.
struct Times {
    work: Duration,
    removals: [Duration; 4],
    check: Duration,
}

pub(crate) async fn run(args: &Args) -> Result<Vec<Row>> {
    let cluster = Cluster::start(&args.portcullis, 3, true, &[]).await?;
    cluster.run("role create viewer --permission document#view")?;
    cluster.run("grant user:ann viewer document:plan")?;
    let client = cluster.client(2, "default")?;
    let mut bystander = Bystander { client, grants: Vec::new(), keys: Vec::new(), leavers: Cell::new(0) };
    // The block keeps the timer from starting before the calls do.
    let idle = bystander.beside(async { tokio::time::sleep(IDLE).await }.map(Ok)).await?;
    let mut rows = vec![idle.row("nothing")];
    let mut check = Duration::ZERO;
    for operation in Operation::ALL {
        let (name, work) = operation.prepare(&cluster, args).await?;
        let times = bystander.beside(work).await.with_context(|| name.clone())?;
        check = check.max(times.check);
        rows.push(times.row(&name));
    }
    rows.push(Row::times("Slowest check beside those operations", (check, idle.check), "idle"));
    Ok(rows)
}

impl Times {
    fn row(&self, name: &str) -> Row {
        let Self { work, removals: [revoke, lock, key, offboard], check } = self;
        let slowest = self.removals.into_iter().max().unwrap_or_default();
        eprintln!(
            "{name}: revoke {revoke:.0?}, lock {lock:.0?}, key {key:.0?}, offboard {offboard:.0?}, check {check:.0?}"
        );
        Row::amount(&format!("Slowest removal beside {name}"), (slowest.as_secs_f64() * 1e3, "ms"))
            .beside(format!("that takes {work:.1?}"))
    }
}

impl Bystander {
    async fn beside(&mut self, work: impl Future<Output = Result<()>>) -> Result<Times> {
        self.refill().await?;
        let Self { client, grants, keys, leavers } = self;
        let (client, leavers) = (&*client, &*leavers);
        let ended = Cell::new(false);
        let revoke = slowest(&ended, async || {
            let ids = vec![grants.pop().context("the operation has outlasted the grants")?];
            client.revoke_grants(v1::RevokeGrantsRequest { ids, ..<_>::default() }).await?;
            Ok(())
        });
        let lock = slowest(&ended, async || {
            let until = Some(v1::create_lock_request::Until::Duration(LOCK_LASTS.try_into()?));
            client
                .create_lock(v1::CreateLockRequest { target: "user:eve".to_owned(), until, ..<_>::default() })
                .await?;
            Ok(())
        });
        let key = slowest(&ended, async || {
            let id = keys.pop().context("the operation has outlasted the keys")?;
            client.revoke_api_key(v1::RevokeApiKeyRequest { id, ..<_>::default() }).await?;
            Ok(())
        });
        let offboard = slowest(&ended, async || {
            let subject = format!("user:leaver{}", leavers.replace(leavers.get() + 1));
            client.offboard_subject(v1::OffboardSubjectRequest { subject, ..<_>::default() }).await?;
            Ok(())
        });
        let check = slowest(&ended, async || {
            let [subject, permission, resource] = ["user:ann", "view", "document:plan"].map(str::to_owned);
            let item = Some(v1::CheckItem { subject, permission, resource, context: String::new() });
            let decision = client.check(v1::CheckRequest { item, ..<_>::default() }).await?.decision();
            ensure!(decision == v1::Decision::Allow, "wrong decision for `user:ann`");
            Ok(())
        });
        let work = async {
            let begun = Instant::now();
            work.await?;
            let took = begun.elapsed();
            tokio::time::sleep(AFTERMATH).await;
            ended.set(true);
            anyhow::Ok(took)
        };
        let (work, revoke, lock, key, offboard, check) = tokio::try_join!(work, revoke, lock, key, offboard, check)?;
        Ok(Times { work, removals: [revoke, lock, key, offboard], check })
    }

    async fn refill(&mut self) -> Result<()> {
        for nth in self.grants.len()..SPARE {
            self.grants.push(grant(&self.client, format!("user:u{nth}"), "document:other".to_owned()).await?);
        }
        for nth in self.keys.len()..SPARE {
            let request = v1::CreateApiKeyRequest { subject: format!("service:s{nth}"), ..<_>::default() };
            self.keys.push(self.client.create_api_key(request).await?.api_key.unwrap_or_default().id);
        }
        Ok(())
    }
}

async fn slowest(ended: &Cell<bool>, mut call: impl AsyncFnMut() -> Result<()>) -> Result<Duration> {
    let mut slowest = Duration::ZERO;
    while !ended.get() {
        let begun = Instant::now();
        Box::pin(call()).await?;
        slowest = slowest.max(begun.elapsed());
        tokio::time::sleep(PAUSE).await;
    }
    Ok(slowest)
}
