//! `portcullis shard rebalance`.
//!
//! 1. Group the serving shards into pools with the same regions and number of voters.
//! 2. In each pool, plan moves to the lightest shard while they narrow a gap that exceeds the tolerance.
//! 3. Print the plan. With `--apply`, make the moves one at a time.
//!
//! INVARIANT: a tenant moves at most once, and never leaves its pool.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};
use portcullis_machine::shard::ROOT_NAME;

use crate::command::tenant;

/// What a tenant weighs besides its data, so that small tenants are spread too.
const TENANT_BYTES: u64 = 64 * 1_024;
/// The difference in load that is left alone, as a share of the higher load. A move ends a tenant's history.
const TOLERANCE_PERCENT: u64 = 20;

/// The shards between which tenants may move: they have as many voters and the same regions, and are all restricted to them or none is.
type Pool = (usize, bool, BTreeSet<String>);

#[derive(Debug)]
struct PlannedMove {
    tenant: String,
    source: String,
    destination: String,
    storage_bytes: u64,
}

#[derive(Debug, Default)]
struct Load {
    bytes: u64,
    /// The tenants that may move, with their sizes.
    movable: BTreeMap<String, u64>,
}

pub(super) async fn run(client: &Client, output: Output, apply: bool, reason: String) -> anyhow::Result<()> {
    let listed = client.list_shards(v1::ListShardsRequest::default()).await?;
    let measured = tenant::measured(client).await?;
    ensure!(measured.failed.is_empty(), "{}", measured.failure());
    let plan: Vec<PlannedMove> = pools(&listed, &measured).into_values().flat_map(even_out).collect();
    if plan.is_empty() {
        eprintln!("the shards of each set of regions are balanced: there is nothing to move");
        return Ok(());
    }
    let sizes: BTreeMap<&String, u64> = plan.iter().map(|it| (&it.tenant, it.storage_bytes)).collect();
    let moves = plan.iter().map(|it| v1::TenantMove {
        tenant: it.tenant.clone(),
        source: it.source.clone(),
        destination: it.destination.clone(),
        ..v1::TenantMove::default()
    });
    output::many(output, &moves.collect::<Vec<_>>(), &["tenant", "from", "to", "storage"], |it| {
        vec![it.tenant.clone(), it.source.clone(), it.destination.clone(), tenant::mib(sizes[&it.tenant])]
    });
    if !apply {
        eprintln!("nothing was moved: repeat the command with `--apply`");
        return Ok(());
    }
    for PlannedMove { tenant, destination, .. } in &plan {
        tenant::move_tenant(client, tenant, destination, reason.clone()).await?;
        eprintln!("tenant {tenant} moved to shard {destination}");
    }
    Ok(())
}

fn pools(listed: &v1::ListShardsResponse, measured: &tenant::Measured) -> BTreeMap<Pool, BTreeMap<String, Load>> {
    let mut pools: BTreeMap<Pool, BTreeMap<String, Load>> = BTreeMap::new();
    for shard in listed.shards.iter().filter(|shard| !shard.forming && !shard.recovering) {
        let hosts =
            listed.nodes.iter().filter(|node| shard.voters.contains(&node.id) || shard.learners.contains(&node.id));
        let is_restricted = !shard.regions.is_empty();
        let regions = if is_restricted {
            shard.regions.iter().cloned().collect()
        } else {
            hosts.map(|it| it.region.clone()).collect()
        };
        let mut load = Load::default();
        for tenant in &measured.tenants {
            if measured.shards.get(&tenant.id).map_or(ROOT_NAME, String::as_str) == shard.name {
                let bytes = tenant.usage.unwrap_or_default().storage_bytes;
                load.bytes += bytes + TENANT_BYTES;
                if !matches!(tenant.id.as_str(), "system" | "default") {
                    load.movable.insert(tenant.id.clone(), bytes);
                }
            }
        }
        pools.entry((shard.voters.len(), is_restricted, regions)).or_default().insert(shard.name.clone(), load);
    }
    pools
}

/// Moves tenants to the lightest shard, from the heaviest that can give one up. Each tenant moves at most once.
fn even_out(mut shards: BTreeMap<String, Load>) -> Vec<PlannedMove> {
    let mut plan = Vec::new();
    while let Some(next) = next_move(&shards) {
        let weight = next.storage_bytes + TENANT_BYTES;
        for (name, load) in &mut shards {
            if *name == next.source {
                load.bytes -= weight;
                load.movable.remove(&next.tenant);
            } else if *name == next.destination {
                load.bytes += weight;
            }
        }
        plan.push(next);
    }
    plan
}

fn next_move(shards: &BTreeMap<String, Load>) -> Option<PlannedMove> {
    let (destination, lightest) = shards.iter().min_by_key(|(_, load)| load.bytes)?;
    let mut sources: Vec<_> = shards.iter().collect();
    sources.sort_by_key(|(_, load)| std::cmp::Reverse(load.bytes));
    sources.into_iter().find_map(|(source, load)| {
        let gap = load.bytes - lightest.bytes;
        let gap_after = |bytes: u64| gap.abs_diff(2 * (bytes + TENANT_BYTES));
        let (tenant, bytes) = load.movable.iter().min_by_key(|(_, bytes)| gap_after(**bytes))?;
        let is_uneven = gap > load.bytes / 100 * TOLERANCE_PERCENT;
        (is_uneven && gap_after(*bytes) < gap).then(|| PlannedMove {
            tenant: tenant.clone(),
            source: source.clone(),
            destination: destination.clone(),
            storage_bytes: *bytes,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(shards: &[(&str, &[u64])]) -> Vec<String> {
        let load = |(shard, sizes): &(&str, &[u64])| {
            let movable: BTreeMap<_, _> =
                (0..).zip(*sizes).map(|(n, mib)| (format!("{shard}{n}"), mib << 20)).collect();
            ((*shard).to_owned(), Load { bytes: movable.values().map(|bytes| bytes + TENANT_BYTES).sum(), movable })
        };
        even_out(shards.iter().map(load).collect())
            .iter()
            .map(|it| format!("{}>{}", it.tenant, it.destination))
            .collect()
    }

    #[test]
    fn a_plan_evens_out_the_load_with_few_moves() {
        assert_eq!(plan(&[("a", &[10, 50, 40]), ("b", &[])]), ["a1>b"]);
        assert_eq!(plan(&[("a", &[0; 6]), ("b", &[]), ("c", &[])]), ["a0>b", "a1>c", "a2>b", "a3>c"]);
        assert_eq!(plan(&[("a", &[100]), ("b", &[20, 20]), ("c", &[])]), ["b0>c"]);
    }

    #[test]
    fn a_balanced_pool_is_left_alone() {
        assert!(plan(&[("a", &[100]), ("b", &[])]).is_empty());
        assert!(plan(&[("a", &[50, 50, 1, 1]), ("b", &[95])]).is_empty());
        assert!(plan(&[("a", &[5, 5])]).is_empty());
    }
}
