//! An access request, with everything that its reviewer needs to know.

use maud::{Html, html};
use portcullis_service::{ApprovalStatus, Code, Error, Obstacle, permissions_digest};
use portcullis_wire::v1::access_request::{State, Use};
use portcullis_wire::v1::{self, AccessRequest};

use super::{DECIDE, INBOX, REQUEST, WITHDRAW};
use crate::pages::my_access;
use crate::ui::{self, Tone};
use crate::{Context, HOME, wording};

/// The form field that stands for the permissions which the approver sees.
pub(super) const SHOWN: &str = "shown";

pub(crate) fn url(cx: &Context, id: &str) -> String {
    cx.url(REQUEST, &[("id", id)])
}

pub(crate) fn state(ApprovalStatus { request, obstacle, .. }: &ApprovalStatus) -> Html {
    let (tone, text) = match (request.r#use(), request.state()) {
        (Use::ToReview, _) => (Tone::Bad, "Emergency access, to review"),
        (Use::Right, _) => (Tone::Good, "Emergency access, justified"),
        (Use::Wrong, _) => (Tone::Bad, "Emergency access, not justified"),
        (_, State::Pending) if obstacle.as_ref().is_some_and(Obstacle::is_final) => {
            (Tone::Bad, "Can no longer be approved")
        }
        (_, State::Pending) if obstacle.is_some() => (Tone::Bad, "Cannot be approved now"),
        (_, State::Pending) if request.renews.is_empty() => (Tone::Warn, "Pending"),
        (_, State::Pending) => (Tone::Warn, "Renewal pending"),
        (_, State::Approved) => (Tone::Good, "Approved"),
        (_, State::Denied) => (Tone::Bad, "Denied"),
        (_, State::Expired) => (Tone::Neutral, "Expired"),
        (_, State::Withdrawn) => (Tone::Neutral, "Withdrawn"),
        (_, State::Cancelled) => (Tone::Neutral, "Cancelled"),
        (_, State::Unspecified) => (Tone::Neutral, "Unknown"),
    };
    ui::badge(tone, text)
}

pub(crate) fn withdraw(cx: &Context, request: &AccessRequest) -> Html {
    html! {
        @if request.state() == State::Pending {
            @let question = format!("Withdraw your request for {} on {}?", request.role, request.scope);
            (ui::confirm(cx, WITHDRAW, "Withdraw", &question, &ui::hidden("id", &request.id), Tone::Bad))
        }
    }
}

pub(super) async fn render(cx: &Context, status: &ApprovalStatus, controls: &Html) -> Result<Html, Error> {
    let request = &status.request;
    let risk = risk(cx, &request.beneficiary).await?;
    let gained = gained(cx, request).await?;
    let present_end = my_access::present_end(cx, request).await;
    let is_pending = request.state() == State::Pending && !status.obstacle.as_ref().is_some_and(Obstacle::is_final);
    let is_for_self =
        request.requested_by.as_ref().is_some_and(|by| by.caller == request.beneficiary && by.on_behalf_of.is_empty());
    let facts = ui::facts(&[
        ("Duration", html! { strong { (ui::duration(request.duration.as_ref())) } }),
        ("Ends unless renewed", ui::time(present_end.as_ref())),
        ("Longest without a new review", html! { (ui::duration(request.max_total.as_ref())) }),
        (
            "Ticket",
            if request.ticket.is_empty() {
                html! { span.muted { "None" } }
            } else {
                ui::id(&request.ticket)
            },
        ),
        ("Risk score", risk),
        ("Entitlement", ui::id(&request.entitlement)),
        ("Requested", ui::time(request.requested_at.as_ref())),
        ("Requested by", ui::actor(if is_for_self { None } else { request.requested_by.as_ref() })),
        ("Starts", ui::time(request.start.as_ref())),
        ("Closed", ui::time(if request.state() == State::Approved { None } else { request.closed_at.as_ref() })),
        ("Request expires", ui::countdown(if is_pending { request.expires.as_ref() } else { None })),
        ("Permissions", ui::ids(&request.role_permissions)),
        ("Reviews so far", reviews(&request.reviews)),
    ]);
    Ok(html! {
        article.card data-key=[(cx.path() == INBOX).then_some(&request.id)] {
            div.spread {
                h2 {
                    a.title href=(url(cx, &request.id)) {
                        (request.beneficiary) span.muted { " as " } (request.role) span.muted { " on " } (request.scope)
                    }
                }
                span data-state { (state(status)) }
            }
            @if let Some(obstacle) = &status.obstacle { (explain(cx, request, obstacle)) }
            (gained)
            @if !request.reason.is_empty() { p.quote { (request.reason) } }
            (facts)
            (controls)
        }
    })
}

