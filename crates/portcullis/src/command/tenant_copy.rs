//! Reads what a tenant's access and rules depend on, so that the cluster's own code can decide on a local copy.

use std::collections::BTreeSet;

use anyhow::Context;
use futures::TryStreamExt;
use portcullis_cli::{Global, output, values};
use portcullis_client::{Client, Kind, v1};
use portcullis_machine::command::Adds;
use portcullis_machine::import::Record;
use portcullis_machine::{Command, Demand};
use portcullis_model::{GrantId, Quotas, TenantId};
use portcullis_node::OverQuota;
use portcullis_server::parse_record;
use portcullis_storage::resident::Usage;

use super::configuration::{self, sandbox::Sandbox};

/// The most relationships, restrictions, and live grants with their requests, of a tenant that are copied.
pub(super) const COPIED_MAX: usize = 200_000;

pub(super) struct TenantCopy {
    /// In the order of an import.
    pub(super) records: Vec<Record>,
    /// Whether the data is included. Of a tenant that is too large, only the configuration is, perhaps without route rules.
    pub(super) is_whole: bool,
}

enum Part {
    Configuration,
    Data,
    Unneeded,
}

impl TenantCopy {
    pub(super) async fn read(client: &Client, tenant: &TenantId) -> anyhow::Result<Self> {
        let mut messages = client.export_tenant(v1::ExportTenantRequest { id: tenant.to_string() }).await?;
        let mut records = Vec::new();
        let mut data = Vec::new();
        let mut requests = BTreeSet::new();
        let mut is_whole = true;
        while let Some(message) = messages.try_next().await? {
            for line in message.records {
                let record = parse_record(&line).context("cannot read the tenant: upgrade this program")?;
                match part(&record, &mut requests) {
                    Part::Configuration => records.push(record),
                    Part::Data if data.len() < COPIED_MAX => data.push(record),
                    Part::Data => is_whole = false,
                    Part::Unneeded => {}
                }
            }
            // A store's models follow its data, and it cannot be imported without them.
            if !is_whole && !matches!(records.first(), Some(Record::Store(_))) {
                break;
            }
        }
        if is_whole {
            records.extend(data);
            records.sort_by_key(Record::kind);
        }
        Ok(Self { records, is_whole })
    }

    /// Returns the schemas of a store's models.
    pub(super) fn models(&self) -> impl Iterator<Item = &str> {
        self.records
            .iter()
            .filter_map(|it| if let Record::Model(model) = it { Some(model.schema.as_str()) } else { None })
    }
}

/// Fails if a quota of stored data would refuse a command that has this many updates. The command is built, and the tenant copied,
/// only if the tenant is close to a quota.
pub(super) async fn check_quotas(
    client: &Client,
    global: &Global,
    updates: u64,
    command: impl FnOnce() -> anyhow::Result<Command>,
) -> anyhow::Result<()> {
    let Some(allowance) = Allowance::read(client, global).await? else { return Ok(()) };
    if allowance.check(Demand { relationships: updates, adds_bytes: true, ..Demand::default() }).is_ok() {
        return Ok(());
    }
    let command = command()?;
    if command.declaration().adds == Adds::Not {
        return Ok(());
    }
    let copy = TenantCopy::read(client, &allowance.tenant).await?;
    if !copy.is_whole {
        output::warnings(&["a quota may refuse the change, but the tenant is too large to test that".to_owned()]);
        return Ok(());
    }
    allowance.check(Sandbox::new(copy.records, values::now())?.demand(command)?)
}

/// Fails if a quota would refuse the last of `count` new grants.
pub(super) async fn check_grant_quotas(client: &Client, global: &Global, count: u64) -> anyhow::Result<()> {
    let Some(earlier) = count.checked_sub(1) else { return Ok(()) };
    let Some(mut allowance) = Allowance::read(client, global).await? else { return Ok(()) };
    allowance.usage.grants += earlier;
    allowance.check(Demand::GRANT)
}

struct Allowance {
    tenant: TenantId,
    quotas: Quotas,
    usage: Usage,
}

impl Allowance {
    /// Returns `None` if the tenant has no quotas, or if the caller may write but not read them.
    async fn read(client: &Client, global: &Global) -> anyhow::Result<Option<Self>> {
        let tenant = configuration::tenant(client, global).await?;
        let stored =
            match client.get_tenant(v1::GetTenantRequest { id: tenant.to_string(), ..Default::default() }).await {
                Err(error) if error.kind() == Kind::Refused => {
                    output::warnings(&[format!("the quotas were not tested: {error}")]);
                    return Ok(None);
                }
                answer => answer?.tenant.unwrap_or_default(),
            };
        let Some(quotas) = stored.quotas.filter(|quotas| *quotas != v1::Quotas::default()) else { return Ok(None) };
        let quotas = portcullis_wire::quotas(Some(&quotas), &[])?;
        let quotas = quotas.into_iter().filter_map(|(quota, max)| Some((quota, max?))).collect();
        let v1::TenantUsage { grants, relationships, storage_bytes, .. } = stored.usage.unwrap_or_default();
        Ok(Some(Self { tenant, quotas, usage: Usage { grants, relationships, bytes: storage_bytes } }))
    }

    fn check(&self, demand: Demand) -> anyhow::Result<()> {
        let Some((quota, max)) = OverQuota::first_exceeded(&self.quotas, self.usage, demand) else { return Ok(()) };
        Err(OverQuota { tenant: self.tenant.clone(), quota, max, wait: None }).context("the change would be refused")
    }
}

/// A changed entitlement judges a live grant by its request and its renewals. `requests` collects their ids.
fn part(record: &Record, requests: &mut BTreeSet<GrantId>) -> Part {
    let is_needed = match record {
        Record::Store(_)
        | Record::Model(_)
        | Record::Schema(_)
        | Record::Role(..)
        | Record::Separation(_)
        | Record::Route(_)
        | Record::Entitlement(..) => return Part::Configuration,
        Record::Lock(_) | Record::Deactivation(_) | Record::External(_) | Record::Risk(_) | Record::Relationship(_) => {
            true
        }
        Record::Grant(one) => {
            if one.grant.state.is_live() && one.terms.is_some() {
                requests.insert(one.grant.id.clone());
            }
            one.grant.state.is_live()
        }
        Record::Request(one) => {
            if one.strict.as_ref().and_then(|strict| strict.renews.as_ref()).is_some_and(|id| requests.contains(id)) {
                requests.insert(one.request.id.clone());
            }
            requests.contains(&one.request.id)
        }
        Record::RequestTerms(terms) => requests.contains(&terms.request),
        Record::RequestGroups(groups) => requests.contains(&groups.request),
        Record::ReviewedGrant(_)
        | Record::AccessReview(_)
        | Record::Quotas(_)
        | Record::Webhook(_)
        | Record::ScimSettings(_)
        | Record::ScimResource(_)
        | Record::ScimAlias(_)
        | Record::Transmitter(_)
        | Record::DeactivationOwner(_)
        | Record::Assertions(_) => false,
    };
    if is_needed { Part::Data } else { Part::Unneeded }
}
