//! Lower and upper bounds on a boolean result.

/// A possibly uncertain boolean, as a pair: whether it is certainly true, and whether it is possibly true.
///
/// INVARIANT: `lower` implies `upper`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bounds {
    /// True however the uncertain inputs resolve.
    pub lower: bool,
    /// True if all uncertain inputs resolve favorably.
    pub upper: bool,
}

impl Bounds {
    /// Certainly true.
    pub const YES: Self = Self { lower: true, upper: true };
    /// Certainly false.
    pub const NO: Self = Self { lower: false, upper: false };
    /// Possibly true.
    pub const MAYBE: Self = Self { lower: false, upper: true };

    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self { lower: self.lower || other.lower, upper: self.upper || other.upper }
    }

    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self { lower: self.lower && other.lower, upper: self.upper && other.upper }
    }

    #[must_use]
    pub fn without(self, other: Self) -> Self {
        self.and(Self { lower: !other.upper, upper: !other.lower })
    }

    /// Returns the result if the bounds agree.
    pub fn decided(self) -> Option<bool> {
        (self.lower == self.upper).then_some(self.upper)
    }
}
