//! Lists, shows and creates grants.

use maud::{Html, html};
use portcullis_model::Timestamp;
use portcullis_service::{Error, error};
use portcullis_wire::{v1, wire_timestamp};
use v1::create_grant_request::Until;
use v1::grant::State;

use super::{
    GRANTS, listing, may_on_grants, name_link, names, needs, reason_field, record_link, record_url, relationships,
    written,
};
use crate::pages::approvals::card;
use crate::ui::{self, Tone};
use crate::warnings;
use crate::{Context, Outcome, Page, times};

/// How long ago a start may be, so that a form which was filled in slowly is still accepted.
const START_AGE_MAX_MS: u64 = 600_000;

pub(super) async fn list(cx: &Context) -> Outcome {
    let role = cx.param("role");
    let state = cx.param("state");
    let filter = v1::GrantFilter { role: role.to_owned(), ..Default::default() };
    let fields = html! {
        (ui::field("Role", "role", role))
        (ui::field("State", "state", state).options(&[("", "Live"), ("all", "Live and ended")]))
        button { "Filter" }
    };
    let found = read(cx, filter, "page").await?;
    let body = html! {
        (ui::search(cx, GRANTS, &fields))
        @if is_empty(&found) && !role.is_empty() { (ui::empty("No grants match", "The role must be named in full.")) }
        @else if is_empty(&found) { (ui::empty(if state.is_empty() { "No live grants" } else { "No grants" }, "A grant gives a subject a role on an object and its descendants.")) }
        @else { (ui::card("", &table(cx, "Grants", &found.grants, true))) }
        (ui::pager(cx, "page", &found.next_page_token))
    };
    let actions = html! {
        @if cx.may("revoke") && !role.is_empty() {
            a.button href=(cx.url("/ui/access/revoke", &[("role", role)])) { "Revoke all of this role" }
        }
        @if relationships::may_write(cx) { a.button href=(cx.url(relationships::ADD, &[])) { "New relationship" } }
        @if cx.may("grant") { a.button.primary href=(cx.url("/ui/access/grant/new", &[])) { "New grant" } }
    };
    Ok(listing(cx, &body).actions(actions).into())
}

/// Reads the page of grants whose token is in the parameter `page`.
pub(super) async fn read(cx: &Context, filter: v1::GrantFilter, page: &str) -> Result<v1::ListGrantsResponse, Error> {
    let active_only = match cx.param("state") {
        "" => true,
        "all" => false,
        other => return Err(error::invalid("state", &format!("`{other}` is not a state: use `all`, or omit it"))),
    };
    let message = v1::ListGrantsRequest {
        tenant: cx.tenant.clone(),
        filter: Some(filter),
        active_only,
        page_size: ui::PAGE_SIZE,
        page_token: cx.param(page).to_owned(),
        ..Default::default()
    };
    Box::pin(cx.service.list_grants(cx.request(message))).await
}

pub(super) fn is_empty(found: &v1::ListGrantsResponse) -> bool {
    found.grants.is_empty() && found.next_page_token.is_empty()
}

pub(super) fn is_live(grant: &v1::Grant) -> bool {
    matches!(grant.state(), State::Scheduled | State::Active | State::Suspended | State::Dormant | State::Unspecified)
}

pub(in crate::pages) fn table(cx: &Context, label: &str, grants: &[v1::Grant], has_actions: bool) -> Html {
    let rows = html! {
        @for grant in grants {
            tr {
                td { (name_link(cx, &grant.subject)) }
                td { (record_link(cx, "role", &grant.role)) }
                td { (name_link(cx, &grant.scope)) }
                td { (ui::grant_state(grant)) }
                td { (end(grant)) }
                td {
                    div.row {
                        a.button.small href=(record_url(cx, "grant", &grant.id)) { "Details" span.sr-only { " of " (grant.id) } }
                        @if has_actions && is_live(grant) && cx.may("revoke") {
                            a.button.small.destructive href=(cx.url("/ui/access/revoke", &[("id", &grant.id)])) {
                                "Revoke" span.sr-only { " " (grant.id) }
                            }
                        }
                    }
                }
            }
        }
    };
    ui::table(label, &["Subject", "Role", "Scope", "State", "Ends", ""], &rows)
}

fn end(grant: &v1::Grant) -> Html {
    let end = grant.ended_at.as_ref().or(grant.end.as_ref());
    html! { @if end.is_some() { (ui::time(end)) } @else { span.muted { "Never" } } }
}

pub(super) async fn get(cx: &Context) -> Result<v1::Grant, Error> {
    let message =
        v1::GetGrantRequest { tenant: cx.tenant.clone(), id: cx.required("id")?.to_owned(), consistency: None };
    Ok(Box::pin(cx.service.get_grant(cx.request(message))).await?.grant.unwrap_or_default())
}

pub(super) async fn show(cx: &Context) -> Outcome {
    let grant = get(cx).await?;
    let actions = html! {
        @if cx.may("revoke") && is_live(&grant) {
            a.button href=(cx.url("/ui/access/revoke", &[("id", &grant.id)])) { "Revoke" }
        }
    };
    let body = ui::card("Details", &facts(cx, &grant));
    Ok(Page::new("Grant", body).back("Grants", cx.url(GRANTS, &[])).actions(actions).into())
}

