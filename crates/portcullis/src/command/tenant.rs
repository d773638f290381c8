//! `portcullis tenant`.

mod export;
mod file;
mod import;
mod listing;
mod relocate;

use std::array;

use anyhow::anyhow;
use clap::{Args, Subcommand};
use portcullis_cli::{Global, Output, output};
use portcullis_client::{Client, v1};
use portcullis_model::{Quota as Name, Region, TenantId, limit};
use portcullis_wire::json::to_json;

use super::pages::all_pages;
pub(crate) use listing::{Measured, measured};
pub(crate) use relocate::move_tenant;

use super::{shard, write_options};
use crate::args::Write;

const MIB: u64 = 1_024 * 1_024;

/// `portcullis tenant`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a tenant.
    Create {
        /// Tenant id.
        id: TenantId,
        /// Shard to store the tenant in; by default `root`.
        #[arg(long, value_name = "NAME", value_parser = shard::name)]
        shard: Option<String>,
        /// Region to keep the tenant in. Selects the shard with the fewest tenants among those that are restricted to it.
        #[arg(long, conflicts_with = "shard")]
        region: Option<Region>,
        #[command(flatten)]
        write: Write,
    },
    /// List tenants with their usage and quotas, and their shards if the cluster has any.
    List,
    /// Show a tenant with its usage and quotas.
    Get {
        /// Tenant id.
        id: TenantId,
    },
    /// Change a tenant's quotas. Omitted quotas are unchanged, and `none` removes a limit.
    Quota(Box<Quota>),
    /// Delete a tenant and all its data. Its audit leaves, change records and recorded decisions stay.
    Delete {
        /// Tenant id.
        id: TenantId,
        #[command(flatten)]
        write: Write,
    },
    /// Write all of a tenant's data, at one revision, to a readable file.
    Export(export::Export),
    /// Create a tenant from an export, or continue an interrupted import.
    Import(import::Import),
    /// Move a tenant to another shard while it is in use, and wait until that is complete. Safe to repeat.
    Move(relocate::Move),
}

/// `portcullis tenant quota`.
#[derive(Args, Debug)]
#[group(required = true, multiple = true, args = [
    "grants", "relationships", "storage_mib", "writes_per_s", "checks_per_s", "watchers"
])]
pub(crate) struct Quota {
    /// Tenant id.
    id: TenantId,
    /// Maximum live or scheduled grants.
    #[arg(long, value_name = "N|none", value_parser = parse_limit)]
    grants: Option<Limit>,
    /// Maximum relationships.
    #[arg(long, value_name = "N|none", value_parser = parse_limit)]
    relationships: Option<Limit>,
    /// Maximum uncompressed size of roles, live grants, relationships and the schema, in MiB.
    #[arg(long, value_name = "N|none", value_parser = parse_limit)]
    storage_mib: Option<Limit>,
    /// Maximum writes per second, per node.
    #[arg(long, value_name = "N|none", value_parser = parse_limit)]
    writes_per_s: Option<Limit>,
    /// Maximum checks per second, per node.
    #[arg(long, value_name = "N|none", value_parser = parse_limit)]
    checks_per_s: Option<Limit>,
    /// Maximum watchers per node.
    #[arg(long, value_name = "N|none", value_parser = parse_limit)]
    watchers: Option<Limit>,
    #[command(flatten)]
    write: Write,
}

/// A limit, or none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Limit {
    None,
    Of(u64),
}

pub(crate) async fn run(client: &Client, global: &Global, command: Command) -> anyhow::Result<()> {
    let output = global.output;
    match command {
        Command::Create { id, shard: None, region: None, write } => {
            let request = v1::CreateTenantRequest {
                id: id.to_string(),
                options: Some(write_options(write)),
                ..Default::default()
            };
            let tenant = client.create_tenant(request).await?.tenant.unwrap_or_default();
            output::one(output, &tenant, |tenant| format!("tenant {} created", tenant.id));
        }
        Command::Create { id, shard, region, write } => {
            let request = v1::CreateTenantRequest {
                id: id.to_string(),
                shard: shard.unwrap_or_default(),
                region: region.as_ref().map_or_default(ToString::to_string),
                options: Some(write_options(write)),
            };
            let placed = client.create_tenant(request).await?;
            if output == Output::Json {
                let mut document = to_json(&placed.tenant.unwrap_or_default())?;
                document["shard"] = placed.shard.into();
                output::line(document);
            } else {
                output::one(output, &placed, |placed| format!("tenant {id} created in shard {}", placed.shard));
            }
        }
        Command::List => listing::list(client, output).await?,
        Command::Get { id } => listing::show(client, output, &id).await?,
        Command::Export(export) => export::run(client, output, export).await?,
        Command::Import(import) => import::run(client, output, import).await?,
        Command::Move(command) => relocate::run(client, global, command).await?,
        Command::Quota(quota) => {
            let id = quota.id.clone();
            let position = client.configure_tenant(quota.request()).await?.position.unwrap_or_default();
            let fresh = v1::Consistency { mode: Some(v1::consistency::Mode::AtLeastAsFresh(position.token)) };
            output::one(output, &get(client, &id, Some(fresh)).await?, describe);
        }
        Command::Delete { id, write } => {
            let request = v1::DeleteTenantRequest { id: id.to_string(), options: Some(write_options(write)) };
            let answer = delete(client, request).await?;
            output::one(output, &answer, |_| format!("tenant {id} deleted"));
        }
    }
    Ok(())
}

