//! My access: what the user holds, is waiting for and may request.

mod current;
mod request;

use maud::{Html, html};
use portcullis_service::{Error, Obstacle, RequestOrder};
use portcullis_wire::v1;

use super::approvals::card;
use super::parameters::page;
use crate::ui::{self, Tone};
use crate::{Context, HOME, Outcome, Page, Route};

pub(super) use current::{controls, period, present_end, status};

const HISTORY: &str = "/ui/requests";
/// The number of cancelled requests, newest first, among which the overview looks for those that an entitlement's change cancelled.
const CANCELLED_MAX: u32 = 5;
/// How long the overview mentions such a request.
const CANCELLED_SHOWN_S: i64 = 86_400;

pub(super) const ROUTES: &[Route] = &[
    Route::get(HOME, |cx| Box::pin(overview(cx))),
    Route::get(HISTORY, |cx| Box::pin(history(cx))),
    Route::get(request::PATH, |cx| Box::pin(request::show(cx))),
    Route::post(request::PATH, |cx| Box::pin(request::create(cx))),
    Route::post(current::RENEW, |cx| Box::pin(current::renew(cx))),
    Route::post(current::RELINQUISH, |cx| Box::pin(current::relinquish(cx))),
];

async fn overview(cx: &Context) -> Outcome {
    let current = current::direct(cx).await?;
    let inherited = current::through_groups(cx).await?;
    let pending = requests(cx, v1::access_request::State::Pending, "pending").await?;
    let cancelled = Box::pin(cancelled(cx)).await?;
    let offered = request::eligible(cx, ui::PAGE_SIZE, cx.param("offers")).await?;
    let body = html! {
        div #current.stack data-live {
            (cancelled)
            (current)
            @if let Some(pending) = pending { (ui::card("Waiting for approval", &pending)) }
            (inherited)
        }
        section.stack {
            h2 { "Request access" }
            @if offered.entitlements.is_empty() {
                @let hint = format!("Check that `{}` is the right tenant. An administrator makes you eligible with an entitlement.", cx.tenant);
                (ui::empty("There is nothing that you may request", &hint))
            } @else {
                div.grid { @for entitlement in &offered.entitlements { (offer(cx, entitlement)) } }
            }
            (ui::pager(cx, "offers", &offered.next_page_token))
        }
    };
    let page = Page::new("My access", body).lead("What you hold now, and what you may request.");
    Ok(page.actions(html! { a.button href=(cx.url(HISTORY, &[])) { "All my requests" } }).into())
}

/// Returns a notice for each request that stopped waiting without anybody having decided or cancelled it.
async fn cancelled(cx: &Context) -> Result<Html, Error> {
    let message = v1::ListAccessRequestsRequest {
        tenant: cx.tenant.clone(),
        mine: true,
        state: v1::access_request::State::Cancelled.into(),
        page_size: CANCELLED_MAX,
        ..Default::default()
    };
    let found = cx.service.list_requests_by_age(cx.request(message), None, RequestOrder::NewestFirst, 0).await?;
    let since_s = cx.service.wall_time().0 / 1_000 - CANCELLED_SHOWN_S;
    let outdated = found.requests.iter().filter(|one| matches!(one.obstacle, Some(Obstacle::EntitlementChanged)));
    let recent = outdated.map(|one| &one.request).filter(|one| one.closed_at.is_some_and(|at| at.seconds > since_s));
    Ok(html! {
        @for request in recent {
            (ui::notice(Tone::Info, &html! {
                a href=(card::url(cx, &request.id)) { "Your request" } " for " (request.role) " on " (ui::id(&request.scope))
                " was cancelled at " (ui::time(request.closed_at.as_ref())) ", because its entitlement was changed or deleted."
            }))
        }
    })
}

async fn history(cx: &Context) -> Outcome {
    let found = requests(cx, v1::access_request::State::Unspecified, "page").await?;
    let body = ui::card("", &found.unwrap_or_else(|| ui::empty("You have made no requests", "")));
    Ok(Page::new("My requests", body).back("My access", cx.url(HOME, &[])).into())
}

/// Returns a page of the user's requests, newest first, unless there are none.
async fn requests(cx: &Context, state: v1::access_request::State, param: &str) -> Result<Option<Html>, Error> {
    let message = v1::ListAccessRequestsRequest {
        tenant: cx.tenant.clone(),
        mine: true,
        state: state.into(),
        page_size: ui::PAGE_SIZE,
        ..Default::default()
    };
    let shown = page(cx, param, ui::PAGE_SIZE)?;
    let found =
        cx.service.list_requests_by_age(cx.request(message), None, RequestOrder::NewestFirst, shown.start).await?;
    let rows = html! {
        @for standing in &found.requests {
            @let request = &standing.request;
            tr {
                td { a href=(card::url(cx, &request.id)) { strong { (request.role) } } }
                td { (ui::id(&request.scope)) }
                td.nowrap { (ui::duration(request.duration.as_ref())) }
                td { (ui::time(request.requested_at.as_ref())) }
                td { (card::state(standing)) }
                td { (card::withdraw(cx, request)) }
            }
        }
    };
    let pager = ui::open_ended_pager(cx, param, shown, found.total, found.is_lower_bound);
    let headings = ["Role", "On", "Duration", "Requested", "State", ""];
    Ok((!ui::is_empty(&rows) || !ui::is_empty(&pager))
        .then(|| html! { (ui::table("My requests", &headings, &rows)) (pager) }))
}

fn offer(cx: &Context, entitlement: &v1::Entitlement) -> Html {
    let (tone, approval) = match entitlement {
        v1::Entitlement { emergency: true, .. } => (Tone::Bad, "Emergency"),
        v1::Entitlement { steps, .. } if steps.is_empty() => (Tone::Good, "No approval"),
        v1::Entitlement { approve_if, .. } if approve_if.is_empty() => (Tone::Neutral, "Needs approval"),
        _ => (Tone::Neutral, "May need approval"),
    };
    html! {
        article.card {
            div {
                div.spread { h3 { (entitlement.id) } (ui::badge(tone, approval)) }
                p.muted { (entitlement.role) " on " (ui::id(&entitlement.scope)) }
            }
            footer.spread {
                span.muted { "Up to " (ui::duration(entitlement.max_duration.as_ref())) }
                a.button.small.destructive[entitlement.emergency] href=(cx.url(request::PATH, &[("entitlement", &entitlement.id)])) {
                    @if entitlement.emergency { "Break glass" } @else { "Request" }
                    span.sr-only { " " (entitlement.id) }
                }
            }
        }
    }
}
