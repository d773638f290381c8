//! Reports what detection could not judge or raise.

use std::collections::BTreeMap;
use std::time::Duration;

use portcullis_model::{GroupId, TenantId};
use tokio::time::Instant;

use crate::meter;

/// The shortest time between two log lines about one reason. Losses come in floods.
const LOG_EVERY: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Loss {
    AlertQueue,
    DenialQueue,
    Erased,
    Evicted,
    Expired,
    Overdue,
    RateLimit,
    Refused,
    Unreadable,
}

impl Loss {
    const ALL: [Self; 9] = [
        Self::AlertQueue,
        Self::DenialQueue,
        Self::Erased,
        Self::Evicted,
        Self::Expired,
        Self::Overdue,
        Self::RateLimit,
        Self::Refused,
        Self::Unreadable,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::AlertQueue => "alert_queue",
            Self::DenialQueue => "denial_queue",
            Self::Erased => "erased",
            Self::Evicted => "evicted",
            Self::Expired => "expired",
            Self::Overdue => "overdue",
            Self::RateLimit => "rate_limit",
            Self::Refused => "refused",
            Self::Unreadable => "unreadable",
        }
    }
}

pub(super) struct Losses {
    group: GroupId,
    /// The count of each reason since its last log line, and the latest tenant that it affected.
    unlogged: BTreeMap<Loss, (u64, Option<TenantId>)>,
    logged: BTreeMap<Loss, Instant>,
    /// Work that was due by this time has been counted as overdue.
    overdue_upto: Instant,
}

impl Losses {
    pub(super) fn new(group: GroupId) -> Self {
        // Prometheus sees no increase in the first sample of a series.
        for loss in Loss::ALL {
            meter::detection_dropped(group, loss.name(), 0);
        }
        Self { group, unlogged: BTreeMap::new(), logged: BTreeMap::new(), overdue_upto: Instant::now() }
    }

    pub(super) fn add(&mut self, loss: Loss, tenant: Option<&TenantId>, count: u64) {
        if count > 0 {
            meter::detection_dropped(self.group, loss.name(), count);
            let (total, latest) = self.unlogged.entry(loss).or_default();
            *total += count;
            *latest = tenant.cloned();
        }
    }

    /// Counts the waiting work whose deadline has passed since the last call.
    pub(super) fn add_overdue(&mut self, deadlines: impl Iterator<Item = Instant>, now: Instant) {
        let counted = std::mem::replace(&mut self.overdue_upto, now);
        let overdue = deadlines.filter(|deadline| counted < *deadline && *deadline <= now);
        self.add(Loss::Overdue, None, overdue.count() as u64);
    }

    pub(super) fn log(&mut self) {
        self.unlogged.retain(|loss, (count, tenant)| {
            if self.logged.get(loss).is_some_and(|logged| logged.elapsed() < LOG_EVERY) {
                return true;
            }
            self.logged.insert(*loss, Instant::now());
            let tenant = tenant.as_ref().map(tracing::field::display);
            tracing::warn!(
                reason = loss.name(),
                count = *count,
                tenant,
                "detection dropped events, so alerts may be missing"
            );
            false
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overdue_work_is_counted_once() {
        let mut losses = Losses::new(GroupId::FIRST);
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        for (now, expected) in [(9, 0), (10, 2), (11, 2), (30, 3), (40, 3)] {
            losses.add_overdue([10, 10, 20].into_iter().map(at), at(now));
            assert_eq!(losses.unlogged.get(&Loss::Overdue).map_or(0, |(count, _)| *count), expected, "{now}");
        }
    }
}
