//! Detection rules over changes and denials, and the alerts that they raise.
//!
//! Every node scans its own denials, and the leader scans all changes. An alert is an ordinary command, so it produces
//! an audit leaf and a webhook event. If two nodes or successive leaders detect the same thing, the alert is raised
//! only once.

mod activity;
mod backlog;
mod loss;
mod outbox;
mod replay;
mod scan;
mod triage;
mod turn;
mod visit;

use std::sync::Arc;

use portcullis_detection::Rules;
use portcullis_model::Revision;
use portcullis_node::Node;
use portcullis_pki::tls::Credentials;
use portcullis_service::Denials;

/// A node's detection rules and queued denials. The default has no rules and no overhead.
#[derive(Clone, Default)]
pub struct Detection(Option<Arc<Shared>>);

struct Shared {
    rules: Rules,
    denials: Arc<Denials>,
}

impl Detection {
    /// Creates a detector that applies `rules` once the node is serving.
    pub fn new(rules: Rules) -> Self {
        let denials = Arc::new(Denials::new(rules.denials_max()));
        Self(Some(Arc::new(Shared { rules, denials })))
    }

    /// Returns a detector with the same rules and a queue of its own.
    pub(crate) fn for_another_replica(&self) -> Self {
        self.0.as_ref().map_or_default(|shared| Self::new(shared.rules.clone()))
    }

    /// Returns the queue to which checks add their denials, if a rule uses them.
    pub(crate) fn denials(&self) -> Option<Arc<Denials>> {
        self.0.as_ref().filter(|shared| shared.rules.denials_max() > 0).map(|shared| Arc::clone(&shared.denials))
    }

    /// Starts the scanning task, which runs until the node is dropped.
    pub(crate) fn run_scanner(&self, node: &Arc<Node>, credentials: Option<Credentials>) {
        if let Some(shared) = &self.0 {
            node.events().hold_history(shared.rules.judges_changes().then_some(Revision(0)));
            let scanner = scan::run_scanner(Arc::downgrade(node), Arc::clone(shared), credentials);
            node.spawn_essential("signals", Box::pin(scanner));
        }
    }
}
