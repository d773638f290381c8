//! The alerts that wait to be written. Each rule of each tenant has its own queue, and the queues take turns.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use portcullis_model::{Alert, AlertRule, Object, Revision, Subject, TenantId};
use tokio::time::Instant;

/// An alert that a rule has found.
#[derive(Clone, Debug)]
pub(super) struct Finding {
    pub(super) tenant: TenantId,
    /// When the tenant was created.
    pub(super) created: Revision,
    pub(super) alert: Alert,
    /// The change that caused it, unless denials did.
    pub(super) cause: Option<Revision>,
}

/// What duplicate alerts have in common.
pub(super) type Identity = (TenantId, Revision, AlertRule, Subject, Option<Object>);

pub(super) fn identity(tenant: &TenantId, created: Revision, alert: &Alert) -> Identity {
    (tenant.clone(), created, alert.rule, alert.subject.clone(), alert.with.clone())
}

impl Finding {
    pub(super) fn identity(&self) -> Identity {
        identity(&self.tenant, self.created, &self.alert)
    }

    fn key(&self) -> Key {
        (self.tenant.clone(), self.alert.rule)
    }
}

type Key = (TenantId, AlertRule);

/// INVARIANT: the key of a queue is in `ready`, in `failed`, or with the caller of [`Outbox::start`].
pub(super) struct Outbox {
    max: usize,
    queues: BTreeMap<Key, VecDeque<(Finding, Instant)>>,
    queued: BTreeSet<Identity>,
    ready: VecDeque<Key>,
    failed: Vec<Key>,
}

impl Outbox {
    pub(super) fn new(max: usize) -> Self {
        Self { max, queues: BTreeMap::new(), queued: BTreeSet::new(), ready: VecDeque::new(), failed: Vec::new() }
    }

    pub(super) fn contains(&self, identity: &Identity) -> bool {
        self.queued.contains(identity)
    }

    /// Queues an alert unless it is queued already. If there is no room, drops and returns the newest of the longest queue.
    pub(super) fn push(&mut self, finding: Finding) -> Option<Finding> {
        if !self.queued.insert(finding.identity()) {
            return None;
        }
        let key = finding.key();
        if !self.queues.contains_key(&key) {
            self.ready.push_back(key.clone());
        }
        self.queues.entry(key).or_default().push_back((finding, Instant::now()));
        if self.queued.len() <= self.max {
            return None;
        }
        let (dropped, _) = self.queues.values_mut().max_by_key(|queue| queue.len())?.pop_back()?;
        self.queued.remove(&dropped.identity());
        Some(dropped)
    }

    /// Returns the next alert to write. Its queue then waits for [`Self::finish`] or [`Self::fail`].
    pub(super) fn start(&mut self) -> Option<Finding> {
        while let Some(key) = self.ready.pop_front() {
            if let Some((finding, _)) = self.queues.get(&key).and_then(VecDeque::front) {
                return Some(finding.clone());
            }
            self.queues.remove(&key);
        }
        None
    }

    pub(super) fn finish(&mut self, finding: &Finding) {
        let identity = finding.identity();
        // An erasure may have removed it meanwhile.
        if let Some(queue) = self.queues.get_mut(&finding.key())
            && queue.front().is_some_and(|(first, _)| first.identity() == identity)
        {
            queue.pop_front();
            self.queued.remove(&identity);
        }
        self.ready.push_back(finding.key());
    }

    /// Keeps an alert queued until [`Self::retry`].
    pub(super) fn fail(&mut self, finding: &Finding) {
        self.failed.push(finding.key());
    }

    pub(super) fn retry(&mut self) {
        self.ready.extend(self.failed.drain(..));
    }

    /// Removes the selected alerts, and returns their number.
    pub(super) fn remove(&mut self, is_removed: &dyn Fn(&Alert) -> bool) -> u64 {
        let before = self.queued.len();
        for queue in self.queues.values_mut() {
            queue.retain(|(finding, _)| !is_removed(&finding.alert));
        }
        self.queued = self.queues.values().flatten().map(|(finding, _)| finding.identity()).collect();
        (before - self.queued.len()) as u64
    }

    /// Returns each alert's cause, and when it was queued.
    pub(super) fn waiting(&self) -> impl Iterator<Item = (Option<Revision>, Instant)> {
        self.queues.values().flatten().map(|(finding, since)| (finding.cause, *since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(tenant: &str, rule: AlertRule, user: usize) -> Finding {
        let alert = Alert { rule, subject: format!("user:u{user}").parse().unwrap(), with: None, times: 1 };
        Finding { tenant: tenant.parse().unwrap(), created: Revision(1), alert, cause: None }
    }

    #[test]
    fn a_flood_neither_delays_nor_displaces_other_alerts() {
        let mut outbox = Outbox::new(10);
        let flood = (0..15).filter_map(|user| outbox.push(finding("busy", AlertRule::SelfExpansion, user)));
        assert_eq!(flood.count(), 5);
        let stuck = outbox.start().unwrap();
        for other in [finding("quiet", AlertRule::SelfExpansion, 0), finding("busy", AlertRule::BreakGlass, 0)] {
            assert_eq!(outbox.push(other.clone()).unwrap().key(), stuck.key());
            assert!(outbox.push(other.clone()).is_none());
            assert_eq!(outbox.start().unwrap().identity(), other.identity());
        }
        outbox.fail(&stuck);
        assert!(outbox.start().is_none());
        outbox.retry();
        assert_eq!(outbox.start().unwrap().identity(), stuck.identity());
        assert_eq!(outbox.remove(&|alert| *alert == stuck.alert), 2);
        outbox.finish(&stuck);
        assert_eq!(outbox.start().unwrap().alert.subject.to_string(), "user:u1");
    }
}
