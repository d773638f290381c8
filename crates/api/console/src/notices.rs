//! What every page tells its user: how many requests await their review, and which of their grants end soon.

use std::time::Duration;

use futures::future::try_join;
use maud::{Html, html};
use portcullis_service::{Code, Error, RequestOrder};
use portcullis_wire::v1;

use crate::{Context, HOME, Outcome, Page, Route, ui};

/// The script polls this page, which is otherwise empty.
const PATH: &str = "/ui/notices";
/// A page is shown without its notices rather than late.
const TIMEOUT: Duration = Duration::from_secs(1);
/// A grant's end is announced a tenth of its lifetime ahead, but within these bounds.
const LEAD_S_MIN: i64 = 15 * 60;
const LEAD_S_MAX: i64 = 24 * 60 * 60;
const GRANTS_SHOWN: usize = 3;

pub(crate) const ROUTES: &[Route] = &[Route::get(PATH, |cx| Box::pin(std::future::ready(show(cx))))];

pub(crate) struct Notices {
    waiting: usize,
    /// The soonest first.
    ending: Vec<v1::Grant>,
}

fn show(cx: &Context) -> Outcome {
    let unknown = || Error::without_reason(Code::Unavailable, "the notices cannot be read: try again");
    cx.notices.as_ref().map(|_| Page::new("Notices", Html::default()).into()).ok_or_else(unknown)
}

pub(crate) async fn read(cx: &Context) -> Option<Notices> {
    let requests = v1::ListAccessRequestsRequest { tenant: cx.tenant.clone(), to_review: true, ..Default::default() };
    let requests =
        cx.service.list_requests_by_age(cx.request_within(requests, TIMEOUT), None, RequestOrder::OldestFirst, 0);
    let filter = Some(v1::GrantFilter { subject: cx.subject.clone(), ..Default::default() });
    let grants = v1::ListGrantsRequest { tenant: cx.tenant.clone(), filter, active_only: true, ..Default::default() };
    let grants = cx.service.list_grants(cx.request_within(grants, TIMEOUT));
    let (requests, v1::ListGrantsResponse { grants: mut ending, .. }) =
        try_join(Box::pin(requests), Box::pin(grants)).await.ok()?;
    let now_s = cx.service.wall_time().0 / 1_000;
    ending.retain(|grant| {
        let (Some(end), Some(start)) = (ui::grant_end(grant), grant.start.or(grant.granted_at)) else { return false };
        let lead_s = ((end.seconds - start.seconds) / 10).clamp(LEAD_S_MIN, LEAD_S_MAX);
        grant.state() == v1::grant::State::Active && end.seconds - now_s <= lead_s
    });
    ending.sort_by_key(|grant| ui::grant_end(grant).map(|end| end.seconds));
    Some(Notices { waiting: requests.total, ending })
}

/// Returns the count beside the link to the approvals.
pub(crate) fn waiting(cx: &Context) -> Html {
    let count = cx.notices.as_ref().map(|notices| notices.waiting);
    html! {
        span #waiting data-from=(cx.url(PATH, &[])) data-unknown[count.is_none()] {
            @if let Some(count @ 1..) = count { span.badge.warn { (count) span.sr-only { " waiting" } } }
        }
    }
}

pub(crate) fn ending(cx: &Context) -> Html {
    let grants = cx.notices.as_ref().map_or_default(|notices| notices.ending.as_slice());
    html! {
        div #ending {
            @if !grants.is_empty() {
                div.notice.warn {
                    @for grant in grants.iter().take(GRANTS_SHOWN) {
                        p { "Your access as " strong { (grant.role) } " on " (ui::id(&grant.scope)) " ends " (ui::countdown(ui::grant_end(grant).as_ref())) "." }
                    }
                    @if grants.len() > GRANTS_SHOWN { p { "It ends soon for " (grants.len() - GRANTS_SHOWN) " more." } }
                    @if cx.path() != HOME { a href=(cx.url(HOME, &[])) { "See it under My access" } }
                }
            }
        }
    }
}
