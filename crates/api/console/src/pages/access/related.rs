//! The grants and relationships that name one subject or resource.

use maud::{Html, html};
use portcullis_model::{Subject, Tuple};
use portcullis_service::{Code, Error, error};
use portcullis_wire::{self as wire, v1};

use super::{grants, name_link, relationships};
use crate::{Context, ui};

/// Lists the grants and relationships that name the subject, unless there are none. Each list is paged on its own.
pub(super) async fn cards(cx: &Context, subject: &Subject, has_actions: bool) -> Result<Option<Html>, Error> {
    let name = subject.to_string();
    let none = v1::RelationshipFilter::default();
    let by_subject = v1::GrantFilter { subject: name.clone(), ..Default::default() };
    let mut cards = vec![grant_card(cx, "Grants that it holds", by_subject, has_actions).await?];
    let (as_subject, as_resource) = match subject {
        Subject::Object(object) => {
            let on = v1::GrantFilter { scope: name, ..Default::default() };
            cards.push(grant_card(cx, "Grants on it", on, has_actions).await?);
            let kind = object.object_type.to_string();
            let id = object.key.to_string();
            // Without a relation, this includes the object's usersets.
            let parts = v1::SubjectFilter { subject_type: kind.clone(), subject_id: id.clone(), relation: None };
            let as_subject = v1::RelationshipFilter { subject_filter: Some(parts), ..none.clone() };
            (as_subject, Some(v1::RelationshipFilter { resource_type: kind, resource_id: id, ..none }))
        }
        Subject::Userset { object, relation } => {
            let members = v1::RelationshipFilter {
                resource_type: object.object_type.to_string(),
                resource_id: object.key.to_string(),
                relation: relation.to_string(),
                ..none.clone()
            };
            (v1::RelationshipFilter { subject: name, ..none }, Some(members))
        }
        Subject::Wildcard(_) => (v1::RelationshipFilter { subject: name, ..none }, None),
    };
    cards.push(relationship_card(cx, "Relationships as a subject", as_subject, "in", has_actions).await?);
    if let Some(filter) = as_resource {
        cards.push(relationship_card(cx, "Relationships as a resource", filter, "has", has_actions).await?);
    }
    Ok(cards.iter().any(Option::is_some).then(|| html! { @for card in cards.iter().flatten() { (card) } }))
}

pub(super) fn nothing() -> Html {
    ui::empty(
        "No grants or relationships",
        "Nothing live in this tenant names it directly. If you expected something, check its type and spelling.",
    )
}

async fn grant_card(
    cx: &Context,
    title: &str,
    filter: v1::GrantFilter,
    has_actions: bool,
) -> Result<Option<Html>, Error> {
    let revoke = cx.url("/ui/access/revoke", &[("subject", &filter.subject), ("scope", &filter.scope)]);
    let page = if filter.scope.is_empty() { "held" } else { "on" };
    let found = grants::read(cx, filter, page).await?;
    let body = html! {
        (grants::table(cx, title, &found.grants, has_actions))
        (ui::pager(cx, page, &found.next_page_token))
        @if has_actions && cx.may("revoke") && found.grants.len() > 1 {
            p { a.button href=(revoke) { "Revoke all" span.sr-only { ": " (title) } } }
        }
    };
    Ok((!grants::is_empty(&found) || !cx.param(page).is_empty()).then(|| ui::card(title, &body)))
}

async fn relationship_card(
    cx: &Context,
    title: &str,
    filter: v1::RelationshipFilter,
    page: &str,
    has_actions: bool,
) -> Result<Option<Html>, Error> {
    let message = v1::ReadRelationshipsRequest {
        tenant: cx.tenant.clone(),
        filter: Some(filter),
        page_size: ui::PAGE_SIZE,
        page_token: cx.param(page).to_owned(),
        consistency: None,
    };
    let found = match Box::pin(cx.service.read_relationships(cx.request(message))).await {
        // Grants may name a type that the schema lacks.
        Err(error)
            if error.details().code == Code::FailedPrecondition
                && error.details().reason.as_deref().is_some_and(is_unknown_name) =>
        {
            return Ok(None);
        }
        found => found?,
    };
    let tuples: Result<Vec<Tuple>, _> =
        found.relationships.iter().map(|text| wire::field("relationship", text)).collect();
    let tuples = tuples.map_err(error::field)?;
    let table = relationship_table(cx, title, &tuples, has_actions && relationships::may_write(cx));
    let body = html! { (table) (ui::pager(cx, page, &found.next_page_token)) };
    let is_shown = !tuples.is_empty() || !found.next_page_token.is_empty() || !cx.param(page).is_empty();
    Ok(is_shown.then(|| ui::card(title, &body)))
}

fn is_unknown_name(reason: &str) -> bool {
    matches!(reason, "TYPE_NOT_FOUND" | "RELATION_NOT_FOUND" | "NOT_A_RELATION")
}

pub(in crate::pages) fn relationship_table(cx: &Context, label: &str, tuples: &[Tuple], has_actions: bool) -> Html {
    let rows = html! {
        @for Tuple { relationship, qualifier } in tuples {
            tr {
                td { (name_link(cx, &relationship.resource.to_string())) }
                td { (ui::id(relationship.relation.as_str())) }
                td {
                    (name_link(cx, &relationship.subject.to_string()))
                    @if !qualifier.is_none() { " " span.muted { (ui::id(&qualifier.to_string())) } }
                }
                @if has_actions { td { (relationships::delete_link(cx, &relationship.to_string())) } }
            }
        }
    };
    let mut headings = vec!["Resource", "Relation", "Subject"];
    if has_actions {
        headings.push("");
    }
    ui::table(label, &headings, &rows)
}
