//! Lease length and clock drift bound: replicated configuration that is validated on construction.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The clock drift bound: the elapsed times measured by two machines differ by at most this many parts per million.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub struct Drift {
    ppm: u32,
}

/// Upper bounds on leases: their length, and the clock drift during that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LeaseBounds {
    /// The maximum lease length.
    pub length: Duration,
    /// The maximum drift.
    pub drift: Drift,
}

impl LeaseBounds {
    /// The widest bounds that any parameters can have, for use when the configuration is unknown.
    pub const WIDEST: Self = Self { length: Parameters::LENGTH_MAX, drift: Drift::MAX };

    /// Returns the tightest bounds that cover both `self` and `other`.
    pub fn and(self, other: Self) -> Self {
        Self { length: self.length.max(other.length), drift: self.drift.max(other.drift) }
    }

    /// Returns the maximum time that a new leader waits for the leases of earlier leaders.
    pub fn fence(self) -> Duration {
        self.drift.longest(self.length)
    }
}

impl Drift {
    /// One percent.
    pub const DEFAULT: Self = Self { ppm: 10_000 };
    /// The lowest bound. Quartz oscillators are only accurate to within this, so a lower bound could not be guaranteed.
    pub const MIN_PPM: u32 = 200;
    /// The highest bound, 10%. A machine that drifts more is broken, and leases would only hide that.
    pub const MAX_PPM: u32 = 100_000;
    /// [`Drift::MAX_PPM`].
    pub const MAX: Self = Self { ppm: Self::MAX_PPM };

    /// Returns an error unless `ppm` is within [`Drift::MIN_PPM`] and [`Drift::MAX_PPM`].
    pub fn from_ppm(ppm: u32) -> Result<Self, ParametersError> {
        if (Self::MIN_PPM..=Self::MAX_PPM).contains(&ppm) {
            return Ok(Self { ppm });
        }
        Err(ParametersError::Drift { ppm })
    }

    /// Returns the bound in parts per million.
    pub fn ppm(self) -> u32 {
        self.ppm
    }

    /// Returns the longest time that another machine may measure while this one measures `time`. Rounded up.
    pub fn longest(self, time: Duration) -> Duration {
        scale(time, 1_000_000 + u128::from(self.ppm), 999_999)
    }

    /// Returns the shortest time that another machine may measure while this one measures `time`. Rounded down.
    pub fn shortest(self, time: Duration) -> Duration {
        scale(time, 1_000_000 - u128::from(self.ppm), 0)
    }
}

impl TryFrom<u32> for Drift {
    type Error = ParametersError;

    fn try_from(ppm: u32) -> Result<Self, ParametersError> {
        Self::from_ppm(ppm)
    }
}

impl From<Drift> for u32 {
    fn from(drift: Drift) -> Self {
        drift.ppm
    }
}

fn scale(time: Duration, by: u128, round: u128) -> Duration {
    let nanos = (time.as_nanos() * by + round) / 1_000_000;
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

/// The lease parameters of one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "Unchecked")]
pub struct Parameters {
    length: Duration,
    renewal: Duration,
    lag: Duration,
    drift: Drift,
}

/// The parameters as deserialized, before validation.
#[derive(Deserialize)]
struct Unchecked {
    length: Duration,
    renewal: Duration,
    lag: Duration,
    drift: Drift,
}

impl TryFrom<Unchecked> for Parameters {
    type Error = ParametersError;

    fn try_from(read: Unchecked) -> Result<Self, ParametersError> {
        Self::new(read.length, read.renewal, read.lag, read.drift)
    }
}

/// The reason why parameters were rejected. Nothing changes, and a retry with the same values fails again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum ParametersError {
    /// The lease is too short to survive one lost renewal.
    #[error("lease length {length:?} is shorter than twice the renewal interval {renewal:?}; give at least {:?}", *.renewal * 2)]
    Length { length: Duration, renewal: Duration },
    /// The lease is so long that losing a node would block writes for an unacceptable time.
    #[error("lease length {length:?} is longer than {:?}", Parameters::LENGTH_MAX)]
    LengthMax { length: Duration },
    /// The renewal interval is too short. An interval of zero would renew in a busy loop.
    #[error("renewal interval {renewal:?} is below {:?}", Parameters::INTERVAL_MIN)]
    Renewal { renewal: Duration },
    /// The lag is too short, since no holder acknowledges instantly.
    #[error("lag {lag:?} is below {:?}", Parameters::INTERVAL_MIN)]
    Lag { lag: Duration },
    /// The drift is out of range.
    #[error("clock drift of {ppm} parts per million is outside {} to {}", Drift::MIN_PPM, Drift::MAX_PPM)]
    Drift { ppm: u32 },
}