/// A webhook must hear of the end of each grant, and one command ends only so many. Any others are revoked first.
async fn delete(client: &Client, mut request: v1::DeleteTenantRequest) -> anyhow::Result<v1::DeleteTenantResponse> {
    let refusal = match client.delete_tenant(request.clone()).await {
        Err(error) if error.reason() == "FILTER_TOO_WIDE" => error,
        deleted => return Ok(deleted?),
    };
    let tenant = request.id.clone();
    let list = v1::ListGrantsRequest { tenant: tenant.clone(), active_only: true, ..<_>::default() };
    let mut grants: Vec<v1::Grant> = all_pages!(client.list_grants(list).grants)?;
    // Otherwise, something else is too large.
    if grants.len() <= limit::ENDED_BY_FILTER_MAX {
        return Err(refusal.into());
    }
    // The refusal is stored under the key, and the revocations may change what the preconditions test.
    let options = request.options.get_or_insert_default();
    *options = v1::WriteOptions { idempotency_key: String::new(), preconditions: Vec::new(), ..options.clone() };
    while !grants.is_empty() {
        let ids = grants.drain(grants.len().saturating_sub(limit::UPDATES_MAX)..).map(|grant| grant.id).collect();
        client
            .revoke_grants(v1::RevokeGrantsRequest { tenant: tenant.clone(), ids, options: request.options.clone() })
            .await?;
    }
    Ok(client.delete_tenant(request).await?)
}

impl Quota {
    fn request(self) -> v1::ConfigureTenantRequest {
        let mut quotas = v1::Quotas::default();
        let mut lifted = Vec::new();
        let storage = self.storage_mib.map(|max| match max {
            Limit::None => Limit::None,
            Limit::Of(mib) => Limit::Of(mib.saturating_mul(MIB)),
        });
        for (name, given, set) in [
            (Name::Grants, self.grants, &mut quotas.grants),
            (Name::Relationships, self.relationships, &mut quotas.relationships),
            (Name::StorageBytes, storage, &mut quotas.storage_bytes),
            (Name::WritesPerSecond, self.writes_per_s, &mut quotas.writes_per_second),
            (Name::ChecksPerSecond, self.checks_per_s, &mut quotas.checks_per_second),
            (Name::Watchers, self.watchers, &mut quotas.watchers),
        ] {
            match given {
                None => {}
                Some(Limit::None) => lifted.push(name.to_string()),
                Some(Limit::Of(max)) => *set = Some(max),
            }
        }
        let id = self.id.to_string();
        let options = Some(write_options(self.write));
        v1::ConfigureTenantRequest { id, quotas: Some(quotas), lifted, options }
    }
}

fn parse_limit(text: &str) -> anyhow::Result<Limit> {
    match text.parse() {
        Ok(max) => Ok(Limit::Of(max)),
        Err(_) if text == "none" => Ok(Limit::None),
        Err(_) => Err(anyhow!("`{text}` is not a limit: use a number or `none`")),
    }
}

async fn get(client: &Client, id: &TenantId, consistency: Option<v1::Consistency>) -> anyhow::Result<v1::Tenant> {
    let answer = client.get_tenant(v1::GetTenantRequest { id: id.to_string(), consistency }).await?;
    Ok(answer.tenant.unwrap_or_default())
}

fn describe(tenant: &v1::Tenant) -> String {
    let created = ("created", format!("at revision {}", tenant.created_revision));
    let lines = [("tenant", tenant.id.clone()), created].into_iter().chain(measures(tenant));
    lines.map(|(name, value)| format!("{name:<15}{value}")).collect::<Vec<_>>().join("\n")
}

/// Formats a tenant's usage against its quotas.
fn measures(tenant: &v1::Tenant) -> array::IntoIter<(&'static str, String), 6> {
    let quotas = tenant.quotas.unwrap_or_default();
    let usage = tenant.usage.unwrap_or_default();
    let of = |taken: u64, max: Option<u64>| max.map_or(taken.to_string(), |max| format!("{taken} of {max}"));
    let at = |count: u64, max: Option<u64>| max.map_or(count.to_string(), |max| format!("{count}, {max}/s"));
    let storage = quotas.storage_bytes.map_or_default(|max| format!(" of {}", mib(max)));
    [
        ("grants", of(usage.grants, quotas.grants)),
        ("relationships", of(usage.relationships, quotas.relationships)),
        ("storage", format!("{}{storage}", mib(usage.storage_bytes))),
        ("writes", at(usage.writes, quotas.writes_per_second)),
        ("checks", at(usage.checks, quotas.checks_per_second)),
        ("watchers", of(usage.watchers, quotas.watchers)),
    ]
    .into_iter()
}

pub(crate) fn mib(bytes: u64) -> String {
    format!("{}.{} MiB", bytes / MIB, bytes % MIB * 10 / MIB)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_a_number_or_none() {
        assert_eq!(
            [parse_limit("100"), parse_limit("0"), parse_limit("none")].map(Result::unwrap),
            [Limit::Of(100), Limit::Of(0), Limit::None]
        );
        assert_eq!(parse_limit("-1").unwrap_err().to_string(), "`-1` is not a limit: use a number or `none`");
    }

    #[test]
    fn bytes_are_formatted_in_mebibytes() {
        assert_eq!([0, MIB - 1, MIB, 5 * MIB / 2].map(mib), ["0.0 MiB", "0.9 MiB", "1.0 MiB", "2.5 MiB"]);
    }
}
