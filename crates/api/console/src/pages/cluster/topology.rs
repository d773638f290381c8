//! Draws the nodes on a ring, with a line for each link that works and a broken one for each that does not.

use std::f64::consts::TAU;

use maud::{Html, html};
use portcullis_wire::v1;

use super::View;

const CENTRE: (f64, f64) = (200.0, 140.0);
const RADII: (f64, f64) = (145.0, 88.0);

#[derive(Clone, Copy)]
struct Placed<'a> {
    node: &'a v1::Node,
    x: f64,
    y: f64,
}

pub(super) fn draw(view: &View) -> Html {
    let nodes = &view.status.nodes;
    let count = f64::from(u32::try_from(nodes.len()).unwrap_or(u32::MAX));
    let position = |(index, node)| {
        let angle = TAU * f64::from(index) / count;
        let scale = if nodes.len() > 1 { 1.0 } else { 0.0 };
        // An odd ring has no node at the bottom, and is moved down to look centred.
        let lower = if nodes.len() == 3 { 20.0 } else { 0.0 };
        Placed {
            node,
            x: (CENTRE.0 + scale * RADII.0 * angle.sin()).round(),
            y: (CENTRE.1 + lower - scale * RADII.1 * angle.cos()).round(),
        }
    };
    let placed: Vec<Placed<'_>> = (0_u32..).zip(nodes).map(position).collect();
    let find = |id: u64| placed.iter().find(|one| one.node.id == id).copied();
    let me = find(view.status.answered_by);
    let leader = view.leader().and_then(|leader| find(leader.id));
    let states: Vec<String> = nodes
        .iter()
        .map(|node| format!("node {} is {}", node.id, if node.reachable { "reachable" } else { "unreachable" }))
        .collect();
    html! {
        svg.topology viewBox="0 0 400 280" role="img" aria-label={ "Map of the cluster: " (states.join(", ")) } {
            @for to in &placed {
                // Round trips are measured by the leader, and reachability by the node that answers.
                @let from = if to.node.reachable { leader.or(me) } else { me };
                @if let Some(from) = from.filter(|from| from.node.id != to.node.id) { (link(view, from, *to)) }
            }
            @for one in &placed { (vertex(*one, leader.is_some_and(|leader| leader.node.id == one.node.id))) }
        }
    }
}

fn link(view: &View, from: Placed<'_>, to: Placed<'_>) -> Html {
    let label = if to.node.reachable { view.round_trip(to.node).unwrap_or_default() } else { "no reply".to_owned() };
    html! {
        g.link.lost[!to.node.reachable] {
            line x1=(from.x) y1=(from.y) x2=(to.x) y2=(to.y) {}
            text x=(from.x.midpoint(to.x)) y=(from.y.midpoint(to.y) + 4.0) { (label) }
        }
    }
}

fn vertex(Placed { node, x, y }: Placed<'_>, is_leader: bool) -> Html {
    let words = [node.region.as_str(), if is_leader { "leader" } else { "" }];
    let label = words.into_iter().filter(|word| !word.is_empty()).collect::<Vec<_>>().join(", ");
    html! {
        g.member.leader[is_leader].lost[!node.reachable].alarmed[!node.alarms.is_empty()] {
            circle cx=(x) cy=(y) r="21" {}
            text.number x=(x) y=(y + 5.0) { (node.id) }
            text x=(x) y=(if y < CENTRE.1 - 50.0 { y - 30.0 } else { y + 38.0 }) { (label) }
        }
    }
}
