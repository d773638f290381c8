//! The API keys of a subject.

use maud::{Markup, html};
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
pub(super) async fn card(cx: &Context, subject: &str, is_subject: bool) -> Markup {
    // The keys are in the root, and a request is answered by one shard.
    if cx.service.is_sharded() {
        let link = html! { a href=(cx.url(PATH, &[("subject", subject)])) data-load="keys" { "Show its API keys" } };
        return html! { div #keys { (ui::card(TITLE, &link)) } };
    }
    match list(cx, subject).await {
        Ok(Err(_)) if !is_subject => Markup::default(),
        Ok(Ok(body) | Err(body)) => ui::card(TITLE, &body),
        Err(error) => ui::card(TITLE, &ui::problem(&error)),
    }
}

/// Returns the table of the valid keys, or else why there is none.
async fn list(cx: &Context, subject: &str) -> Result<Result<Markup, Markup>, Error> {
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
    if keys.is_empty() {
        return Ok(Err(html! { p.muted { "None." } }));
    }
    let or =
        |time: Option<_>, text: &str| html! { @if time.is_some() { (ui::time(time)) } @else { span.muted { (text) } } };
    let rows = html! {
        @for key in &keys {
            tr {
                td { (ui::id(&key.id)) span.muted.small { " secret " (key.secret) } }
                td { @if key.role == UNLIMITED { span.muted { "Not limited" } } @else { (key.role) } }
                td { (ui::time(key.created_at.as_ref())) }
                td { (or(key.last_used_at.as_ref(), "Not known")) }
                td { (or(key.expires.as_ref(), "Never")) }
            }
        }
    };
    Ok(Ok(html! {
        (ui::table(TITLE, &["Key", "Limited to role", "Created", "Last used", "Expires"], &rows))
        p.muted.small {
            "Its rights over tenants are grants in the tenant " code { "system" } ". To revoke a key, run " code { "portcullis key revoke KEY" } "."
        }
    }))
}
