//! Signals: rules over what is changed and what is denied, and the alerts that they raise.
//!
//! Every node looks at its own denials, and whoever leads at all changes. What a rule sees is a command like any other: a leaf of the
//! change log and an event for webhooks. Two nodes, or two leaders one after the other, may see the same; it is said once.

mod deeds;
mod denials;
mod look;

use std::sync::Arc;

use portcullis_model::TenantId;
use portcullis_node::{Answer, Decision, Node, Question, Served};
use portcullis_signals::Rules;

use denials::Denials;

/// The rules of a node, and what it has denied. The default has none, and costs nothing.
#[derive(Clone, Default)]
pub struct Signals(Option<Arc<Shared>>);

struct Shared {
    rules: Rules,
    denials: Denials,
}

impl Signals {
    /// Looks by these rules, once the node is served.
    pub fn new(rules: Rules) -> Self {
        let denials = Denials::new(rules.denials_max());
        Self(Some(Arc::new(Shared { rules, denials })))
    }

    /// Notes a denial. Never waits, and an allow costs a comparison.
    #[inline]
    pub(crate) fn note(&self, tenant: &TenantId, question: &Question, answer: &Answer, served: &Served) {
        if answer.decision == Decision::Deny
            && let Some(shared) = &self.0
            && served.as_of().is_none()
        {
            shared.denials.note(tenant, &question.subject, &question.resource);
        }
    }

    /// Looks for as long as the node is there.
    pub(crate) fn keep_looking(&self, node: &Arc<Node>) {
        if let Some(shared) = &self.0 {
            node.spawn_essential("signals", Box::pin(look::keep_looking(Arc::downgrade(node), Arc::clone(shared))));
        }
    }
}
