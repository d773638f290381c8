//! The replicated lease configuration, and the lease bounds that a new leader must assume (R8, R10).
//!
//! An increase of the lease length or the drift takes effect on these bounds as soon as its entry is in a log. A
//! decrease takes effect only once all leases granted under the old values must have expired. A separate entry records
//! this; a leader proposes it after applying the change and then waiting for as long as those leases last.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::parameters::{Drift, LeaseBounds, Parameters};

/// The lease bounds that a leader must assume, given that other nodes may have applied the entries after its applied
/// state.
///
/// The leader waits out the longest leases that any of these entries allows, and grants the shortest. If an earlier
/// leader applied a shorter length, that change may have been settled since, and later leaders would then wait only for
/// the shorter length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct AssumedBounds {
    terms: LeaseBounds,
    shortest: Duration,
}

impl AssumedBounds {
    /// Accounts for an entry that changes the length or the drift if it is applied.
    #[must_use]
    pub fn with_change(self, length: Option<Duration>, drift: Option<Drift>) -> Self {
        // A length that is out of range will be refused.
        let length = length.filter(|length| *length <= Parameters::LENGTH_MAX);
        let changed =
            LeaseBounds { length: length.unwrap_or(self.terms.length), drift: drift.unwrap_or(self.terms.drift) };
        Self {
            terms: self.terms.and(changed),
            shortest: length.map_or(self.shortest, |length| self.shortest.min(length)),
        }
    }

    /// Accounts for an entry whose contents are unknown.
    #[must_use]
    pub fn with_anything(self) -> Self {
        Self { terms: LeaseBounds::WIDEST, shortest: Duration::ZERO }
    }

    /// Returns bounds on all leases that any leader may have granted.
    pub fn terms(&self) -> LeaseBounds {
        self.terms
    }

    /// Returns the parameters to grant leases with, given the applied `parameters`.
    pub fn granted_by(&self, parameters: Parameters) -> Parameters {
        parameters.at_most(self.shortest)
    }
}

/// The nodes that may hold leases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Roster {
    /// Every member of the cluster.
    #[default]
    Everyone,
    /// Only these nodes, if they are members.
    Only(BTreeSet<u64>),
}

impl Roster {
    /// Returns the members that may hold leases.
    pub fn of(&self, mut members: BTreeSet<u64>) -> BTreeSet<u64> {
        if let Self::Only(nodes) = self {
            members.retain(|member| nodes.contains(member));
        }
        members
    }
}

/// The lease configuration of one group, as of the applied entries.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Configuration {
    parameters: Parameters,
    roster: Roster,
    /// The index of the entry that set this configuration; zero for the initial one.
    changed_at: u64,
    /// Bounds on the leases that may remain from earlier configurations.
    former: Option<LeaseBounds>,
}

impl Default for Configuration {
    /// The configuration for nodes in one data centre.
    fn default() -> Self {
        Self { parameters: Parameters::local(), roster: Roster::Everyone, changed_at: 0, former: None }
    }
}

impl Configuration {
    /// Returns the configured parameters.
    pub fn parameters(&self) -> Parameters {
        self.parameters
    }

    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// Returns the index of the entry that set this configuration; zero for the initial one.
    pub fn changed_at(&self) -> u64 {
        self.changed_at
    }

    /// Returns how long a leader must wait, from when it both leads and has applied this configuration, before it may
    /// propose that the configuration is [`Self::settled`]. Returns `None` if it already is.
    pub fn settles_after(&self) -> Option<Duration> {
        self.former.map(LeaseBounds::fence)
    }

    /// Returns bounds on all leases that may remain from any applied configuration.
    pub fn terms(&self) -> LeaseBounds {
        let current = self.parameters.terms();
        self.former.map_or(current, |former| former.and(current))
    }

    /// Returns the bounds that a leader must assume if it has no unapplied entries.
    pub fn assumed_bounds(&self) -> AssumedBounds {
        AssumedBounds { terms: self.terms(), shortest: self.parameters.length() }
    }

    /// Returns the configuration after the change at `index`. Wider earlier bounds still apply until the change is
    /// settled.
    #[must_use]
    pub fn changed(&self, parameters: Parameters, roster: Roster, index: u64) -> Self {
        let before = self.terms();
        let current = parameters.terms();
        let former = (before.and(current) != current).then_some(before);
        Self { parameters, roster, changed_at: index, former }
    }

