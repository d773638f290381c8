//! Alerts raised by detection rules.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Object, Subject};

/// A detection rule over actions and decisions. Its name is also the name of its setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum AlertRule {
    /// A subject is denied repeatedly.
    DenialBurst,
    /// A subject is denied on one object after another.
    Probing,
    /// A subject revokes many grants.
    MassRevocation,
    /// A subject expands its own access.
    SelfExpansion,
    /// A subject has taken emergency access.
    BreakGlass,
    /// A subject elevates outside the expected hours.
    ElevationHours,
    /// A subject acts after a long period of inactivity.
    Dormant,
    /// An update weakens the approval rules of an entitlement. The update itself raises the alert, so the rule has no setting.
    ApprovalWeakened,
}

/// An alert raised by a detection rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// The rule that fired.
    pub rule: AlertRule,
    /// The subject that triggered the rule.
    pub subject: Subject,
    /// The object involved, if it distinguishes this alert from others: `role:editor`, `grant:g-1`.
    pub with: Option<Object>,
    /// The number of occurrences when the alert was raised.
    pub times: u64,
}

impl AlertRule {
    /// The rules that have a setting.
    pub const ALL: [Self; 7] = [
        Self::DenialBurst,
        Self::Probing,
        Self::MassRevocation,
        Self::SelfExpansion,
        Self::BreakGlass,
        Self::ElevationHours,
        Self::Dormant,
    ];

    /// Returns the name used in the API.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl fmt::Display for AlertRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