impl Parameters {
    /// The minimum renewal interval and the minimum lag.
    pub const INTERVAL_MIN: Duration = Duration::from_millis(1);
    /// The maximum lease length.
    pub const LENGTH_MAX: Duration = Duration::from_mins(1);

    /// Validates the parameters: the lease `length`, the `renewal` interval, and how long a holder may leave an entry
    /// unacknowledged (`lag`) before it is refused leases.
    pub fn new(length: Duration, renewal: Duration, lag: Duration, drift: Drift) -> Result<Self, ParametersError> {
        if renewal < Self::INTERVAL_MIN {
            return Err(ParametersError::Renewal { renewal });
        }
        if lag < Self::INTERVAL_MIN {
            return Err(ParametersError::Lag { lag });
        }
        if length > Self::LENGTH_MAX {
            return Err(ParametersError::LengthMax { length });
        }
        if length < renewal * 2 {
            return Err(ParametersError::Length { length, renewal });
        }
        Ok(Self { length, renewal, lag, drift })
    }

    /// Returns the preset for one data centre: leases of 2 s, renewed every 100 ms.
    pub fn local() -> Self {
        let ms = Duration::from_millis;
        Self { length: ms(2_000), renewal: ms(100), lag: ms(500), drift: Drift::DEFAULT }
    }

    /// Returns the preset for several regions: leases of 5 s, renewed every 250 ms.
    pub fn wide() -> Self {
        let ms = Duration::from_millis;
        Self { length: ms(5_000), renewal: ms(250), lag: ms(500), drift: Drift::DEFAULT }
    }

    /// Caps the lease length at `length`. Leases may then temporarily be too short to be renewed in time.
    pub(crate) fn at_most(self, length: Duration) -> Self {
        Self { length: self.length.min(length), ..self }
    }

    /// Returns the lease length, called D in the rules.
    pub fn length(&self) -> Duration {
        self.length
    }

    /// Returns the renewal interval.
    pub fn renewal(&self) -> Duration {
        self.renewal
    }

    /// Returns how long a holder may leave an entry unacknowledged.
    pub fn lag(&self) -> Duration {
        self.lag
    }

    /// Returns the clock drift bound.
    pub fn drift(&self) -> Drift {
        self.drift
    }

    /// Returns the bounds of the leases granted with these parameters.
    pub fn terms(&self) -> LeaseBounds {
        LeaseBounds { length: self.length, drift: self.drift }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_lease_must_outlive_a_lost_renewal() {
        let refused = Parameters::new(MS * 199, MS * 100, MS * 500, Drift::DEFAULT).unwrap_err();
        assert_eq!(
            refused.to_string(),
            "lease length 199ms is shorter than twice the renewal interval 100ms; give at least 200ms"
        );
        assert!(Parameters::new(MS * 200, MS * 100, MS * 500, Drift::DEFAULT).is_ok());
    }

    #[test]
    fn errors_name_the_value_that_is_out_of_range() {
        let drift = Drift::from_ppm(100_001).unwrap_err();
        assert_eq!(drift.to_string(), "clock drift of 100001 parts per million is outside 200 to 100000");
        assert!(Drift::from_ppm(0).is_err());
        let zero = Parameters::new(MS * 200, Duration::ZERO, MS, Drift::DEFAULT).unwrap_err();
        assert_eq!(zero.to_string(), "renewal interval 0ns is below 1ms");
        let zero = Parameters::new(MS * 200, MS, Duration::ZERO, Drift::DEFAULT).unwrap_err();
        assert_eq!(zero.to_string(), "lag 0ns is below 1ms");
        let long = Parameters::new(MS * 60_001, MS, MS, Drift::DEFAULT).unwrap_err();
        assert_eq!(long.to_string(), "lease length 60.001s is longer than 60s");
    }

    #[test]
    fn the_presets_are_valid() {
        for preset in [Parameters::local(), Parameters::wide()] {
            let again = Parameters::new(preset.length, preset.renewal, preset.lag, preset.drift);
            assert_eq!(again, Ok(preset));
        }
    }

    #[test]
    fn drift_is_rounded_conservatively() {
        let drift = Drift::from_ppm(10_000).unwrap();
        assert_eq!(drift.longest(MS * 100), MS * 101);
        assert_eq!(drift.shortest(MS * 100), MS * 99);
        assert_eq!(drift.longest(Duration::from_nanos(1)), Duration::from_nanos(2));
        assert_eq!(drift.shortest(Duration::from_nanos(1)), Duration::ZERO);
    }
}
