//! The fault schedule, which is a function of the seed.
//!
//! A schedule targets roles such as the leader instead of nodes, because roles are known only at injection time. Each
//! nemesis has its own sequential stream of faults, so adding a nemesis does not affect the others. Faults of different
//! nemeses overlap.
//!
//! The first two faults of each nemesis target the leader and a lease holder while a revocation is in flight. The rest
//! are random.

mod chooser;

use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Serialize, Serializer};

#[cfg(test)]
pub(crate) use chooser::samples;
pub use chooser::{Chooser, Situation};

use crate::nemesis::Fault;
pub use crate::nemesis::Nemesis;

/// The range of the start time of a nemesis's first fault, in milliseconds.
const FIRST_MS: (u64, u64) = (1_000, 2_500);
/// The range of the pause between two faults of a nemesis, in milliseconds.
const REST_MS: (u64, u64) = (1_000, 4_000);
/// The run's duration divided by this caps a fault's duration, unless the nemesis's minimum is longer.
const LASTS_SHARE: u64 = 4;

/// The target of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The leader.
    Leader,
    /// A follower that holds a read lease, if there is one.
    Holder,
    /// Any node.
    Anybody,
    /// The largest minority, which may include the leader.
    Minority,
    /// All nodes at once.
    Everybody,
}

/// One fault.
#[derive(Clone, Debug, Serialize)]
pub struct ScheduledFault {
    /// Its number in time order, starting at 1.
    pub number: u32,
    /// The nemesis.
    pub nemesis: Nemesis,
    /// The start time, in milliseconds since the start of the fault phase.
    pub at_ms: u64,
    /// The duration in milliseconds. For a fault that determines its own end, such as a restart, this is the time
    /// allotted in the schedule.
    pub lasts_ms: u64,
    /// The fault.
    #[serde(serialize_with = "as_words")]
    pub fault: Arc<dyn Fault>,
    /// Whether it waits briefly for a revocation to be in flight.
    pub aimed: bool,
    /// The seed for the fault's random choices.
    #[serde(rename = "dice")]
    pub rng: u64,
}

/// Returns the schedule of a run, which depends only on the arguments.
pub fn plan(seed: u64, time: Duration, nemeses: &[Nemesis]) -> Vec<ScheduledFault> {
    let time_ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let mut steps: Vec<ScheduledFault> = nemeses.iter().flat_map(|nemesis| stream(*nemesis, seed, time_ms)).collect();
    steps.sort_by_key(|step| (step.at_ms, step.nemesis));
    for (step, number) in steps.iter_mut().zip(1..) {
        step.number = number;
    }
    steps
}

/// Returns the faults of one nemesis.
fn stream(nemesis: Nemesis, seed: u64, time_ms: u64) -> Vec<ScheduledFault> {
    let kind = nemesis.kind();
    let mut rng = StdRng::seed_from_u64(seed ^ ((nemesis as u64 + 1) << 56));
    let mut at_ms = rng.random_range(FIRST_MS.0..=FIRST_MS.1);
    let mut steps = Vec::new();
    loop {
        let (least_ms, most_ms) = kind.lasts_ms();
        let lasts_ms = rng.random_range(least_ms..=most_ms.min(time_ms / LASTS_SHARE).max(least_ms));
        let target = match steps.len() {
            0 => Target::Leader,
            1 => Target::Holder,
            _ => kind.draw_target(&mut rng),
        };
        let step = ScheduledFault {
            number: 0,
            nemesis,
            at_ms,
            lasts_ms,
            fault: kind.draw(target, steps.len() < 2, &mut rng),
            aimed: steps.len() < 2 || rng.random_bool(0.5),
            rng: rng.random(),
        };
        if at_ms + lasts_ms > time_ms {
            return steps;
        }
        at_ms += lasts_ms + rng.random_range(REST_MS.0..=REST_MS.1);
        steps.push(step);
    }
}

