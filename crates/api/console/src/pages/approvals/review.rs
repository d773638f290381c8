//! One access review: its grants, the decisions on them, and its export.

mod filter;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use maud::{Html, html};
use portcullis_model::limit;
use portcullis_service::spreadsheet::{REVIEW_HEADER, is_revoked_undecided, review_cells};
use portcullis_service::{Code, Error, ReviewSheet};
use portcullis_wire::v1::{self, Fate};
use ring::digest::{self, SHA256};

use self::filter::{Entry, FIELDS};
use super::{INBOX, reviews};
use crate::pages::access::counted;
use crate::pages::download;
use crate::pages::parameters::{choice, page};
use crate::ui::{self, Tone};
use crate::{Context, Outcome, Page, Reply, wording};

pub(super) const PATH: &str = "/ui/approvals/review";
pub(super) const CSV: &str = "/ui/approvals/review.csv";
const PAGE_SIZE: u32 = 100;
/// The number of grants that a confirmation lists.
const CONFIRMED_SHOWN: usize = 250;
/// The form field that stands for the grants which matched when the page was shown.
const MATCHING: &str = "matching";
const DECISIONS: [(&str, &str); 4] = [("keep", ""), ("revoke", ""), ("keep-all", ""), ("revoke-all", "")];
const HEADINGS: [&str; 5] = ["Subject", "Role", "On", "Granted", "Decision"];

pub(super) async fn show(cx: &Context) -> Outcome {
    let ReviewSheet { review, rows, awaits_caller } = read(cx).await?;
    let matching = filter::matching(cx, &rows)?;
    let shown = page(cx, "page", PAGE_SIZE)?;
    let open: Vec<&str> =
        matching.iter().filter(|entry| entry.is_open()).map(|entry| entry.grant.id.as_str()).collect();
    // Kept grants have their own view, because they can be revoked but not kept again.
    let is_of_kept = cx.param("show") == "kept";
    let is_selectable =
        |entry: &Entry<'_>| if is_of_kept { entry.is_live() && !entry.row.is_own } else { entry.is_open() };
    let may_decide = awaits_caller && cx.may("review") && matching.iter().any(is_selectable);
    let own = rows.iter().filter(|row| row.is_own && row.is_undecided).count();
    let undecided = rows.iter().filter(|row| is_revoked_undecided(&review, &row.item)).count();
    let revoked = html! {
        (review.revoked) " of " (review.grants)
        @if undecided > 0 { " by reviewers, and " (undecided) " undecided at completion" }
    };
    let summary = ui::facts(&[
        ("State", reviews::state(&review)),
        ("Due", ui::time(review.due.as_ref())),
        ("Kept", html! { (review.certified) " of " (review.grants) }),
        ("Revoked", revoked),
        ("Undecided when due", html! { @if review.unanswered() == Fate::Revoke { "Revoked" } @else { "Kept" } }),
        ("Reviewers", ui::ids(&review.reviewers)),
    ]);
    let may_see_use = cx.may("audit") || awaits_caller && cx.may("review");
    let use_url = |entry: &Entry<'_>| may_see_use.then(|| super::usage::url(cx, &entry.grant.id, &review.id));
    let table = html! { @for entry in matching.iter().skip(shown.start).take(shown.len()) { (row(entry, may_decide && is_selectable(entry), use_url(entry))) } };
    let list = html! {
        (kept_fields(cx))
        (ui::hidden(MATCHING, &digest(&open)))
        @if may_decide { label.check { input type="checkbox" data-select-all; "Select all on this page" } }
        @if matching.is_empty() { (ui::empty("No grants match", "Remove a filter.")) }
        @else { (ui::table("Grants under review", &HEADINGS, &table)) }
        (ui::offset_pager(cx, "page", shown, matching.len()))
        @if may_decide {
            (ui::field("Comment", "reason", "").rows(1).placeholder("Optional"))
            div.row.decide {
                @if !is_of_kept { button.primary name="decision" value="keep" { "Keep selected" } }
                button.destructive name="decision" value="revoke" { "Revoke selected" }
            }
            @if !is_of_kept {
                div.row.decide {
                    button name="decision" value="keep-all" { "Keep all " (open.len()) " that match" }
                    button.destructive name="decision" value="revoke-all" { "Revoke all " (open.len()) " that match" }
                }
            }
        }
    };
    let grants = html! {
        (ui::search(cx, &format!("{PATH}#grants"), &filter::fields(cx, &rows)))
        p.muted {
            "Matching: " (matching.len()) " of " (counted(rows.len(), "grant")) ". "
            @if awaits_caller && own > 0 { "Another reviewer must decide " (counted(own, "grant")) " that you hold, directly or through a group." }
        }
        (ui::form(cx, PATH, &list))
    };
    let body = html! {
        (ui::card("", &html! { @if !review.reason.is_empty() { p.quote { (review.reason) } } (summary) }))
        div #grants { (ui::card("Grants", &grants)) }
    };
    let export =
        html! { a.button href=(cx.url(CSV, &FIELDS.map(|name| (name, cx.param(name))))) download { "Download CSV" } };
    Ok(Page::new(format!("Access review {}", review.id), body)
        .back("Approvals", cx.url(INBOX, &[]))
        .actions(export)
        .into())
}

