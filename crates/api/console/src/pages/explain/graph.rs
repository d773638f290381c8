//! Draws an explanation as nested lists, which the stylesheet lays out as boxes and arrows.

use maud::{Markup, html};

use super::steps::{Effect, Vertex};
use crate::pages::access::record_link;
use crate::{Context, ui};

/// The number of branches that fit side by side. A wider tree is drawn indented.
const COLUMNS_MAX: usize = 5;

pub(super) fn draw(cx: &Context, root: &Vertex) -> Markup {
    html! {
        div.graph.columns[leaves(root) <= COLUMNS_MAX] role="group" aria-label="From the resource to the subject" tabindex="0" {
            ul { (branch(cx, root, true)) }
        }
    }
}

fn leaves(vertex: &Vertex) -> usize {
    vertex.children.iter().map(leaves).sum::<usize>().max(1)
}

fn branch(cx: &Context, vertex: &Vertex, is_root: bool) -> Markup {
    let class = match vertex.effect {
        Effect::Allows => "allows",
        Effect::Fails => "fails",
        Effect::Depends => "depends",
        Effect::Blocks => "blocks",
    };
    html! {
        li class=(class) {
            @if !is_root { span.edge { (vertex.edge) } }
            div.vertex {
                strong { (vertex.name) }
                @for note in &vertex.notes { span { (ui::with_times(note)) } }
                @if let Some(id) = &vertex.grant { span { (record_link(cx, "grant", id)) } }
            }
            @if !vertex.children.is_empty() {
                ul.fork[vertex.children.len() > 1] { @for child in &vertex.children { (branch(cx, child, false)) } }
            }
        }
    }
}
