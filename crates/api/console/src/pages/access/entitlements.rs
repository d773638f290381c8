//! Lists, creates, edits and deletes entitlements.

use std::hash::{DefaultHasher, Hash, Hasher};

use maud::{Html, html};
use portcullis_service::Error;
use portcullis_wire::{FieldMask, v1};
use v1::entitlement::Narrowed;

use super::entitlement_form::{self, GROUPS, Input, Setting, settings};
use super::roles::{changed_meanwhile, some, unchanged};
use super::{ENTITLEMENTS, confirmation, listing, name_link, needs, reason_field, record_link, record_url, written};
use crate::pages::parameters::number;
use crate::ui::{self, Tone};
use crate::{Context, Outcome, Page, wording};

const SAVE: &str = "/ui/access/entitlement";

pub(super) async fn list(cx: &Context) -> Outcome {
    let message = v1::ListEntitlementsRequest {
        tenant: cx.tenant.clone(),
        page_size: ui::PAGE_SIZE,
        page_token: cx.param("page").to_owned(),
        ..Default::default()
    };
    let found = cx.service.list_entitlements(cx.request(message)).await?;
    let rows = html! {
        @for one in &found.entitlements {
            tr {
                td { (record_link(cx, "entitlement", &one.id)) @if one.emergency { " " (ui::badge(Tone::Warn, "Break glass")) } }
                td { div { (record_link(cx, "role", &one.role)) } div { "on " (name_link(cx, &one.scope)) } }
                td { (some(&one.who)) }
                td { @if one.steps.is_empty() { span.muted { "None" } } @else { (entitlement_form::steps(one).replace('\n', ", then ")) } }
                td.nowrap { (ui::duration(one.max_duration.as_ref())) }
            }
        }
    };
    let body = html! {
        @if found.entitlements.is_empty() { (ui::empty("No entitlements", "An entitlement says who may request a role, and who approves.")) }
        @else { (ui::card("", &ui::table("Entitlements", &["Entitlement", "Access", "Eligible", "Approval", "At most"], &rows))) }
        (ui::pager(cx, "page", &found.next_page_token))
    };
    let actions = html! { @if cx.may("define") { a.button.primary href=(cx.url(SAVE, &[])) { "New entitlement" } } };
    Ok(listing(cx, &body).actions(actions).into())
}

async fn get(cx: &Context, id: &str) -> Result<v1::Entitlement, Error> {
    let message = v1::GetEntitlementRequest { tenant: cx.tenant.clone(), id: id.to_owned(), consistency: None };
    Ok(Box::pin(cx.service.get_entitlement(cx.request(message))).await?.entitlement.unwrap_or_default())
}

pub(super) async fn show(cx: &Context) -> Outcome {
    let id = cx.param("id");
    let back = cx.url(ENTITLEMENTS, &[]);
    if id.is_empty() {
        let new = v1::Entitlement { strict: Some(true), ..Default::default() };
        let body = if cx.may("define") { form(cx, &new) } else { needs("define") };
        return Ok(Page::new("New entitlement", body).back("Entitlements", back).into());
    }
    let one = get(cx, id).await?;
    let body = if cx.may("define") {
        form(cx, &one)
    } else {
        let facts: Vec<_> = settings().map(|setting| (setting.label, html! { ((setting.text)(&one)) })).collect();
        ui::card("Settings", &ui::facts(&facts))
    };
    let grants = match one.on_narrow() {
        Narrowed::Unspecified | Narrowed::Keep => "kept",
        Narrowed::Clamp | Narrowed::Revoke => "revoked",
    };
    let question = format!(
        "Delete the entitlement {id}? It can no longer be requested, its pending requests end, and its live grants are {grants}."
    );
    let fields = html! { (ui::hidden("id", id)) (reason_field()) };
    let actions = html! {
        @if cx.may("define") { (ui::confirm(cx, "/ui/access/entitlement/delete", "Delete", &question, &fields, Tone::Bad)) }
    };
    Ok(Page::new(format!("Entitlement {id}"), body).back("Entitlements", back).actions(actions).into())
}

fn form(cx: &Context, one: &v1::Entitlement) -> Html {
    let is_new = one.id.is_empty();
    let fields = html! {
        @if is_new { (ui::field("ID", "id", "").placeholder("prod-admin").required()) }
        @else { (ui::hidden("id", &one.id)) (ui::hidden("revision", &version(one).to_string())) }
        @for (title, settings) in GROUPS {
            fieldset.settings {
                legend { (title) }
                div.fields { @for setting in settings { (input(setting, &(setting.text)(one))) } }
            }
        }
        @if is_new { (reason_field()) }
        div.row { (ui::submit(if is_new { "Create entitlement" } else { "Preview changes" }, Tone::Info)) }
    };
    html! { div.card { (ui::form(cx, SAVE, &fields)) } }
}

