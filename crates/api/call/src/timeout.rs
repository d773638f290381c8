//! The timeout that a caller sets on a call.

use std::time::Duration;

/// Upper limit on a call's deadline.
pub const DEADLINE_MAX: Duration = Duration::from_mins(5);

/// Parses a `grpc-timeout` header: up to eight digits and a unit.
pub fn parse_timeout(header: &str) -> Option<Duration> {
    let (digits, unit) = header.split_at_checked(header.len().checked_sub(1)?)?;
    let count = digits.parse::<u64>().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(count.saturating_mul(3_600)),
        "M" => Duration::from_secs(count.saturating_mul(60)),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}