pub(super) async fn decide(cx: &Context) -> Outcome {
    let decision = choice(cx, "decision", &DECISIONS)?;
    let fate = if decision.starts_with("keep") { Fate::Keep } else { Fate::Revoke };
    let is_all = decision.ends_with("-all");
    let grants = if is_all { all_matching(cx).await? } else { cx.params("grant") };
    // A form that is sent again finds its grants decided.
    if grants.is_empty() && is_all {
        let text = "All of these grants have been decided already, or have ended. Nothing more was decided.";
        return Ok(Reply::Redirect(url(cx), Tone::Info, text.to_owned()));
    }
    if grants.is_empty() {
        return Err(Error::without_reason(Code::InvalidArgument, "select at least one grant"));
    }
    if fate == Fate::Revoke && cx.param("confirmed").is_empty() {
        return Box::pin(confirmation(cx, &grants, is_all)).await;
    }
    let verb = if fate == Fate::Keep { "Kept" } else { "Revoked" };
    let mut position = None;
    for (index, batch) in grants.chunks(limit::UPDATES_MAX).enumerate() {
        let mut options = cx.options();
        if index > 0 && !options.idempotency_key.is_empty() {
            options.idempotency_key = format!("{}-{index}", options.idempotency_key);
        }
        let message = v1::DecideAccessReviewRequest {
            tenant: cx.tenant.clone(),
            id: cx.required("id")?.to_owned(),
            grants: batch.to_vec(),
            decision: fate.into(),
            options: Some(options),
        };
        match cx.service.decide_access_review(cx.request(message)).await {
            Ok(decided) => position = decided.position,
            Err(error) if index == 0 => return Err(error),
            Err(error) => {
                let done = index * limit::UPDATES_MAX;
                let problem = wording::message(&error);
                let text = format!("{verb} {done} of {} grants, and then stopped: {problem}", grants.len());
                return Ok(Reply::Redirect(url(cx), Tone::Warn, text));
            }
        }
    }
    let in_force = if fate == Fate::Revoke { format!(" {}", ui::in_force(position.as_ref())) } else { String::new() };
    Ok(Reply::done(url(cx), format!("{verb} {}.{in_force}", counted(grants.len(), "grant"))))
}

/// Returns the grants that match and can be decided, provided that they are those that the reviewer was told of.
async fn all_matching(cx: &Context) -> Result<Vec<String>, Error> {
    let sheet = read(cx).await?;
    let matching = filter::matching(cx, &sheet.rows)?;
    let open: Vec<&str> =
        matching.iter().filter(|entry| entry.is_open()).map(|entry| entry.grant.id.as_str()).collect();
    if !open.is_empty() && digest(&open) != cx.param(MATCHING) {
        let problem = "some of these grants have been decided or have ended since this page was loaded, so nothing more was decided: reload it";
        return Err(Error::without_reason(Code::FailedPrecondition, problem));
    }
    Ok(open.into_iter().map(str::to_owned).collect())
}

