//! Shows the warnings about roles, grants and locks that do not follow the tenant's schema.

use maud::{Html, html};
use portcullis_schema::Schema;
pub(crate) use portcullis_service::warnings::Change;
use portcullis_wire::v1;

use crate::ui::{self, Tone};
use crate::{Context, Reply};

/// Returns the warnings about a change that is not written yet. A page works without them, so this does not fail.
pub(crate) async fn preview(cx: &Context, draft: Option<&Schema>, change: Change<'_>) -> Vec<String> {
    if !cx.may("read") {
        return Vec::new();
    }
    let request = cx.request(v1::ListRolesRequest { tenant: cx.tenant.clone(), ..Default::default() });
    Box::pin(cx.service.preview_warnings(request, draft, change)).await.unwrap_or_default()
}

pub(crate) fn notices(warnings: &[String]) -> Html {
    html! { @for warning in warnings { (ui::notice(Tone::Warn, &ui::prose(warning))) } }
}

/// Adds the first warning to the message of a write, which travels in a cookie.
pub(crate) fn add_to(reply: Reply, warnings: &[String]) -> Reply {
    let Some(first) = warnings.first() else { return reply };
    let Reply::Redirect(url, _, message) = reply else { return reply };
    let count = if warnings.len() > 1 { format!(" 1 of {}", warnings.len()) } else { String::new() };
    Reply::Redirect(url, Tone::Warn, format!("{message} Warning{count}: {}.", first.replace('`', "\"")))
}
