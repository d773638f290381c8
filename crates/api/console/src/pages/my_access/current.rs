//! The grants that the user holds.

use maud::{Html, html};
use portcullis_service::Error;
use portcullis_wire::v1;

use super::card;
use crate::pages::access;
use crate::pages::parameters::page;
use crate::ui::{self, Tone};
use crate::{Context, HOME, Outcome, Reply};

pub(super) const RENEW: &str = "/ui/grants/renew";
pub(super) const RELINQUISH: &str = "/ui/grants/relinquish";
/// How much sooner than asked a renewal may end because of the clock's error and the time that the write takes, in seconds.
const SLACK_S: i64 = 30;
/// The form field that holds the end which the page showed.
const SHOWN_END: &str = "ends";

pub(super) async fn direct(cx: &Context) -> Result<Html, Error> {
    let found = grants(cx).await?;
    let mut rows = Vec::new();
    for grant in &found.grants {
        let status = status(cx, grant).await?;
        rows.push(html! {
            tr {
                td {
                    @if grant.entitlement.is_empty() { strong { (grant.role) } }
                    @else { a href=(card::url(cx, &grant.id)) { strong { (grant.role) } } }
                }
                td { (ui::id(&grant.scope)) }
                td { (status) }
                td { (end(grant)) }
                td { (controls(cx, grant)) }
            }
        });
    }
    let body = html! {
        @if rows.is_empty() && cx.param("grants").is_empty() {
            (ui::empty("You hold no grants of your own", "Access that you request appears here as soon as it is approved."))
        } @else {
            (ui::table("My grants", &["Role", "On", "State", "Expires", ""], &html! { @for row in &rows { (row) } }))
        }
        (ui::pager(cx, "grants", &found.next_page_token))
    };
    Ok(ui::card("Current access", &body))
}

/// Returns the grants of the user's groups. Only a user with `read` may see those.
pub(super) async fn through_groups(cx: &Context) -> Result<Html, Error> {
    let (true, Ok(user)) = (cx.may("read"), cx.subject.parse()) else {
        return Ok(html! { p.muted { "Access through groups is not listed, because you may not read this tenant." } });
    };
    let shown = page(cx, "groups", ui::PAGE_SIZE)?;
    let groups = access::groups(cx, &user).await?;
    let rows = html! {
        @for grant in groups.grants.iter().skip(shown.start).take(shown.len()) {
            tr {
                td { strong { (grant.role) } }
                td { (ui::id(&grant.scope)) }
                td { (ui::id(&grant.subject)) }
                td { (ui::grant_state(grant)) }
                td { (end(grant)) }
            }
        }
    };
    let body = html! {
        (ui::table("Grants of my groups", &["Role", "On", "Group", "State", "Expires"], &rows))
        (ui::offset_pager(cx, "groups", shown, groups.grants.len()))
        p.muted {
            @if groups.has_more_grants { "There are more. " }
            a href=(cx.url("/ui/access", &[("q", &cx.subject)])) { "All your access, with its source" }
        }
    };
    Ok(html! { @if !groups.grants.is_empty() { (ui::card("Granted to your groups", &body)) } })
}

/// Returns a grant's state, here and in the systems that it is mirrored to.
pub(crate) async fn status(cx: &Context, grant: &v1::Grant) -> Result<Html, Error> {
    use v1::grant_target::State;
    let message =
        v1::ListTargetGrantsRequest { tenant: cx.tenant.clone(), grant_id: grant.id.clone(), ..Default::default() };
    // One page holds all targets of a tenant.
    let found = cx.service.list_target_grants(cx.request(message)).await?.grants;
    let targets: Vec<_> = found.into_iter().filter_map(|one| one.status).collect();
    Ok(html! {
        div.row {
            (ui::grant_state(grant))
            @for target in &targets {
                @let (tone, text) = match target.state() {
                    State::Usable => (Tone::Good, "usable"),
                    State::NotYetUsable => (Tone::Warn, "not yet usable"),
                    State::NotYetRemoved => (Tone::Warn, "not yet removed"),
                    State::Removed => (Tone::Neutral, "removed"),
                    State::Failed => (Tone::Bad, "failed"),
                    State::Unspecified => (Tone::Neutral, "unknown"),
                };
                (ui::badge(tone, &format!("{}: {text}", target.target)))
                @if !target.error.is_empty() { span.small.muted { (target.error) } }
            }
        }
    })
}

