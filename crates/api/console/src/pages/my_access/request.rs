//! Requests a role under an entitlement.

use maud::{Html, html};
use portcullis_service::{Code, Error};
use portcullis_wire::v1;

use super::card;
use crate::ui::{self, Tone};
use crate::{Context, HOME, Outcome, Page, Reply};

pub(super) const PATH: &str = "/ui/request";

pub(super) async fn show(cx: &Context) -> Outcome {
    let entitlement = find(cx, cx.required("entitlement")?).await?;
    let v1::Entitlement { id, role, scope, emergency, justification, .. } = &entitlement;
    let [min, default, max] = [entitlement.min_duration, entitlement.default_duration, entitlement.max_duration]
        .map(|limit| ui::duration(limit.as_ref()));
    let pattern = justification.strip_prefix("ticket:");
    let ticket_hint = pattern.map_or_else(|| "Optional.".to_owned(), |pattern| format!("It must match {pattern}"));
    let fields = html! {
        (ui::hidden("entitlement", id))
        (ui::field("Reason", "reason", "").rows(3).placeholder("What do you need it for?").required_if(justification != "none"))
        div.fields {
            (ui::field("Duration", "duration", &default).hint(&format!("From {min} to {max}.")).required())
            (ui::field("Ticket", "ticket", "").hint(&ticket_hint).required_if(pattern.is_some()))
        }
        (ui::field("Scope", "scope", scope).hint("To ask for less, name one object within it.").required())
        @if *emergency { (ui::submit("Break glass", Tone::Bad)) } @else { (ui::submit("Request access", Tone::Info)) }
    };
    let body = html! {
        div.stack.narrow {
            @if *emergency {
                (ui::notice(Tone::Bad, &html! { strong { "For emergencies only." } " You get the role at once, and your use of it is reviewed afterwards." }))
            }
            (ui::card("", &ui::form(cx, PATH, &fields)))
            (ui::card("Terms", &terms(&entitlement)))
        }
    };
    let title = if *emergency { format!("Break glass: {id}") } else { format!("Request {id}") };
    Ok(Page::new(title, body).lead(format!("The role {role} on {scope}.")).back("My access", cx.url(HOME, &[])).into())
}

pub(super) async fn create(cx: &Context) -> Outcome {
    use v1::access_request::State;
    let message = v1::CreateAccessRequestRequest {
        tenant: cx.tenant.clone(),
        entitlement: cx.required("entitlement")?.into(),
        scope: cx.param("scope").into(),
        duration: cx.duration("duration")?,
        ticket: cx.param("ticket").into(),
        options: Some(cx.options()),
        ..Default::default()
    };
    let request = cx.service.create_access_request(cx.request(message)).await?.request.unwrap_or_default();
    let details = card::url(cx, &request.id);
    Ok(match request.state() {
        State::Approved => {
            let period = super::period(cx, &request).await.map_or_default(|period| format!(" {period}"));
            Reply::done(cx.url(HOME, &[]), format!("You now hold `{}` on `{}`{period}.", request.role, request.scope))
        }
        State::Pending => {
            Reply::done(details, "Your request was sent. This page shows the decision as soon as it is made.")
        }
        _ => Reply::Redirect(details, Tone::Bad, "A rule of the entitlement denied your request.".to_owned()),
    })
}

/// Returns a page of the entitlements that the user may request.
pub(super) async fn eligible(
    cx: &Context,
    page_size: u32,
    page_token: &str,
) -> Result<v1::ListEntitlementsResponse, Error> {
    let tenant = cx.tenant.clone();
    let who = cx.subject.clone();
    let page_token = page_token.to_owned();
    let message = v1::ListEntitlementsRequest { tenant, who, page_size, page_token, consistency: None };
    cx.service.list_entitlements(cx.request(message)).await
}

/// Searches the user's own list, because `GetEntitlement` requires `read`.
async fn find(cx: &Context, id: &str) -> Result<v1::Entitlement, Error> {
    let mut page_token = String::new();
    loop {
        let page = eligible(cx, 0, &page_token).await?;
        if let Some(found) = page.entitlements.into_iter().find(|entitlement| entitlement.id == id) {
            return Ok(found);
        }
        if page.next_page_token.is_empty() {
            let message = format!("the entitlement `{id:.200}` does not exist, or you are not eligible for it");
            return Err(Error::without_reason(Code::NotFound, message));
        }
        page_token = page.next_page_token;
    }
}

fn terms(entitlement: &v1::Entitlement) -> Html {
    let approval = html! {
        ul.plain {
            @for (index, step) in entitlement.steps.iter().enumerate() {
                li {
                    @if index > 0 { "Then " }
                    @for (index, rule) in step.alternatives.iter().enumerate() {
                        @if index > 0 { " or " }
                        (rule.approvals) " of " (ui::ids(&rule.reviewers))
                    }
                }
            }
            @if entitlement.steps.is_empty() { li { "None" } }
        }
    };
    let length = |duration: Option<&portcullis_wire::Duration>| html! { (ui::duration(duration)) };
    ui::facts(&[
        (if entitlement.emergency { "Review afterwards" } else { "Approval" }, approval),
        ("Approved at once if", ui::id(&entitlement.approve_if)),
        ("Longest with renewals", length(entitlement.max_total.as_ref())),
        ("Wait between grants", length(entitlement.cool_down.as_ref())),
        ("Keep-alive needed every", length(entitlement.keep_alive.as_ref())),
        ("Schedule", ui::id(&entitlement.schedule)),
    ])
}
