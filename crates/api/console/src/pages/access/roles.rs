//! Lists, creates, edits and deletes roles.

use maud::{Html, html};
use portcullis_service::{Code, Error};
use portcullis_wire::v1;
use v1::precondition::{Expectation, Target};

use super::{
    GRANTS, ROLES, confirmation, grants, listing, names, needs, reason_field, record_link, record_url, written,
};
use crate::pages::parameters::number;
use crate::ui::{self, Tone};
use crate::warnings::{self, Change};
use crate::{Context, Outcome, Page};

const CUSTOM: &str = "custom/";
const SAVE: &str = "/ui/access/role";

pub(super) async fn list(cx: &Context) -> Outcome {
    let message = v1::ListRolesRequest {
        tenant: cx.tenant.clone(),
        page_size: ui::PAGE_SIZE,
        page_token: cx.param("page").to_owned(),
        consistency: None,
    };
    let found = cx.service.list_roles(cx.request(message)).await?;
    let rows = html! {
        @for role in &found.roles {
            tr {
                td {
                    (record_link(cx, "role", &role.id))
                    @if role.elevated_only { " " (ui::badge(Tone::Info, "On request only")) }
                }
                td { (some(&role.permissions)) }
                td { (some(&role.inherits)) }
            }
        }
    };
    let body = html! {
        @if found.roles.is_empty() { (ui::empty("No roles", "A role is a named set of permissions that can be granted.")) }
        @else { (ui::card("", &ui::table("Roles", &["Role", "Permissions", "Inherits"], &rows))) }
        (ui::pager(cx, "page", &found.next_page_token))
    };
    let actions = html! { @if may_write(cx, CUSTOM) { a.button.primary href=(cx.url(SAVE, &[])) { "New role" } } };
    Ok(listing(cx, &body).actions(actions).into())
}

fn may_write(cx: &Context, id: &str) -> bool {
    cx.may("define") || (cx.may("define_roles") && id.starts_with(CUSTOM) && cx.tenant != "system")
}

/// Shows the start of a list that may be long.
pub(super) fn some(names: &[String]) -> Html {
    const SHOWN: usize = 6;
    html! {
        (ui::ids(&names[..names.len().min(SHOWN)]))
        @if names.len() > SHOWN { span.muted.small { " and " (names.len() - SHOWN) " more" } }
    }
}

async fn get(cx: &Context, id: &str) -> Result<v1::Role, Error> {
    let message = v1::GetRoleRequest { tenant: cx.tenant.clone(), id: id.to_owned(), consistency: None };
    Ok(Box::pin(cx.service.get_role(cx.request(message))).await?.role.unwrap_or_default())
}

pub(super) async fn show(cx: &Context) -> Outcome {
    let id = cx.param("id");
    let back = cx.url(ROLES, &[]);
    if id.is_empty() {
        let body = html! {
            @if may_write(cx, CUSTOM) { div.card { (form(cx, &v1::Role::default())) } }
            @else { (needs("define")) }
        };
        return Ok(Page::new("New role", body).back("Roles", back).into());
    }
    let role = get(cx, id).await?;
    let facts = ui::facts(&[
        ("Permissions", ui::ids(&role.permissions)),
        ("Inherits", html! { @for role in &role.inherits { (record_link(cx, "role", role)) " " } }),
        ("Applies", html! { @if role.elevated_only { "Only when it was requested" } @else { "To every grant" } }),
    ]);
    let body = html! {
        div.stack { (ui::card("Definition", &facts)) @if may_write(cx, id) { (ui::card("Edit", &form(cx, &role))) } }
    };
    let question = format!("Delete the role {id}? This is refused while a live grant or another role uses it.");
    let fields = html! { (ui::hidden("id", id)) (reason_field()) };
    let actions = html! {
        a.button href=(cx.url(GRANTS, &[("role", id)])) { "Grants of this role" }
        @if may_write(cx, id) { (ui::confirm(cx, "/ui/access/role/delete", "Delete", &question, &fields, Tone::Bad)) }
    };
    Ok(Page::new(format!("Role {id}"), body).back("Roles", back).actions(actions).into())
}

fn form(cx: &Context, role: &v1::Role) -> Html {
    let permissions = role.permissions.join("\n");
    let inherits = role.inherits.join("\n");
    let fields = html! {
        @if role.id.is_empty() { (ui::field("ID", "id", "").placeholder("editor").required()) }
        @else { (ui::hidden("id", &role.id)) (ui::hidden("revision", &role.modified_revision.to_string())) }
        div.fields {
            (ui::field("Permissions", "permissions", &permissions).rows(6).hint("One per line, such as document#edit or document#*."))
            (ui::field("Inherited roles", "inherits", &inherits).rows(6).hint("One per line."))
        }
        label.check { input type="checkbox" name="elevated" checked[role.elevated_only]; "Applies only when it was requested under an entitlement" }
        @if role.id.is_empty() { (reason_field()) }
        div.row { (ui::submit(if role.id.is_empty() { "Create role" } else { "Preview changes" }, Tone::Info)) }
    };
    ui::form(cx, SAVE, &fields)
}

