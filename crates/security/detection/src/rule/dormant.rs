use std::time::Duration;

use portcullis_model::{Alert, AlertRule, Subject, Timestamp};

use crate::event::{Activity, ActivityKind};
use crate::lru::LruMap;
use crate::rule::once;

/// The number of subjects whose last activity is tracked. Each takes only a timestamp.
const SUBJECTS_MAX: usize = 100_000;

/// Detects a change by a subject that has been inactive for a long time, which suggests an unattended account. A
/// subject seen for the first time is treated as new.
#[derive(Debug)]
pub(crate) struct Dormant {
    after_ms: u64,
    last_activity: LruMap<Subject, Option<Timestamp>>,
}

impl Dormant {
    pub(crate) fn new(after: Duration) -> Self {
        Self { after_ms: after.as_secs() * 1_000, last_activity: LruMap::new(SUBJECTS_MAX) }
    }

    pub(crate) fn forget(&mut self, is_gone: &dyn Fn(&Subject) -> bool) {
        self.last_activity.forget(is_gone);
    }

    pub(crate) fn see(&mut self, activity: &Activity) -> Option<Alert> {
        // An expansion is found late, after its change and later ones have been seen.
        if matches!(activity.what, ActivityKind::Expanded(_)) {
            return None;
        }
        let before = self.last_activity.of(activity.by.clone()).replace(activity.at)?;
        (activity.at >= before.plus_ms(self.after_ms)).then(|| once(AlertRule::Dormant, &activity.by, None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rule::seen::activity;

    #[test]
    fn a_dormant_subject_raises_one_alert_when_it_returns() {
        let mut rule = Dormant::new(Duration::from_hours(90 * 24));
        for (at, by, expected) in [
            ("2026-01-01T09:00:00Z", "user:bob", false),
            ("2026-03-01T09:00:00Z", "user:eve", false),
            ("2026-04-01T08:59:59Z", "user:bob", false),
            ("2026-06-30T08:59:59Z", "user:bob", true),
            ("2026-06-30T09:00:00Z", "user:bob", false),
        ] {
            assert_eq!(rule.see(&activity(at, by, ActivityKind::Other)).is_some(), expected, "{by} at {at}");
        }
    }
}