    /// Returns the configuration once no lease from an earlier configuration remains.
    #[must_use]
    pub fn settled(&self) -> Self {
        Self { former: None, ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parameters(length: u64, ppm: u32) -> Parameters {
        let ms = Duration::from_millis;
        Parameters::new(ms(length), ms(100), ms(500), Drift::from_ppm(ppm).unwrap()).unwrap()
    }

    fn changed(from: &Configuration, length: u64, ppm: u32, index: u64) -> Configuration {
        from.changed(parameters(length, ppm), Roster::Everyone, index)
    }

    #[test]
    fn r8_an_increase_applies_at_once_and_needs_no_settling() {
        let raised = changed(&Configuration::default(), 5_000, 20_000, 7);
        assert_eq!(raised.terms().fence(), Duration::from_millis(5_100));
        assert_eq!((raised.settles_after(), raised.changed_at()), (None, 7));
    }

    #[test]
    fn r8_the_old_bounds_apply_until_a_decrease_is_settled() {
        let lowered = changed(&Configuration::default(), 1_000, 10_000, 7);
        assert_eq!(lowered.parameters().length(), Duration::from_secs(1));
        assert_eq!(lowered.terms().fence(), Duration::from_millis(2_020));
        assert_eq!(lowered.settles_after(), Some(Duration::from_millis(2_020)));
        assert_eq!(lowered.settled().terms().fence(), Duration::from_millis(1_010));
        assert_eq!(lowered.settled().settles_after(), None);
    }

    #[test]
    fn r8_length_and_drift_are_bounded_independently() {
        // The length increases and the drift decreases, so the old drift still applies.
        let mixed = changed(&changed(&Configuration::default(), 2_000, 50_000, 3), 4_000, 10_000, 7);
        assert_eq!(mixed.terms().fence(), Duration::from_millis(4_200));
        assert_eq!(mixed.settled().terms().fence(), Duration::from_millis(4_040));
    }

    #[test]
    fn r8_lowering_twice_keeps_the_longest() {
        let twice = changed(&changed(&Configuration::default(), 1_000, 10_000, 3), 500, 10_000, 7);
        assert_eq!(twice.settles_after(), Some(Duration::from_millis(2_020)));
        // Back at the original length, no longer lease remains to wait for.
        assert_eq!(changed(&twice, 2_000, 10_000, 9).settles_after(), None);
    }

    #[test]
    fn r8_unapplied_entries_widen_the_fence_and_shorten_grants() {
        let ms = Duration::from_millis;
        let applied = Configuration::default();
        let assumed_bounds =
            applied.assumed_bounds().with_change(Some(ms(500)), None).with_change(Some(ms(5_000)), None);
        assert_eq!(assumed_bounds.terms().fence(), ms(5_050));
        assert_eq!(assumed_bounds.granted_by(applied.parameters()).length(), ms(500));
        // A change that will be refused is ignored, and an unknown entry may be any change.
        let refused = applied.assumed_bounds().with_change(Some(Duration::from_secs(1_000_000)), None);
        assert_eq!(refused, applied.assumed_bounds());
        let unknown = applied.assumed_bounds().with_anything();
        assert_eq!(unknown.terms(), LeaseBounds::WIDEST);
        assert!(unknown.granted_by(applied.parameters()).length().is_zero());
    }

    #[test]
    fn r10_a_roster_names_members_only() {
        let members = BTreeSet::from([1, 2, 3]);
        assert_eq!(Roster::Everyone.of(members.clone()), members);
        assert_eq!(Roster::Only(BTreeSet::from([2, 9])).of(members), BTreeSet::from([2]));
    }

    #[test]
    fn out_of_range_parameters_fail_to_deserialize() {
        let written = serde_json::to_value(Configuration::default()).unwrap();
        assert_eq!(serde_json::from_value::<Configuration>(written.clone()).unwrap(), Configuration::default());
        let mut damaged = written;
        damaged["parameters"]["length"]["secs"] = 61.into();
        let error = serde_json::from_value::<Configuration>(damaged).unwrap_err().to_string();
        assert!(error.contains("lease length 61s is longer than 60s"), "{error}");
    }
}
