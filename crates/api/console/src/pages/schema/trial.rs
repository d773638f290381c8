//! Tries a check on the live data with a draft of the schema, beside its present decision.

use maud::{Html, html};
use portcullis_service::{Code, Error, Guarded};
use portcullis_wire::v1;

use crate::Context;
use crate::pages::download::unguarded;
use crate::pages::explain;
use crate::ui::{self, Tone};

pub(super) fn fields(cx: &Context) -> Html {
    html! {
        fieldset.settings {
            legend { "Try a check with this draft" }
            div.fields {
                (ui::field("Subject", "subject", cx.param("subject")).placeholder("user:alice"))
                (ui::field("Permission", "permission", cx.param("permission")).placeholder("view"))
                (ui::field("Resource", "resource", cx.param("resource")).placeholder("document:plan"))
                (ui::field("Context (JSON)", "context", cx.param("context")))
            }
        }
        div.row { button name="try" value="yes" { "Check with the draft" } span.muted.small { "It reads the live data, and changes nothing." } }
    }
}

/// Returns the result of the check in the form, if there is one.
pub(super) async fn run(cx: &Context, draft: &str, is_writable: bool) -> Result<Guarded<Html>, Error> {
    let item = explain::item(cx);
    if item == v1::CheckItem::default() && cx.param("try").is_empty() {
        return Ok(unguarded(Html::default()));
    }
    if !is_writable {
        return Ok(unguarded(ui::notice(
            Tone::Warn,
            &html! { "The check was not tried, because this draft cannot be written." },
        )));
    }
    let message =
        v1::ValidateSchemaRequest { tenant: cx.tenant.clone(), schema: draft.to_owned(), item: Some(item.clone()) };
    let explained = match cx.service.explain_draft(cx.request(message)).await {
        Ok(explained) => explained,
        // The page keeps the draft, whatever is wrong with the check.
        Err(error) => return Ok(unguarded(ui::problem(&error))),
    };
    let badge = |decision| {
        let (tone, word) = explain::verdict(decision);
        ui::badge(tone, word)
    };
    // A check would be logged as the subject's own attempt.
    let message = v1::ExplainRequest { tenant: cx.tenant.clone(), item: Some(item.clone()), ..Default::default() };
    let now = match Box::pin(cx.service.explain(cx.request(message))).await {
        Ok(now) => now.map(|now| badge(now.decision())),
        Err(error) if error.details().code == Code::Unauthenticated => return Err(error),
        Err(error) if error.details().reason.as_deref() == Some("PERMISSION_NOT_FOUND") => {
            unguarded(ui::badge(Tone::Neutral, "Not defined"))
        }
        Err(error) => unguarded(ui::problem(&error)),
    };
    Ok(now.map(|now| {
        let facts = ui::facts(&[
            ("Check", ui::id(&format!("{} {} {}", item.subject, item.permission, item.resource))),
            ("With the stored schema", now),
            ("With this draft", badge(explained.response.decision())),
            ("Depends on", ui::ids(&explained.response.missing)),
        ]);
        html! { (ui::card("Check with the draft", &facts)) (explain::reasons(cx, &item, &explained)) }
    }))
}
