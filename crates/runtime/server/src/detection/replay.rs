//! Tells which of a new leader's findings in old changes were never raised.
//!
//! Idempotency keys expire, but every alert is also a change in the log. So an old finding is held until the replay has read the
//! rest of the log, and is raised only if its alert was not there.

use std::collections::BTreeMap;

use portcullis_machine::{Change, Effect};
use portcullis_model::{Alert, Revision, Timestamp, limit};

use super::outbox::{Finding, Identity, identity};

/// The most alerts that are remembered, and the most findings that are held. Beyond it, an alert may be raised twice.
const ALERTS_MAX: usize = 100_000;

#[derive(Default)]
pub(super) struct PastAlerts {
    raised: BTreeMap<Identity, Timestamp>,
    held: BTreeMap<Identity, (Finding, Timestamp)>,
}

impl PastAlerts {
    /// Notes the alerts that a change has raised in the tenant that was created at `created`.
    pub(super) fn note_alerts_of(&mut self, change: &Change, created: Revision) {
        for effect in &change.effects {
            if let Effect::Alert { tenant, alert } = effect {
                self.note(identity(tenant, created, alert), change.at);
            }
        }
    }

    fn note(&mut self, identity: Identity, raised: Timestamp) {
        if self.held.get(&identity).is_some_and(|(_, at)| covers(raised, *at)) {
            self.held.remove(&identity);
        }
        if self.raised.len() < ALERTS_MAX {
            self.raised.insert(identity, raised);
        }
    }

    /// Takes a finding in a change made `at` some time, and returns it if it must be raised now.
    pub(super) fn filter(&mut self, finding: Finding, at: Timestamp, is_replaying: bool) -> Option<Finding> {
        let identity = finding.identity();
        if self.raised.get(&identity).is_some_and(|raised| covers(*raised, at)) {
            return None;
        }
        if !is_replaying || self.held.len() >= ALERTS_MAX {
            return Some(finding);
        }
        if self.held.get(&identity).is_none_or(|(_, other)| *other < at) {
            self.held.insert(identity, (finding, at));
        }
        None
    }

    /// Returns the findings whose alerts were not in the log.
    pub(super) fn release(&mut self) -> Vec<Finding> {
        std::mem::take(&mut self.held).into_values().map(|(finding, _)| finding).collect()
    }

    pub(super) fn remove(&mut self, is_removed: &dyn Fn(&Alert) -> bool) {
        self.held.retain(|_, (finding, _)| !is_removed(&finding.alert));
    }
}

/// Returns whether an alert either reported a change, or suppressed its alert as a duplicate.
fn covers(raised: Timestamp, changed: Timestamp) -> bool {
    changed.0.saturating_sub(raised.0) < limit::IDEMPOTENCY_RETENTION_MS
}

#[cfg(test)]
mod tests {
    use portcullis_model::{AlertRule, TenantId};

    use super::*;

    #[test]
    fn an_old_finding_is_raised_only_if_the_log_lacks_its_alert() {
        let alert = Alert { rule: AlertRule::BreakGlass, subject: "user:olga".parse().unwrap(), with: None, times: 1 };
        let finding = Finding { tenant: TenantId::default_tenant(), created: Revision(1), alert, cause: None };
        let day = limit::IDEMPOTENCY_RETENTION_MS;
        for (raised, expected) in [(0, 1), (1, 0), (day, 0), (9 * day, 0)] {
            let mut past = PastAlerts::default();
            assert!(past.filter(finding.clone(), Timestamp(day), true).is_none());
            past.note(finding.identity(), Timestamp(raised));
            assert_eq!(past.release().len(), expected, "{raised}");
            assert_eq!(usize::from(past.filter(finding.clone(), Timestamp(day), false).is_some()), expected);
        }
    }
}
