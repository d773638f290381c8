use portcullis_model::{Alert, AlertRule};

use crate::event::{Activity, ActivityKind, grant};
use crate::rule::once;

/// Detects emergency access. Every use raises an alert, because each must be reviewed.
#[derive(Debug)]
pub(crate) struct BreakGlass;

impl BreakGlass {
    #[expect(clippy::unused_self, reason = "every rule has this method")]
    pub(crate) fn see(&self, activity: &Activity) -> Option<Alert> {
        match &activity.what {
            ActivityKind::Elevated { grant: id, whose, is_emergency: true, .. } => {
                Some(once(AlertRule::BreakGlass, whose, Some(&grant(id))))
            }
            ActivityKind::Elevated { .. }
            | ActivityKind::Revoked(_)
            | ActivityKind::Expanded(_)
            | ActivityKind::Other => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rule::seen::activity;

    #[test]
    fn only_emergency_access_raises_an_alert() {
        for (is_emergency, expected) in [(true, "grant:g-1".parse().ok()), (false, None)] {
            let (grant, whose) = ("g-1".parse().unwrap(), "user:olga".parse().unwrap());
            let from = "2026-12-01T09:00:00Z".parse().unwrap();
            let what = ActivityKind::Elevated { grant, whose, from, is_emergency };
            let alert = BreakGlass.see(&activity("2026-12-01T09:00:00Z", "service:portal", what));
            assert_eq!(alert.and_then(|alert| alert.with), expected);
        }
    }
}
