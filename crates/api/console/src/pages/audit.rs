//! The Audit page: records, alerts, refused calls, reports and exports.

mod export;
mod record;
mod records;
mod refused;
mod reports;

use maud::{Html, html};
use portcullis_service::Error;
use portcullis_wire::v1;

use crate::{Context, Page, Route, ui};

const RECORDS: &str = "/ui/audit";
const ALERTS: &str = "/ui/audit/alerts";
const REFUSED: &str = "/ui/audit/refused";
const REPORTS: &str = "/ui/audit/reports";
const EXPORT: &str = "/ui/audit/export";

pub(super) const ROUTES: &[Route] = &[
    Route::get(RECORDS, |cx| Box::pin(records::list(cx))),
    Route::get(ALERTS, |cx| Box::pin(records::list(cx))),
    Route::get("/ui/audit/records.csv", |cx| Box::pin(records::csv(cx))),
    Route::get("/ui/audit/record", |cx| Box::pin(record::show(cx))),
    Route::get(REFUSED, |cx| Box::pin(refused::list(cx))),
    Route::get(REPORTS, |cx| Box::pin(reports::show(cx))),
    Route::get("/ui/audit/report.csv", |cx| Box::pin(reports::csv(cx))),
    Route::get(EXPORT, |cx| Box::pin(export::show(cx))),
    Route::get("/ui/audit/export.jsonl", |cx| Box::pin(export::download(cx))),
];

fn page(cx: &Context, body: &Html) -> Page {
    let tabs = [
        ("Records", RECORDS),
        ("Alerts", ALERTS),
        ("Refused calls", REFUSED),
        ("Reports", REPORTS),
        ("Export", EXPORT),
    ];
    let tabs = tabs.map(|(label, path)| (label, cx.url(path, &[]), cx.path() == path));
    Page::new("Audit", html! { div.stack { (ui::tabs(&tabs)) (body) } }).lead("Who changed what, when and why.")
}

async fn head(cx: &Context) -> Result<v1::TreeHead, Error> {
    Ok(Box::pin(cx.service.get_tree_head(cx.request(v1::GetTreeHeadRequest::default())))
        .await?
        .head
        .unwrap_or_default())
}

/// Returns the tenant whose records are asked for, or an empty string for all.
async fn tenant(cx: &Context) -> Result<String, Error> {
    if super::parameters::choice(cx, "all", &[("", ""), ("yes", "")])?.is_empty() {
        return Ok(cx.tenant.clone());
    }
    // Without the right to audit the cluster, the service would read one tenant instead of refusing.
    head(cx).await.map(|_| String::new())
}

fn tenant_field(cx: &Context) -> Html {
    let all = if cx.service.is_sharded() { "All in its shard" } else { "All" };
    html! { (ui::field("Tenants", "all", cx.param("all")).options(&[("", "This one"), ("yes", all)])) }
}

/// Shows an error below the tabs if another tab, or other input, may work.
fn failed(cx: &Context, form: &Html, error: Error) -> crate::Outcome {
    let with = |problem: &Html| page(cx, &html! { (form) (problem) });
    if error.details().code == portcullis_service::Code::PermissionDenied {
        return Ok(with(&ui::problem(&error)).status(axum::http::StatusCode::FORBIDDEN).into());
    }
    super::explain::beside_form(error, with)
}
