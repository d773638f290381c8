//! Runs all detection rules.

use std::time::Duration;

use portcullis_model::{Alert, Subject, TenantId};

use crate::event::{Activity, Denial};
use crate::limit::{Count, Limit};
use crate::lru::{LruMap, TenantLruMap};
use crate::rule::{
    BreakGlass, DenialBurst, Dormant, ElevationHours, MassRevocation, Probing, SUBJECTS_MAX, SelfExpansion, Who,
};
use crate::rules::Rules;

/// Each tenant's rate limit for alerts about denials. Anyone can cause denials, and each alert is a write.
const ABOUT_DENIALS: Limit = Limit::new(20, Duration::from_mins(1));
/// The number of tenants whose rate is tracked.
const TENANTS_MAX: usize = 10_000;

/// Holds the state of the enabled rules and returns their alerts.
#[derive(Debug)]
pub struct Detector {
    denial_burst: Option<DenialBurst>,
    probing: Option<Probing>,
    mass_revocation: Option<MassRevocation>,
    self_expansion: Option<SelfExpansion>,
    break_glass: Option<BreakGlass>,
    elevation_hours: Option<ElevationHours>,
    dormant: Option<Dormant>,
    about_denials: LruMap<TenantId, Count>,
    newly_suppressed: u64,
    suppressed: TenantLruMap<Vec<Alert>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Raised {
    pub tenant: TenantId,
    pub alert: Alert,
}

impl Detector {
    pub fn new(rules: &Rules) -> Self {
        Self {
            denial_burst: rules.denial_burst.map(DenialBurst::new),
            probing: rules.probing.map(Probing::new),
            mass_revocation: rules.mass_revocation.map(MassRevocation::new),
            self_expansion: rules.self_expansion.then_some(SelfExpansion),
            break_glass: rules.break_glass.then_some(BreakGlass),
            elevation_hours: rules.elevation_hours.clone().map(ElevationHours),
            dormant: rules.dormant.map(Dormant::new),
            about_denials: LruMap::new(TENANTS_MAX),
            newly_suppressed: 0,
            suppressed: TenantLruMap::new(SUBJECTS_MAX),
        }
    }

    /// Processes a denial. Only alerts that `is_new` accepts count toward the rate limit, so duplicates hide no other subject.
    /// An alert above the limit is raised by its subject's next denial for which there is room.
    pub fn denied(&mut self, denial: &Denial, is_new: &dyn Fn(&Alert) -> bool) -> Vec<Raised> {
        let burst = self.denial_burst.as_mut().and_then(|rule| rule.see(denial));
        let probe = self.probing.as_mut().and_then(|rule| rule.see(denial));
        let who = (denial.tenant.clone(), denial.subject.clone());
        let mut due = self.suppressed.remove(&who).unwrap_or_default();
        let earlier = due.len();
        for alert in [burst, probe].into_iter().flatten() {
            if due.iter().all(|other| other.rule != alert.rule) && is_new(&alert) {
                due.push(alert);
            }
        }
        let (raised, suppressed): (Vec<_>, Vec<_>) = due
            .into_iter()
            .partition(|_| self.about_denials.of(denial.tenant.clone()).has_room(ABOUT_DENIALS, denial.at));
        self.newly_suppressed += (suppressed.len() - earlier.saturating_sub(raised.len())) as u64;
        if !suppressed.is_empty() {
            // These alerts were counted when they were suppressed.
            *self.suppressed.of(who, |_| false) = suppressed;
        }
        raised.into_iter().map(|alert| Raised { tenant: denial.tenant.clone(), alert }).collect()
    }

    /// Returns how many alerts the rate limit has suppressed since the last call.
    pub fn take_suppressed(&mut self) -> u64 {
        std::mem::take(&mut self.newly_suppressed)
    }

    /// Returns how many counts that were still in their window have been evicted since the last call.
    pub fn take_evicted(&mut self) -> u64 {
        self.denial_burst.as_mut().map_or(0, DenialBurst::take_evicted)
            + self.probing.as_mut().map_or(0, Probing::take_evicted)
            + self.mass_revocation.as_mut().map_or(0, MassRevocation::take_evicted)
    }

    /// Forgets the counts of deleted tenants, so that they do not add to those of later ones with their names.
    pub fn forget(&mut self, is_deleted: &dyn Fn(&TenantId) -> bool) {
        self.about_denials.forget(is_deleted);
        self.forget_counts(&|(tenant, _)| is_deleted(tenant));
    }

    /// Forgets erased subjects. A later subject with the same name is another person.
    pub fn forget_subjects(&mut self, is_erased: &dyn Fn(&Subject) -> bool) {
        self.forget_counts(&|(_, subject)| is_erased(subject));
        if let Some(rule) = &mut self.dormant {
            rule.forget(is_erased);
        }
    }

