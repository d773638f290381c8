//! Says what a restriction covers. A page works without that, so nothing here fails.

use maud::{Html, html};
use portcullis_wire::v1;

use crate::ui::{self, Tone};
use crate::{Context, Reply};

/// The message of a redirect travels in a cookie.
const ADDED_CHARS_MAX: usize = 1_000;

pub(super) async fn read(cx: &Context, target: &str, subject_only: bool) -> Option<v1::GetCoverageResponse> {
    // A refused call would be recorded.
    if !cx.may("read") {
        return None;
    }
    let message = v1::GetCoverageRequest {
        tenant: cx.tenant.clone(),
        target: target.to_owned(),
        subject_only,
        ..v1::GetCoverageRequest::default()
    };
    Box::pin(cx.service.get_coverage(cx.request(message))).await.ok()
}

/// Returns the near misses for a preview.
pub(super) async fn near_misses(cx: &Context, target: &str, subject_only: bool) -> Html {
    let near_misses = read(cx, target, subject_only).await.unwrap_or_default().near_misses;
    html! { @for near_miss in &near_misses { (ui::notice(Tone::Warn, &ui::prose(near_miss))) } }
}

/// Adds the coverage to the message of a write, which becomes a warning if the name may be wrong.
pub(super) fn add_to(reply: Reply, coverage: Option<v1::GetCoverageResponse>) -> Reply {
    let Reply::Redirect(url, tone, message) = reply else { return reply };
    let Some(v1::GetCoverageResponse { covers_nothing, summary, near_misses }) = coverage else {
        return Reply::Redirect(url, tone, format!("{message} What it covers could not be read, so check the name."));
    };
    let tone = if covers_nothing || !near_misses.is_empty() { Tone::Warn } else { tone };
    let added: Vec<String> = std::iter::once(&summary).chain(&near_misses).map(|text| sentence(text)).collect();
    Reply::Redirect(url, tone, format!("{message} {:.ADDED_CHARS_MAX$}", added.join(" ")))
}

fn sentence(text: &str) -> String {
    let mut letters = text.chars().filter(|letter| *letter != '`');
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).chain(['.']).collect()
}