/// Returns the buttons for a live grant.
pub(crate) fn controls(cx: &Context, grant: &v1::Grant) -> Html {
    let about = format!("{} on {}", grant.role, grant.scope);
    let id = ui::hidden("id", &grant.id);
    let seconds = |time: Option<&portcullis_wire::Timestamp>| time.map(|time| time.seconds);
    let is_own = grant.subject == cx.subject;
    let is_renewable = is_own && seconds(grant.renewable_until.as_ref()) > seconds(ui::grant_end(grant).as_ref());
    let renewal = html! {
        (id)
        (ui::hidden(SHOWN_END, &ui::time_text(ui::grant_end(grant).as_ref())))
        (ui::field("Duration from now", "duration", "").placeholder("The longest allowed").hint("It is not added to the time that is left."))
        (ui::field("Reason", "reason", ""))
        p.muted { "It now ends at " (ui::time(ui::grant_end(grant).as_ref())) ", and can last until " (ui::time(grant.renewable_until.as_ref())) " at the latest." }
    };
    let ending =
        html! { (id) p.muted { "The access ends at once, on every node." } (ui::field("Reason", "reason", "")) };
    html! {
        @if !grant.entitlement.is_empty() && grant.ended_at.is_none() {
            div.row {
                @if is_renewable { (ui::confirm(cx, RENEW, "Renew", &format!("Renew {about}?"), &renewal, Tone::Info)) }
                @let label = if is_own { "Relinquish" } else { "End access" };
                (ui::confirm(cx, RELINQUISH, label, &format!("End {about}?"), &ending, Tone::Bad))
            }
        }
    }
}

pub(super) async fn renew(cx: &Context) -> Outcome {
    let tenant = cx.tenant.clone();
    let id = cx.required("id")?.to_owned();
    let duration = cx.duration("duration")?;
    let before = grant(cx, &id).await.and_then(|grant| ui::grant_end(&grant));
    let message = v1::RenewGrantRequest { tenant, id, duration, options: Some(cx.options()) };
    let renewed = cx.service.renew_grant(cx.request(message)).await?;
    let after = renewed.grant.as_ref().and_then(ui::grant_end);
    let end = ui::time_text(after.as_ref());
    if let Some(request) = renewed.request {
        let text = format!("The renewal needs another approval. Without it, your access ends at {end}.");
        return Ok(Reply::Redirect(card::url(cx, &request.id), Tone::Info, text));
    }
    let asked_s = duration.map(|duration| (cx.service.wall_time().0 / 1_000).saturating_add(duration.seconds));
    let is_cut = after.zip(asked_s).is_some_and(|(after, asked_s)| after.seconds + SLACK_S < asked_s);
    let was_shown = cx.param(SHOWN_END).is_empty() || cx.param(SHOWN_END) == end;
    let (tone, text) = match before {
        None => (Tone::Info, format!("The access ends at {end}.")),
        // The end has moved since the page was shown, as it has when this form is sent again.
        _ if before == after && !was_shown => (Tone::Info, format!("Your access now ends at {end}.")),
        _ if before == after && is_cut => {
            (Tone::Warn, format!("Your access still ends at {end}, because its entitlement allows no more now."))
        }
        _ if before == after => {
            let why = "A renewal counts from now, and never shortens access: ask for more than the time that is left.";
            (Tone::Warn, format!("Your access still ends at {end}. {why}"))
        }
        Some(_) if is_cut => {
            (Tone::Warn, format!("Your access was renewed, but only until {end}, the latest that is allowed now."))
        }
        Some(_) => (Tone::Good, format!("Your access was renewed. It now ends at {end}.")),
    };
    Ok(Reply::Redirect(cx.url(HOME, &[]), tone, text))
}

