//! Every permission of a subject, with its source, and whether a lock holds it back.

use maud::{Html, html};
use portcullis_model::Object;
use portcullis_service::{Error, HeldAccess, Statement, contributing};
use portcullis_wire::v1;

use super::{name_link, record_url};
use crate::Context;
use crate::pages::parameters::page;
use crate::ui::{self, Tone};

const TITLE: &str = "All access";
const PAGE_SIZE: u32 = 50;

/// Returns the card, unless the subject has no access, with or without locks.
pub(super) async fn card(cx: &Context, who: &Object) -> Result<Option<Html>, Error> {
    if !cx.may("check") {
        return Ok(Some(ui::card(TITLE, &html! { p.muted { (ui::prose("listing it needs the right `check`")) } })));
    }
    let name = who.to_string();
    let shown = page(cx, "access", PAGE_SIZE)?;
    let about = Some(v1::report_access_request::About::Subject(name.clone()));
    let message =
        v1::ReportAccessRequest { tenant: cx.tenant.clone(), consistency: None, about, include_held_back: true };
    let found = match cx.service.held_access(cx.request(message), shown.start..shown.end.saturating_add(1)).await {
        Ok(found) if found.is_empty() && shown.start == 0 => return Ok(None),
        Ok(found) => found,
        // The rest of the page, with its button to lock, must not depend on a search that can be too large.
        Err(error) => return Ok(Some(ui::card(TITLE, &ui::problem(&error)))),
    };
    let next = if found.len() > shown.len() { shown.end.to_string() } else { String::new() };
    let rows =
        html! { @for (permission, access) in found.iter().take(shown.len()) { (row(cx, &name, permission, access)) } };
    let body = html! {
        @if found.iter().any(|(_, access)| access.is_locked) {
            p.muted { "Access that is held back is denied now, and applies again once the lock or the deactivation is removed." }
        }
        (ui::table(TITLE, &["Resource", "Permission", "Source", "State", ""], &rows))
        (ui::pager(cx, "access", &next))
        p.muted.small { "Access through groups that only a token gives is not listed." }
    };
    Ok(Some(ui::card(TITLE, &body)))
}

fn row(cx: &Context, who: &str, permission: &str, access: &HeldAccess) -> Html {
    let resource = access.resource.to_string();
    let check = [("subject", who), ("permission", access.permission.name.as_str()), ("resource", &resource)];
    let through = |holder: &str| html! { @if holder != who { ", through " (name_link(cx, holder)) } };
    html! {
        tr {
            td { (name_link(cx, &resource)) }
            td { (ui::id(permission)) }
            td {
                @for statement in contributing(&access.steps) {
                    @match statement {
                        Statement::Grant { grant, .. } => div {
                            a href=(record_url(cx, "grant", grant.id.as_str())) { "Grant of " (grant.role) }
                            " on " (ui::id(&grant.scope)) (through(&grant.subject))
                        },
                        Statement::Has { userset, subject, .. } => div { "Relationship " (name_link(cx, userset)) (through(subject)) },
                        Statement::Itself(_) => div { "It is the resource" },
                        _ => {},
                    }
                }
            }
            td {
                @let missing: Vec<String> = access.missing.iter().map(ToString::to_string).collect();
                @if access.is_locked { (ui::badge(Tone::Warn, "Held back")) }
                @else if missing.is_empty() { (ui::badge(Tone::Good, "Allowed")) }
                @else if let Some(reason) = portcullis_model::failure_reason(&missing) {
                    (ui::badge(Tone::Bad, "Check fails")) div.small.muted { (reason) }
                }
                @else { (ui::badge(Tone::Info, "Conditional")) }
                @for target in &access.locks { div.small.muted { "Lock on " (name_link(cx, target)) } }
            }
            td { a href=(cx.url("/ui/explain", &check)) { "Explain" span.sr-only { " " (permission) " on " (resource) } } }
        }
    }
}
