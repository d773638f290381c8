//! Three-valued results with lower and upper bounds.
//!
//! A caveat holds, fails, or lacks parameters, so there are three results, ordered no < conditional < yes. A union
//! takes the maximum, an intersection takes the minimum, and an exclusion negates the excluded side. Each operation is
//! monotone in its operands (reversed for the excluded side), so bounds on the inputs give bounds on the output.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::bounds::Bounds;
use crate::budget::Error;

/// A three-valued result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Truth {
    #[default]
    No,
    /// The result depends on missing parameters.
    Conditional,
    Yes,
}

impl Truth {
    fn negated(self) -> Self {
        match self {
            Self::No => Self::Yes,
            Self::Conditional => Self::Conditional,
            Self::Yes => Self::No,
        }
    }
}

/// A reason why a result is conditional.
///
/// Errors propagate like missing parameters, so a result that does not depend on an error is the same in any order of evaluation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unknown {
    Parameter(Arc<str>),
    /// A cycle through an exclusion.
    Cycle,
    /// A chain that is longer than this limit.
    TooDeep(u32),
    /// A caveat that cannot be evaluated: its name, and the reason.
    FailedCaveat(Arc<str>),
}

impl Unknown {
    /// Returns the name of a parameter, or else a description.
    pub(crate) fn name(&self) -> Arc<str> {
        match self {
            Self::Parameter(name) => Arc::clone(name),
            Self::Cycle => "a cycle".into(),
            Self::TooDeep(max) => format!("a chain longer than {max}").into(),
            Self::FailedCaveat(text) => format!("the failed caveat {text}").into(),
        }
    }
}

/// Shared, because values are cloned as they propagate upwards.
type Unknowns = Option<Arc<BTreeSet<Unknown>>>;

/// A three-valued result with a lower and an upper bound.
///
/// INVARIANT: `lower <= upper`, and `missing` is set if and only if one of the bounds is conditional.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Value {
    pub(crate) lower: Truth,
    pub(crate) upper: Truth,
    /// What the result depends on.
    pub(crate) missing: Unknowns,
    /// Whether the set of missing parameters may still change, even though both bounds are conditional.
    pub(crate) pending: bool,
}

impl Value {
    pub(crate) const YES: Self = Self { lower: Truth::Yes, upper: Truth::Yes, missing: None, pending: false };
    pub(crate) const NO: Self = Self { lower: Truth::No, upper: Truth::No, missing: None, pending: false };

    /// Creates a result that depends on missing parameters.
    pub(crate) fn conditional(parameters: BTreeSet<Arc<str>>) -> Self {
        Self::unknown(parameters.into_iter().map(Unknown::Parameter).collect())
    }

    pub(crate) fn unknown(missing: BTreeSet<Unknown>) -> Self {
        Self { lower: Truth::Conditional, upper: Truth::Conditional, missing: Some(Arc::new(missing)), pending: false }
    }

    /// Creates the result of a cycle through an exclusion, for OpenFGA, where that is no error. It is unknown, so that it neither
    /// gives access nor lifts an exclusion.
    pub(crate) fn cycle() -> Self {
        Self::unknown([Unknown::Cycle].into())
    }

    /// Creates the result of a chain that is longer than `max`. It is unknown, and an answer that depends on it is an error.
    #[cold]
    pub(crate) fn too_deep(max: u32) -> Self {
        Self::unknown([Unknown::TooDeep(max)].into())
    }

    pub(crate) fn unknowns(&self) -> impl Iterator<Item = &Unknown> {
        self.missing.iter().flat_map(|missing| missing.iter())
    }

    /// Returns the [names](Unknown::name) of what the result depends on.
    pub(crate) fn missing_names(&self) -> BTreeSet<Arc<str>> {
        self.unknowns().map(Unknown::name).collect()
    }

    /// Returns the error for a chain that is [too long](Value::too_deep), if the result may depend on one.
    pub(crate) fn depth_failure(&self) -> Option<Error> {
        self.missing.as_ref()?.iter().find_map(|unknown| match unknown {
            Unknown::TooDeep(max) => Some(Error::DepthExceeded { max: *max }),
            Unknown::Parameter(_) | Unknown::Cycle | Unknown::FailedCaveat(_) => None,
        })
    }

    /// Fails if the result may depend on a chain that is too long. For callers that would take it for a condition.
    pub(crate) fn within_depth(self) -> Result<Self, Error> {
        self.depth_failure().map_or(Ok(self), Err)
    }

    /// Turns a final result that depends only on a [cycle](Value::cycle) into no.
    #[inline]
    pub(crate) fn without_cycles(self) -> Self {
        if !self.has_cycle() || !self.is_conditional() {
            return self;
        }
        let others: BTreeSet<_> = self.unknowns().filter(|unknown| **unknown != Unknown::Cycle).cloned().collect();
        if others.is_empty() { Self::NO } else { Self::unknown(others) }
    }

    pub(crate) fn has_cycle(&self) -> bool {
        self.missing.as_ref().is_some_and(|missing| missing.contains(&Unknown::Cycle))
    }

    #[inline]
    pub(crate) fn or(self, other: Self) -> Self {
        let lower = self.lower.max(other.lower);
        let upper = self.upper.max(other.upper);
        Self::of(lower, upper, [self, other])
    }

    #[inline]
    pub(crate) fn and(self, other: Self) -> Self {
        let lower = self.lower.min(other.lower);
        let upper = self.upper.min(other.upper);
        Self::of(lower, upper, [self, other])
    }

    #[inline]
    pub(crate) fn without(self, other: Self) -> Self {
        self.and(Self { lower: other.upper.negated(), upper: other.lower.negated(), ..other })
    }

