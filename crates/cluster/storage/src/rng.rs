//! Seeds for reproducible tests.

pub(crate) use portcullis_machine::generator::TestRng;

/// Returns `count` consecutive test seeds, starting at the value of the environment variable `name` or at a fixed
/// default.
pub(crate) fn seeds(name: &str, count: u64) -> std::ops::Range<u64> {
    let first = std::env::var(name).map_or(7, |seed| seed.parse().expect("a number"));
    first..first + count
}
