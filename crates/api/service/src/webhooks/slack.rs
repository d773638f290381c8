//! Events in the format of Slack's incoming webhooks.
//!
//! The URL of such a webhook is its secret. It is encrypted in place of the signing secret, and the stored URL, which readers
//! and auditors see, is a placeholder that names only the host.
//!
//! INVARIANT: text from users is escaped and is sent only as `plain_text`, so it cannot form a link or a mention.

use portcullis_model::{Webhook, WebhookUrl};
use portcullis_wire::v1;
use portcullis_wire::v1::event_data::Object;
use serde_json::{Value, json};

/// The top-level domain is reserved, so nothing is ever delivered to a placeholder.
const PLACEHOLDER: &str = "https://slack.invalid/";
/// Escaping makes a text up to five times as long, and Slack refuses a section of more than 3,000 characters.
const TEXT_CHARS_MAX: usize = 590;

/// Returns the URL that is stored in place of a secret one.
pub(super) fn placeholder(secret: &WebhookUrl) -> WebhookUrl {
    let host = secret.as_str().split(['/', '?']).nth(2).unwrap_or_default();
    format!("{PLACEHOLDER}{host:.255}").parse().expect("INVARIANT: a host is a valid path")
}

pub(super) fn is_slack(webhook: &Webhook) -> bool {
    webhook.url.as_str().starts_with(PLACEHOLDER)
}

/// Returns the real URL of a webhook, if the decrypted secret is one.
pub(super) fn url(webhook: &Webhook, secret: &[u8]) -> Option<WebhookUrl> {
    if !is_slack(webhook) {
        return None;
    }
    str::from_utf8(secret).ok()?.parse().ok()
}

/// Returns the message for an event. `link` leads to the console.
pub(super) fn message(kind: &str, data: &v1::EventData, link: Option<&str>) -> String {
    let actor =
        data.actor.as_ref().map_or("", |by| if by.on_behalf_of.is_empty() { &by.caller } else { &by.on_behalf_of });
    let mut details = Vec::new();
    let about = match &data.object {
        Some(Object::Request(request)) => {
            let duration = request.duration.and_then(|duration| std::time::Duration::try_from(duration).ok());
            details.extend([("Reason", request.reason.as_str()), ("Ticket", request.ticket.as_str())]);
            let duration = humantime::format_duration(duration.unwrap_or_default());
            format!("{} as {} on {} for {duration}", request.beneficiary, request.role, request.scope)
        }
        Some(Object::Grant(grant)) => format!("{} as {} on {}", grant.subject, grant.role, grant.scope),
        Some(Object::Role(role)) => role.id.clone(),
        Some(Object::Lock(lock)) => lock.target.clone(),
        Some(Object::RoleDeleted(id) | Object::LockDeleted(id)) => id.clone(),
        Some(Object::Alert(alert)) => format!("{} by {}", alert.rule, alert.subject),
        Some(Object::Schema(_)) | None => format!("tenant {}", data.tenant),
    };
    if details.first().is_none_or(|(_, reason)| *reason != data.reason) {
        details.push(("Comment", data.reason.as_str()));
    }
    let summary = format!("{}: {about}", title(kind, data.object.as_ref()));
    let section = |text: Value| json!({"type": "section", "text": text});
    let mut blocks = vec![section(plain(&summary))];
    let given = details.iter().filter(|(_, text)| !text.is_empty());
    blocks.extend(given.map(|(label, text)| section(plain(&format!("{label}: {text}")))));
    blocks.extend(link.map(|link| {
        section(json!({"type": "mrkdwn", "verbatim": true, "text": format!("<{}|Open the request>", escape(link))}))
    }));
    blocks.push(json!({"type": "context", "elements": [plain(&format!("By {actor} in tenant {}", data.tenant))]}));
    json!({"text": plain(&summary)["text"], "mrkdwn": false, "unfurl_links": false, "unfurl_media": false, "blocks": blocks}).to_string()
}

fn title(kind: &str, object: Option<&Object>) -> String {
    match (kind, object) {
        ("request.created", _) => "Approval needed".to_owned(),
        ("request.judged", _) => "Emergency access reviewed".to_owned(),
        (_, Some(Object::Request(request))) if request.r#use() == v1::access_request::Use::ToReview => {
            "Emergency access to review".to_owned()
        }
        _ => kind[..1].to_uppercase() + &kind[1..].replace('.', " "),
    }
}

fn plain(text: &str) -> Value {
    let more = if text.chars().count() > TEXT_CHARS_MAX { "…" } else { "" };
    json!({"type": "plain_text", "emoji": false, "text": escape(&format!("{text:.TEXT_CHARS_MAX$}{more}"))})
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
