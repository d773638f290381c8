//! Lists the calls that this node refused for lack of rights.

use futures::TryStreamExt;
use maud::{Html, html};
use portcullis_service::Error;
use portcullis_wire::v1;

use super::{REFUSED, failed, page, tenant, tenant_field};
use crate::pages::parameters::offset;
use crate::{Context, Outcome, ui};

pub(super) async fn list(cx: &Context) -> Outcome {
    let fields = html! {
        (ui::field("Actor", "actor", cx.param("actor")).placeholder("user:alice"))
        (tenant_field(cx))
        button { "Filter" }
    };
    let form = ui::search(cx, REFUSED, &fields);
    match results(cx).await {
        Ok(results) => Ok(page(cx, &html! { (form) (results) }).into()),
        Err(error) => failed(cx, &form, error),
    }
}

async fn results(cx: &Context) -> Result<Html, Error> {
    let message =
        v1::ListRefusedCallsRequest { tenant: tenant(cx).await?, actor: cx.param("actor").to_owned(), since: None };
    let parts = cx.service.list_refused_calls(cx.request(message)).await?;
    let calls = parts.map_ok(|part| part.calls).try_concat().await?;
    let skip = offset(cx)?;
    let end = skip.saturating_add(ui::PAGE_SIZE as usize);
    let next = if end < calls.len() { end.to_string() } else { String::new() };
    let rows = html! {
        @for call in calls.iter().rev().skip(skip).take(end - skip) {
            tr {
                td.nowrap { (ui::time(call.time.as_ref())) }
                td { (ui::id(&call.caller)) @if !call.on_behalf_of.is_empty() { " for " (ui::id(&call.on_behalf_of)) } }
                td { (call.method) }
                td.prose { (ui::with_times(&call.message)) @if call.suppressed > 0 { div.muted { (call.suppressed) " later calls were not recorded." } } }
            }
        }
    };
    Ok(html! {
        p.muted { "These calls never reach the audit log. Each node keeps its own until it restarts, and these are this node's." }
        @if calls.is_empty() { (ui::empty("No refused calls", "This node has refused no matching call for lack of rights.")) }
        @else { (ui::card("", &ui::table("Refused calls", &["Time", "Caller", "Method", "Error"], &rows))) }
        (ui::pager(cx, "skip", &next))
    })
}
