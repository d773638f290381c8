//! Everything about one name, as a subject and as a resource, or the names that contain a text.

use maud::{Html, html};
use portcullis_model::{Object, Subject, TenantId, limit};
use portcullis_service::{Error, Groups, RequestOrder};
use portcullis_wire::v1;

use super::{
    GRANTS, grants, held, keys, locks, name_link, object_kind, offboard, record_link, related, relationships,
    search_field,
};
use crate::pages::approvals::card;
use crate::pages::parameters::page;
use crate::{Context, Outcome, Page, ui};

/// The number of names that a search shows.
const NAMES_MAX: u32 = 100;
const ANCESTORS_SHOWN: usize = 10;

pub(super) async fn show(cx: &Context, name: &str) -> Outcome {
    let Ok(subject) = name.parse::<Subject>() else {
        let none =
            || ui::empty("No name contains this text", "Names are those in relationships, active grants and locks.");
        let body = html! { div.stack { (search_field(cx, name)) (matches(cx, name).await?.unwrap_or_else(none)) } };
        return Ok(Page::new("Access", body).back("Grants", cx.url(GRANTS, &[])).into());
    };
    let (covering, as_subject) = match &subject {
        Subject::Object(object) => {
            let groups = groups(cx, object).await?;
            let cards =
                html! { (Box::pin(as_subject(cx, object, &groups)).await?) (inheritance(cx, name, &groups.ancestors)) };
            ([groups.names, groups.ancestors].concat(), cards)
        }
        Subject::Userset { .. } | Subject::Wildcard(_) => (Vec::new(), Html::default()),
    };
    let related = related::cards(cx, &subject, true).await?;
    // A name that nothing uses may be the start of another.
    let similar = if related.is_none() { matches(cx, name).await } else { Ok(None) };
    // The button to lock must not depend on the tenant's quota of checks.
    let similar = similar.unwrap_or_else(|error| Some(ui::problem(&error)));
    let body = html! {
        div.stack {
            (search_field(cx, name))
            (restricted(cx, name, &covering).await?)
            (as_subject)
            (related.unwrap_or_else(related::nothing))
            (similar.unwrap_or_default())
        }
    };
    let may_write = relationships::may_write(cx);
    // Only the buttons that need `write` or `grant` depend on this, so a reader is spared the calls.
    let is_resource = match &subject {
        Subject::Object(object) => {
            (may_write || cx.may("grant")) && !Box::pin(object_kind::is_subject(cx, object)).await
        }
        Subject::Userset { .. } | Subject::Wildcard(_) => false,
    };
    let new_relationship = cx.url(relationships::ADD, &[(if is_resource { "resource" } else { "subject" }, name)]);
    let new_grant = cx.url("/ui/access/grant/new", &[(if is_resource { "scope" } else { "subject" }, name)]);
    let may_offboard =
        cx.may("revoke") && may_write && (cx.tenant != TenantId::system().as_str() || cx.may("administer"));
    let actions = html! {
        @if cx.may("audit") { a.button href=(cx.url("/ui/audit", &[("subject", name)])) { "History" } }
        @if cx.may("grant") { a.button href=(new_grant) { "Grant a role" } }
        @if may_write { a.button href=(new_relationship) { "Add a relationship" } }
        @if cx.may("revoke") && !matches!(subject, Subject::Wildcard(_)) {
            a.button href=(cx.url("/ui/access/lock", &[("target", name)])) { "Lock" }
        }
        @if may_offboard && matches!(subject, Subject::Object(_)) && !is_resource {
            a.button href=(cx.url("/ui/access/offboard", &[("subject", name)])) { "Offboard" }
        }
    };
    Ok(Page::new(name, body).back("Access", cx.url(GRANTS, &[])).actions(actions).into())
}

/// Returns the notices about the locks and the deactivation that apply to a name, itself or through its groups and ancestors.
pub(in crate::pages) async fn restrictions(cx: &Context, name: &str) -> Result<Html, Error> {
    restrictions_within(cx, name, Vec::new()).await
}

/// Like [`restrictions`], for a name that is also in the groups `covering`.
pub(super) async fn restrictions_within(cx: &Context, name: &str, mut covering: Vec<String>) -> Result<Html, Error> {
    if let Ok(object) = name.parse::<Object>() {
        let found = groups(cx, &object).await?;
        covering.extend(found.names.into_iter().chain(found.ancestors));
    }
    restricted(cx, name, &covering).await
}

async fn restricted(cx: &Context, name: &str, covering: &[String]) -> Result<Html, Error> {
    let locks = locks::on(cx, name, covering).await?;
    let deactivation = if name.parse::<Object>().is_ok() { offboard::deactivation(cx, name).await? } else { None };
    Ok(html! {
        @for lock in &locks { (locks::notice(cx, lock)) }
        @if let Some(deactivation) = &deactivation { (offboard::notice(cx, deactivation)) }
    })
}

