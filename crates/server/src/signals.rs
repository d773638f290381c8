//! Detection rules over changes and denials, and the alerts that they raise.
//!
//! Every node scans its own denials, and the leader scans all changes. An alert is an ordinary command, so it produces
//! an audit leaf and a webhook event. If two nodes or successive leaders detect the same thing, the alert is raised
//! only once.

mod activity;
mod denials;
mod scan;

use std::sync::Arc;

use portcullis_model::TenantId;
use portcullis_node::{Answer, CheckQuery, Decision, Node, Served};
use portcullis_signals::Rules;

use denials::Denials;

/// A node's detection rules and queued denials. The default has no rules and no overhead.
#[derive(Clone, Default)]
pub struct Signals(Option<Arc<Shared>>);

struct Shared {
    rules: Rules,
    denials: Denials,
}

impl Signals {
    /// Creates a detector that applies `rules` once the node is serving.
    pub fn new(rules: Rules) -> Self {
        let denials = Denials::new(rules.denials_max());
        Self(Some(Arc::new(Shared { rules, denials })))
    }

    /// Records a denial. Never blocks, and costs one comparison for an allow.
    #[inline]
    pub(crate) fn note(&self, tenant: &TenantId, question: &CheckQuery, answer: &Answer, served: &Served) {
        if answer.decision == Decision::Deny
            && let Some(shared) = &self.0
            && served.as_of().is_none()
        {
            shared.denials.note(tenant, &question.subject, &question.resource);
        }
    }

    /// Starts the scanning task, which runs until the node is dropped.
    pub(crate) fn run_scanner(&self, node: &Arc<Node>) {
        if let Some(shared) = &self.0 {
            node.spawn_essential("signals", Box::pin(scan::run_scanner(Arc::downgrade(node), Arc::clone(shared))));
        }
    }
}