    fn forget_counts(&mut self, is_gone: &dyn Fn(&Who) -> bool) {
        self.suppressed.forget(is_gone);
        if let Some(rule) = &mut self.denial_burst {
            rule.forget(is_gone);
        }
        if let Some(rule) = &mut self.probing {
            rule.forget(is_gone);
        }
        if let Some(rule) = &mut self.mass_revocation {
            rule.forget(is_gone);
        }
    }

    /// Processes a gain of access. Its subject need not have been active, so no other rule sees it.
    pub fn expanded(&self, gain: &Activity) -> Vec<Raised> {
        let alert = self.self_expansion.as_ref().and_then(|rule| rule.see(gain));
        alert.into_iter().map(|alert| Raised { tenant: gain.tenant.clone(), alert }).collect()
    }

    /// Processes an activity event.
    pub fn done(&mut self, activity: &Activity) -> Vec<Raised> {
        let seen = [
            self.mass_revocation.as_mut().and_then(|rule| rule.see(activity)),
            self.break_glass.as_ref().and_then(|rule| rule.see(activity)),
            self.elevation_hours.as_ref().and_then(|rule| rule.see(activity)),
            self.dormant.as_mut().and_then(|rule| rule.see(activity)),
        ];
        seen.into_iter().flatten().map(|alert| Raised { tenant: activity.tenant.clone(), alert }).collect()
    }
}

#[cfg(test)]
mod tests {
    use portcullis_model::Timestamp;

    use super::*;
    use crate::event::ActivityKind;

    fn denial(at: i64, who: usize) -> Denial {
        Denial {
            at: Timestamp(at),
            tenant: TenantId::default_tenant(),
            subject: format!("user:u{who}").parse().unwrap(),
            resource: "document:plan".parse().unwrap(),
        }
    }

    #[test]
    fn a_flood_of_denials_is_rate_limited_and_hides_no_other_alerts() {
        let mut detector = Detector::new(&"denial-burst=1/1m".parse().unwrap());
        let raised =
            |detector: &mut Detector, at| (0..100).flat_map(|who| detector.denied(&denial(at, who), &|_| true)).count();
        assert_eq!(raised(&mut detector, 0), 20);
        assert_eq!(raised(&mut detector, 59_999), 0);
        let activity = Activity {
            at: Timestamp(59_999),
            tenant: TenantId::default_tenant(),
            by: "user:root".parse().unwrap(),
            what: ActivityKind::Expanded("role:editor".parse().unwrap()),
        };
        assert_eq!(detector.expanded(&activity).len(), 1);
        assert_eq!(raised(&mut detector, 60_000), 20);
    }

    #[test]
    fn duplicates_use_no_room_and_a_suppressed_alert_follows_the_next_denial() {
        let mut detector = Detector::new(&"denial-burst=2/1m".parse().unwrap());
        assert!((0..1_000).all(|_| detector.denied(&denial(0, 99), &|_| false).is_empty()));
        let mut deny = |at, who| detector.denied(&denial(at, who), &|_| true).len();
        assert_eq!((0..21).map(|who| deny(1, who) + deny(1, who)).sum::<usize>(), 20);
        assert_eq!(deny(70_000, 20), 1);
    }

    #[test]
    fn a_disabled_rule_raises_no_alerts() {
        let mut detector = Detector::new(&"off".parse().unwrap());
        assert!((0..1_000).all(|at| detector.denied(&denial(at, 0), &|_| true).is_empty()));
    }

    #[test]
    fn a_flood_of_subjects_takes_neither_the_counts_nor_the_rate_of_another_tenant() {
        let mut detector = Detector::new(&"denial-burst=2/1m".parse().unwrap());
        let quiet = Denial { tenant: "quiet".parse().unwrap(), ..denial(0, 0) };
        assert!(detector.denied(&quiet, &|_| true).is_empty());
        let flood = (0..4 * SUBJECTS_MAX).flat_map(|nth| detector.denied(&denial(0, nth / 2), &|_| true));
        assert_eq!(flood.count(), 20);
        assert_eq!(detector.take_suppressed(), 2 * SUBJECTS_MAX as u64 - 20);
        assert_eq!(detector.denied(&quiet, &|_| true).len(), 1);
    }

    #[test]
    fn an_eviction_is_counted_only_within_the_window_of_its_rule() {
        let mut detector = Detector::new(&"denial-burst=2/1m,probing=2/2m,mass-revocation=2/3m".parse().unwrap());
        let mut see = |at, who| {
            let denial = denial(at, who);
            detector.denied(&denial, &|_| true);
            let Denial { at, tenant, subject, .. } = denial;
            detector.done(&Activity { at, tenant, by: subject, what: ActivityKind::Revoked(1) });
            detector.take_evicted()
        };
        assert!((0..SUBJECTS_MAX).all(|who| see(0, who) == 0));
        for (nth, (at, expected)) in [(59_999, 3), (60_000, 2), (120_000, 1), (180_000, 0)].into_iter().enumerate() {
            assert_eq!(see(at, SUBJECTS_MAX + nth), expected, "{at}");
        }
    }
}
