//! The API keys of a subject.

use maud::{Html, html};
use portcullis_service::Error;
use portcullis_wire::v1;

use crate::{Context, Outcome, Page, ui};

pub(super) const PATH: &str = "/ui/access/keys";
const TITLE: &str = "API keys";
/// A key with this role may do all that its subject may, which does not make the subject an administrator.
const UNLIMITED: &str = "admin";

pub(super) async fn show(cx: &Context) -> Outcome {
    let subject = cx.required("subject")?;
    let body = html! { div #keys { (ui::card(TITLE, &list(cx, subject).await?.unwrap_or_else(|why| why))) } };
    Ok(Page::new(format!("API keys of {subject}"), body).back("Back", super::about(cx, subject)).into())
}

/// Returns the card for the page of a name. Unless that is known to be a subject, the card appears only if there are keys.
pub(super) async fn card(cx: &Context, subject: &str, is_subject: bool) -> Html {
    // The keys are in the root, and a request is answered by one shard.
    if cx.service.is_sharded() {
        let link = html! { a href=(cx.url(PATH, &[("subject", subject)])) data-load="keys" { "Show its API keys" } };
        return html! { div #keys { (ui::card(TITLE, &link)) } };
    }
    match list(cx, subject).await {
        Ok(Err(_)) if !is_subject => Html::default(),
        Ok(Ok(body) | Err(body)) => ui::card(TITLE, &body),
        Err(error) => ui::card(TITLE, &ui::problem(&error)),
    }
}

/// Returns the valid keys and the rights over tenants, or else why there are none.
async fn list(cx: &Context, subject: &str) -> Result<Result<Html, Html>, Error> {
    // Asking for the list without the right would be recorded as a refused call.
    if !cx.session.verify(&cx.visit, "system").await?.rights.contains(&"read") {
        return Ok(Err(
            html! { p.muted { (ui::prose("listing them needs the right `read` over the tenant `system`")) } },
        ));
    }
    let mut message = v1::ListApiKeysRequest { subject: subject.to_owned(), ..Default::default() };
    let mut keys = Vec::new();
    loop {
        let page = Box::pin(cx.service.list_api_keys(cx.request(message.clone()))).await?;
        keys.extend(page.api_keys);
        message.page_token = page.next_page_token;
        if message.page_token.is_empty() {
            break;
        }
    }
    let rights = rights(cx, subject).await?;
    if keys.is_empty() {
        let none = html! { p.muted { "None." } };
        return Ok(rights.map(|rights| html! { (none) (rights) }).ok_or(none));
    }
    let or =
        |time: Option<_>, text: &str| html! { @if time.is_some() { (ui::time(time)) } @else { span.muted { (text) } } };
    let rows = html! {
        @for key in &keys {
            tr {
                td { (ui::id(&key.id)) span.muted.small { " secret " (key.secret) } }
                td { @if key.role == UNLIMITED { span.muted { "Not limited" } } @else { (key.role) } }
                td { (ui::time(key.created_at.as_ref())) }
                // Uses are rounded down, which can put the first one before the key's creation.
                @let used = key.last_used_at.as_ref().map(|used| key.created_at.as_ref().filter(|made| made.seconds > used.seconds).unwrap_or(used));
                td { (or(used, "Not known")) }
                td { (or(key.expires.as_ref(), "Never")) }
            }
        }
    };
    Ok(Ok(html! {
        (ui::table(TITLE, &["Key", "Limited to role", "Created", "Last used", "Expires"], &rows))
        p.muted.small { "The last use is rounded down to the minute. To revoke a key, run " code { "portcullis key revoke KEY" } "." }
        (rights.unwrap_or_default())
    }))
}

/// Names the subject's own grants in `system`, unless it has none or the page is of that tenant.
async fn rights(cx: &Context, subject: &str) -> Result<Option<Html>, Error> {
    if cx.tenant == "system" {
        return Ok(None);
    }
    let message = v1::ListGrantsRequest {
        tenant: "system".to_owned(),
        filter: Some(v1::GrantFilter { subject: subject.to_owned(), ..Default::default() }),
        active_only: true,
        page_size: ui::PAGE_SIZE,
        ..Default::default()
    };
    let found = Box::pin(cx.service.list_grants(cx.request(message))).await?;
    let text = html! {
        "Its rights over tenants: "
        @for (index, grant) in found.grants.iter().enumerate() {
            @if index > 0 { ", " } (grant.role) " on " (ui::id(&grant.scope))
            @if grant.state() != v1::grant::State::Active { " " (ui::grant_state(grant)) }
        }
        @if !found.next_page_token.is_empty() { " and others" } ". "
        a href=(cx.visit.url("/ui/access", &[("q", subject), ("tenant", "system")])) { "See its page in the tenant system" } "."
    };
    Ok((!found.grants.is_empty()).then(|| ui::notice(ui::Tone::Info, &text)))
}
