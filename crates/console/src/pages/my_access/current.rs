//! The grants that the user holds.

use maud::{Markup, html};
use portcullis_service::Error;
use portcullis_wire::v1;

use super::card;
use crate::ui::{self, Tone};
use crate::{Context, HOME, Outcome, Reply};

pub(super) const RENEW: &str = "/ui/grants/renew";
pub(super) const RELINQUISH: &str = "/ui/grants/relinquish";
/// The number of the user's groups whose grants are shown, and of the grants of each.
const GROUPS_MAX: u32 = 16;
const GROUP_GRANTS_MAX: u32 = 10;

pub(super) async fn direct(cx: &Context) -> Result<Markup, Error> {
    let found = grants(cx, &cx.subject, ui::PAGE_SIZE, cx.param("grants")).await?;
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
        @if rows.is_empty() {
            (ui::empty("You hold no grants of your own", "Access that you request appears here as soon as it is approved."))
        } @else {
            (ui::table("My grants", &["Role", "On", "State", "Expires", ""], &html! { @for row in &rows { (row) } }))
        }
        (ui::pager(cx, "grants", &found.next_page_token))
    };
    Ok(ui::card("Current access", &body))
}

/// Returns the grants of the user's groups. Only a user with `read` may see those.
pub(super) async fn through_groups(cx: &Context) -> Result<Markup, Error> {
    if !cx.may("read") {
        return Ok(Markup::default());
    }
    let mut subjects = vec![cx.subject.clone()];
    let mut shown = Vec::new();
    let mut next = 0;
    let mut is_partial = false;
    while let Some(subject) = subjects.get(next).cloned() {
        if next > 0 {
            let found = grants(cx, &subject, GROUP_GRANTS_MAX, "").await?;
            is_partial |= !found.next_page_token.is_empty();
            shown.extend(found.grants);
        }
        next += 1;
        let filter = v1::RelationshipFilter {
            resource_type: "group".into(),
            relation: "member".into(),
            subject,
            ..Default::default()
        };
        let message = v1::ReadRelationshipsRequest {
            tenant: cx.tenant.clone(),
            filter: Some(filter),
            page_size: GROUPS_MAX,
            ..Default::default()
        };
        let found = cx.service.read_relationships(cx.request(message)).await?;
        is_partial |= !found.next_page_token.is_empty();
        for group in found
            .relationships
            .iter()
            .filter_map(|relationship| Some(format!("{}#member", relationship.split_once("#member@")?.0)))
        {
            if subjects.len() > GROUPS_MAX as usize {
                is_partial = true;
            } else if !subjects.contains(&group) {
                subjects.push(group);
            }
        }
    }
    let rows = html! {
        @for grant in &shown {
            tr { td { strong { (grant.role) } } td { (ui::id(&grant.scope)) } td { (ui::id(&grant.subject)) } td { (end(grant)) } }
        }
    };
    let body = html! {
        (ui::table("Grants of my groups", &["Role", "On", "Group", "Expires"], &rows))
        @if is_partial { p.muted { "There may be more: see " a href=(cx.url("/ui/access", &[("q", &cx.subject)])) { "Access" } "." } }
    };
    Ok(html! { @if !shown.is_empty() || is_partial { (ui::card("Granted to your groups", &body)) } })
}

/// Returns a grant's state, here and in the systems that it is mirrored to.
pub(crate) async fn status(cx: &Context, grant: &v1::Grant) -> Result<Markup, Error> {
    use v1::grant_target::State;
    let message = v1::GetGrantTargetsRequest { tenant: cx.tenant.clone(), grant_id: grant.id.clone() };
    let targets = cx.service.get_grant_targets(cx.request(message)).await?.targets;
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
pub(crate) fn controls(cx: &Context, grant: &v1::Grant) -> Markup {
    let about = format!("{} on {}", grant.role, grant.scope);
    let id = ui::hidden("id", &grant.id);
    let seconds = |time: Option<&portcullis_wire::Timestamp>| time.map(|time| time.seconds);
    let is_own = grant.subject == cx.subject;
    let is_renewable = is_own && seconds(grant.renewable_until.as_ref()) > seconds(grant.end.as_ref());
    let renewal = html! {
        (id)
        (ui::field("Duration from now", "duration", "").placeholder("The longest allowed"))
        (ui::field("Reason", "reason", ""))
        p.muted { "It can last until " (ui::time(grant.renewable_until.as_ref())) " at the latest." }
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
    let message = v1::RenewGrantRequest { tenant, id, duration, options: Some(cx.options()) };
    Ok(match cx.service.renew_grant(cx.request(message)).await?.request {
        Some(request) => {
            Reply::Redirect(card::url(cx, &request.id), Tone::Info, "The renewal needs another approval.".to_owned())
        }
        None => Reply::done(cx.url(HOME, &[]), "Your access was renewed."),
    })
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

async fn grants(
    cx: &Context,
    subject: &str,
    page_size: u32,
    page_token: &str,
) -> Result<v1::ListGrantsResponse, Error> {
    let message = v1::ListGrantsRequest {
        tenant: cx.tenant.clone(),
        filter: Some(v1::GrantFilter { subject: subject.to_owned(), ..Default::default() }),
        active_only: true,
        page_size,
        page_token: page_token.to_owned(),
        ..Default::default()
    };
    cx.service.list_grants(cx.request(message)).await
}

fn end(grant: &v1::Grant) -> Markup {
    html! {
        @if grant.end.is_some() { (ui::countdown(grant.end.as_ref())) } @else { span.muted { "Never" } }
        @if grant.state() == v1::grant::State::Scheduled { div.small.muted { "Starts " (ui::time(grant.start.as_ref())) } }
        @if let Some(uses) = grant.uses_left { div.small.muted { "Uses left: " (uses) } }
    }
}
