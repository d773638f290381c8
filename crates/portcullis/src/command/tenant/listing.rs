//! `portcullis tenant list` and `get`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use futures::future::join_all;
use portcullis_cli::{Output, output};
use portcullis_client::{Client, Kind, v1};
use portcullis_machine::shard::ROOT_NAME;
use portcullis_model::TenantId;
use portcullis_wire::json::to_json;

use super::{describe, get, measures};
use crate::command::all_shards;
use crate::command::pages::all_pages;

/// Maximum concurrent calls for the usage of tenants.
const CALLS_MAX: usize = 64;
/// How long `get` waits for the root, which only adds the name of the shard.
const LOCATE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

pub(super) async fn list(client: &Client, output: Output) -> anyhow::Result<()> {
    let request = v1::ListTenantsRequest::default();
    let mut tenants = all_pages!(client.list_tenants(request).tenants)?;
    let ids: Vec<String> = tenants.iter().map(|tenant| tenant.id.clone()).collect();
    let shards = all_shards::locate(client, &ids).await?;
    let unmeasured = measure(client, &mut tenants, &shards).await;
    let mut header = vec!["id", "created", "grants", "relationships", "storage", "writes", "checks", "watchers"];
    if output == Output::Json {
        tenants.iter().try_for_each(|tenant| print_json(tenant, shards.get(&tenant.id)))?;
    } else {
        header.extend((!shards.is_empty()).then_some("shard"));
        output::many(output, &tenants, &header, |tenant| {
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
    ensure!(
        unmeasured.is_empty(),
        "the usage and quotas of the tenants in `{}` are unknown: see `shard status`, and repeat the command",
        Vec::from_iter(unmeasured).join("`, `")
    );
    Ok(())
}

pub(super) async fn show(client: &Client, output: Output, id: &TenantId) -> anyhow::Result<()> {
    let tenant = get(client, id, None).await?;
    let located =
        tokio::time::timeout(LOCATE_TIMEOUT, all_shards::locate(client, std::slice::from_ref(&tenant.id))).await;
    let shard = located.ok().and_then(Result::ok).and_then(|mut shards| shards.remove(&tenant.id));
    if output == Output::Json {
        return print_json(&tenant, shard.as_ref());
    }
    let line = shard.map(|shard| format!("\n{:<15}{shard}", "shard")).unwrap_or_default();
    output::one(output, &tenant, |tenant| describe(tenant) + &line);
    Ok(())
}

fn print_json(tenant: &v1::Tenant, shard: Option<&String>) -> anyhow::Result<()> {
    let Some(shard) = shard else {
        output::one(Output::Json, tenant, |_| String::new());
        return Ok(());
    };
    let mut document = to_json(tenant)?;
    document["shard"] = shard.as_str().into();
    output::line(document);
    Ok(())
}

/// Reads the usage and quotas of tenants outside the root, for which the list has zeros. Returns the shards that did not give
/// them, and clears their tenants' zeros.
async fn measure(client: &Client, tenants: &mut [v1::Tenant], shards: &BTreeMap<String, String>) -> BTreeSet<String> {
    let (mut failed, mut down, mut problems) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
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
                    down.extend((error.kind() == Kind::Unavailable).then_some(*shard));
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