pub(super) async fn save(cx: &Context) -> Outcome {
    let tenant = cx.tenant.clone();
    let id = cx.required("id")?.to_owned();
    let mut options = cx.options();
    let permissions = names(cx.param("permissions"));
    let inherits = names(cx.param("inherits"));
    let elevated_only = !cx.param("elevated").is_empty();
    let url = record_url(cx, "role", &id);
    let Some(revision) = number(cx, "revision")? else {
        let message =
            v1::CreateRoleRequest { tenant, id, permissions, inherits, elevated_only, options: Some(options) };
        let created = Box::pin(cx.service.create_role(cx.request(message))).await?;
        return Ok(warnings::add_to(written(url, "Created the role.", created.position.as_ref()), &created.warnings));
    };
    if cx.param("confirmed").is_empty() {
        let role =
            v1::Role { id, permissions, inherits, elevated_only, modified_revision: revision, created_revision: 0 };
        return Box::pin(preview(cx, &role)).await;
    }
    let target = Some(Target::Role(id.clone()));
    let expectation = Expectation::AtRevision.into();
    options.preconditions.push(v1::Precondition { target, expectation, revision });
    let paths = ["permissions", "inherits", "elevated_only"].map(str::to_owned).into();
    let update_mask = Some(portcullis_wire::FieldMask { paths });
    let message = v1::EditRoleRequest {
        tenant,
        id,
        update_mask,
        permissions,
        inherits,
        elevated_only,
        options: Some(options),
        ..Default::default()
    };
    let updated = Box::pin(cx.service.edit_role(cx.request(message))).await?;
    let dormant = match updated.dormant_grants {
        0 => String::new(),
        count => format!(" Grants that became dormant: {count}."),
    };
    Ok(written(url, &format!("Updated the role.{dormant}"), updated.position.as_ref()))
}

async fn preview(cx: &Context, new: &v1::Role) -> Outcome {
    let old = get(cx, &new.id).await?;
    if old.modified_revision != new.modified_revision {
        return Err(changed_meanwhile("role"));
    }
    let only_in = |these: &[String], others: &[String]| {
        let names: Vec<String> = these.iter().filter(|name| !others.contains(name)).cloned().collect();
        html! { @if !names.is_empty() { (ui::ids(&names)) } }
    };
    let applies = match (old.elevated_only, new.elevated_only) {
        (false, true) => "Only when it was requested. Other grants stop giving access.",
        (true, false) => "To every grant. Dormant grants give access again.",
        _ => "",
    };
    let changes = [
        ("Permissions removed", only_in(&old.permissions, &new.permissions)),
        ("Permissions added", only_in(&new.permissions, &old.permissions)),
        ("No longer inherits", only_in(&old.inherits, &new.inherits)),
        ("Now inherits", only_in(&new.inherits, &old.inherits)),
        ("Applies", html! { (applies) }),
    ];
    if changes.iter().all(|(_, change)| ui::is_empty(change)) {
        return Err(unchanged());
    }
    let role_grants = grants::read(cx, v1::GrantFilter { role: new.id.clone(), ..Default::default() }, "page").await?;
    let affected = html! {
        p { "The change applies to every grant of this role, and of the roles that inherit it." }
        @if !role_grants.grants.is_empty() { (grants::table(cx, "Affected grants", &role_grants.grants, false)) }
        @if !role_grants.next_page_token.is_empty() { p { a href=(cx.url(GRANTS, &[("role", &new.id)])) { "All grants of this role" } } }
    };
    let fields = html! {
        @for name in ["id", "revision", "permissions", "inherits", "elevated"] { (ui::hidden(name, cx.param(name))) }
        (ui::hidden("confirmed", "yes"))
    };
    let body = html! {
        div.stack {
            (ui::card("Changes", &ui::facts(&changes)))
            (warnings::notices(&warnings::preview(cx, None, Change::Role(new)).await))
            (ui::card("Affected grants", &affected))
            (confirmation(cx, SAVE, &fields, "Update role", &record_url(cx, "role", &new.id)))
        }
    };
    Ok(Page::new(format!("Update role {}", new.id), body).into())
}

pub(super) async fn delete(cx: &Context) -> Outcome {
    let id = cx.required("id")?;
    let message = v1::DeleteRoleRequest { tenant: cx.tenant.clone(), id: id.to_owned(), options: Some(cx.options()) };
    let deleted = cx.service.delete_role(cx.request(message)).await?;
    Ok(written(cx.url(ROLES, &[]), &format!("Deleted the role {id}."), deleted.position.as_ref()))
}

/// The record was changed after its form was loaded.
pub(in crate::pages) fn changed_meanwhile(what: &str) -> Error {
    let message =
        format!("the {what} was changed after this page was loaded: copy your edits, reload, and apply them again");
    Error::without_reason(Code::FailedPrecondition, message)
}

/// An edit changes nothing.
pub(super) fn unchanged() -> Error {
    Error::without_reason(Code::InvalidArgument, "nothing would change: edit at least one field")
}
