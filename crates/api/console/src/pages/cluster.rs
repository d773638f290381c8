//! The Cluster page: every node as the answering one sees it, live.

mod backup;
mod nodes;
mod shards;
mod topology;
mod unverified;

use futures::future::join;
use maud::{Html, html};
use portcullis_service::{Code, Error};
use portcullis_wire::v1::{self, NodeRole};

use self::shards::Shards;
use super::access::counted;
use crate::ui::{self, Tone};
use crate::{Context, Outcome, Page, Route};

const PATH: &str = "/ui/cluster";
const BACKUP: &str = "/ui/cluster/backup";

pub(super) const ROUTES: &[Route] = &[
    Route::get(PATH, |cx| Box::pin(show(cx))),
    // Carries the monitoring token, which must stay out of URLs.
    Route::post(PATH, |cx| Box::pin(show(cx))),
    Route::get(BACKUP, |cx| Box::pin(backup::show(cx))),
];

struct View {
    status: v1::StatusResponse,
}

async fn show(cx: &Context) -> Outcome {
    let live = match &cx.unavailable {
        Some(error) => unverified::draw(cx, error).await,
        None => match join(View::read(cx), Shards::read(cx)).await {
            (Ok(view), shards) => html! { (view.draw(&shards)) (shards.draw()) },
            (Err(error), _) if matches!(error.details().code, Code::Unavailable | Code::DeadlineExceeded) => {
                unverified::draw(cx, &error).await
            }
            (Err(error), _) => return Err(error),
        },
    };
    let body = html! {
        div.stack.cluster {
            div #nodes .stack data-live { (live) }
            // Listing a bucket may be slow, so the script loads this separately and less often.
            div.when-verified {
                div #backup data-every="30" { (ui::card("Backups", &html! { a href=(cx.url(BACKUP, &[])) data-load="backup" { "Show the last backup" } })) }
            }
        }
    };
    Ok(Page::new("Cluster", body).lead("Nodes, leases and replication, updated live.").into())
}

impl View {
    async fn read(cx: &Context) -> Result<Self, Error> {
        let mut view = Self { status: Box::pin(cx.service.status(cx.request(v1::StatusRequest {}))).await? };
        view.status.nodes.sort_by(|one, other| (&one.region, one.id).cmp(&(&other.region, other.id)));
        Ok(view)
    }

    /// Returns the leader, if it responded.
    fn leader(&self) -> Option<&v1::Node> {
        self.status.nodes.iter().find(|node| node.id == self.status.leader && node.reachable)
    }

    fn peer(&self, node: &v1::Node) -> Option<&v1::PeerReplication> {
        self.status.replication.as_ref()?.peers.iter().find(|peer| peer.id == node.id)
    }

    /// Returns the round-trip time from the leader to a node.
    fn round_trip(&self, node: &v1::Node) -> Option<String> {
        let time = std::time::Duration::try_from(self.peer(node)?.round_trip?).ok()?;
        Some(format!("{:.1} ms", time.as_secs_f64() * 1_000.0))
    }

    fn draw(&self, shards: &Shards) -> Html {
        let status = &self.status;
        let voters = || status.nodes.iter().filter(|node| node.role() != NodeRole::Learner);
        let reached = voters().filter(|node| node.reachable).count();
        let all = voters().count();
        let has_majority = 2 * reached > all;
        let leases = status.nodes.iter().filter(|node| node.lease.as_ref().is_some_and(|lease| lease.held)).count();
        // A node may still call itself the leader after it has lost its majority.
        let leader = match self.leader() {
            Some(node) if has_majority => format!("Node {}", node.id),
            _ => "None".to_owned(),
        };
        let figures = [
            ("Leader", leader),
            ("Voters reachable", format!("{reached} of {all}")),
            ("Read leases", format!("{leases} of {}", status.nodes.len())),
            ("Term", status.term.to_string()),
            ("Revision", status.nodes.iter().map(|node| node.applied).max().unwrap_or_default().to_string()),
            ("Cluster version", status.active_version.to_string()),
        ];
        html! {
            (self.headline(has_majority, shards))
            div.card.overview {
                (topology::draw(self))
                div {
                    dl.figures { @for (label, value) in figures { div { dt { (label) } dd { (value) } } } }
                    p.muted.small { "Cluster " (ui::id(&status.cluster_id)) ", as node " (status.answered_by) " sees it." }
                }
            }
            div.grid { @for region in status.nodes.chunk_by(|one, other| one.region == other.region) { (nodes::region(self, region)) } }
        }
    }

    fn headline(&self, has_majority: bool, shards: &Shards) -> Html {
        let nodes = &self.status.nodes;
        let me = self.status.answered_by;
        let lost: Vec<String> =
            nodes.iter().filter(|node| !node.reachable).map(|node| format!("node {}", node.id)).collect();
        let alarms: usize = nodes.iter().map(|node| node.alarms.len()).sum();
        let cut = format!("Node {me} cannot reach {}.", lost.join(" or "));
        let (tone, title, text) = if nodes.is_empty() {
            (Tone::Warn, "Not initialised", "This node belongs to no cluster yet.".to_owned())
        } else if !has_majority {
            let effect = "It refuses writes, and consistent checks once its lease expires. Nodes on the other side of a partition may still work.";
            (Tone::Bad, "This node cannot reach a majority", format!("{cut} {effect}"))
        } else if self.leader().is_none() {
            (
                Tone::Bad,
                "No leader",
                format!("Node {me} reaches a majority, but no leader. Writes wait for an election."),
            )
        } else if let Some(problem @ (Tone::Bad, ..)) = shards.problem() {
            problem
        } else if !lost.is_empty() {
            (
                Tone::Warn,
                "Degraded",
                format!("{cut} The cause is a stopped node or a partition. A majority still works."),
            )
        } else if alarms > 0 {
            (Tone::Warn, "Needs attention", format!("Every node responds, with {} below.", counted(alarms, "alarm")))
        } else if let Some(problem) = shards.problem() {
            problem
        } else {
            (Tone::Good, "Healthy", "Every node responds, and none has an alarm.".to_owned())
        };
        ui::notice(tone, &html! { p.verdict { strong { (title) } } p { (text) } })
    }
}
