//! What a node shows when it cannot verify the session: its readiness to anyone, and its status for the monitoring token.

use maud::{Html, html};
use portcullis_service::Error;
use serde_json::Value;

use super::{PATH, nodes};
use crate::ui::{self, Tone};
use crate::{Context, Health};

const TOKEN: &str = "monitoring_token";

pub(super) async fn draw(cx: &Context, error: &Error) -> Html {
    let Health { unready, status } = cx.health().await;
    let has_token = !cx.param(TOKEN).is_empty();
    let summary = html! {
        p.verdict { strong { "This node cannot reach a majority" } }
        p {
            "It cannot verify your session, so it refuses checks and writes and shows no cluster data. Nodes on the other side of "
            "a partition may still work. "
            @if has_token { a href=(cx.url(PATH, &[])) { "Resume live updates" } } @else { "This page recovers by itself." }
        }
    };
    let readiness = if unready.is_some() { ui::badge(Tone::Bad, "Not ready") } else { ui::badge(Tone::Good, "Ready") };
    let public = html! {
        div.row { (ui::badge(Tone::Good, "Running")) (readiness) }
        p { (ui::prose(&unready.unwrap_or_else(|| error.to_string()))) }
        @if let Some(status) = &status { (describe(status)) }
    };
    let fields = html! {
        @if has_token { (ui::notice(Tone::Bad, &html! { "That is not this node's monitoring token." })) }
        (ui::field("Monitoring token", TOKEN, "").kind("password").required().hint("It is sent only to this node, and is not stored."))
        (ui::submit("Show health", Tone::Neutral))
    };
    let more = html! {
        p {
            "The monitoring token shows this node's role, log position and alarms without a majority. On the node's machine, "
            code { "portcullis node status" } " needs no token."
        }
        div.narrow { (ui::form(cx, PATH, &fields)) }
    };
    html! {
        div.unverified.stack {
            (ui::notice(Tone::Bad, &summary))
            (ui::card("This node", &public))
            @if status.is_none() { (ui::card("More detail", &more)) }
        }
    }
}

fn describe(status: &Value) -> Html {
    let field = |name: &str| match &status[name] {
        Value::Null | Value::Bool(false) => html! { "None" },
        Value::Bool(true) => html! { "Held" },
        Value::String(text) => html! { (text) },
        other => html! { (other.to_string().trim_matches(['[', ']']).replace(',', ", ")) },
    };
    let fields = [
        ("Node", "node"),
        ("Role", "role"),
        ("Last known leader", "leader"),
        ("Term", "term"),
        ("Voters", "voters"),
        ("Last log entry", "lastLogIndex"),
        ("Revision", "appliedRevision"),
        ("Read lease", "holdsLease"),
        ("Version", "version"),
    ];
    html! {
        (ui::facts(&fields.map(|(label, name)| (label, field(name)))))
        @for alarm in status["alarms"].as_array().into_iter().flatten().filter_map(Value::as_str) { (nodes::alarm(alarm)) }
    }
}
