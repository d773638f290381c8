//! The rules, one file each.

mod break_glass;
mod denial_burst;
mod dormant;
mod elevation_hours;
mod mass_revocation;
mod probing;
mod self_expansion;

pub(crate) use break_glass::BreakGlass;
pub(crate) use denial_burst::DenialBurst;
pub(crate) use dormant::Dormant;
pub(crate) use elevation_hours::ElevationHours;
pub(crate) use mass_revocation::MassRevocation;
pub(crate) use probing::Probing;
pub(crate) use self_expansion::SelfExpansion;

use portcullis_model::{Alert, AlertRule, Object, Subject, TenantId};

/// A subject within a tenant.
pub(crate) type Who = (TenantId, Subject);

/// The number of subjects that a rule tracks.
pub(crate) const SUBJECTS_MAX: usize = 10_000;

/// Returns an alert about a single event.
pub(crate) fn once(rule: AlertRule, subject: &Subject, with: Option<&Object>) -> Alert {
    Alert { rule, subject: subject.clone(), with: with.cloned(), times: 1 }
}

/// Returns an alert about a repeated event.
pub(crate) fn often(rule: AlertRule, subject: &Subject, times: u64) -> Alert {
    Alert { rule, subject: subject.clone(), with: None, times }
}

/// Builds events for tests.
#[cfg(test)]
mod seen {
    use portcullis_model::{TenantId, Timestamp};

    use crate::event::{Activity, ActivityKind, Denial};

    pub(super) fn denial(at_ms: i64, subject: &str, resource: &str) -> Denial {
        Denial {
            at: Timestamp(at_ms),
            tenant: TenantId::default_tenant(),
            subject: subject.parse().unwrap(),
            resource: resource.parse().unwrap(),
        }
    }

    pub(super) fn activity(at: &str, by: &str, what: ActivityKind) -> Activity {
        Activity { at: at.parse().unwrap(), tenant: TenantId::default_tenant(), by: by.parse().unwrap(), what }
    }
}
