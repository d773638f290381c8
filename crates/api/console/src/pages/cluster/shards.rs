//! The table of shards.

use maud::{Html, html};
use portcullis_service::Error;
use portcullis_wire::v1;

use crate::Context;
use crate::ui::{self, Tone};

/// The shards with their health, which are none in a cluster without shards.
pub(super) struct Shards(Result<Vec<v1::Shard>, Error>);

impl Shards {
    pub(super) async fn read(cx: &Context) -> Self {
        if !cx.service.is_sharded() {
            return Self(Ok(Vec::new()));
        }
        let listed = Box::pin(cx.service.list_shards(cx.request(v1::ListShardsRequest { with_health: true }))).await;
        Self(listed.map(|listed| listed.shards))
    }

    /// Returns the tone, title and text of the page's headline, unless every shard is healthy.
    pub(super) fn problem(&self) -> Option<(Tone, &'static str, String)> {
        let Ok(shards) = &self.0 else {
            return Some((Tone::Warn, "The root is healthy", "The other shards could not be listed.".to_owned()));
        };
        let with = |tone: Tone| {
            let names = shards.iter().filter(|shard| state(shard).0 == tone).map(|shard| shard.name.as_str());
            Some(names.collect::<Vec<_>>().join(", ")).filter(|names| !names.is_empty())
        };
        let unavailable = with(Tone::Bad).map(|names| {
            (Tone::Bad, "A shard is unavailable", format!("This node reaches no leader of: {names}. The root works."))
        });
        unavailable
            .or_else(|| Some((Tone::Warn, "Needs attention", format!("See the shards below: {}.", with(Tone::Warn)?))))
    }

    pub(super) fn draw(&self) -> Html {
        let shards = match &self.0 {
            Ok(shards) if shards.is_empty() => return html! {},
            Ok(shards) => shards,
            Err(error) => return ui::card("Shards", &ui::problem(error)),
        };
        let nodes = |ids: &[u64]| ids.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
        let rows = html! {
            @for shard in shards {
                @let (tone, state) = state(shard);
                @let health = shard.health.clone().unwrap_or_default();
                tr {
                    td { (shard.name) }
                    td {
                        (ui::badge(tone, state))
                        @if !health.unreachable.is_empty() { p.muted.small { "No answer from: " (nodes(&health.unreachable)) } }
                        @for alarm in &health.alarms { p.muted.small { (ui::prose(alarm)) } }
                    }
                    td { @if health.leader == 0 { "None" } @else { (health.leader) } }
                    td { @if shard.regions.is_empty() { "Any" } @else { (shard.regions.join(", ")) } }
                    td { (nodes(&shard.voters)) }
                    td { (nodes(&shard.learners)) }
                    td { (shard.tenants) }
                }
            }
        };
        let table =
            ui::table("Shards", &["Shard", "State", "Leader", "Regions", "Voters", "Learners", "Tenants"], &rows);
        let hint = "The figures above describe the root. `portcullis shard status NAME` shows those of another shard.";
        ui::card("Shards", &html! { (table) p.muted.small { (ui::prose(hint)) } })
    }
}

fn state(shard: &v1::Shard) -> (Tone, &'static str) {
    match &shard.health {
        None => (Tone::Warn, "Forming"),
        Some(health) if health.leader == 0 => (Tone::Bad, "Unavailable"),
        Some(health) if health.unreachable.is_empty() && health.alarms.is_empty() => (Tone::Good, "Healthy"),
        Some(_) => (Tone::Warn, "Degraded"),
    }
}
