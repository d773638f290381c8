//! Shows the values of the API's messages.

use maud::{Html, html};
use portcullis_model::Timestamp;
pub(crate) use portcullis_service::spreadsheet::time_text;
use portcullis_wire::{self as wire, v1};

use super::{Tone, badge};

pub(crate) fn id(text: &str) -> Html {
    html! { @if !text.is_empty() { span.id { (text) } } }
}

pub(crate) fn ids(texts: &[String]) -> Html {
    html! { @if !texts.is_empty() { span.chips { @for text in texts { span.chip { (text) } " " } } } }
}

pub(crate) fn actor(actor: Option<&v1::Actor>) -> Html {
    html! {
        @if let Some(actor) = actor {
            (id(&actor.caller))
            @if !actor.on_behalf_of.is_empty() { " for " (id(&actor.on_behalf_of)) }
        }
    }
}

/// Returns a time in UTC, which the script converts to the browser's zone.
pub(crate) fn time(time: Option<&wire::Timestamp>) -> Html {
    element(time, false)
}

/// Like [`time`], but the script shows the time that is left.
pub(crate) fn countdown(end: Option<&wire::Timestamp>) -> Html {
    element(end, true)
}

/// Returns a text in which each time in UTC is shown like [`time`], so that a page has one zone.
pub(crate) fn with_times(text: &str) -> Html {
    html! {
        @for word in text.split_inclusive(' ') {
            @let bare = word.trim_end_matches([' ', ',', '.', ':', ';', ')']);
            @let found = Some(bare).filter(|bare| bare.ends_with('Z')).and_then(|bare| bare.parse::<Timestamp>().ok());
            @if let Some(found) = found.filter(|found| found.to_string() == bare) {
                (time(Some(&wire::wire_timestamp(found)))) (word[bare.len()..])
            } @else { (word) }
        }
    }
}

/// Returns when a grant ends if its holder sends the keep-alives that it needs.
pub(crate) fn grant_end(grant: &v1::Grant) -> Option<wire::Timestamp> {
    grant.agreed_end.or(grant.end)
}

/// Formats a duration so that it can be typed back in, such as `1h 30m`.
pub(crate) fn duration(duration: Option<&wire::Duration>) -> String {
    let Some(&wire::Duration { mut seconds, nanos }) = duration else { return String::new() };
    if seconds == 0 {
        return format!("{:.1} ms", f64::from(nanos) / 1e6).replace(".0 ", " ");
    }
    let mut parts = Vec::new();
    for (unit, length) in [('d', 86_400), ('h', 3_600), ('m', 60), ('s', 1)] {
        if seconds >= length {
            parts.push(format!("{}{unit}", seconds / length));
            seconds %= length;
        }
    }
    parts.join(" ")
}

/// Returns a sentence about when a write was in force.
pub(crate) fn in_force(position: Option<&v1::Position>) -> String {
    match position.and_then(|position| position.visible_after.as_ref()) {
        Some(after) => format!("In force on every node {} after the commit.", duration(Some(after))),
        None => "In force on every node.".to_owned(),
    }
}

pub(crate) fn grant_state(grant: &v1::Grant) -> Html {
    let (tone, text) = grant_state_text(grant);
    badge(tone, text)
}

pub(crate) fn grant_state_text(grant: &v1::Grant) -> (Tone, &'static str) {
    use v1::grant::State;
    match grant.state() {
        State::Active => (Tone::Good, "Active"),
        State::Scheduled => (Tone::Info, "Scheduled"),
        State::Suspended => (Tone::Warn, "Suspended"),
        State::Dormant => (Tone::Warn, "Dormant"),
        State::Revoked => (Tone::Bad, "Revoked"),
        State::Ended => (Tone::Neutral, "Expired"),
        State::Relinquished => (Tone::Neutral, "Relinquished"),
        State::Lapsed => (Tone::Neutral, "Lapsed"),
        State::Consumed => (Tone::Neutral, "Used up"),
        State::Unspecified => (Tone::Warn, "Unknown"),
    }
}

fn element(time: Option<&wire::Timestamp>, counts_down: bool) -> Html {
    let Some(time) = time else { return Html::default() };
    let whole = Timestamp(time.seconds.saturating_mul(1_000));
    let exact = Timestamp(whole.0.saturating_add(i64::from(time.nanos / 1_000_000)));
    html! { time datetime=(exact) data-countdown[counts_down] { (whole.to_string().replace('T', " ").replace('Z', " UTC")) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_can_be_typed_back_in() {
        for (ms, expected) in [(250, "250 ms"), (90_000, "1m 30s"), (5_400_000, "1h 30m"), (86_401_000, "1d 1s")] {
            assert_eq!(duration(Some(&wire::wire_duration(ms))), expected);
            assert_eq!(portcullis_model::parse::duration(expected).unwrap().as_millis(), u128::from(ms));
        }
    }
}
