//! Approvals: the inbox of access requests, and the page of one request.

pub(super) mod card;
mod review;
mod reviews;
mod usage;

use futures::{StreamExt, stream};
use maud::html;
use portcullis_service::spreadsheet::{REQUEST_HEADER, request_cells};
use portcullis_service::{Error, Request, RequestOrder, error};
use portcullis_wire::v1::{self, access_request::State};

use super::download::{self, DEADLINE, Rows, unguarded};
use super::my_access;
use super::parameters::page;
use crate::ui::{self, Tone};
use crate::{Context, HOME, Outcome, Page, Reply, Route, wording};

const INBOX: &str = "/ui/approvals";
/// Webhooks link to this path.
const REQUEST: &str = "/ui/approvals/request";
const CSV: &str = "/ui/approvals/requests.csv";
const DECIDE: &str = "/ui/approvals/decide";
const RETRACT: &str = "/ui/approvals/retract";
const CANCEL: &str = "/ui/approvals/cancel";
const WITHDRAW: &str = "/ui/requests/withdraw";
/// The header with which the script asks for the live regions of a page.
const REFRESH_HEADER: &str = "portcullis-refresh";

pub(super) const ROUTES: &[Route] = &[
    Route::get(INBOX, |cx| Box::pin(inbox(cx))),
    Route::get(REQUEST, |cx| Box::pin(details(cx))),
    Route::get(CSV, |cx| Box::pin(csv(cx))),
    Route::post(DECIDE, |cx| Box::pin(decide(cx))),
    Route::post(RETRACT, |cx| Box::pin(retract(cx))),
    Route::post(CANCEL, |cx| Box::pin(cancel(cx))),
    Route::post(WITHDRAW, |cx| Box::pin(withdraw(cx))),
    Route::get(usage::PATH, |cx| Box::pin(usage::show(cx))),
    Route::get(reviews::LIST, |cx| Box::pin(reviews::list(cx))),
    Route::get(review::PATH, |cx| Box::pin(review::show(cx))),
    Route::post(review::PATH, |cx| Box::pin(review::decide(cx))),
    Route::get(review::CSV, |cx| Box::pin(review::csv(cx))),
];

async fn inbox(cx: &Context) -> Outcome {
    let message = v1::ListAccessRequestsRequest {
        tenant: cx.tenant.clone(),
        to_review: true,
        page_size: ui::PAGE_SIZE,
        ..Default::default()
    };
    let shown = page(cx, "page", ui::PAGE_SIZE)?;
    let found =
        cx.service.list_requests_by_age(cx.request(message), None, RequestOrder::OldestFirst, shown.start).await?;
    let mut cards = Vec::new();
    for status in &found.requests {
        let controls = card::decision(cx, &status.request);
        cards.push(card::render(cx, status, &controls).await?);
    }
    let reviews = reviews::waiting(cx).await?;
    let body = html! {
        div #inbox.stack data-live data-gone="No longer waiting for you" {
            @for card in &cards { (card) }
            @if found.total == 0 { (ui::empty("No requests are waiting for you", "New requests appear here by themselves.")) }
        }
        div #more.stack data-live { (ui::offset_pager(cx, "page", shown, found.total)) (reviews) }
    };
    let page = Page::new("Approvals", body)
        .lead("Requests and access reviews that wait for your decision, oldest request first.");
    let actions = html! {
        @if cx.may("read") {
            a.button href=(cx.url(reviews::LIST, &[])) { "All access reviews" }
            a.button href=(cx.url(CSV, &[])) download { "All requests as CSV" }
        }
    };
    Ok(page.actions(actions).into())
}

/// Downloads the tenant's requests, in every state.
async fn csv(cx: &Context) -> Outcome {
    let service = cx.service.clone();
    let tenant = cx.tenant.clone();
    let caller = cx.request_within((), DEADLINE);
    let pages = stream::try_unfold(Some(String::new()), move |next: Option<String>| {
        let service = service.clone();
        let request = next.map(|page_token| Request {
            headers: caller.headers.clone(),
            connection: caller.connection.clone(),
            message: v1::ListAccessRequestsRequest { tenant: tenant.clone(), page_token, ..Default::default() },
        });
        async move {
            let Some(request) = request else { return Ok::<_, Error>(None) };
            let found = Box::pin(service.list_approval_statuses(request)).await?;
            let rows: Rows = found.statuses.iter().map(|status| request_cells(status).into()).collect();
            Ok(Some((unguarded(rows), Some(found.next_page_token).filter(|token| !token.is_empty()))))
        }
    });
    download::csv("access-requests.csv", &REQUEST_HEADER, pages.boxed()).await
}

