use portcullis_model::{Alert, AlertRule};

use super::{SUBJECTS_MAX, Who, often};
use crate::event::{Activity, ActivityKind};
use crate::limit::{Count, Limit};
use crate::lru::TenantLruMap;

/// Detects one subject revoking many grants, which suggests a mistake or an attempt to lock others out. Expired grants
/// are not counted.
#[derive(Debug)]
pub(crate) struct MassRevocation {
    limit: Limit,
    revoked: TenantLruMap<Count>,
}

impl MassRevocation {
    pub(crate) fn new(limit: Limit) -> Self {
        Self { limit, revoked: TenantLruMap::new(SUBJECTS_MAX) }
    }

    pub(crate) fn forget(&mut self, is_gone: &dyn Fn(&Who) -> bool) {
        self.revoked.forget(is_gone);
    }

    pub(crate) fn take_evicted(&mut self) -> u64 {
        self.revoked.take_evicted()
    }

    pub(crate) fn see(&mut self, activity: &Activity) -> Option<Alert> {
        let ActivityKind::Revoked(grants) = activity.what else { return None };
        let who = (activity.tenant.clone(), activity.by.clone());
        let count = self.revoked.of(who, |evicted| evicted.is_in_window(self.limit, activity.at));
        let times = count.add(self.limit, activity.at, grants)?;
        Some(often(AlertRule::MassRevocation, &activity.by, times))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rule::seen::activity;

    #[test]
    fn grants_are_counted_and_not_calls() {
        let mut rule = MassRevocation::new("100/10m".parse().unwrap());
        for (at, what, expected) in [
            ("2026-12-01T09:00:00Z", ActivityKind::Revoked(60), None),
            ("2026-12-01T09:05:00Z", ActivityKind::Other, None),
            ("2026-12-01T09:10:00Z", ActivityKind::Revoked(60), None),
            ("2026-12-01T09:10:01Z", ActivityKind::Revoked(60), Some(120)),
            ("2026-12-01T09:10:02Z", ActivityKind::Revoked(5_000), Some(5_000)),
        ] {
            let alert = rule.see(&activity(at, "user:admin", what));
            assert_eq!(alert.map(|alert| alert.times), expected, "{at}");
        }
    }
}
