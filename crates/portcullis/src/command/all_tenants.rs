//! `--all-tenants`, which repeats a write in each tenant.
//!
//! The shards are visited at the same time, so that one which is down does not delay a revocation in the others. Neither does
//! a tenant with a long command.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, bail};
use futures::future::{join, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use portcullis_client::{Client, Error, Kind, v1};

use super::all_shards;

/// The tenant that holds the rights of callers.
pub(super) const SYSTEM: &str = "system";
/// How long the other tenants wait for the write in one. That in `system` waits for every shard.
const HEAD_START: Duration = Duration::from_secs(1);
const AT_ONCE_MAX: usize = 32;
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

/// Where a write failed.
#[must_use]
pub(super) struct Failed {
    tenants: Vec<String>,
    /// The refusal in `system` that ends the command. If it came late, other tenants have the write.
    fatal: Option<Error>,
}

/// Runs a write in every tenant. `system` is first, because a restriction there stops a caller everywhere. A failure does not keep
/// the write from the other tenants, unless it is in `system` and `is_fatal`.
pub(super) async fn write(
    client: &Client,
    is_fatal: impl Fn(&Error) -> bool,
    write: impl AsyncFn(&str) -> Result<(), Error>,
) -> anyhow::Result<Failed> {
    let context = "--all-tenants: cannot list the tenants";
    let fresh = tokio::time::timeout(LIST_TIMEOUT, list(client, None)).await.ok();
    let fresh = fresh.filter(|listed| !listed.as_ref().is_err_and(|error| error.reason() == "NOT_FRESH"));
    let is_held_up = fresh.is_none();
    let tenants = match fresh {
        Some(tenants) => tenants,
        // A long command holds up the list, and must not keep the write from the tenants that the node knows.
        None => list(client, Some(v1::consistency::Mode::MinimizeLatency(true))).await,
    };
    let tenants = tenants.context(context)?;
    let by_shard = group_by_shard(client, &tenants).await.context(context)?;
    let is_sharded = by_shard.keys().any(Option::is_some);
    let in_system = write(SYSTEM).shared();
    let others = async {
        let first = if is_sharded || is_held_up {
            tokio::time::timeout(HEAD_START, in_system.clone()).await.ok()
        } else {
            Some(in_system.clone().await)
        };
        if first.is_some_and(|first| first.is_err_and(|error| is_fatal(&error))) {
            return Vec::new();
        }
        join_all(by_shard.values().map(|tenants| write_in_turn(tenants, is_sharded, &write))).await.concat()
    };
    let (first, mut failed) = join(in_system.clone(), others).await;
    let mut fatal = None;
    match first {
        Err(error) if is_fatal(&error) => fatal = Some(error),
        Err(error) => {
            report(SYSTEM, error);
            failed.insert(0, SYSTEM.to_owned());
        }
        Ok(()) => {}
    }
    if is_held_up && fatal.is_none() {
        let incomplete = "--all-tenants: the newest tenants may lack the change: repeat the command";
        let mut newer = list(client, None).await.context(incomplete)?;
        newer.retain(|tenant| !tenants.contains(tenant));
        failed.extend(write_in_turn(&newer, false, &write).await);
    }
    Ok(Failed { tenants: failed, fatal })
}

/// Removes an item from every tenant. Returns a row with its name for each tenant that did not answer with the reason `absent`.
pub(super) async fn remove(
    client: &Client,
    name: &str,
    absent: &str,
    remove: impl AsyncFn(&str) -> Result<(), Error>,
) -> anyhow::Result<(Vec<Vec<String>>, Failed)> {
    let rows = RefCell::new(Vec::new());
    let remove = async |tenant: &str| match remove(tenant).await {
        Err(error) if error.reason() == absent => Ok(()),
        removed => removed.map(|()| rows.borrow_mut().push(vec![tenant.to_owned(), name.to_owned()])),
    };
    let failed = write(client, |_| false, remove).await?;
    let mut rows = rows.into_inner();
    sort(&mut rows);
    Ok((rows, failed))
}

impl Failed {
    pub(super) fn is_refused(&self) -> bool {
        self.fatal.is_some()
    }

    /// Fails if the write failed in any tenant.
    pub(super) fn finish(self) -> anyhow::Result<()> {
        self.fatal.map_or(Ok(()), Err)?;
        if !self.tenants.is_empty() {
            bail!(
                "the command failed in `{}` and succeeded in the other tenants: repeat it",
                self.tenants.join("`, `")
            );
        }
        Ok(())
    }
}

/// Lists the tenants other than `system`.
pub(super) async fn list(client: &Client, mode: Option<v1::consistency::Mode>) -> Result<Vec<String>, Error> {
    let consistency = mode.map(|mode| v1::Consistency { mode: Some(mode) });
    let mut request = v1::ListTenantsRequest { consistency, ..Default::default() };
    let mut tenants = Vec::new();
    loop {
        let page = client.list_tenants(request.clone()).await?;
        tenants.extend(page.tenants.into_iter().map(|tenant| tenant.id).filter(|id| id != SYSTEM));
        if page.next_page_token.is_empty() {
            return Ok(tenants);
        }
        request.page_token = page.next_page_token;
    }
}

/// The shards are unknown in a cluster without shards.
async fn group_by_shard(client: &Client, tenants: &[String]) -> Result<BTreeMap<Option<String>, Vec<String>>, Error> {
    // This waits for delayed changes to `system`, and only makes the command faster while a shard is down.
    let located = tokio::time::timeout(LIST_TIMEOUT, all_shards::locate(client, tenants)).await;
    let mut shards = located.unwrap_or_else(|_| Ok(BTreeMap::new()))?;
    let mut by_shard: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for tenant in tenants {
        by_shard.entry(shards.remove(tenant)).or_default().push(tenant.clone());
    }
    Ok(by_shard)
}

/// Returns how many tenants may be in progress once `begun` have begun. It grows slowly, so that an early failure costs few calls.
pub(super) fn at_once(begun: usize) -> usize {
    (1 + begun / 8).min(AT_ONCE_MAX)
}

/// Sorts rows by the tenant in their first cell, with `system` first.
pub(super) fn sort(rows: &mut [Vec<String>]) {
    rows.sort_by_cached_key(|row| Some(row[0].clone()).filter(|tenant| tenant != SYSTEM));
}

/// Returns the tenants of one shard in which the write failed or was not tried.
async fn write_in_turn(
    tenants: &[String],
    is_sharded: bool,
    write: &impl AsyncFn(&str) -> Result<(), Error>,
) -> Vec<String> {
    let answers = Cell::new(0_usize);
    let is_down = Cell::new(false);
    let attempt = async |tenant: &str| {
        let answers_before = answers.get();
        // A tenant may have been deleted since it was listed.
        let Some(error) = write(tenant).await.err().filter(|error| error.reason() != "TENANT_NOT_FOUND") else {
            answers.set(answers.get() + 1);
            return None;
        };
        let is_unavailable = error.kind() == Kind::Unavailable && error.reason() != "SHARD_UNCONFIRMED";
        // The attempts that have begun meanwhile would repeat the same error.
        if !(is_unavailable && is_down.get()) {
            is_down.set(is_sharded && is_unavailable && answers.get() == answers_before);
            report(tenant, error);
        }
        Some(tenant.to_owned())
    };
    let mut failed = Vec::new();
    let mut running = FuturesUnordered::new();
    for (number, tenant) in tenants.iter().enumerate() {
        if is_down.get() {
            failed.push(tenant.clone());
            continue;
        }
        running.push(attempt(tenant));
        if running.len() >= at_once(number)
            && let Ok(Some(Some(tenant))) = tokio::time::timeout(HEAD_START, running.next()).await
        {
            failed.push(tenant);
        }
    }
    failed.extend(running.collect::<Vec<_>>().await.into_iter().flatten());
    failed.sort();
    failed
}

fn report(tenant: &str, error: Error) {
    let problem = format!("{:#}", anyhow::Error::new(error));
    eprintln!("error: tenant `{tenant}`: {}", portcullis_cli::output::block(&problem));
}
