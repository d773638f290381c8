//! Offboards a subject after a dry run, and lists and lifts deactivations.

use maud::{Html, html};
use portcullis_service::{Code, Error, reason};
use portcullis_wire::v1::{self, OffboardedKind};
use tokio::time::Instant;

use super::{about, confirmation, counted, coverage, listing, name_link, reason_field, record_link, took, written};
use crate::pages::parameters::offset;
use crate::ui::{self, Tone};
use crate::{Context, Outcome, Page, Reply};

pub(super) async fn list(cx: &Context) -> Outcome {
    let message = v1::ListDeactivationsRequest {
        tenant: cx.tenant.clone(),
        page_size: ui::PAGE_SIZE,
        page_token: cx.param("page").to_owned(),
        consistency: None,
    };
    let found = cx.service.list_deactivations(cx.request(message)).await?;
    let rows = html! {
        @for one in &found.deactivations {
            tr {
                td { (name_link(cx, &one.subject)) }
                td { (one.reason) }
                td { (ui::actor(one.deactivated_by.as_ref())) }
                td { (ui::time(one.deactivated_at.as_ref())) }
                td { (lift(cx, &one.subject)) }
            }
        }
    };
    let body = html! {
        @if found.deactivations.is_empty() { (ui::empty("No deactivated subjects", "To offboard a subject, search for it above.")) }
        @else { (ui::card("", &ui::table("Deactivated subjects", &["Subject", "Reason", "Deactivated by", "Since", ""], &rows))) }
        (ui::pager(cx, "page", &found.next_page_token))
    };
    Ok(listing(cx, &body).into())
}

pub(super) async fn deactivation(cx: &Context, subject: &str) -> Result<Option<v1::Deactivation>, Error> {
    let message =
        v1::GetDeactivationRequest { tenant: cx.tenant.clone(), subject: subject.to_owned(), consistency: None };
    match Box::pin(cx.service.get_deactivation(cx.request(message))).await {
        Err(error) if error.details().code == Code::NotFound => Ok(None),
        found => Ok(found?.deactivation),
    }
}

pub(super) fn notice(cx: &Context, one: &v1::Deactivation) -> Html {
    let text = html! {
        div.spread {
            div {
                strong { "Deactivated" } " by " (ui::actor(one.deactivated_by.as_ref())) ", " (ui::time(one.deactivated_at.as_ref())) ". "
                @if !one.reason.is_empty() { "Reason: " (one.reason) }
            }
            (lift(cx, &one.subject))
        }
    };
    ui::notice(Tone::Warn, &text)
}

fn lift(cx: &Context, subject: &str) -> Html {
    let question =
        format!("Reactivate {subject}? Its remaining grants and relationships apply again, as do wildcards.");
    let fields = html! { (ui::hidden("subject", subject)) (reason_field()) };
    html! { @if cx.may("grant") { (ui::confirm(cx, "/ui/access/reactivate", "Reactivate", &question, &fields, Tone::Warn)) } }
}

pub(super) async fn reactivate(cx: &Context) -> Outcome {
    let subject = cx.required("subject")?;
    let message = v1::ReactivateSubjectRequest {
        tenant: cx.tenant.clone(),
        subject: subject.to_owned(),
        options: Some(cx.options()),
    };
    let done = cx.service.reactivate_subject(cx.request(message)).await?;
    Ok(written(about(cx, subject), &format!("Reactivated {subject}."), done.position.as_ref()))
}

async fn call(cx: &Context, options: Option<v1::WriteOptions>) -> Result<v1::OffboardSubjectResponse, Error> {
    let message = v1::OffboardSubjectRequest {
        tenant: cx.tenant.clone(),
        subject: cx.required("subject")?.to_owned(),
        dry_run: options.is_none(),
        keep_links: false,
        keep_credentials: !cx.param("keep").is_empty(),
        options,
    };
    Box::pin(cx.service.offboard_subject(cx.request(message))).await
}

