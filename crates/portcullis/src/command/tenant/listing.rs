//! `portcullis tenant list` and `get`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use futures::future::{join, join_all};
use portcullis_cli::{Output, output};
use portcullis_client::{Client, Kind, v1};
use portcullis_machine::shard::ROOT_NAME;
use portcullis_model::TenantId;
use portcullis_wire::json::to_json;

use super::{describe, get, measures, relocate};
use crate::command::all_shards;
use crate::command::pages::all_pages;

/// Maximum concurrent calls for the usage of tenants.
const CALLS_MAX: usize = 64;
/// How long `get` waits for the root, which only adds the shard and the state of a move.
const LOCATE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

/// All tenants with their usage.
pub(crate) struct Measured {
    pub(crate) tenants: Vec<v1::Tenant>,
    /// The shard of each tenant. Empty in a cluster without shards.
    pub(crate) shards: BTreeMap<String, String>,
    /// The shards that did not give the usage of their tenants.
    pub(crate) failed: BTreeSet<String>,
}

impl Measured {
    pub(crate) fn failure(&self) -> String {
        let failed = self.failed.iter().cloned().collect::<Vec<_>>().join("`, `");
        format!(
            "the usage and quotas of the tenants in `{failed}` are unknown: see `shard status`, and repeat the command"
        )
    }
}

pub(crate) async fn measured(client: &Client) -> anyhow::Result<Measured> {
    let request = v1::ListTenantsRequest::default();
    let mut tenants = all_pages!(client.list_tenants(request).tenants)?;
    let ids: Vec<String> = tenants.iter().map(|tenant| tenant.id.clone()).collect();
    let shards = all_shards::locate(client, &ids).await?;
    let failed = measure(client, &mut tenants, &shards).await;
    Ok(Measured { tenants, shards, failed })
}

pub(super) async fn list(client: &Client, output: Output) -> anyhow::Result<()> {
    let all = measured(client).await?;
    let Measured { tenants, shards, failed } = &all;
    let mut header = vec!["id", "created", "grants", "relationships", "storage", "writes", "checks", "watchers"];
    if output == Output::Json {
        tenants.iter().try_for_each(|tenant| print_json(tenant, shards.get(&tenant.id), None))?;
    } else {
        if !shards.is_empty() {
            header.push("shard");
        }
        output::many(output, tenants, &header, |tenant| {
            let known = |text: String| if tenant.usage.is_some() { text } else { "-".to_owned() };
            let measures = measures(tenant).map(|(_, measure)| known(measure));
            let shard = (!shards.is_empty()).then(|| shards.get(&tenant.id).map_or("-", String::as_str).to_owned());
            [tenant.id.clone(), known(tenant.created_revision.to_string())]
                .into_iter()
                .chain(measures)
                .chain(shard)
                .collect()
        });
    }
    ensure!(failed.is_empty(), "{}", all.failure());
    Ok(())
}

pub(super) async fn show(client: &Client, output: Output, id: &TenantId) -> anyhow::Result<()> {
    let ids = [id.to_string()];
    let place = async {
        let shard = all_shards::locate(client, &ids).await.ok()?.remove(id.as_str())?;
        let last = client.get_tenant_move(v1::GetTenantMoveRequest { id: id.to_string() }).await.ok();
        let is_finished = |it: &v1::TenantMove| matches!(it.state(), v1::MoveState::Done | v1::MoveState::Cancelled);
        Some((shard, last.and_then(|last| last.r#move).filter(|last| !is_finished(last))))
    };
    let (tenant, located) = join(get(client, id, None), tokio::time::timeout(LOCATE_TIMEOUT, place)).await;
    let (shard, moving) = located.ok().flatten().unzip();
    let moving = moving.flatten();
    // The tenant is unavailable while its move is stuck at the handover, which is when its state matters most.
    let tenant = match (tenant, &moving) {
        (Err(error), Some(moving)) => return Err(error.context(relocate::describe(moving))),
        (tenant, _) => tenant?,
    };
    if output == Output::Json {
        return print_json(&tenant, shard.as_ref(), moving.as_ref());
    }
    let lines = [shard.map(|shard| ("shard", shard)), moving.map(|moving| ("move", relocate::describe(&moving)))];
    let lines = lines.into_iter().flatten().map(|(name, value)| format!("{name:<15}{value}"));
    output::one(output, &tenant, |tenant| [describe(tenant)].into_iter().chain(lines).collect::<Vec<_>>().join("\n"));
    Ok(())
}

fn print_json(tenant: &v1::Tenant, shard: Option<&String>, moving: Option<&v1::TenantMove>) -> anyhow::Result<()> {
    let Some(shard) = shard else {
        output::one(Output::Json, tenant, |_| String::new());
        return Ok(());
    };
    let mut document = to_json(tenant)?;
    document["shard"] = shard.as_str().into();
    if let Some(moving) = moving {
        document["move"] = to_json(moving)?;
    }
    output::line(document);
    Ok(())
}

/// Reads the usage and quotas of tenants outside the root, for which the list has zeros. Returns the shards that did not give
/// them, and clears their tenants' zeros.
async fn measure(client: &Client, tenants: &mut [v1::Tenant], shards: &BTreeMap<String, String>) -> BTreeSet<String> {
    let mut failed = BTreeSet::new();
    let mut down = BTreeSet::new();
    let mut problems = BTreeSet::new();
    let shard_of = |tenant: &v1::Tenant| shards.get(&tenant.id).filter(|shard| *shard != ROOT_NAME);
    let mut placed: Vec<_> = tenants.iter_mut().filter_map(|tenant| Some((shard_of(tenant)?, tenant))).collect();
    for batch in placed.chunks_mut(CALLS_MAX) {
        for (_, tenant) in batch.iter_mut() {
            **tenant = v1::Tenant { id: tenant.id.clone(), ..v1::Tenant::default() };
        }
        let batch: Vec<_> = batch.iter_mut().filter(|(shard, _)| !down.contains(shard)).collect();
        let requests =
            batch.iter().map(|(_, tenant)| v1::GetTenantRequest { id: tenant.id.clone(), consistency: None });
        let answers = join_all(requests.map(|request| client.get_tenant(request))).await;
        for ((shard, tenant), answer) in batch.into_iter().zip(answers) {
            match answer {
                Ok(answer) => **tenant = answer.tenant.unwrap_or_default(),
                Err(error) if error.reason() == "TENANT_NOT_FOUND" => eprintln!(
                    "warning: shard `{shard}` has no tenant `{0}`: if its deletion was interrupted, repeat `tenant delete {0}`",
                    tenant.id
                ),
                Err(error) => {
                    if error.kind() == Kind::Unavailable {
                        down.insert(*shard);
                    }
                    failed.insert(String::clone(shard));
                    problems.insert(error.to_string());
                }
            }
        }
    }
    for problem in problems {
        eprintln!("error: {}", output::block(&problem));
    }
    failed
}