async fn details(cx: &Context) -> Outcome {
    let tenant = cx.tenant.clone();
    let id = cx.required("id")?.to_owned();
    let message = v1::GetAccessRequestRequest { tenant: tenant.clone(), id, consistency: None };
    let status = cx.service.approval_status_for_caller(cx.request(message)).await?;
    let request = &status.request;
    let mut grant = None;
    if request.state() == State::Approved && (cx.may("read") || request.beneficiary == cx.subject) {
        let id = if request.renews.is_empty() { &request.id } else { &request.renews };
        let message = v1::GetGrantRequest { tenant, id: id.clone(), consistency: None };
        grant = cx.service.get_grant(cx.request(message)).await?.grant;
    }
    let is_own = card::is_own(cx, request);
    let has_reviewed = request.reviews.iter().any(|review| card::is_user(cx, review.by.as_ref()));
    let is_open = request.state() == State::Pending || request.r#use() == v1::access_request::Use::ToReview;
    let fields = html! { (ui::hidden("id", &request.id)) (ui::field("Reason", "reason", "")) };
    let may_cancel = request.state() == State::Pending && !is_own && cx.may("revoke");
    let controls = html! {
        @if status.awaits_caller { (card::decision(cx, request)) }
        @if request.state() == State::Pending && is_own { div.row { (card::withdraw(cx, request)) } }
        @if is_open && has_reviewed || may_cancel {
            div.row {
                @if has_reviewed { (ui::confirm(cx, RETRACT, "Retract my review", "Take your review back?", &fields, Tone::Info)) }
                @if may_cancel { (ui::confirm(cx, CANCEL, "Cancel request", "Close this request without a decision?", &fields, Tone::Bad)) }
            }
        }
    };
    let shown = card::render(cx, &status, &controls).await?;
    let mut granted = maud::Html::default();
    if let Some(grant) = &grant {
        let state = my_access::status(cx, grant).await?;
        let end = match &grant.ended_at {
            Some(at) => ("Ended", ui::time(Some(at))),
            None => ("Expires", ui::countdown(grant.end.as_ref())),
        };
        let id = ui::ids(std::slice::from_ref(&grant.id));
        let facts =
            ui::facts(&[("State", state), end, ("Revoked by", ui::actor(grant.revoked_by.as_ref())), ("Grant", id)]);
        let may_end = is_own || has_reviewed || cx.may("revoke");
        granted = ui::card("Access", &html! { (facts) @if may_end { (my_access::controls(cx, grant)) } });
    }
    let has_grant = request.state() == State::Approved || !request.renews.is_empty();
    let may_see_use = cx.may("audit") || cx.may("review") && (has_reviewed || status.awaits_caller);
    let mut used = maud::Html::default();
    // A refresh replaces only the live regions, so it need not ask every node again.
    if has_grant && may_see_use && !cx.visit.head.headers.contains_key(REFRESH_HEADER) {
        used = Box::pin(usage::of_request(cx, &request.id)).await;
    }
    let body = html! { div #request data-live { (shown) } div #granted data-live { (granted) } (used) };
    let (label, parent) = if is_own { ("My access", HOME) } else { ("Approvals", INBOX) };
    Ok(Page::new("Access request", body).back(label, cx.url(parent, &[])).into())
}

async fn decide(cx: &Context) -> Outcome {
    let (verdict, duration) = match cx.param("verdict") {
        "approve" => (v1::Verdict::Approve, cx.duration("duration")?),
        "deny" if !cx.param("duration").is_empty() => {
            return Err(error::invalid(
                "duration",
                "a denial takes no duration: clear it, or approve the shorter time",
            ));
        }
        "deny" => (v1::Verdict::Deny, None),
        other => {
            return Err(error::invalid("verdict", &format!("`{other:.40}` is not a verdict: use `approve` or `deny`")));
        }
    };
    let tenant = cx.tenant.clone();
    let id = cx.required("id")?.to_owned();
    let message =
        v1::ReviewAccessRequestRequest { tenant, id, verdict: verdict.into(), duration, options: Some(cx.options()) };
    let decided = cx.service.review_shown_request(cx.request(message), cx.param(card::SHOWN)).await?;
    let request = decided.request.unwrap_or_default();
    let v1::AccessRequest { beneficiary, role, scope, .. } = &request;
    let text = match request.state() {
        _ if request.r#use() == v1::access_request::Use::Wrong => {
            "The emergency access was found not justified, and has ended".to_owned()
        }
        _ if request.r#use() != v1::access_request::Use::Unspecified => {
            "Your review of the emergency access was recorded".to_owned()
        }
        State::Approved => {
            let period = my_access::period(cx, &request).await;
            format!(
                "Approved `{role}` on `{scope}` for {}{}",
                ui::duration(request.duration.as_ref()),
                period.map_or_else(
                    || format!(", for `{beneficiary}`"),
                    |period| format!(": `{beneficiary}` holds it {period}")
                )
            )
        }
        State::Pending => "Your review was recorded. The request needs further reviews".to_owned(),
        _ => format!("The request of `{beneficiary}` was denied"),
    };
    let tone = if decided.warnings.is_empty() { Tone::Good } else { Tone::Warn };
    Ok(Reply::Redirect(
        cx.url(INBOX, &[]),
        tone,
        decided.warnings.iter().fold(text, |text, warning| text + "; " + &wording::reworded(warning)),
    ))
}

async fn retract(cx: &Context) -> Outcome {
    let id = cx.required("id")?;
    let message = v1::RetractReviewRequest { tenant: cx.tenant.clone(), id: id.into(), options: Some(cx.options()) };
    cx.service.retract_review(cx.request(message)).await?;
    Ok(Reply::done(card::url(cx, id), "Your review was retracted."))
}

async fn cancel(cx: &Context) -> Outcome {
    let id = cx.required("id")?;
    let message =
        v1::CancelAccessRequestRequest { tenant: cx.tenant.clone(), id: id.into(), options: Some(cx.options()) };
    cx.service.cancel_access_request(cx.request(message)).await?;
    Ok(Reply::done(card::url(cx, id), "The request was cancelled."))
}

async fn withdraw(cx: &Context) -> Outcome {
    let id = cx.required("id")?;
    let message =
        v1::WithdrawAccessRequestRequest { tenant: cx.tenant.clone(), id: id.into(), options: Some(cx.options()) };
    cx.service.withdraw_access_request(cx.request(message)).await?;
    Ok(Reply::done(cx.url(HOME, &[]), "Your request was withdrawn."))
}
