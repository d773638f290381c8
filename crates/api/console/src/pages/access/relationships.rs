//! Adds and deletes a relationship, after a preview of what that does to access.

use maud::{Html, html};
use portcullis_model::{Object, RelationName, Relationship, TenantId, Tuple};
use portcullis_service::{Code, Error, error};
use portcullis_wire::{self as wire, v1};
use v1::Impact;
use v1::relationship_update::Operation;

use super::{GRANTS, about, confirmation, reason_field, related, search, written};
use crate::ui::{self, Tone};
use crate::{Context, Outcome, Page, Reply};

pub(super) const ADD: &str = "/ui/access/relationship/new";
pub(super) const DELETE: &str = "/ui/access/relationship/delete";

/// Returns whether the user may write relationships. Those in `system` decide who has rights, so they also need `escalate`.
pub(super) fn may_write(cx: &Context) -> bool {
    cx.may("write") && (cx.tenant != TenantId::system().as_str() || cx.may("escalate"))
}

pub(super) fn delete_link(cx: &Context, relationship: &str) -> Html {
    let url = cx.url(DELETE, &[("relationship", relationship), ("q", cx.param("q"))]);
    html! { a.button.small.destructive href=(url) { "Delete" span.sr-only { " " (relationship) } } }
}

pub(super) async fn preview_addition(cx: &Context) -> Outcome {
    let fields = html! {
        (ui::field("Resource", "resource", cx.param("resource")).placeholder("group:eng").required())
        (ui::field("Relation", "relation", cx.param("relation")).placeholder("member").required())
        (ui::field("Subject", "subject", cx.param("subject")).placeholder("user:alice").required())
        button { "Preview" }
    };
    let preview = match addition(cx).await {
        Ok(preview) => preview,
        // The form stays on the page, so that the mistake can be corrected.
        Err(error) if is_mistake(&error) => ui::problem(&error),
        Err(error) => return Err(error),
    };
    let body = html! {
        div.stack {
            (ui::search(cx, ADD, &fields))
            p.muted.small {
                "A caveat and an expiration follow the subject, as in " code { "user:bob[from_office][expiration:2090-01-01T00:00:00Z]" } "."
            }
            (preview)
        }
    };
    Ok(Page::new("New relationship", body).back("Access", cx.url(GRANTS, &[])).into())
}

/// Returns the preview and its confirmation, once the form is complete.
async fn addition(cx: &Context) -> Result<Html, Error> {
    if ["resource", "relation", "subject"].into_iter().any(|name| cx.param(name).is_empty()) {
        return Ok(Html::default());
    }
    let resource: Object = wire::field("resource", cx.param("resource")).map_err(error::field)?;
    let relation: RelationName = wire::field("relation", cx.param("relation")).map_err(error::field)?;
    let text = format!("{resource}#{relation}@{}", cx.param("subject"));
    let tuple: Tuple = wire::field("subject", &text).map_err(error::field)?;
    let impact = classify(cx, Operation::Create, &tuple).await?;
    let effect = match impact {
        Impact::Gives => {
            ui::notice(Tone::Info, &html! { "Adding this relationship can give access, and takes none away." })
        }
        Impact::Takes => ui::notice(
            Tone::Warn,
            &html! { strong { "Adding this relationship can take access away" } ", as a ban does." },
        ),
        Impact::None => ui::notice(Tone::Info, &html! { "Adding this relationship changes no access." }),
        Impact::Both | Impact::Unspecified => mixed_effect("Adding"),
    };
    let fields = html! {
        (ui::hidden("relationship", &tuple.to_string()))
        (reason_field())
        div.row { (ui::submit("Add relationship", Tone::Info)) a.button href=(origin(cx, &tuple)) { "Cancel" } }
    };
    Ok(html! {
        (preview(cx, &tuple, &effect).await)
        @if may_write(cx) { (ui::card("Confirm", &ui::form(cx, ADD, &fields))) }
    })
}

pub(super) async fn add(cx: &Context) -> Outcome {
    let tuple = given(cx)?;
    let done = write(cx, Operation::Create, &tuple).await?;
    if done.created == 0 {
        let message = format!("Nothing was added, because the expiration of {} has passed.", tuple.relationship);
        return Ok(Reply::Redirect(origin(cx, &tuple), Tone::Bad, message));
    }
    Ok(written(origin(cx, &tuple), &format!("Added {}.", tuple.relationship), done.position.as_ref()))
}