/// Points out the permissions that the requester did not ask for.
async fn gained(cx: &Context, request: &AccessRequest) -> Result<Html, Error> {
    if request.state() != State::Pending {
        return Ok(Html::default());
    }
    let message = v1::GetAccessRequestRequest { tenant: cx.tenant.clone(), id: request.id.clone(), consistency: None };
    let gained = match Box::pin(cx.service.get_access_request(cx.request(message))).await {
        // The user has just ceased to be its reviewer.
        Err(error) if error.details().code == Code::NotFound => return Ok(Html::default()),
        found => found?.gained.unwrap_or_default(),
    };
    let text = html! {
        @if gained.history_missing { "The role may have changed since this request was made, and gained any of these: " }
        @else { "The role has gained these permissions since this request was made: " }
        (ui::ids(&gained.permissions))
    };
    Ok(html! { @if !gained.permissions.is_empty() { (ui::notice(Tone::Warn, &text)) } })
}

fn explain(cx: &Context, request: &AccessRequest, obstacle: &Obstacle) -> Html {
    let why = match obstacle {
        Obstacle::EntitlementChanged => "Its entitlement has been changed or deleted since this request was made.",
        Obstacle::GrantEnded => "The access that it would renew has ended.",
        Obstacle::Expired => "Its time for a decision has passed.",
        Obstacle::NotEligible => "Its beneficiary or requester is no longer eligible for the entitlement.",
        Obstacle::RoleMissing => "Its role no longer exists.",
        Obstacle::Locked => "Its beneficiary, requester or scope is locked or deactivated.",
        Obstacle::Other { message, .. } => return ui::notice(Tone::Warn, &ui::prose(&wording::reworded(message))),
    };
    let text = html! {
        (why)
        @if obstacle.is_final() {
            " If the access is still needed, it must be requested again. "
            @if request.beneficiary == cx.subject { a href=(cx.url(HOME, &[])) { "See what you may request" } }
        } @else { " It cannot be approved unless an administrator changes that." }
    };
    ui::notice(Tone::Warn, &text)
}

/// Returns the form with which the user decides.
pub(super) fn decision(cx: &Context, request: &AccessRequest) -> Html {
    if !cx.may("review") {
        return ui::notice(
            Tone::Warn,
            &ui::prose("you are named as a reviewer, but lack the right `review`: ask an administrator"),
        );
    }
    let is_afterwards = request.r#use() == Use::ToReview;
    let (approve, deny) = if is_afterwards { ("Justified", "Not justified") } else { ("Approve", "Deny") };
    let fields = html! {
        (ui::hidden("id", &request.id))
        (ui::hidden(SHOWN, &permissions_digest(&request.role_permissions)))
        div.fields {
            // In a single-line field, Enter would approve a request that the user is explaining a denial of.
            (ui::field("Comment", "reason", "").rows(1).placeholder("Optional"))
            @if !is_afterwards { (ui::field("Shorten to", "duration", "").placeholder("Optional, such as 10m")) }
        }
        div.row.decide {
            button.primary name="verdict" value="approve" { (approve) }
            button.destructive name="verdict" value="deny" { (deny) }
        }
    };
    html! { footer.divided { (ui::form(cx, DECIDE, &fields)) } }
}

pub(super) fn is_own(cx: &Context, request: &AccessRequest) -> bool {
    request.beneficiary == cx.subject || is_user(cx, request.requested_by.as_ref())
}

pub(super) fn is_user(cx: &Context, actor: Option<&v1::Actor>) -> bool {
    actor.is_some_and(|actor| {
        cx.subject == *if actor.on_behalf_of.is_empty() { &actor.caller } else { &actor.on_behalf_of }
    })
}

async fn risk(cx: &Context, subject: &str) -> Result<Html, Error> {
    if !cx.may("read") {
        return Ok(Html::default());
    }
    let message = v1::GetRiskScoreRequest { tenant: cx.tenant.clone(), subject: subject.to_owned(), consistency: None };
    let found = match cx.service.get_risk_score(cx.request(message)).await {
        Err(error) if error.details().code == Code::NotFound => None,
        found => found?.risk_score,
    };
    let Some(v1::RiskScore { score, .. }) = found else { return Ok(html! { span.muted { "None" } }) };
    let tone = match score {
        0..40 => Tone::Good,
        40..70 => Tone::Warn,
        _ => Tone::Bad,
    };
    Ok(ui::badge(tone, &format!("{score} of 100")))
}

fn reviews(reviews: &[v1::Review]) -> Html {
    html! {
        @if !reviews.is_empty() {
            ul.plain {
                @for review in reviews {
                    li {
                        @if review.verdict() == v1::Verdict::Approve { (ui::badge(Tone::Good, "Approved")) }
                        @else { (ui::badge(Tone::Bad, "Denied")) }
                        " " (ui::actor(review.by.as_ref()))
                        span.muted { " · " (ui::time(review.at.as_ref())) @if review.step > 1 { " · step " (review.step) } }
                        @if !review.reason.is_empty() { p.quote { (review.reason) } }
                    }
                }
            }
        }
    }
}