pub(super) fn facts(cx: &Context, grant: &v1::Grant) -> Html {
    let confirmations = html! {
        @for one in &grant.confirmations {
            div { (ui::id(&one.webhook)) ": " (one.state().as_str_name().trim_start_matches("STATE_").to_lowercase()) " " (one.error) }
        }
    };
    let facts = ui::facts(&[
        ("State", ui::grant_state(grant)),
        ("Subject", name_link(cx, &grant.subject)),
        ("Role", record_link(cx, "role", &grant.role)),
        ("Scope", name_link(cx, &grant.scope)),
        ("Starts", html! { @if grant.start.is_some() { (ui::time(grant.start.as_ref())) } }),
        (if is_live(grant) { "Ends" } else { "Ended" }, end(grant)),
        ("Entitlement", record_link(cx, "entitlement", &grant.entitlement)),
        (
            "Request",
            html! { @if !grant.entitlement.is_empty() { a href=(card::url(cx, &grant.id)) { "The request and its reviews" } } },
        ),
        ("Uses left", html! { @if let Some(uses) = grant.uses_left { (uses) } }),
        ("Granted by", ui::actor(grant.granted_by.as_ref())),
        ("Granted at", ui::time(grant.granted_at.as_ref())),
        ("Reason", html! { (grant.reason) }),
        ("Session", html! { (grant.session) }),
        ("Tags", html! { @if !grant.tags.is_empty() { (ui::ids(&grant.tags)) } }),
        ("Provisioning", confirmations),
        ("Revoked by", html! { @if grant.revoked_by.is_some() { (ui::actor(grant.revoked_by.as_ref())) } }),
        ("Reason for revoking", html! { (grant.revoke_reason) }),
    ]);
    html! { (facts) p.muted.small { "ID: " (ui::id(&grant.id)) } }
}

pub(super) async fn form(cx: &Context) -> Outcome {
    let message = v1::ListRolesRequest { tenant: cx.tenant.clone(), page_size: ui::PAGE_SIZE, ..Default::default() };
    // A caller may grant without being able to read, and then gets no suggestions.
    let roles = Box::pin(cx.service.list_roles(cx.request(message))).await.unwrap_or_default();
    let options: Vec<(&str, &str)> =
        std::iter::once(("", "Choose a role")).chain(roles.roles.iter().map(|role| (&*role.id, &*role.id))).collect();
    let role = ui::field("Role", "role", cx.param("role")).required();
    let is_complete = !roles.roles.is_empty() && roles.next_page_token.is_empty();
    let fields = html! {
        div.fields {
            (ui::field("Subject", "subject", cx.param("subject")).placeholder("user:alice").required())
            (if is_complete { role.options(&options) } else { role })
            (ui::field("Scope", "scope", cx.param("scope")).placeholder("folder:q3").required())
        }
        div.fields {
            (ui::field("Duration", "duration", "").placeholder("8h").hint("Empty means until it is revoked."))
            (ui::field(&ui::time_label(cx, "Start"), "start", "").kind("datetime-local").hint("Empty means now."))
            (ui::zone(cx))
            (ui::field("Tags", "tags", "").hint("Separated by spaces."))
        }
        (reason_field())
        div.row { (ui::submit("Create grant", Tone::Info)) }
    };
    let body = html! {
        @if may_on_grants(cx, "grant") { div.card { (ui::form(cx, "/ui/access/grant/new", &fields)) } }
        @else { (needs("grant")) }
    };
    let page = Page::new("New grant", body).lead("Gives a subject a role on an object and all of its descendants.");
    Ok(page.back("Grants", cx.url(GRANTS, &[])).into())
}

pub(super) async fn create(cx: &Context) -> Outcome {
    let message = v1::CreateGrantRequest {
        tenant: cx.tenant.clone(),
        subject: cx.required("subject")?.to_owned(),
        role: cx.required("role")?.to_owned(),
        scope: cx.required("scope")?.to_owned(),
        start: start(cx)?.map(wire_timestamp),
        until: cx.duration("duration")?.map(Until::Duration),
        tags: names(cx.param("tags")),
        options: Some(cx.options()),
        ..Default::default()
    };
    let created = cx.service.create_grant(cx.request(message)).await?;
    let id = created.grant.unwrap_or_default().id;
    let next = if cx.may("read") { record_url(cx, "grant", &id) } else { cx.url("/ui/access/grant/new", &[]) };
    Ok(warnings::add_to(written(next, &format!("Created grant {id}."), created.position.as_ref()), &created.warnings))
}

/// Returns the start of a new grant. A mistyped date must not give access at once.
fn start(cx: &Context) -> Result<Option<Timestamp>, Error> {
    let start = times::field(cx, "start")?.map(|span| span.start);
    if start.is_some_and(|start| start < cx.service.wall_time().minus_ms(START_AGE_MAX_MS)) {
        return Err(error::invalid("start", "it is in the past: give a later time, or none to start now"));
    }
    Ok(start)
}
