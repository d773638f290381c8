//! Finds out whether a change of a tenant's configuration would be refused, and who would gain or lose access.

use std::time::Duration;

use anyhow::Context;
use futures::TryStreamExt;
use portcullis_cli::{Global, values};
use portcullis_client::{Client, Error, v1};
use portcullis_machine::Command;
use portcullis_machine::import::Record;
use portcullis_model::{Object, TenantId};

use super::access::{self, Access, Change, Comparison, Universe};
use super::apply::{Plan, UNCHANGED};
use super::sandbox::Sandbox;
use super::{Stored, change, stepwise};
use crate::command::request::may_be_unknown_method;
use crate::command::tenant_copy::{TenantCopy, check_quotas};

/// Compares access before and after a plan, or fails as the plan would. `time_limit` applies to a large tenant.
pub(super) async fn compare(
    client: &Client,
    global: &Global,
    plan: &Plan,
    time_limit: Option<Duration>,
) -> anyhow::Result<Comparison> {
    let on_node = if plan.is_atomic() { Some(on_node(client, plan, time_limit).await) } else { None };
    let (mut comparison, has_older_models) =
        match on_node.filter(|found| !found.as_ref().is_err_and(may_be_unknown_method)) {
            Some(Err(error)) if error.reason() == "QUOTA_EXCEEDED" => {
                return Err(error).context("the change would be refused");
            }
            Some(found) => found.context(UNCHANGED)?,
            None => Box::pin(on_copy(client, global, plan)).await?,
        };
    let (old, new) = (&plan.stored.configuration, &plan.new);
    for (is_left_out, what) in [
        (old.entitlements != new.entitlements, "what can be requested under the changed entitlements"),
        (old.routes != new.routes, "which requests the changed route rules let pass"),
        (old.schema != new.schema, "access through contextual relationships, such as the groups in a token"),
        (has_older_models, "checks that are pinned to an older model"),
    ] {
        if is_left_out {
            comparison.not_compared.push(what);
        }
    }
    Ok(comparison)
}

/// Also returns whether the tenant has older models.
async fn on_node(client: &Client, plan: &Plan, time_limit: Option<Duration>) -> Result<(Comparison, bool), Error> {
    let time_limit = time_limit.and_then(|limit| limit.try_into().ok());
    let request =
        v1::ListAccessChangesRequest { tenant: String::new(), change: Some(plan.request.clone()), time_limit };
    let mut pages = client.list_access_changes(request).await?;
    let mut comparison = Comparison::default();
    let mut last = v1::ListAccessChangesResponse::default();
    while let Some(mut page) = pages.try_next().await? {
        comparison.changes.extend(page.changes.drain(..).map(from_message));
        comparison.conditional += usize::try_from(page.conditional).unwrap_or_default();
        if !page.incomplete.is_empty() {
            comparison.incomplete.get_or_insert_with(|| page.incomplete.clone());
        }
        last = page;
    }
    if last.compared_resources < last.resources {
        let others = comparison.incomplete.map_or_default(|reason| format!("; {reason}"));
        comparison.incomplete = Some(format!(
            "it is a sample of {} of {} resources, so anybody may gain or lose access on the others{others}",
            last.compared_resources, last.resources
        ));
    }
    comparison.changes.sort_by_cached_key(|it| (it.resource.parse::<Object>().ok(), it.permission.clone()));
    Ok((comparison, last.has_older_models))
}

fn from_message(change: v1::AccessChange) -> Change {
    let [before, after] = [change.before(), change.after()].map(|decision| match decision {
        v1::Decision::Allow => Access::Allow,
        v1::Decision::Deny => Access::Deny,
        v1::Decision::Conditional => Access::Conditional,
        v1::Decision::Unspecified => Access::Error,
    });
    Change { subject: change.subject, permission: change.permission, resource: change.resource, before, after }
}

/// Like [`on_node`], for nodes of earlier releases.
async fn on_copy(client: &Client, global: &Global, plan: &Plan) -> anyhow::Result<(Comparison, bool)> {
    let Plan { stored, new, request, .. } = plan;
    let old = &stored.configuration;
    // Several tenants may share a plan.
    let tenant = super::tenant(client, global).await?;
    let copy = copy(client, &tenant, stored).await?;
    let has_older_models = copy.models().count() > 1;
    let TenantCopy { records, is_whole } = copy;
    let universe = Universe::new(&records, [old, new]);
    let now = values::now();
    let mut sandbox = Sandbox::named(&tenant, records, now)?;
    let before = sandbox.snapshot()?;
    if plan.is_atomic() {
        change::rehearse(&mut sandbox, old, new)
    } else {
        stepwise::rehearse(&mut sandbox, old, new).map(drop)
    }
    .context(UNCHANGED)?;
    let command = Command::ApplyConfiguration(Box::new(portcullis_service::configuration_command(request)?));
    check_quotas(client, global, 0, || Ok(command)).await?;
    if is_whole {
        return Ok((universe.compare([&before, &*sandbox.snapshot()?], now), has_older_models));
    }
    let mut comparison = access::too_large();
    comparison.not_compared.push("whether stored data makes the change be refused: upgrade every node");
    Ok((comparison, has_older_models))
}

/// Copies the tenant, with the route rules that the change was planned against.
pub(super) async fn copy(client: &Client, tenant: &TenantId, stored: &Stored) -> anyhow::Result<TenantCopy> {
    let mut copy = TenantCopy::read(client, tenant).await?;
    copy.records.retain(|record| !matches!(record, Record::Route(_)));
    copy.records.extend(stored.configuration.routes.values().map(|route| Record::Route(Box::new(route.clone()))));
    copy.records.sort_by_key(Record::kind);
    Ok(copy)
}
