//! The fields of a grant that are not stored with it: suspension by a lock, and confirmations by webhooks and brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use portcullis_machine::elevation::Progress;
use portcullis_model::{ConsistencyToken, Grant, GrantId, GrantState, Revision, TenantId, WebhookId, limit};
use portcullis_node::{Confirmation, Confirmations, DecideError, Freshness, Node, Source, Suspension, ViewError};
use portcullis_wire::v1;
use tokio::time::Instant;

#[derive(Default)]
pub(crate) struct Derived {
    suspended: BTreeMap<GrantId, Suspension>,
    confirmations: Confirmations,
    targets: BTreeMap<GrantId, Vec<v1::GrantTarget>>,
}

impl Derived {
    /// Reads the locks at the revision of `source`. Confirmations by webhooks have no history, and are always current.
    pub(crate) async fn read(
        node: &Node,
        source: &Source,
        tenant: &TenantId,
        grants: &[Grant],
        deadline: Instant,
    ) -> Result<Self, DecideError> {
        let suspended = node.checks().suspended(source, tenant, grants, deadline).await?;
        let targets = targets(node, source, tenant, grants, &suspended)?;
        Ok(Self { suspended, confirmations: node.events().confirmations(source, tenant, grants)?, targets })
    }

    /// Reads the fields for a write that was just applied, without waiting for this node to apply it.
    pub(crate) async fn of_write(node: &Node, tenant: &TenantId, grant: &Grant, deadline: Instant) -> Self {
        Self::if_readable(node, Freshness::MinimizeLatency, tenant, std::slice::from_ref(grant), deadline).await
    }

    /// Reads the fields for the events of the change at `revision`.
    pub(crate) async fn of_change(node: &Node, tenant: &TenantId, revision: Revision, grants: &[Grant]) -> Self {
        if grants.is_empty() {
            return Self::default();
        }
        let then = Freshness::Exactly(ConsistencyToken { group: node.group_id(), revision });
        let deadline = Instant::now() + Duration::from_millis(limit::CHECK_DEADLINE_MS);
        Self::if_readable(node, then, tenant, grants, deadline).await
    }

    /// Leaves out what cannot be read, such as locks in compacted history: a change must be reported regardless.
    async fn if_readable(
        node: &Node,
        freshness: Freshness,
        tenant: &TenantId,
        grants: &[Grant],
        deadline: Instant,
    ) -> Self {
        let Ok(source) = node.reads().source(freshness, deadline).await else { return Self::default() };
        let suspended = node.checks().suspended(&source, tenant, grants, deadline).await.unwrap_or_default();
        let targets = targets(node, &source, tenant, grants, &suspended).unwrap_or_default();
        Self {
            suspended,
            confirmations: node.events().confirmations(&source, tenant, grants).unwrap_or_default(),
            targets,
        }
    }

    /// Returns the state of a grant in each target that mirrors it.
    pub(crate) fn targets(&self, grant: &GrantId) -> &[v1::GrantTarget] {
        self.targets.get(grant).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn add_to(&self, grant: &Grant, mut message: v1::Grant) -> v1::Grant {
        match self.suspended.get(&grant.id) {
            Some(Suspension::Certain) => message.set_state(v1::grant::State::Suspended),
            // Brokers and `exec` act only on an active grant, so this fails closed.
            Some(Suspension::Possible) => message.set_state(v1::grant::State::Unspecified),
            None => {}
        }
        message.confirmations = self.confirmations.get(&grant.id).into_iter().flatten().map(confirmation).collect();
        message.confirmations.extend(self.targets(&grant.id).iter().filter_map(target_confirmation));
        message
    }
}

fn confirmation((webhook, status): &(WebhookId, Confirmation)) -> v1::grant::Confirmation {
    use v1::grant::confirmation::State;
    let (state, error) = match status {
        Confirmation::Pending => (State::Pending, String::new()),
        Confirmation::Confirmed => (State::Confirmed, String::new()),
        Confirmation::Failed(error) => (State::Failed, error.clone()),
        Confirmation::Unknown => (State::Unknown, String::new()),
    };
    v1::grant::Confirmation { webhook: webhook.to_string(), state: state.into(), error }
}

fn targets(
    node: &Node,
    source: &Source,
    tenant: &TenantId,
    grants: &[Grant],
    suspended: &BTreeMap<GrantId, Suspension>,
) -> Result<BTreeMap<GrantId, Vec<v1::GrantTarget>>, ViewError> {
    use v1::grant_target::State;
    let mut found = BTreeMap::<GrantId, Vec<v1::GrantTarget>>::new();
    for target in node.reads().targets(source, tenant)? {
        for grant in grants {
            // A grant that is no longer selected stays in the target until the broker has removed it.
            let progress = node.reads().mirror(source, tenant, &target.id, &grant.id)?.map(|mirror| mirror.progress);
            let is_selected = target.selects(grant);
            let is_included = is_selected
                && matches!(grant.state, GrantState::Active | GrantState::Scheduled)
                && !suspended.contains_key(&grant.id);
            let (state, error) = match (is_included, progress) {
                (false, None) if !is_selected => continue,
                (false, None) => (State::Removed, None),
                (false, Some(_)) => (State::NotYetRemoved, target.error.clone()),
                (true, None | Some(Progress::Adding)) => (State::NotYetUsable, target.error.clone()),
                (true, Some(Progress::Added)) => (State::Usable, None),
                (true, Some(Progress::Failed(error))) => (State::Failed, Some(error)),
            };
            let status = v1::GrantTarget {
                target: target.id.to_string(),
                state: state.into(),
                error: error.unwrap_or_default(),
            };
            found.entry(grant.id.clone()).or_default().push(status);
        }
    }
    Ok(found)
}

/// Returns `None` for a grant that has ended, because a confirmation cannot express a removal.
fn target_confirmation(status: &v1::GrantTarget) -> Option<v1::grant::Confirmation> {
    use v1::grant::confirmation::State;
    use v1::grant_target::State as InTarget;
    let (state, error) = match status.state() {
        InTarget::NotYetUsable => (State::Pending, String::new()),
        InTarget::Usable => (State::Confirmed, String::new()),
        InTarget::Failed => (State::Failed, status.error.clone()),
        InTarget::Unspecified | InTarget::NotYetRemoved | InTarget::Removed => return None,
    };
    Some(v1::grant::Confirmation { webhook: format!("target:{}", status.target), state: state.into(), error })
}