pub(in crate::pages) async fn groups(cx: &Context, who: &Object) -> Result<Groups, Error> {
    let page_size = u32::try_from(limit::PAGE_DEFAULT).unwrap_or(u32::MAX);
    let message = v1::ListRolesRequest { tenant: cx.tenant.clone(), page_size, ..Default::default() };
    Box::pin(cx.service.groups_of(cx.request(message), who)).await
}

/// Returns the cards about what an object can do. They are empty for one that is only a resource.
async fn as_subject(cx: &Context, who: &Object, groups: &Groups) -> Result<Html, Error> {
    let access = Box::pin(held::card(cx, who)).await?;
    let requests = open_requests(cx, who).await?;
    let shown = page(cx, "inherited", ui::PAGE_SIZE)?;
    let inherited: Vec<_> = groups.grants.iter().skip(shown.start).take(shown.len()).cloned().collect();
    let inherited = html! {
        (grants::table(cx, "Grants of its groups", &inherited, false))
        (ui::offset_pager(cx, "inherited", shown, groups.grants.len()))
        @if groups.has_more_grants { p.muted { "Its groups have more grants than these." } }
    };
    let is_subject = access.is_some() || requests.is_some() || !groups.grants.is_empty();
    Ok(html! {
        (access.unwrap_or_default())
        @if let Some(requests) = requests { (ui::card("Open requests", &requests)) }
        @else if is_subject { (ui::card("Open requests", &html! { p.muted { "None." } })) }
        (Box::pin(keys::card(cx, &who.to_string(), is_subject)).await)
        @if !groups.grants.is_empty() { (ui::card("Grants of its groups", &inherited)) }
    })
}

/// Says that the grants on a resource are not all that apply to it.
fn inheritance(cx: &Context, name: &str, ancestors: &[String]) -> Html {
    let report = cx.url("/ui/audit/reports", &[("report", "resource"), ("about", name)]);
    html! {
        @if !ancestors.is_empty() {
            p.muted {
                "It may also inherit access from "
                @for (index, ancestor) in ancestors.iter().take(ANCESTORS_SHOWN).enumerate() { @if index > 0 { ", " } (name_link(cx, ancestor)) }
                @if ancestors.len() > ANCESTORS_SHOWN { " and others" } ". "
                @if cx.may("check") { a href=(report) { "See everybody with access" } "." }
            }
        }
    }
}

async fn open_requests(cx: &Context, who: &Object) -> Result<Option<Html>, Error> {
    let shown = page(cx, "requests", ui::PAGE_SIZE)?;
    let message =
        v1::ListAccessRequestsRequest { tenant: cx.tenant.clone(), page_size: ui::PAGE_SIZE, ..Default::default() };
    let found =
        cx.service.list_requests_by_age(cx.request(message), Some(who.clone()), RequestOrder::NewestFirst, shown.start);
    let found = Box::pin(found).await?;
    let rows = html! {
        @for standing in &found.requests {
            @let request = &standing.request;
            tr {
                td { a href=(card::url(cx, &request.id)) { (ui::id(&request.id)) } }
                td { (name_link(cx, &request.beneficiary)) }
                td { (record_link(cx, "role", &request.role)) }
                td { (name_link(cx, &request.scope)) }
                td { (ui::time(request.requested_at.as_ref())) }
                td { (card::state(standing)) }
            }
        }
    };
    let table = ui::table("Open requests", &["Request", "For", "Role", "On", "Requested", "State"], &rows);
    Ok((found.total > 0).then(|| html! { (table) (ui::offset_pager(cx, "requests", shown, found.total)) }))
}

/// Returns the other names that contain a text, unless there certainly are none.
async fn matches(cx: &Context, part: &str) -> Result<Option<Html>, Error> {
    let message = v1::ListRolesRequest { tenant: cx.tenant.clone(), page_size: NAMES_MAX + 1, ..Default::default() };
    let mut found = Box::pin(cx.service.find_names(cx.request(message), part)).await?;
    let has_more = found.names.len() > NAMES_MAX as usize;
    found.names.remove(part);
    let body = html! {
        ul.plain { @for name in found.names.iter().take(NAMES_MAX as usize) { li { (name_link(cx, name)) } } }
        @if has_more { p.muted { "There are more than these: type more of the name." } }
        @if found.omits_relationships {
            p.muted { "This tenant's relationships do not fit in memory, so names that only they use are found only in full, such as " code { "user:alice" } "." }
        }
    };
    Ok((!found.names.is_empty() || found.omits_relationships).then(|| ui::card("Matching names", &body)))
}
