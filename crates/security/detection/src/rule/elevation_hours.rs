use portcullis_model::{Alert, AlertRule, Schedule};

use crate::event::{Activity, ActivityKind, grant};
use crate::rule::once;

/// Detects elevated access that starts outside working hours.
#[derive(Debug)]
pub(crate) struct ElevationHours(pub(crate) Schedule);

impl ElevationHours {
    pub(crate) fn see(&self, activity: &Activity) -> Option<Alert> {
        let ActivityKind::Elevated { grant: id, whose, from, .. } = &activity.what else { return None };
        let is_usual = self.0.open_until(*from).is_some();
        (!is_usual).then(|| once(AlertRule::ElevationHours, whose, Some(&grant(id))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rule::seen::activity;

    #[test]
    fn the_start_time_of_the_access_decides() {
        let rule = ElevationHours("0 7 * * MON-FRI/12h".parse().unwrap());
        // 2026-12-18 is a Friday.
        for (from, expected) in [
            ("2026-12-18T06:59:59Z", true),
            ("2026-12-18T07:00:00Z", false),
            ("2026-12-18T18:59:59Z", false),
            ("2026-12-18T19:00:00Z", true),
            ("2026-12-19T12:00:00Z", true),
        ] {
            let (grant, whose) = ("g-1".parse().unwrap(), "user:olga".parse().unwrap());
            let what = ActivityKind::Elevated { grant, whose, from: from.parse().unwrap(), is_emergency: false };
            let alert = rule.see(&activity("2026-12-18T12:00:00Z", "user:olga", what));
            assert_eq!(alert.is_some(), expected, "{from}");
        }
    }
}