pub(super) async fn preview(cx: &Context) -> Outcome {
    let plan = call(cx, None).await?;
    let subject = cx.param("subject");
    let skip = offset(cx)?;
    let end = skip.saturating_add(ui::PAGE_SIZE as usize);
    let next = if end < plan.items.len() { end.to_string() } else { String::new() };
    let rows = html! {
        @for item in plan.items.iter().skip(skip).take(end - skip) {
            tr {
                td { (effect(item)) }
                td {
                    @if item.kind() == OffboardedKind::Grant && item.tenant == cx.tenant { (record_link(cx, "grant", &item.id)) }
                    @else { (ui::id(&item.id)) }
                }
            }
        }
    };
    let items = html! {
        p { (ui::id(subject)) " will be deactivated, and " (counted(plan.items.len(), "item")) @if plan.more { " or more" } " will end." }
        @if ends_nothing(&plan) {
            (ui::notice(Tone::Warn, &html! { "Offboarding finds nothing to end. Check the spelling." }))
            (coverage::near_misses(cx, subject, true).await)
        }
        @if !plan.items.is_empty() { (ui::table("Items that end", &["Effect", "Item"], &rows)) }
        (ui::pager(cx, "skip", &next))
    };
    let fields = html! {
        (ui::hidden("subject", subject))
        @if plan.credentials_ended {
            label.check { input type="checkbox" name="keep"; "Keep its API keys, tokens and certificates, because it stays in other tenants" }
        } @else {
            (ui::hidden("keep", "on"))
            p.muted {
                "Its API keys and tokens stay valid."
                @if cx.param("keep").is_empty() { " Only an administrator of the cluster can end them." }
            }
        }
    };
    let back = about(cx, subject);
    let body = html! {
        div.stack { (ui::card("Preview", &items)) (confirmation(cx, "/ui/access/offboard", &fields, "Offboard", &back)) }
    };
    let page = Page::new(format!("Offboard {subject}"), body);
    Ok(page.lead("Reactivating the subject later does not restore what ends here.").back("Back", back).into())
}

pub(super) async fn offboard(cx: &Context) -> Outcome {
    let began = Instant::now();
    let done = call(cx, Some(cx.options())).await.map_err(may_be_partial)?;
    let subject = cx.param("subject");
    let ended = counted(done.items.len(), "item");
    if done.more {
        let message =
            format!("{subject} is denied all access, and {ended} ended. More remain: confirm again to continue.");
        return Ok(Reply::Redirect(
            cx.url("/ui/access/offboard", &[("subject", subject), ("keep", cx.param("keep"))]),
            Tone::Warn,
            message,
        ));
    }
    let message = format!("Offboarded {subject} in {}, and ended {ended}.", took(began));
    let reply = written(about(cx, subject), &message, done.position.as_ref());
    Ok(if ends_nothing(&done) { coverage::add_to(reply, coverage::read(cx, subject, true).await) } else { reply })
}

fn ends_nothing(offboarding: &v1::OffboardSubjectResponse) -> bool {
    offboarding.items.iter().all(|item| item.kind() == OffboardedKind::Tokens)
}

/// Offboarding takes several commits, so an outage does not mean that nothing has changed.
fn may_be_partial(error: Error) -> Error {
    if !matches!(error.details().code, Code::Unavailable | Code::DeadlineExceeded) {
        return error;
    }
    reason::OUTCOME_UNKNOWN.error(format!("the offboarding may be incomplete, and is safe to repeat: {error}"))
}

fn effect(item: &v1::OffboardedItem) -> &'static str {
    match item.kind() {
        OffboardedKind::Grant if item.tenant == "system" => "Right is revoked",
        OffboardedKind::Grant => "Grant is revoked",
        OffboardedKind::Relationship => "Relationship is deleted",
        OffboardedKind::Kept => "Relationship is kept for its ban or lock, and gives no access",
        OffboardedKind::Request => "Request is cancelled",
        OffboardedKind::Approval => "Approval is removed",
        OffboardedKind::ApiKey => "API key is revoked",
        OffboardedKind::Tokens => "Tokens and certificates are invalidated",
        OffboardedKind::Unspecified => "Ends",
    }
}
