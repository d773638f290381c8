//! Finds out whether a change of a tenant's configuration would be refused, and who would gain or lose access.

use std::time::Duration;

use anyhow::Context;
use futures::TryStreamExt;
use portcullis_client::{Client, Error, v1};
use portcullis_model::Object;

use super::access::{Access, Change, Comparison, OLDER_MODELS};
use super::apply::{Plan, UNCHANGED};

/// Compares access before and after a plan, or fails as the plan would. `time_limit` applies to a large tenant.
pub(super) async fn compare(client: &Client, plan: &Plan, time_limit: Option<Duration>) -> anyhow::Result<Comparison> {
    let (mut comparison, has_older_models) = match on_node(client, plan, time_limit).await {
        Err(error) if error.reason() == "QUOTA_EXCEEDED" => return Err(error).context("the change would be refused"),
        found => found.context(UNCHANGED)?,
    };
    let (old, new) = (&plan.stored.configuration, &plan.new);
    for (is_left_out, what) in [
        (old.entitlements != new.entitlements, "what can be requested under the changed entitlements"),
        (old.routes != new.routes, "which requests the changed route rules let pass"),
        (old.schema != new.schema, "access through contextual relationships, such as the groups in a token"),
        (has_older_models, OLDER_MODELS),
    ] {
        if is_left_out {
            comparison.not_compared.push(what.to_owned());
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
        comparison.not_compared.append(&mut page.not_compared);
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