/// Returns the words that say when the grant of an approved request applies, such as `until TIME`.
pub(crate) async fn period(cx: &Context, request: &v1::AccessRequest) -> Option<String> {
    let message = v1::GetAccessRequestRequest { tenant: cx.tenant.clone(), id: request.id.clone(), consistency: None };
    // The write that this describes has succeeded, so a failure only shortens its message.
    let grant = Box::pin(cx.service.grant_of_request(cx.request(message))).await.ok()??;
    let end = grant.ended_at.or(ui::grant_end(&grant))?;
    let until = format!("until {}", ui::time_text(Some(&end)));
    let approved_s = (cx.service.wall_time().0 / 1_000).saturating_add(request.duration?.seconds);
    Some(if grant.state() == v1::grant::State::Scheduled {
        format!("from {} {until}", ui::time_text(grant.start.as_ref()))
    } else if grant.id != request.id && end.seconds > approved_s.saturating_add(SLACK_S) {
        format!("{until}, as before, because a renewal counts from now and never shortens access")
    } else {
        until
    })
}

/// Returns when the grant that a pending request would renew ends, if the user may read it.
pub(crate) async fn present_end(cx: &Context, request: &v1::AccessRequest) -> Option<portcullis_wire::Timestamp> {
    let is_renewal = request.state() == v1::access_request::State::Pending && !request.renews.is_empty();
    if !is_renewal || !cx.may("read") && request.beneficiary != cx.subject {
        return None;
    }
    grant(cx, &request.renews).await.filter(|grant| grant.ended_at.is_none()).as_ref().and_then(ui::grant_end)
}

/// Reads a grant for a remark, whose page or write must not fail because of it.
async fn grant(cx: &Context, id: &str) -> Option<v1::Grant> {
    let message = v1::GetGrantRequest { tenant: cx.tenant.clone(), id: id.to_owned(), consistency: None };
    Box::pin(cx.service.get_grant(cx.request(message))).await.ok()?.grant
}

pub(super) async fn relinquish(cx: &Context) -> Outcome {
    let tenant = cx.tenant.clone();
    let id = cx.required("id")?.to_owned();
    let message = v1::RelinquishGrantRequest { tenant, id: id.clone(), options: Some(cx.options()) };
    let ended = cx.service.relinquish_grant(cx.request(message)).await?;
    let is_own = ended.grant.is_none_or(|grant| grant.subject == cx.subject);
    let url = if is_own { cx.url(HOME, &[]) } else { card::url(cx, &id) };
    Ok(Reply::done(url, format!("The access has ended. {}", ui::in_force(ended.position.as_ref()))))
}

async fn grants(cx: &Context) -> Result<v1::ListGrantsResponse, Error> {
    let message = v1::ListGrantsRequest {
        tenant: cx.tenant.clone(),
        filter: Some(v1::GrantFilter { subject: cx.subject.clone(), ..Default::default() }),
        active_only: true,
        page_size: ui::PAGE_SIZE,
        page_token: cx.param("grants").to_owned(),
        ..Default::default()
    };
    cx.service.list_grants(cx.request(message)).await
}

fn end(grant: &v1::Grant) -> Html {
    html! {
        @if grant.end.is_some() { (ui::countdown(grant.end.as_ref())) } @else { span.muted { "Never" } }
        @if grant.state() == v1::grant::State::Scheduled { div.small.muted { "Starts " (ui::time(grant.start.as_ref())) } }
        @if let Some(uses) = grant.uses_left { div.small.muted { "Uses left: " (uses) } }
    }
}