    /// Returns whether the result is certainly yes, so that a union can stop.
    pub(crate) fn is_yes(&self) -> bool {
        self.lower == Truth::Yes
    }

    /// Returns whether the result is certainly no.
    pub(crate) fn is_no(&self) -> bool {
        self.upper == Truth::No
    }

    /// Returns boolean bounds that hold for any values of the missing parameters.
    pub(crate) fn bounds(&self) -> Bounds {
        Bounds { lower: self.lower == Truth::Yes, upper: self.upper != Truth::No }
    }

    /// Returns boolean bounds that treat conditional as no, for callers that need a definite yes.
    pub(crate) fn definite_bounds(&self) -> Bounds {
        Bounds { lower: self.lower == Truth::Yes, upper: self.upper == Truth::Yes }
    }

    /// Returns whether the result is certainly conditional, which makes it final.
    pub(crate) fn is_conditional(&self) -> bool {
        self.lower == Truth::Conditional && self.upper == Truth::Conditional && !self.pending
    }

    /// Combines the missing parameters of two operands into a result with the given bounds.
    #[inline]
    fn of(lower: Truth, upper: Truth, parts: [Self; 2]) -> Self {
        if parts.iter().all(|part| part.missing.is_none()) {
            return Self { lower, upper, missing: None, pending: false };
        }
        Self::of_conditional(lower, upper, parts)
    }

    /// The slow path of `of`, for when an operand has missing parameters.
    fn of_conditional(lower: Truth, upper: Truth, parts: [Self; 2]) -> Self {
        if lower != Truth::Conditional && upper != Truth::Conditional {
            return Self { lower, upper, missing: None, pending: false };
        }
        let pending = parts.iter().any(|part| part.pending || part.lower != part.upper);
        let [one, other] = parts;
        Self { lower, upper, missing: both(one.missing, other.missing), pending }
    }
}

impl From<Bounds> for Value {
    fn from(bounds: Bounds) -> Self {
        let truth = |yes| if yes { Truth::Yes } else { Truth::No };
        Self { lower: truth(bounds.lower), upper: truth(bounds.upper), ..Self::NO }
    }
}

fn both(one: Unknowns, other: Unknowns) -> Unknowns {
    match (one, other) {
        (Some(one), Some(other)) if one != other => Some(Arc::new(one.union(&other).cloned().collect())),
        (names, None) | (None | Some(_), names) => names,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRUTHS: [Truth; 3] = [Truth::No, Truth::Conditional, Truth::Yes];

    fn between(lower: Truth, upper: Truth, name: &str) -> Value {
        let depends = lower == Truth::Conditional || upper == Truth::Conditional;
        let missing = depends.then(|| Arc::new(BTreeSet::from([Unknown::Parameter(name.into())])));
        Value { lower, upper, missing, pending: false }
    }

    fn all() -> Vec<Value> {
        let pairs = TRUTHS.into_iter().flat_map(|lower| TRUTHS.into_iter().map(move |upper| (lower, upper)));
        let pairs = pairs.filter(|(lower, upper)| lower <= upper);
        pairs.flat_map(|(lower, upper)| ["x", "y"].map(|name| between(lower, upper, name))).collect()
    }

    /// Returns the exact results that lie between the bounds of `value`.
    fn within(value: &Value) -> Vec<Value> {
        let inside = TRUTHS.into_iter().filter(|truth| value.lower <= *truth && *truth <= value.upper);
        let names = value.missing.clone();
        inside.map(|truth| Value { missing: names.clone(), ..between(truth, truth, "x") }).collect()
    }

    #[test]
    fn operators_give_sound_and_tight_bounds() {
        let operators: [fn(Value, Value) -> Value; 3] = [Value::or, Value::and, Value::without];
        for (one, other) in all().iter().flat_map(|one| all().into_iter().map(move |other| (one.clone(), other))) {
            for operator in operators {
                let bounds = operator(one.clone(), other.clone());
                assert!(bounds.lower <= bounds.upper);
                let depends = bounds.lower == Truth::Conditional || bounds.upper == Truth::Conditional;
                assert_eq!(bounds.missing.is_some(), depends, "{one:?} {other:?}");
                let answers =
                    within(&one).into_iter().flat_map(|a| within(&other).into_iter().map(move |b| (a.clone(), b)));
                let answers: Vec<Value> = answers.map(|(a, b)| operator(a, b)).collect();
                assert_eq!(answers.iter().map(|answer| answer.lower).min(), Some(bounds.lower));
                assert_eq!(answers.iter().map(|answer| answer.upper).max(), Some(bounds.upper));
                // A final conditional result has the same missing parameters however the inputs resolve.
                let is_same = |answer: &Value| answer.is_conditional() && answer.missing == bounds.missing;
                assert!(!bounds.is_conditional() || answers.iter().all(is_same), "{one:?} {other:?}");
            }
        }
    }

    #[test]
    fn only_relevant_parameters_are_reported_missing() {
        let of = |names: &[&str]| Value::conditional(names.iter().map(|name| Arc::from(*name)).collect());
        assert_eq!(of(&["x"]).or(of(&["y"])), of(&["x", "y"]));
        assert_eq!(of(&["x"]).and(of(&["y"])), of(&["x", "y"]));
        assert_eq!(of(&["x"]).or(Value::YES), Value::YES);
        assert_eq!(of(&["x"]).and(Value::NO), Value::NO);
        assert_eq!(Value::YES.without(of(&["x"])), of(&["x"]));
        assert_eq!(Value::YES.without(Value::YES), Value::NO);
    }
}