fn as_words<S: Serializer>(fault: &Arc<dyn Fault>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{fault:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_mins(1);

    /// The second and third fault of each nemesis after the first five.
    const LATER: [&str; 29] = [
        "cpu: 10909+3609 Starve(Holder, 10), 17257+5583 Starve(Leader, 5)",
        "power: 6931+1781 CutPower(Holder), 9811+3516 CutPower(Holder)",
        "disk-slow: 11156+8880 Slow(Holder, 31), 21553+2355 Slow(Holder, 10)",
        "disk-hung: 10209+3835 Hang(Holder), 16634+7209 Hang(Holder)",
        "disk-full: 9527+4689 Fill(Holder, Nothing), 16905+4046 Fill(Leader, Nothing)",
        "clock: 7226+5707 Wall(Holder, Run(-18), Within), 15587+9854 Wall(Leader, Jump(-218), Within)",
        "clock-far: 8739+1454 Wall(Holder, Jump(5000), Beyond), 11937+5631 Wall(Anybody, Jump(5000), Beyond)",
        "clock-rate: 12721+11063 Run(Holder, -3215), 26830+6824 Run(Leader, -3785)",
        "fsync: 8516+7038 Unsynced(Holder, Fails), 16798+5534 Unsynced(Holder, Fails)",
        "membership: 10897+4983 Lead, 17994+3956 Lead",
        "leases: 10391+7369 Change((500, 100), Some(Holder)), 21540+3803 Change((1500, 20), None)",
        "snapshot: 19601+11318 Miss(Holder, CutOff), 33749+9844 Miss(Anybody, Frozen)",
        "corrupt: 5322+3693 Spoil(Holder, Flip), 12881+1758 Spoil(Leader, Cut)",
        "election: 10440+6179 Again(CutOff, Frozen), 20618+7456 Again(Frozen, CutOff)",
        "bandwidth: 10383+9273 Narrow(Holder, 781), 23310+7630 Narrow(Holder, 1600)",
        "slow: 10932+3131 Delay(Of(Holder), Impairment { delay_ms: 192, jitter_ms: 14, overtake_percent: 19, twice_percent: 9 }), 17334+8784 Delay(Of(Leader), Impairment { delay_ms: 96, jitter_ms: 5, overtake_percent: 0, twice_percent: 0 })",
        "stall: 6837+365 Freeze(Holder), 9979+12486 Freeze(Holder)",
        "aimed: 8008+4911 At(Holder, LeaseRegistrationBeforeSend, Killed), 16726+4722 At(Leader, LeaseGrantBuilt, Frozen)",
        "region: 14406+10818 Lost(Holder, Killed), 26517+11976 Lost(Leader, Killed)",
        "clock-wild: 14183+9320 Swing(Holder, 22), 26249+9020 Swing(Leader, 22)",
        "wan: 18715+12128 Link { one_way_ms: 26, mbit: 20 }, 33046+14953 Link { one_way_ms: 39, mbit: 11 }",
        "operator: 12385+9992 RemoveLiveVoter, 24298+9725 MoveLog(Leader)",
        "mtu: 17033+12440 Break(Mtu, Leader), 33258+13254 Break(Mtu, Leader)",
        "minority: 15825+11134 Break(Minority, Leader), 30843+11982 Break(Minority, Leader)",
        "flap: 14738+11839 Break(Flap, Holder), 28952+10086 Break(Flap, Holder)",
        "lag: 15655+11114 Break(Lag, Holder), 28937+11740 Break(Lag, Holder)",
        "ocean: 17427+12977 CutOff { restarts: true }, 33029+13064 CutOff { restarts: true }",
        "move: 16607+8629 Moves { seed: 14062 }, 27488+8530 Moves { seed: 58233 }",
        "long-command: 8513+3400 LongCommand, 14830+2080 LongCommand",
    ];

    fn of(nemesis: Nemesis, steps: &[ScheduledFault]) -> Vec<&ScheduledFault> {
        steps.iter().filter(|step| step.nemesis == nemesis).collect()
    }

    /// Formats a schedule, one string per fault.
    fn told(steps: &[ScheduledFault]) -> Vec<String> {
        steps.iter().map(|step| format!("{step:?}")).collect()
    }

    #[test]
    fn the_same_seed_gives_the_same_schedule() {
        for seed in 0..50 {
            assert_eq!(told(&plan(seed, MINUTE, &Nemesis::ALL)), told(&plan(seed, MINUTE, &Nemesis::ALL)));
        }
        assert_ne!(told(&plan(1, MINUTE, &Nemesis::ALL)), told(&plan(2, MINUTE, &Nemesis::ALL)));
    }

    #[test]
    fn the_schedule_of_seed_7_is_stable() {
        let steps = plan(7, Duration::from_secs(20), &[Nemesis::Partition, Nemesis::Kill]);
        let text: Vec<String> = steps
            .iter()
            .map(|step| format!("{} {}+{} {:?}", step.number, step.at_ms, step.lasts_ms, step.fault))
            .collect();
        let expected = [
            "1 1348+357 Kill(Leader)",
            "2 2173+4454 Cut(Isolate(Leader))",
            "3 3895+2834 Kill(Holder)",
            "4 8531+4827 Cut(Isolate(Holder))",
            "5 9927+1998 Kill(Leader)",
            "6 14688+1500 Kill(Minority)",
            "7 16544+3290 Cut(Mute(Holder))",
            "8 17210+923 Kill(Minority)",
            "9 19339+570 Kill(Holder)",
        ];
        assert_eq!(text, expected);
    }

    #[test]
    fn the_restart_and_loss_schedules_are_stable() {
        let steps = plan(7, Duration::from_secs(30), &[Nemesis::Restart, Nemesis::Loss]);
        let text: Vec<String> =
            steps.iter().map(|step| format!("{}+{} {:?}", step.at_ms, step.lasts_ms, step.fault)).collect();
        let expected = [
            "2241+4352 Lose(Of(Leader), 25)",
            "2306+4898 Restart(Once(Leader))",
            "9552+1462 Restart(Once(Holder))",
            "10234+4374 Lose(Of(Holder), 28)",
            "14805+3026 Restart(Storm(Holder))",
            "16096+5043 Lose(All, 15)",
            "20235+4935 Restart(Rolling)",
            "23872+4357 Lose(All, 5)",
        ];
        assert_eq!(text, expected);
    }

    #[test]
    fn the_schedules_of_the_other_nemeses_are_stable() {
        let later = &Nemesis::ALL[5..];
        let text: Vec<String> = later
            .iter()
            .map(|nemesis| {
                let faults = plan(7, MINUTE, &[*nemesis]).into_iter().skip(1).take(2);
                let text: Vec<String> =
                    faults.map(|step| format!("{}+{} {:?}", step.at_ms, step.lasts_ms, step.fault)).collect();
                format!("{}: {}", nemesis.name(), text.join(", "))
            })
            .collect();
        assert_eq!(text, LATER);
    }

    #[test]
    fn draws_cover_the_full_range() {
        let drawn: Vec<String> = (0..50)
            .flat_map(|seed| plan(seed, MINUTE, &Nemesis::ALL))
            .map(|step| format!("{:?}", step.fault))
            .collect();
        let some = |text: &str| assert!(drawn.iter().any(|fault| fault.starts_with(text)), "{text}");
        for text in ["Restart(Rolling)", "Restart(Storm(Leader)", "Lose(All", "Lose(To(Holder)", "Lose(From(Leader)"] {
            some(text);
        }
        let lost = drawn.iter().filter_map(|fault| fault.strip_prefix("Lose(")?.strip_suffix(')')?.rsplit_once(", "));
        let percents: Vec<u8> = lost.map(|(_, percent)| percent.parse().unwrap()).collect();
        assert_eq!((percents.iter().min(), percents.iter().max()), (Some(&5), Some(&30)));
    }

    #[test]
    fn adding_a_nemesis_does_not_change_the_others() {
        let (one, all) = (plan(7, MINUTE, &[Nemesis::Kill]), plan(7, MINUTE, &Nemesis::ALL));
        let times = |steps: Vec<&ScheduledFault>| {
            steps.iter().map(|step| (step.at_ms, step.lasts_ms, step.rng)).collect::<Vec<_>>()
        };
        assert_eq!(times(of(Nemesis::Kill, &one)), times(of(Nemesis::Kill, &all)));
    }

    #[test]
    fn faults_of_a_nemesis_are_sequential_and_fit_in_the_run() {
        for seed in 0..50 {
            let steps = plan(seed, MINUTE, &Nemesis::ALL);
            for nemesis in Nemesis::ALL {
                let steps = of(nemesis, &steps);
                assert!(steps.len() >= 3, "{nemesis:?} of seed {seed}");
                assert!(steps.windows(2).all(|pair| pair[0].at_ms + pair[0].lasts_ms < pair[1].at_ms));
                assert!(steps.iter().all(|step| step.at_ms + step.lasts_ms <= 60_000));
            }
            assert!(steps.iter().zip(1..).all(|(step, number)| step.number == number));
        }
    }

    #[test]
    fn the_first_faults_are_aimed_even_if_the_time_is_short() {
        for seed in 0..50 {
            let nemeses = [Nemesis::Partition, Nemesis::Kill, Nemesis::Restart];
            let steps = plan(seed, Duration::from_secs(20), &nemeses);
            for nemesis in nemeses {
                let first = of(nemesis, &steps);
                let first: Vec<String> = first.iter().take(2).map(|step| format!("{:?}", step.fault)).collect();
                let expected = match nemesis {
                    Nemesis::Partition => ["Cut(Isolate(Leader))", "Cut(Isolate(Holder))"],
                    Nemesis::Restart => ["Restart(Once(Leader))", "Restart(Once(Holder))"],
                    _ => ["Kill(Leader)", "Kill(Holder)"],
                };
                assert_eq!(first, expected, "seed {seed}");
            }
        }
    }
}
