//! Draws an explanation as nested lists, which the stylesheet lays out as boxes and arrows.

use maud::{Html, html};

use super::steps::{Effect, Vertex};
use crate::pages::access::record_link;
use crate::{Context, ui};

/// The width that branches have side by side, in characters of a name. A wider tree is drawn indented.
const WIDTH_CHARS_MAX: usize = 110;
/// The width of the narrowest branch, which leaves room for its notes.
const BRANCH_CHARS_MIN: usize = 20;
/// The padding and the margins of a box.
const PADDING_CHARS: usize = 6;

pub(super) fn draw(cx: &Context, root: &Vertex) -> Html {
    html! {
        div.graph.columns[width_chars(root) <= WIDTH_CHARS_MAX] role="group" aria-label="From the resource to the subject" tabindex="0" {
            ul { (branch(cx, root, true)) }
        }
    }
}

/// Estimates the width of a branch in columns. Names are never broken, so the longest decides.
fn width_chars(vertex: &Vertex) -> usize {
    let words = vertex.notes.iter().flat_map(|note| note.split(' ')).chain(vertex.grant.as_deref());
    let own = words.map(str::len).fold(vertex.name.len(), usize::max) + PADDING_CHARS;
    vertex.children.iter().map(width_chars).sum::<usize>().max(own).max(BRANCH_CHARS_MIN)
}

fn branch(cx: &Context, vertex: &Vertex, is_root: bool) -> Html {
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
                @for note in &vertex.notes { span { (unbroken(note)) } }
                @if let Some(id) = &vertex.grant { span { (record_link(cx, "grant", id)) } }
            }
            @if !vertex.children.is_empty() {
                ul.fork[vertex.children.len() > 1] { @for child in &vertex.children { (branch(cx, child, false)) } }
            }
        }
    }
}

/// Returns a note that wraps only between words. A browser would also break a name after a hyphen.
fn unbroken(note: &str) -> Html {
    html! {
        @for (index, word) in note.split(' ').enumerate() {
            @if index > 0 { " " }
            @if word.chars().all(char::is_alphanumeric) { (word) } @else { span.nowrap { (ui::with_times(word)) } }
        }
    }
}
