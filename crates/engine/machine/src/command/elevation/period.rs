//! The periods for which grants give their role, and the limits that compare them: holders at once, and the cool-down.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use portcullis_model::{Clock, EntitlementId, Grant, GrantConstraints, Object, Subject, Timestamp};

use crate::command::Context;
use crate::{Read, State, old_rules};

/// The number of bookings that a subject can give up within one cool-down without starting it. Every request reads them.
const UNUSED_BOOKINGS_MAX: usize = 100;

/// The time for which a role is held, from `begins` (inclusive) to `ends` (exclusive).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Period {
    pub(crate) begins: Timestamp,
    pub(crate) ends: Timestamp,
}

impl Period {
    /// Returns the period of a grant. It includes the time that keep-alives can add.
    pub(crate) fn of(grant: &Grant, terms: Option<&GrantConstraints>, clock: Clock) -> Self {
        let granted_at = grant.granted_at.minus_ms(clock.error_ms);
        let ends = grant.window.end.unwrap_or(Timestamp::MAX);
        Self {
            begins: grant.window.start.unwrap_or(granted_at).max(granted_at),
            ends: terms.and_then(|terms| terms.agreed_end).map_or(ends, |agreed| agreed.max(ends)),
        }
    }

    pub(super) fn duration_ms(self) -> u64 {
        self.ends.max(self.begins).0.abs_diff(self.begins.0)
    }

    /// Returns the part that lies within `other`, if there is one.
    pub(super) fn within(self, other: Self) -> Option<Self> {
        Some(Self { begins: self.begins.max(other.begins), ends: self.ends.min(other.ends) })
            .filter(|part| part.begins < part.ends)
    }

    /// Returns whether at least `gap_ms` lie between the two periods.
    pub(super) fn is_apart(self, other: Self, gap_ms: u64) -> bool {
        self.ends.plus_ms(gap_ms) <= other.begins || other.ends.plus_ms(gap_ms) <= self.begins
    }
}

/// Returns when a subject last stopped holding the role of an entitlement, if that was after `after`.
pub(super) fn last_held<S: State>(
    context: &Context<'_, S>,
    entitlement: &EntitlementId,
    who: &Object,
    after: Timestamp,
) -> Read<Option<Timestamp>> {
    let Context { state, tenant, version, .. } = *context;
    let skipped_max = if version >= old_rules::UNUSED_BOOKINGS { UNUSED_BOOKINGS_MAX } else { 0 };
    for (position, (end, id)) in
        state.grant_ends(tenant, entitlement, who, after, skipped_max + 1)?.into_iter().enumerate()
    {
        if position == skipped_max || state.grant(tenant, &id)?.is_none_or(|grant| grant.window.start <= Some(end)) {
            return Ok(Some(end));
        }
    }
    Ok(None)
}

/// Returns the positions of the periods that find all `max` slots taken by other subjects. A slot goes to the period that begins
/// first, and then to the one that is listed first.
pub(super) fn over_capacity(periods: &[(&Subject, Period)], max: usize) -> Vec<usize> {
    let mut in_order: Vec<_> = periods.iter().enumerate().collect();
    in_order.sort_by_key(|(_, (_, period))| period.begins);
    let mut holders = BTreeMap::new();
    let mut ends = BinaryHeap::new();
    let mut left_out = Vec::new();
    for (position, &(subject, period)) in in_order {
        while let Some(&Reverse((end, holder))) = ends.peek()
            && end <= period.begins
        {
            ends.pop();
            if holders.get(holder) == Some(&end) {
                holders.remove(holder);
            }
        }
        if holders.len() < max || holders.contains_key(subject) {
            let end = holders.entry(subject).or_insert(period.ends);
            *end = period.ends.max(*end);
            ends.push(Reverse((*end, subject)));
        } else {
            left_out.push(position);
        }
    }
    left_out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_go_to_subjects_and_not_to_periods() {
        let [a, b, c] = &["user:a", "user:b", "user:c"].map(|name| name.parse::<Subject>().unwrap());
        for (periods, max, expected) in [
            (vec![(a, 0, 5), (a, 1, 9), (b, 2, 3), (c, 2, 3)], 2, vec![3]),
            (vec![(a, 0, 5), (a, 1, 9), (b, 5, 6), (c, 9, 10)], 1, vec![2]),
            (vec![(a, 0, 9), (a, 1, 2), (b, 3, 4)], 1, vec![2]),
            (vec![(a, 7, 9), (b, 0, 8), (c, 8, 9)], 1, vec![0]),
        ] {
            let period = |(who, begins, ends)| (who, Period { begins: Timestamp(begins), ends: Timestamp(ends) });
            let periods: Vec<_> = periods.into_iter().map(period).collect();
            assert_eq!(over_capacity(&periods, max), expected, "{periods:?}");
        }
    }
}