fn input(setting: &Setting, value: &str) -> Html {
    let field = ui::field(setting.label, setting.name, value).hint(setting.hint);
    html! {
        @match setting.input {
            // A browser drops the line breaks in the value of a one-line field.
            Input::Line if value.contains('\n') => (field.rows(3)),
            Input::Line => (field),
            Input::Required => (field.required()),
            Input::Lines => div.wide { (field.rows(2)) },
            Input::Choice(options) => (field.options(options)),
        }
    }
}

pub(super) async fn save(cx: &Context) -> Outcome {
    let new = entitlement_form::parse(cx)?;
    let paths = cx.params("changed");
    let tenant = cx.tenant.clone();
    let options = Some(cx.options());
    let url = record_url(cx, "entitlement", &new.id);
    let (what, position, warnings) = if let Some(revision) = number(cx, "revision")? {
        return Box::pin(preview(cx, &new, revision)).await;
    } else if paths.is_empty() {
        let message = v1::CreateEntitlementRequest { tenant, entitlement: Some(new), options };
        let done = Box::pin(cx.service.create_entitlement(cx.request(message))).await?;
        ("Created", done.position, done.warnings)
    } else {
        check_previewed(cx, &new, &paths).await?;
        let update_mask = Some(FieldMask { paths });
        let message = v1::EditEntitlementRequest { tenant, entitlement: Some(new), update_mask, options };
        let done = Box::pin(cx.service.edit_entitlement(cx.request(message))).await?;
        ("Updated", done.position, done.warnings)
    };
    let warnings: Vec<String> =
        warnings.iter().map(|warning| format!(" Warning: {}.", wording::reworded(warning))).collect();
    Ok(written(url, &format!("{what} the entitlement.{}", warnings.concat()), position.as_ref()))
}

/// Identifies the stored settings. The revision of the last change cannot, because a move of the tenant renumbers it.
fn version(entitlement: &v1::Entitlement) -> u64 {
    let mut hasher = DefaultHasher::new();
    settings().for_each(|setting| (setting.text)(entitlement).hash(&mut hasher));
    hasher.finish()
}

/// Refuses an edit if the entitlement has changed since its preview. A repeated submission finds its own values stored.
async fn check_previewed(cx: &Context, new: &v1::Entitlement, paths: &[String]) -> Result<(), Error> {
    let Some(revision) = number(cx, "previewed")? else { return Ok(()) };
    let stored = get(cx, &new.id).await?;
    let is_applied = settings()
        .filter(|setting| paths.iter().any(|path| path == setting.name))
        .all(|setting| (setting.text)(&stored) == (setting.text)(new));
    if version(&stored) == revision || is_applied { Ok(()) } else { Err(changed_meanwhile("entitlement")) }
}

/// Shows the changed settings. Only those are written.
async fn preview(cx: &Context, new: &v1::Entitlement, revision: u64) -> Outcome {
    let old = get(cx, &new.id).await?;
    if version(&old) != revision {
        return Err(changed_meanwhile("entitlement"));
    }
    let changes = settings().map(|setting| (setting, (setting.text)(&old), (setting.text)(new)));
    let changes: Vec<_> = changes.filter(|(_, before, after)| before.trim() != after).collect();
    if changes.is_empty() {
        return Err(unchanged());
    }
    let rows = html! { @for (setting, before, after) in &changes { tr { td { (setting.label) } td { (before) } td { (after) } } } };
    let grants = match new.on_narrow() {
        Narrowed::Unspecified | Narrowed::Keep => "kept",
        Narrowed::Clamp => "shortened or revoked",
        Narrowed::Revoke => "revoked",
    };
    let effect =
        html! { "Pending requests must be submitted again. Live grants that are no longer covered are " (grants) "." };
    let fields = html! {
        (ui::hidden("id", &new.id))
        (ui::hidden("previewed", &revision.to_string()))
        @for (setting, _, after) in &changes { (ui::hidden("changed", setting.name)) (ui::hidden(setting.name, after)) }
    };
    let body = html! {
        div.stack {
            (ui::card("Changes", &ui::table("Changed settings", &["Setting", "Before", "After"], &rows)))
            (ui::notice(Tone::Warn, &effect))
            (confirmation(cx, SAVE, &fields, "Update entitlement", &record_url(cx, "entitlement", &new.id)))
        }
    };
    Ok(Page::new(format!("Update entitlement {}", new.id), body).into())
}

pub(super) async fn delete(cx: &Context) -> Outcome {
    let id = cx.required("id")?;
    let message =
        v1::DeleteEntitlementRequest { tenant: cx.tenant.clone(), id: id.to_owned(), options: Some(cx.options()) };
    let deleted = cx.service.delete_entitlement(cx.request(message)).await?;
    Ok(written(cx.url(ENTITLEMENTS, &[]), &format!("Deleted the entitlement {id}."), deleted.position.as_ref()))
}
