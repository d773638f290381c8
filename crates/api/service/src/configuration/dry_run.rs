//! `Tenants.ListAccessChanges`.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use portcullis_eval::compare::{Access, Change};
use portcullis_model::{Actor, TenantId, Verified, limit};
use portcullis_node::ComparedPage;
use portcullis_wire::{self as wire, v1};
use tokio::time::Instant;

use super::configuration_command;
use crate::call::Call;
use crate::{Code, Error, Request, Service, Stream, error};

const TIME_LIMIT_MS: u64 = 40_000;
const TIME_LIMIT_MS_MAX: u64 = 240_000;
/// With the longest names, this many changes still fit in a message.
const CHANGES_PER_MESSAGE: usize = 1_000;

impl Service {
    pub async fn list_access_changes(
        &self,
        request: Request<v1::ListAccessChangesRequest>,
    ) -> Result<Stream<v1::ListAccessChangesResponse>, Error> {
        let (call, message) = Call::streamed(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        if tenant == TenantId::system() {
            return Err(error::invalid("tenant", "`system` holds the cluster's rights, and has no configuration"));
        }
        let change = message.change.ok_or_else(|| error::invalid("change", "a value is required"))?;
        if !change.tenant.is_empty() || change.options.is_some() {
            return Err(error::invalid("change", "omit its `tenant` and `options`, which a dry run does not use"));
        }
        let time_limit = wire::optional_ms("time_limit", message.time_limit.as_ref())?.unwrap_or(TIME_LIMIT_MS);
        if time_limit > TIME_LIMIT_MS_MAX {
            return Err(error::invalid("time_limit", "give at most 4 minutes"));
        }
        let mut write = call.write_request(tenant, None, Box::new(configuration_command(&change)?)).await?.untyped();
        // A dry run is often made by another caller than the one who will apply the change.
        let nobody = "user:dry-run".parse().expect("INVARIANT: it is a subject");
        write.actor = Actor { caller: nobody, on_behalf_of: None, verified: Verified::Assumed };
        let ends_at = Instant::now() + Duration::from_millis(time_limit);
        let begun = call.node.checks().access_changes(write.clone(), ends_at, call.deadline).await;
        let begun = begun.map_err(|problem| call.record_failure(error::decide(&problem)))?;
        let changes = begun.map_err(|refusal| error::refused(&refusal))?;
        call.node.metering().check_storage(&write).map_err(|problem| error::write(&problem))?;

        let (node, stopped) = (Arc::clone(&call.node), self.stopped.clone());
        let pages = stream::try_unfold(Some(changes), move |changes| {
            let (node, is_stopped) = (Arc::clone(&node), *stopped.borrow());
            async move {
                let Some(changes) = changes else { return Ok(None) };
                if is_stopped {
                    return Err(Error::without_reason(Code::Unavailable, "the node is stopping: try again".to_owned()));
                }
                let deadline = Instant::now() + Duration::from_millis(limit::STREAM_DEADLINE_MS);
                let compared = node.checks().compare_page(changes, deadline).await;
                let (changes, page) = compared.map_err(|problem| error::decide(&problem))?;
                let next = (!page.is_last).then_some(changes);
                Ok(Some((stream::iter(messages(page)).map(Ok), next)))
            }
        });
        Ok(call.while_admitted(pages.try_flatten().boxed()))
    }
}

fn messages(
    ComparedPage { comparison, coverage, has_older_models, .. }: ComparedPage,
) -> Vec<v1::ListAccessChangesResponse> {
    let with = |changes: &[Change]| v1::ListAccessChangesResponse {
        changes: changes.iter().map(to_message).collect(),
        compared_resources: coverage.0 as u64,
        resources: coverage.1 as u64,
        has_older_models,
        ..Default::default()
    };
    let mut messages: Vec<_> = comparison.changes.chunks(CHANGES_PER_MESSAGE).map(with).collect();
    let mut last = messages.pop().unwrap_or_else(|| with(&[]));
    last.conditional = comparison.conditional as u64;
    last.incomplete = comparison.incomplete.unwrap_or_default();
    last.not_compared = comparison.not_compared;
    messages.push(last);
    messages
}

fn to_message(Change { subject, permission, resource, before, after }: &Change) -> v1::AccessChange {
    let [before, after] = [before, after].map(|access| match access {
        Access::Error => v1::Decision::Unspecified.into(),
        Access::Deny => v1::Decision::Deny.into(),
        Access::Conditional => v1::Decision::Conditional.into(),
        Access::Allow => v1::Decision::Allow.into(),
    });
    v1::AccessChange {
        subject: subject.clone(),
        permission: permission.clone(),
        resource: resource.clone(),
        before,
        after,
    }
}
