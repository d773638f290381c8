//! Revokes one grant, or all that match a filter, after a preview.

use maud::html;
use portcullis_service::error;
use portcullis_wire::v1;
use tokio::time::Instant;

use super::{GRANTS, about, confirmation, counted, grants, may_on_grants, needs, record_url, took, written};
use crate::ui::{self, Tone};
use crate::{Context, Outcome, Page};

const FILTERS: [&str; 3] = ["subject", "role", "scope"];

pub(super) async fn preview(cx: &Context) -> Outcome {
    let back = origin(cx);
    let (title, effect, has_work) = if let Some(filter) = filter(cx)? {
        let found = grants::read(cx, filter, "page").await?;
        let effect = html! {
            (ui::facts(&[
                ("Subject", html! { (cx.param("subject")) }),
                ("Role", html! { (cx.param("role")) }),
                ("Scope", html! { (cx.param("scope")) }),
            ]))
            @if grants::is_empty(&found) { (ui::empty("Nothing to revoke", "No live grant matches.")) }
            @else {
                p { "Every grant that matches when you confirm is revoked. Access through groups and relationships remains." }
                (grants::table(cx, "Grants to revoke", &found.grants, false))
            }
            (ui::pager(cx, "page", &found.next_page_token))
        };
        ("Revoke grants", effect, !grants::is_empty(&found))
    } else {
        let grant = grants::get(cx).await?;
        let effect = html! {
            @if !grants::is_live(&grant) { (ui::notice(Tone::Info, &html! { "This grant has already ended." })) }
            (grants::facts(cx, &grant))
        };
        ("Revoke grant", effect, grants::is_live(&grant))
    };
    let fields = html! { @for name in ["id", "subject", "role", "scope"] { (ui::hidden(name, cx.param(name))) } };
    let body = html! {
        div.stack {
            (ui::card("Preview", &effect))
            @if !may_on_grants(cx, "revoke") { (needs("revoke")) }
            @else if has_work { (confirmation(cx, "/ui/access/revoke", &fields, title, &back)) }
        }
    };
    let page =
        Page::new(title, body).lead("A revocation cannot be undone. Once it is confirmed, no node allows the access.");
    Ok(page.back("Back", back).into())
}

pub(super) async fn revoke(cx: &Context) -> Outcome {
    let tenant = cx.tenant.clone();
    let options = Some(cx.options());
    let began = Instant::now();
    let (count, position) = if let Some(filter) = filter(cx)? {
        let message = v1::RevokeGrantsByFilterRequest { tenant, filter: Some(filter), options };
        let done = cx.service.revoke_grants_by_filter(cx.request(message)).await?;
        (done.ids.len() + usize::try_from(done.ids_omitted).unwrap_or_default(), done.position)
    } else {
        let message = v1::RevokeGrantsRequest { tenant, ids: vec![cx.required("id")?.to_owned()], options };
        let done = cx.service.revoke_grants(cx.request(message)).await?;
        (done.ids.len(), done.position)
    };
    let what = if count == 0 {
        "No grant was still live.".to_owned()
    } else {
        format!("Revoked {} in {}.", counted(count, "grant"), took(began))
    };
    Ok(written(origin(cx), &what, position.as_ref()))
}

/// Returns the filter, unless the request is about one grant.
fn filter(cx: &Context) -> Result<Option<v1::GrantFilter>, error::Error> {
    let [subject, role, scope] = FILTERS.map(|name| cx.param(name).to_owned());
    let filter = v1::GrantFilter { subject, role, scope, ..Default::default() };
    match (filter == v1::GrantFilter::default(), cx.param("id").is_empty()) {
        (true, _) => Ok(None),
        (false, true) => Ok(Some(filter)),
        (false, false) => Err(error::invalid("id", "a grant and a filter were both given: use one of them")),
    }
}

/// Returns the page that shows the affected grants.
fn origin(cx: &Context) -> String {
    match FILTERS.map(|name| cx.param(name)) {
        ["", "", ""] => record_url(cx, "grant", cx.param("id")),
        ["", role, ""] => cx.url(GRANTS, &[("role", role)]),
        ["", _, name] | [name, _, _] => about(cx, name),
    }
}
