//! The table of results.

use std::fmt::Display;

use super::checkers::Checked;
use super::latencies::ms;
use super::read_paths::ReadPath;
use super::revocations::Revoked;

/// How long other systems may allow access after a revocation.
const OTHER_SYSTEMS: &[(&str, &str)] = &[
    ("Google Cloud IAM", "documents 2 to 7 minutes, or longer"),
    ("Azure RBAC", "documents up to 10 minutes"),
    ("AWS IAM", "documents that changes are eventually consistent, without a bound"),
    ("SpiceDB", "by default may answer from a cache of up to 5 s; wrong answers were measured for up to 5.03 s"),
    ("OpenFGA", "with its caches on, each may be 10 s old"),
];

/// Prints the results, and returns whether every decision was correct.
pub(super) fn print(revoked: &Revoked, checked: &Checked, read_paths: &[ReadPath]) -> bool {
    let stale = revoked.stale + checked.stale;
    say!("");
    row("revocations acknowledged", revoked.acknowledged);
    row("  checks right after an acknowledgement", revoked.answers);
    row("checks answered in the background", checked.answers);
    row("STALE ANSWERS", stale);
    row("valid grants denied", checked.wrongly_denied);
    row("time to revoke, p50 and p99", revoked.latencies.p50_and_p99());
    row("time to check, p50 and p99", checked.latencies.p50_and_p99());
    row("where checks were answered", "since each node last started");
    for path in read_paths {
        row(&format!("  {}", path.description), path.count);
    }
    say!("");
    for fault in &revoked.faults {
        say!("{} (node {})", fault.description, fault.node);
        row("  next revocation acknowledged after", fault.writes_resumed_after.map_or_default(ms));
    }
    for (node, gap) in &checked.longest_gap {
        let note = if revoked.faults.iter().any(|fault| fault.node == *node) { " (includes its outage)" } else { "" };
        row(&format!("longest wait for an answer from node {node}"), format!("{}{note}", ms(*gap)));
    }
    row("checks without an answer", checked.unanswered + revoked.unanswered);
    say!("\nHow long other systems may allow access after a revocation (not measured by this demo):");
    for (system, delay) in OTHER_SYSTEMS {
        say!("  {system:<18}{delay}");
    }
    let passed = all_correct(revoked, checked);
    if passed {
        say!("\nOnce a revocation was acknowledged, no node allowed the access.");
    } else {
        say!("\nFAILED: {stale} stale answers, {} wrong denials.", checked.wrongly_denied);
    }
    passed
}

fn all_correct(revoked: &Revoked, checked: &Checked) -> bool {
    revoked.stale == 0 && checked.stale == 0 && checked.wrongly_denied == 0
}

fn row(name: &str, value: impl Display) {
    say!("{name:<50}{value}");
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn times_are_milliseconds_with_a_tenth() {
        assert_eq!([0, 1_950, 12_345_678].map(Duration::from_micros).map(ms), ["0.0 ms", "1.9 ms", "12345.6 ms"]);
    }

    #[test]
    fn one_wrong_decision_fails_the_demo() {
        let (revoked, checked) = (Revoked::default, Checked::default);
        assert!(all_correct(&revoked(), &Checked { unanswered: 1, ..checked() }));
        assert!(!all_correct(&Revoked { stale: 1, ..revoked() }, &checked()));
        assert!(!all_correct(&revoked(), &Checked { stale: 1, ..checked() }));
        assert!(!all_correct(&revoked(), &Checked { wrongly_denied: 1, ..checked() }));
    }
}