async fn confirmation(cx: &Context, grants: &[String], is_all: bool) -> Outcome {
    let sheet = read(cx).await?;
    let chosen: std::collections::BTreeSet<&String> = grants.iter().collect();
    let mut entries: Vec<_> = filter::entries(&sheet.rows).filter(|entry| chosen.contains(&entry.grant.id)).collect();
    entries.sort_by_key(|entry| (&entry.grant.subject, &entry.grant.role, &entry.grant.scope));
    let rows = html! { @for entry in entries.iter().take(CONFIRMED_SHOWN) { (row(entry, false, None)) } };
    let title = format!("Revoke {}", counted(chosen.len(), "grant"));
    let fields = html! {
        (kept_fields(cx))
        @for name in ["decision", MATCHING] { (ui::hidden(name, cx.param(name))) }
        @if !is_all { @for grant in grants { (ui::hidden("grant", grant)) } }
        (ui::hidden("confirmed", "yes"))
        (ui::field("Comment", "reason", cx.param("reason")).rows(1).placeholder("Optional"))
        div.row { (ui::submit(&title, Tone::Bad)) a.button href=(url(cx)) { "Cancel" } }
    };
    let list = html! {
        (ui::table("Grants to revoke", &HEADINGS, &rows))
        @if chosen.len() > CONFIRMED_SHOWN { p.muted { "And " (chosen.len() - CONFIRMED_SHOWN) " more." } }
    };
    let body = html! { (ui::card("Confirm", &ui::form(cx, PATH, &fields))) (ui::card("Grants to revoke", &list)) };
    let page =
        Page::new(title, body).lead("A revocation cannot be undone. Once it is confirmed, no node allows the access.");
    Ok(page.back("Back", url(cx)).into())
}

pub(super) async fn csv(cx: &Context) -> Outcome {
    let sheet = read(cx).await?;
    let cells = |entry: Entry<'_>| Vec::from(review_cells(&sheet.review, &entry.row.item));
    let rows = filter::matching(cx, &sheet.rows)?.into_iter().map(cells).collect();
    download::csv_of("access-review.csv", &REVIEW_HEADER, rows).await
}

async fn read(cx: &Context) -> Result<ReviewSheet, Error> {
    let message =
        v1::GetAccessReviewRequest { tenant: cx.tenant.clone(), id: cx.required("id")?.into(), ..Default::default() };
    Box::pin(cx.service.get_review_sheet(cx.request(message))).await
}

/// Returns the URL of the review, with its filters and its page.
fn url(cx: &Context) -> String {
    let fields: Vec<_> = FIELDS.into_iter().chain(["page"]).map(|name| (name, cx.param(name))).collect();
    cx.url(PATH, &fields)
}

fn kept_fields(cx: &Context) -> Html {
    html! { @for name in FIELDS.into_iter().chain(["page"]) { (ui::hidden(name, cx.param(name))) } }
}

fn digest(ids: &[&str]) -> String {
    URL_SAFE_NO_PAD.encode(digest::digest(&SHA256, ids.join(" ").as_bytes()))
}

fn row(entry: &Entry<'_>, is_selectable: bool, use_url: Option<String>) -> Html {
    let Entry { row, grant } = entry;
    let item = &row.item;
    html! {
        tr {
            td {
                @if is_selectable {
                    label.check { input type="checkbox" name="grant" value=(grant.id); (ui::id(&grant.subject)) }
                } @else { (ui::id(&grant.subject)) }
            }
            td { strong { (grant.role) } @if !grant.reason.is_empty() { div.small.muted { bdi { (grant.reason) } } } }
            td { (ui::id(&grant.scope)) }
            td {
                (ui::time(grant.granted_at.as_ref()))
                @if let Some(url) = use_url { div.small { a href=(url) aria-label={ "Recorded use of grant " (grant.id) } { "Recorded use" } } }
            }
            td {
                @match item.decision() {
                    Fate::Keep => { (ui::badge(Tone::Good, "Kept")) }
                    Fate::Revoke => { (ui::badge(Tone::Bad, "Revoked")) }
                    Fate::Unspecified if row.is_undecided => {
                        span.muted { "Undecided" }
                        @if row.is_own { " " (ui::badge(Tone::Info, "Your own access")) }
                    }
                    Fate::Unspecified => { (ui::grant_state(grant)) }
                }
                @if item.decided_by.is_some() { " " (ui::actor(item.decided_by.as_ref())) }
                @if !item.reason.is_empty() { div.small.muted { bdi { (item.reason) } } }
            }
        }
    }
}
