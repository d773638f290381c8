//! The nodes of one region.

use maud::{Html, html};
use portcullis_wire::v1::{self, NodeRole};

use super::View;
use crate::ui::{self, Tone};

pub(super) fn region(view: &View, nodes: &[v1::Node]) -> Html {
    let name = nodes.first().map(|node| node.region.as_str()).filter(|name| !name.is_empty()).unwrap_or("No region");
    let is_wide = nodes.len() > 1;
    html! { section.card.region.wide[is_wide] { h2 { (name) } div.grid { @for one in nodes { (node(view, one)) } } } }
}

fn node(view: &View, node: &v1::Node) -> Html {
    let (tone, role) = match node.role() {
        _ if !node.reachable => (Tone::Bad, "Unreachable"),
        NodeRole::Leader => (Tone::Info, "Leader"),
        NodeRole::Follower | NodeRole::Unspecified => (Tone::Neutral, "Follower"),
        NodeRole::Learner => (Tone::Neutral, "Learner"),
    };
    let lease = node.lease.as_ref().map(|lease| match lease.reason.as_str() {
        _ if lease.held => format!("Held, {:.1} s left", lease.seconds_left),
        "" => "None".to_owned(),
        reason => format!("None: {reason}"),
    });
    // A new leader knows nothing about a peer until it replies.
    let peer = view.peer(node).filter(|peer| peer.round_trip.is_some() || peer.acknowledged > 0);
    let known = |text: String| node.reachable.then_some(text);
    let facts = [
        ("Read lease", lease),
        ("Lag", peer.map(|peer| format!("{} entries, {}", peer.behind_entries, bytes(peer.behind_bytes)))),
        ("Round trip", if node.reachable { view.round_trip(node) } else { None }),
        ("Revision", known(node.applied.to_string())),
        ("Disk free", (node.disk_free_bytes > 0).then(|| bytes(node.disk_free_bytes))),
        ("Address", Some(node.client.clone())),
        ("Version", known(node.version.clone())),
    ];
    html! {
        div.node {
            div.spread {
                h3 { "Node " (node.id) @if node.id == view.status.answered_by { span.muted.small { " (this node)" } } }
                (ui::badge(tone, role))
            }
            dl.pairs {
                @for (label, value) in facts { dt { (label) } dd { (value.as_deref().unwrap_or("–")) } }
                @if node.certificate_ends.is_some() { dt { "Certificate ends" } dd { (ui::time(node.certificate_ends.as_ref())) } }
            }
            @for text in &node.alarms { (alarm(text)) }
        }
    }
}

/// Shows an alarm of the form `NAME: description`.
pub(super) fn alarm(text: &str) -> Html {
    let (name, description) = text.split_once(": ").unwrap_or((text, ""));
    ui::notice(Tone::Warn, &html! { strong { (name) } " " (ui::prose(description)) })
}

pub(super) fn bytes(count: u64) -> String {
    let units = [(1_u64 << 40, "TiB"), (1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    match units.into_iter().find(|(size, _)| count >= *size) {
        Some((size, unit)) => format!("{}.{} {unit}", count / size, count % size * 10 / size),
        None => format!("{count} B"),
    }
}
