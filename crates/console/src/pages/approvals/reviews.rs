//! Access reviews, in which reviewers keep or revoke existing grants.

use maud::{Markup, html};
use portcullis_service::{Error, error};
use portcullis_wire::v1::access_review::State;
use portcullis_wire::v1::{self, Fate};

use super::INBOX;
use crate::ui::{self, Tone};
use crate::{Context, Outcome, Page, Reply};

pub(super) const LIST: &str = "/ui/approvals/reviews";
pub(super) const REVIEW: &str = "/ui/approvals/review";

/// Returns the reviews that the user can decide now.
pub(super) async fn waiting(cx: &Context) -> Result<Markup, Error> {
    let found = if cx.may("read") { table(cx, true).await? } else { None };
    Ok(found.map(|table| ui::card("Access reviews", &table)).unwrap_or_default())
}

pub(super) async fn list(cx: &Context) -> Outcome {
    let none = || ui::empty("There are no access reviews", "Start one with `portcullis access-review create`.");
    let body = ui::card("", &table(cx, false).await?.unwrap_or_else(none));
    Ok(Page::new("Access reviews", body).back("Approvals", cx.url(INBOX, &[])).into())
}

pub(super) async fn show(cx: &Context) -> Outcome {
    let id = cx.required("id")?;
    let message = v1::GetAccessReviewRequest {
        tenant: cx.tenant.clone(),
        id: id.into(),
        page_size: ui::PAGE_SIZE,
        page_token: cx.param("page").into(),
        consistency: None,
    };
    let found = cx.service.get_access_review(cx.request(message)).await?;
    let review = found.review.unwrap_or_default();
    let may_decide = review.state() == State::Open && cx.may("review");
    let summary = ui::facts(&[
        ("State", state(&review)),
        ("Due", ui::time(review.due.as_ref())),
        ("Kept", html! { (review.certified) " of " (review.grants) }),
        ("Revoked", html! { (review.revoked) " of " (review.grants) }),
        ("Undecided when due", html! { @if review.unanswered() == Fate::Revoke { "Revoked" } @else { "Kept" } }),
        ("Reviewers", ui::ids(&review.reviewers)),
    ]);
    let rows = html! { @for item in &found.grants { (row(item, may_decide)) } };
    let grants = html! {
        (ui::hidden("id", id))
        (ui::hidden("page", cx.param("page")))
        @if may_decide { label.check { input type="checkbox" data-select-all; "Select all on this page" } }
        (ui::table("Grants under review", &["Subject", "Role", "On", "Granted", "Decision"], &rows))
        (ui::pager(cx, "page", &found.next_page_token))
        @if may_decide {
            (ui::field("Comment", "reason", "").rows(1).placeholder("Optional"))
            div.row.decide {
                button.primary name="decision" value="keep" { "Keep selected" }
                button.destructive name="decision" value="revoke" { "Revoke selected" }
            }
        }
    };
    let body = html! {
        (ui::card("", &html! { @if !review.reason.is_empty() { p.quote { (review.reason) } } (summary) }))
        (ui::card("Grants", &ui::form(cx, REVIEW, &grants)))
    };
    Ok(Page::new(format!("Access review {id}"), body).back("Approvals", cx.url(INBOX, &[])).into())
}

pub(super) async fn decide(cx: &Context) -> Outcome {
    let decision = match cx.param("decision") {
        "keep" => Fate::Keep,
        "revoke" => Fate::Revoke,
        other => {
            return Err(error::invalid(
                "decision",
                &format!("`{other:.40}` is not a decision: use `keep` or `revoke`"),
            ));
        }
    };
    let id = cx.required("id")?;
    let grants = cx.params("grant");
    let count = match grants.len() {
        0 => return Err(error::invalid("grant", "nothing is selected: select at least one grant")),
        1 => "1 grant".to_owned(),
        count => format!("{count} grants"),
    };
    let tenant = cx.tenant.clone();
    let options = Some(cx.options());
    let message = v1::DecideAccessReviewRequest { tenant, id: id.into(), grants, decision: decision.into(), options };
    let position = cx.service.decide_access_review(cx.request(message)).await?.position;
    let text = if decision == Fate::Keep {
        format!("Kept {count}.")
    } else {
        format!("Revoked {count}. {}", ui::in_force(position.as_ref()))
    };
    Ok(Reply::done(cx.url(REVIEW, &[("id", id), ("page", cx.param("page"))]), text))
}

async fn table(cx: &Context, to_review: bool) -> Result<Option<Markup>, Error> {
    let tenant = cx.tenant.clone();
    let page_token = cx.param("reviews").to_owned();
    let message =
        v1::ListAccessReviewsRequest { tenant, to_review, page_size: ui::PAGE_SIZE, page_token, ..Default::default() };
    let found = cx.service.list_access_reviews(cx.request(message)).await?;
    let rows = html! {
        @for review in &found.reviews {
            tr {
                td { a href=(cx.url(REVIEW, &[("id", &review.id)])) { strong { (review.id) } } }
                td.nowrap { (review.certified + review.revoked) " of " (review.grants) }
                td { @if review.state() == State::Open { (ui::countdown(review.due.as_ref())) } @else { (ui::time(review.due.as_ref())) } }
                td { (state(review)) }
            }
        }
    };
    let pager = ui::pager(cx, "reviews", &found.next_page_token);
    let headings = ["Review", "Decided", "Due", "State"];
    Ok((!rows.0.is_empty() || !pager.0.is_empty())
        .then(|| html! { (ui::table("Access reviews", &headings, &rows)) (pager) }))
}

fn row(item: &v1::ReviewedGrant, may_decide: bool) -> Markup {
    let Some(grant) = &item.grant else { return Markup::default() };
    let is_open = item.decision() == Fate::Unspecified && grant.ended_at.is_none();
    html! {
        tr {
            td {
                @if may_decide && is_open {
                    label.check { input type="checkbox" name="grant" value=(grant.id); (ui::id(&grant.subject)) }
                } @else { (ui::id(&grant.subject)) }
            }
            td { strong { (grant.role) } @if !grant.reason.is_empty() { div.small.muted { bdi { (grant.reason) } } } }
            td { (ui::id(&grant.scope)) }
            td { (ui::time(grant.granted_at.as_ref())) }
            td {
                @match item.decision() {
                    Fate::Keep => { (ui::badge(Tone::Good, "Kept")) }
                    Fate::Revoke => { (ui::badge(Tone::Bad, "Revoked")) }
                    Fate::Unspecified => { @if is_open { span.muted { "Undecided" } } @else { (ui::grant_state(grant)) } }
                }
                @if item.decided_by.is_some() { " " (ui::actor(item.decided_by.as_ref())) }
                @if !item.reason.is_empty() { div.small.muted { bdi { (item.reason) } } }
            }
        }
    }
}

fn state(review: &v1::AccessReview) -> Markup {
    match review.state() {
        State::Open => ui::badge(Tone::Info, "Open"),
        State::Completed => ui::badge(Tone::Good, "Completed"),
        State::Cancelled => ui::badge(Tone::Neutral, "Cancelled"),
        State::Unspecified => ui::badge(Tone::Neutral, "Unknown"),
    }
}