pub(super) async fn preview_deletion(cx: &Context) -> Outcome {
    let tuple = given(cx)?;
    let impact = classify(cx, Operation::Delete, &tuple).await?;
    let effect = match impact {
        Impact::Gives => ui::notice(
            Tone::Warn,
            &html! { strong { "Deleting this relationship can give access" } ", because it lifts a ban or another restriction." },
        ),
        Impact::Takes => ui::notice(
            Tone::Info,
            &html! { "Deleting this relationship can take access away, and gives none. Access by other paths remains." },
        ),
        Impact::None => ui::notice(
            Tone::Info,
            &html! { "This relationship does not exist. If you expected it, check its spelling." },
        ),
        Impact::Both | Impact::Unspecified => mixed_effect("Deleting"),
    };
    let back = origin(cx, &tuple);
    let shown = stored(cx, &tuple.relationship).await.unwrap_or_else(|| tuple.clone());
    let fields = html! { (ui::hidden("relationship", &tuple.to_string())) (ui::hidden("q", cx.param("q"))) };
    let body = html! {
        div.stack {
            (preview(cx, &shown, &effect).await)
            @if may_write(cx) && impact != Impact::None { (confirmation(cx, DELETE, &fields, "Delete relationship", &back)) }
        }
    };
    Ok(Page::new("Delete relationship", body).back("Back", back).into())
}

pub(super) async fn delete(cx: &Context) -> Outcome {
    let tuple = given(cx)?;
    let done = write(cx, Operation::Delete, &tuple).await?;
    let what = if done.deleted == 0 {
        format!("Nothing was deleted, because {} does not exist.", tuple.relationship)
    } else {
        format!("Deleted {}.", tuple.relationship)
    };
    Ok(written(origin(cx, &tuple), &what, done.position.as_ref()))
}

async fn preview(cx: &Context, tuple: &Tuple, effect: &Html) -> Html {
    // A membership may be all that puts its subject under a lock.
    let Relationship { resource, relation, subject } = &tuple.relationship;
    let restrictions = if cx.may("read") {
        let group = vec![format!("{resource}#{relation}")];
        let found = Box::pin(search::restrictions_within(cx, &subject.to_string(), group)).await;
        // A failed search must not keep the user from removing access.
        found.unwrap_or_else(|error| ui::problem(&error))
    } else {
        Html::default()
    };
    let body = html! {
        (related::relationship_table(cx, "Relationship", std::slice::from_ref(tuple), false))
        (effect)
        (restrictions)
        @if !may_write(cx) {
            p.muted { (ui::prose("changing relationships needs the right `write`, and in the tenant `system` also `escalate`")) }
        }
    };
    ui::card("Preview", &body)
}

fn mixed_effect(action: &str) -> Html {
    let text = html! {
        strong { (action) " this relationship may both give access and take it away." }
        " For example, a group can hold a role and also be banned or locked."
    };
    ui::notice(Tone::Warn, &text)
}

fn is_mistake(error: &Error) -> bool {
    matches!(error.details().code, Code::InvalidArgument | Code::FailedPrecondition | Code::AlreadyExists)
}

fn given(cx: &Context) -> Result<Tuple, Error> {
    wire::field("relationship", cx.required("relationship")?).map_err(error::field)
}

/// Returns the page that the user came from, or else that of the resource.
fn origin(cx: &Context, tuple: &Tuple) -> String {
    match cx.param("q") {
        "" => about(cx, &tuple.relationship.resource.to_string()),
        name => about(cx, name),
    }
}

/// Returns a relationship with its caveat and expiration, if it exists and can be read.
async fn stored(cx: &Context, Relationship { resource, relation, subject }: &Relationship) -> Option<Tuple> {
    if !cx.may("read") {
        return None;
    }
    let filter = v1::RelationshipFilter {
        resource_type: resource.object_type.to_string(),
        resource_id: resource.key.to_string(),
        relation: relation.to_string(),
        subject: subject.to_string(),
        ..Default::default()
    };
    let message =
        v1::ReadRelationshipsRequest { tenant: cx.tenant.clone(), filter: Some(filter), ..Default::default() };
    let found = Box::pin(cx.service.read_relationships(cx.request(message))).await.ok()?;
    found.relationships.first()?.parse().ok()
}

async fn classify(cx: &Context, operation: Operation, tuple: &Tuple) -> Result<Impact, Error> {
    let message = v1::ClassifyUpdatesRequest { tenant: cx.tenant.clone(), updates: updates(operation, tuple) };
    let classified = Box::pin(cx.service.classify_updates(cx.request(message))).await?;
    Ok(classified.impacts().next().unwrap_or(Impact::Unspecified))
}

async fn write(cx: &Context, operation: Operation, tuple: &Tuple) -> Result<v1::WriteRelationshipsResponse, Error> {
    let message = v1::WriteRelationshipsRequest {
        tenant: cx.tenant.clone(),
        updates: updates(operation, tuple),
        options: Some(cx.options()),
    };
    Box::pin(cx.service.write_relationships(cx.request(message))).await
}

fn updates(operation: Operation, tuple: &Tuple) -> Vec<v1::RelationshipUpdate> {
    vec![v1::RelationshipUpdate { operation: operation.into(), relationship: tuple.to_string() }]
}
