//! The table of shards.

use maud::{Markup, html};
use portcullis_wire::v1;

use crate::Context;
use crate::ui::{self, Tone};

/// Returns nothing for a cluster without shards.
pub(super) async fn draw(cx: &Context) -> Markup {
    if !cx.service.is_sharded() {
        return html! {};
    }
    let listed = match Box::pin(cx.service.list_shards(cx.request(v1::ListShardsRequest {}))).await {
        Ok(listed) => listed,
        Err(error) => return ui::card("Shards", &ui::problem(&error)),
    };
    let nodes = |ids: &[u64]| ids.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    let rows = html! {
        @for shard in &listed.shards {
            tr {
                td { (shard.name) @if shard.forming { " " (ui::badge(Tone::Warn, "Forming")) } }
                td { @if shard.regions.is_empty() { "Any" } @else { (shard.regions.join(", ")) } }
                td { (nodes(&shard.voters)) }
                td { (nodes(&shard.learners)) }
                td { (shard.tenants) }
            }
        }
    };
    let table = ui::table("Shards", &["Shard", "Regions", "Voters", "Learners", "Tenants"], &rows);
    let hint = "The figures above describe the root. `portcullis shard status NAME` shows those of another shard.";
    ui::card("Shards", &html! { (table) p.muted.small { (ui::prose(hint)) } })
}
