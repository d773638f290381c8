use portcullis_model::{Alert, AlertRule};

use crate::event::{Activity, ActivityKind};
use crate::rule::once;

/// Detects a subject expanding its own access: through a grant, a permission added to one of its roles, or a group that
/// has grants. Access obtained through a request is excluded.
#[derive(Debug)]
pub(crate) struct SelfExpansion;

impl SelfExpansion {
    #[expect(clippy::unused_self, reason = "every rule has this method")]
    pub(crate) fn see(&self, activity: &Activity) -> Option<Alert> {
        let ActivityKind::Expanded(by) = &activity.what else { return None };
        Some(once(AlertRule::SelfExpansion, &activity.by, Some(by)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rule::seen::activity;

    #[test]
    fn each_role_and_grant_raises_its_own_alert() {
        let see = |what| SelfExpansion.see(&activity("2026-12-01T09:00:00Z", "user:admin", what));
        for with in ["role:editor", "grant:g-1"] {
            let alert = see(ActivityKind::Expanded(with.parse().unwrap())).unwrap();
            assert_eq!((alert.subject.to_string(), alert.with), ("user:admin".to_owned(), with.parse().ok()));
        }
        assert_eq!(see(ActivityKind::Other), None);
    }
}
