//! Lists access reviews, in which reviewers keep or revoke existing grants.

use maud::{Html, html};
use portcullis_service::Error;
use portcullis_wire::v1;
use portcullis_wire::v1::access_review::State;

use super::INBOX;
use crate::ui::{self, Tone};
use crate::{Context, Outcome, Page};

pub(super) const LIST: &str = "/ui/approvals/reviews";

/// Returns the reviews that the user can decide now.
pub(super) async fn waiting(cx: &Context) -> Result<Html, Error> {
    let found = if cx.may("read") { table(cx, true).await? } else { None };
    Ok(found.map_or_default(|table| ui::card("Access reviews", &table)))
}

pub(super) async fn list(cx: &Context) -> Outcome {
    let none = || ui::empty("There are no access reviews", "Start one with `portcullis access-review create`.");
    let body = ui::card("", &table(cx, false).await?.unwrap_or_else(none));
    Ok(Page::new("Access reviews", body).back("Approvals", cx.url(INBOX, &[])).into())
}

async fn table(cx: &Context, to_review: bool) -> Result<Option<Html>, Error> {
    let tenant = cx.tenant.clone();
    let page_token = cx.param("reviews").to_owned();
    let message =
        v1::ListAccessReviewsRequest { tenant, to_review, page_size: ui::PAGE_SIZE, page_token, ..Default::default() };
    let found = cx.service.list_access_reviews(cx.request(message)).await?;
    let rows = html! {
        @for review in &found.reviews {
            tr {
                td { a href=(cx.url(super::review::PATH, &[("id", &review.id)])) { strong { (review.id) } } }
                td.nowrap { (review.certified + review.revoked) " of " (review.grants) }
                td { @if review.state() == State::Open { (ui::countdown(review.due.as_ref())) } @else { (ui::time(review.due.as_ref())) } }
                td { (state(review)) }
            }
        }
    };
    let pager = ui::pager(cx, "reviews", &found.next_page_token);
    let headings = ["Review", "Decided", "Due", "State"];
    Ok((!ui::is_empty(&rows) || !ui::is_empty(&pager))
        .then(|| html! { (ui::table("Access reviews", &headings, &rows)) (pager) }))
}

pub(super) fn state(review: &v1::AccessReview) -> Html {
    match review.state() {
        State::Open => ui::badge(Tone::Info, "Open"),
        State::Completed => ui::badge(Tone::Good, "Completed"),
        State::Cancelled => ui::badge(Tone::Neutral, "Cancelled"),
        State::Unspecified => ui::badge(Tone::Neutral, "Unknown"),
    }
}
