//! The Access page: grants, relationships, roles, entitlements and locks, and everything about one subject or resource.

mod coverage;
mod entitlement_form;
mod entitlements;
mod grants;
mod held;
mod keys;
mod locks;
mod object_kind;
mod offboard;
mod related;
mod relationships;
mod revoke;
mod roles;
mod search;

use maud::{Html, html};
use portcullis_model::TenantId;
use portcullis_wire::v1;
use tokio::time::Instant;

use crate::{Context, Outcome, Page, Reply, Route, ui};
pub(crate) use entitlement_form::setting_label;
pub(super) use grants::table as grant_table;
pub(super) use related::relationship_table;
pub(super) use roles::changed_meanwhile;
pub(super) use search::{groups, restrictions};

const GRANTS: &str = "/ui/access";
const ROLES: &str = "/ui/access/roles";
const ENTITLEMENTS: &str = "/ui/access/entitlements";
const LOCKS: &str = "/ui/access/locks";
const DEACTIVATIONS: &str = "/ui/access/deactivations";

pub(super) const ROUTES: &[Route] = &[
    Route::get(GRANTS, |cx| Box::pin(start(cx))),
    Route::get("/ui/access/grant", |cx| Box::pin(grants::show(cx))),
    Route::get("/ui/access/grant/new", |cx| Box::pin(grants::form(cx))),
    Route::post("/ui/access/grant/new", |cx| Box::pin(grants::create(cx))),
    Route::get("/ui/access/revoke", |cx| Box::pin(revoke::preview(cx))),
    Route::post("/ui/access/revoke", |cx| Box::pin(revoke::revoke(cx))),
    Route::get(relationships::ADD, |cx| Box::pin(relationships::preview_addition(cx))),
    Route::post(relationships::ADD, |cx| Box::pin(relationships::add(cx))),
    Route::get(relationships::DELETE, |cx| Box::pin(relationships::preview_deletion(cx))),
    Route::post(relationships::DELETE, |cx| Box::pin(relationships::delete(cx))),
    Route::get(ROLES, |cx| Box::pin(roles::list(cx))),
    Route::get("/ui/access/role", |cx| Box::pin(roles::show(cx))),
    Route::post("/ui/access/role", |cx| Box::pin(roles::save(cx))),
    Route::post("/ui/access/role/delete", |cx| Box::pin(roles::delete(cx))),
    Route::get(ENTITLEMENTS, |cx| Box::pin(entitlements::list(cx))),
    Route::get("/ui/access/entitlement", |cx| Box::pin(entitlements::show(cx))),
    Route::post("/ui/access/entitlement", |cx| Box::pin(entitlements::save(cx))),
    Route::post("/ui/access/entitlement/delete", |cx| Box::pin(entitlements::delete(cx))),
    Route::get(keys::PATH, |cx| Box::pin(keys::show(cx))),
    Route::get(LOCKS, |cx| Box::pin(locks::list(cx))),
    Route::get("/ui/access/lock", |cx| Box::pin(locks::preview(cx))),
    Route::post("/ui/access/lock", |cx| Box::pin(locks::create(cx))),
    Route::post("/ui/access/unlock", |cx| Box::pin(locks::delete(cx))),
    Route::get(DEACTIVATIONS, |cx| Box::pin(offboard::list(cx))),
    Route::get("/ui/access/offboard", |cx| Box::pin(offboard::preview(cx))),
    Route::post("/ui/access/offboard", |cx| Box::pin(offboard::offboard(cx))),
    Route::post("/ui/access/reactivate", |cx| Box::pin(offboard::reactivate(cx))),
];

async fn start(cx: &Context) -> Outcome {
    match [cx.param("q"), cx.param("subject")].into_iter().find(|name| !name.is_empty()) {
        Some(name) => search::show(cx, name).await,
        None => grants::list(cx).await,
    }
}

/// Returns the page of one list, below the search field and the tabs.
fn listing(cx: &Context, body: &Html) -> Page {
    let tabs = [
        ("Grants", GRANTS),
        ("Roles", ROLES),
        ("Entitlements", ENTITLEMENTS),
        ("Locks", LOCKS),
        ("Deactivated", DEACTIVATIONS),
    ];
    let tabs = tabs.map(|(label, path)| (label, cx.url(path, &[]), cx.path() == path));
    Page::new("Access", html! { div.stack { (search_field(cx, "")) (ui::tabs(&tabs)) (body) } })
        .lead("Find out who holds what, and change it.")
}

fn search_field(cx: &Context, value: &str) -> Html {
    let fields = html! {
        (ui::field("Subject or resource", "q", value).placeholder("user:alice, document:plan, or part of a name").required())
        button { "Search" }
    };
    ui::search(cx, GRANTS, &fields)
}

/// Links a subject or resource to everything about it.
pub(super) fn name_link(cx: &Context, name: &str) -> Html {
    html! { a href=(about(cx, name)) { (ui::id(name)) } }
}

/// Links the id of a grant, role or entitlement to its page.
pub(super) fn record_link(cx: &Context, kind: &str, id: &str) -> Html {
    html! { @if !id.is_empty() { a href=(record_url(cx, kind, id)) { (ui::id(id)) } } }
}

fn record_url(cx: &Context, kind: &str, id: &str) -> String {
    cx.url(&format!("/ui/access/{kind}"), &[("id", id)])
}

fn about(cx: &Context, name: &str) -> String {
    cx.url(GRANTS, &[("q", name)])
}

/// Redirects after a write, and reports how long it took to be in force.
fn written(url: String, what: &str, position: Option<&v1::Position>) -> Reply {
    Reply::done(url, format!("{what} {}", ui::in_force(position)))
}

/// Formats the time that a write took, from the request until no node could serve the earlier state.
fn took(began: Instant) -> String {
    format!("{:.1} ms", began.elapsed().as_secs_f64() * 1_000.0)
}

/// Returns the field for the reason of a write, which the audit log keeps.
pub(super) fn reason_field() -> Html {
    html! { (ui::field("Reason", "reason", "").hint("Kept in the audit log.")) }
}

/// Returns the last part of a preview: the form that makes the change.
fn confirmation(cx: &Context, action: &str, fields: &Html, label: &str, cancel: &str) -> Html {
    let form = html! {
        (fields)
        (reason_field())
        div.row { (ui::submit(label, ui::Tone::Bad)) a.button href=(cancel) { "Cancel" } }
    };
    ui::card("Confirm", &ui::form(cx, action, &form))
}

/// Returns whether the user may have a right over some grants. A grant in `system` needs the right over the tenant in its scope.
fn may_on_grants(cx: &Context, right: &str) -> bool {
    cx.may(right) || cx.tenant == TenantId::system().as_str()
}

/// Takes the place of a form that the service would refuse.
fn needs(right: &str) -> Html {
    html! { p.muted { "This change needs the right " code { (right) } "." } }
}

/// Splits a list of names, which contain neither spaces nor commas.
fn names(text: &str) -> Vec<String> {
    let names = text.split(|letter: char| letter.is_whitespace() || letter == ',');
    names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// Returns a count with its noun, such as `2 grants`.
pub(super) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
