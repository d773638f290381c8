//! The report: one HTML page that loads nothing and runs no script.

use maud::{DOCTYPE, Html, html};
use portcullis_checker::{Action, Operation};

use super::summary::{Summary, time};
use super::text;
use super::workload::History;

/// The most intervals into which the timeline divides a run.
const INTERVALS_MAX: u64 = 240;
/// The shortest interval. In a shorter one, a healthy cluster may well acknowledge no revocation.
const INTERVAL_US_MIN: u64 = 250_000;
/// The number of labelled parts of the time axis.
const AXIS_PARTS: u64 = 4;
const STYLE: &str = "
body { font: 15px/1.5 system-ui, sans-serif; max-width: 70rem; margin: 2rem auto; padding: 0 1rem; color: #1b1f23 }
h1 { font-size: 1.4rem } h2 { font-size: 1.1rem; margin-top: 2rem } h3 { font-size: .9rem; margin: .7rem 0 .1rem }
table { border-collapse: collapse; margin: 1rem 0 } pre { white-space: pre-wrap }
th, td { padding: .2rem .8rem; text-align: right; border-bottom: 1px solid #ddd }
th:first-child, td:first-child { text-align: left }
.lane { display: flex; align-items: flex-end; height: 1.6rem } .lane.tall { height: 5rem } .lane i { flex: 1; height: 100% }
.axis { display: flex; justify-content: space-between; border-top: 1px solid #888; margin-top: .5rem; font-size: .8rem }
.key { padding: .1rem .5rem; margin-right: .5rem }
.ok { background: #8fd0b5 } .none { background: #e2e2e2 } .stale { background: #b3200e; color: #fff } .bar { background: #3d6fb4 }
";

/// The calls of one kind that ended in one interval.
#[derive(Clone, Default)]
struct Interval {
    ok: usize,
    failed: usize,
    stale: usize,
    slowest_us: u64,
}

pub(super) fn render(history: &History, summary: &Summary) -> Html {
    let revocations = intervals(history, |call| call.action == Action::Revoke, &[]);
    let slowest_us = summary.revocations.max_us.unwrap_or_default();
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { "portcullis verify" }
                style { (Html::from_already_escaped_const(STYLE)) }
            }
            body {
                h1 { (summary.verdict.sentence()) }
                @for note in &summary.notes { p { "Warning: " (note) } }
                pre { (text::findings(summary).join("\n")) }
                h2 { "Timeline" }
                p { span.key.ok { "answered" } span.key.none { "no answer" } span.key.stale { "stale answer" } }
                @for (endpoint, node) in summary.endpoints.iter().zip(1..) {
                    h3 { "Checks at " (endpoint.endpoint) }
                    @let is_check = |call: &Operation| call.action == Action::Check && call.node == node;
                    (lane(history, &intervals(history, is_check, &endpoint.stale_at_us)))
                }
                h3 { "Revocations" }
                (lane(history, &revocations))
                h3 { "Slowest revocation, up to " (time(slowest_us)) }
                div.lane.tall {
                    @for interval in &revocations {
                        @let percent = (interval.slowest_us * 100).div_ceil(slowest_us.max(1));
                        i.bar style={ "height:" (percent) "%" } title=(time(interval.slowest_us)) {}
                    }
                }
                div.axis { @for part in 0..=AXIS_PARTS { span { (time(history.duration_us * part / AXIS_PARTS)) } } }
                h2 { "Calls" }
                @for (header, rows) in text::tables(summary) {
                    table {
                        tr { @for name in header { th { (name) } } }
                        @for row in rows { tr { @for cell in row { td { (cell) } } } }
                    }
                }
                p { "Portcullis " (env!("CARGO_PKG_VERSION")) ", tenant " (summary.tenant) }
            }
        }
    }
}

fn lane(history: &History, intervals: &[Interval]) -> Html {
    html! {
        div.lane {
            @for (interval, ordinal) in intervals.iter().zip(0_u64..) {
                @let Interval { ok, failed, stale, .. } = *interval;
                @let class = match (stale, ok) { (1.., _) => "stale", (0, 1..) => "ok", (0, 0) => "none" };
                @let from = time(ordinal * interval_us(history));
                i class=(class) title={ "from " (from) ": " (ok) " answered, " (failed) " failed, " (stale) " stale" } {}
            }
        }
    }
}

fn intervals(history: &History, is_selected: impl Fn(&Operation) -> bool, stale_at_us: &[u64]) -> Vec<Interval> {
    let index = |at_us: u64| usize::try_from(at_us / interval_us(history)).expect("INVARIANT: there are few intervals");
    let mut intervals = vec![Interval::default(); index(history.duration_us) + 1];
    for call in history.operations.iter().filter(|call| is_selected(call)) {
        let interval = &mut intervals[index(call.completed_us)];
        if call.answer().is_some() {
            interval.ok += 1;
            interval.slowest_us = interval.slowest_us.max(call.completed_us - call.invoked_us);
        } else {
            interval.failed += 1;
        }
    }
    for at_us in stale_at_us {
        intervals[index(*at_us)].stale += 1;
    }
    intervals
}

/// Returns a length that divides the run evenly, with its last microsecond in the last interval.
fn interval_us(history: &History) -> u64 {
    history.duration_us / (history.duration_us / INTERVAL_US_MIN).clamp(1, INTERVALS_MAX) + 1
}

#[cfg(test)]
mod tests {
    use portcullis_checker::Outcome;

    use super::super::summary::tests::history;
    use super::*;

    #[test]
    fn addresses_and_errors_are_escaped() {
        let mut run = history(1);
        run.endpoints = vec!["<b>:1".to_owned()];
        run.operations[1].outcome = Outcome::Fail { error: "<script>".to_owned() };
        let page = render(&run, &Summary::of(&run)).into_string();
        assert!(page.contains("&lt;script&gt;") && !page.contains("<script") && !page.contains("<b>"), "{page}");
    }
}
