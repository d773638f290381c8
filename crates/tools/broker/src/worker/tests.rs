//! Runs the worker against a target and a record in memory, with a failure or a crash at every step.

use std::sync::{Mutex, MutexGuard};

use anyhow::bail;

use super::*;
use crate::access::ActiveGrant;
use crate::access::tests::{active, mapping};
use crate::target::{Results, one_by_one};

const TIMING: Timing = Timing { max_silence: Duration::from_mins(1), reconcile_every: Duration::from_mins(10) };

#[derive(Default)]
struct Fixture {
    entries: BTreeMap<Key, (String, Entry)>,
    record: Record,
    /// The grants that are active in the cluster.
    active: BTreeSet<String>,
    is_cut_off: bool,
    /// The number of keys that one removal takes, if that is limited, and those that it refuses.
    batch_max: Option<usize>,
    stuck: BTreeSet<Key>,
    /// Whether the target has been put back to an earlier state.
    is_restored: bool,
    /// The number of steps that still succeed. Each operation has one step before it takes effect, and one after.
    steps_left: Option<usize>,
}

#[derive(Clone, Default)]
struct Shared(Arc<Mutex<Fixture>>);

impl Shared {
    fn fixture(&self) -> MutexGuard<'_, Fixture> {
        self.0.lock().unwrap()
    }

    fn operate<T>(&self, operation: impl FnOnce(&mut Fixture) -> T) -> anyhow::Result<T> {
        let step = |fixture: &mut Fixture| {
            match &mut fixture.steps_left {
                Some(0) => bail!("down"),
                Some(left) => *left -= 1,
                None => {}
            }
            Ok(())
        };
        let mut fixture = self.fixture();
        step(&mut fixture)?;
        let result = operation(&mut fixture);
        if !fixture.is_restored {
            for (grant, _) in fixture.entries.values() {
                assert!(fixture.record.grants.contains_key(grant), "`{grant}` gives access and is shown as removed");
            }
        }
        step(&mut fixture).map(|()| result)
    }

    fn worker(&self) -> Worker {
        Worker::new(Arc::new(mapping()), Box::new(self.clone()), Box::new(self.clone()), TIMING)
    }

    /// Makes these the active grants, and returns them as a broker learns them.
    fn desire(&self, grants: &[ActiveGrant]) -> Desired {
        self.fixture().active = grants.iter().map(|active| active.id.clone()).collect();
        let grants = grants.iter().map(|active| (active.id.clone(), active.clone())).collect();
        Desired { grants: Some(grants), ..Desired::unknown() }
    }

    /// Returns the grants in the target, and the record.
    fn state(&self) -> String {
        let fixture = self.fixture();
        let present: BTreeSet<&String> = fixture.entries.values().map(|(grant, _)| grant).collect();
        let recorded: Vec<_> = fixture.record.grants.iter().map(|(grant, report)| (grant, report.progress())).collect();
        format!("{present:?} {recorded:?} {}", fixture.record.error.as_deref().unwrap_or("-")).replace('"', "")
    }
}

impl Target for Shared {
    fn list(&mut self) -> Result<BTreeMap<Key, Entry>, Failure> {
        Ok(self.operate(|fixture| {
            fixture.entries.iter().map(|(key, (_, entry))| (key.clone(), entry.clone())).collect()
        })?)
    }

    fn has_changed(&mut self) -> Result<bool, Failure> {
        Ok(self.fixture().is_restored)
    }

    fn add(&mut self, accesses: &[&Access]) -> Result<Results, Failure> {
        one_by_one(accesses, |access| {
            if access.user == "refused" {
                return Err(Failure::Refused("no role for \"refused\"".to_owned()));
            }
            self.set_end(access)
        })
    }

    fn set_end(&mut self, access: &Access) -> Result<(), Failure> {
        let entry =
            (access.grant.clone(), Entry { grant: Some(access.grant.clone()), end: access.end, is_intact: true });
        Ok(self.operate(|fixture| drop(fixture.entries.insert(access.key.clone(), entry)))?)
    }

    fn remove(&mut self, keys: &[Key]) -> Result<Results, Failure> {
        Ok(self.operate(|fixture| {
            let batch = keys.iter().take(fixture.batch_max.unwrap_or(usize::MAX));
            let remove = |key| {
                if fixture.stuck.contains(key) {
                    return Err(Failure::Refused("stuck".to_owned()));
                }
                fixture.entries.remove(key);
                Ok(())
            };
            batch.map(remove).collect()
        })?)
    }
}

impl Records for Shared {
    fn read(&self, _: Duration) -> anyhow::Result<Record> {
        anyhow::ensure!(!self.fixture().is_cut_off);
        self.operate(|fixture| fixture.record.clone())
    }

    fn report(&self, error: &str, reports: &[v1::GrantReport], _: Duration) -> anyhow::Result<Vec<String>> {
        anyhow::ensure!(!self.fixture().is_cut_off);
        self.operate(|fixture| {
            fixture.record.error = Some(error.to_owned());
            let mut recorded = Vec::new();
            for report in reports {
                match report.progress() {
                    Progress::Adding if !fixture.active.contains(&report.grant_id) => continue,
                    Progress::Removed => fixture.record.grants.remove(&report.grant_id),
                    _ => fixture.record.grants.insert(report.grant_id.clone(), report.clone()),
                };
                recorded.push(report.grant_id.clone());
            }
            recorded
        })
    }
}

/// Runs rounds at a number of seconds after the last contact and after 1970. Returns the wait for the next one.
fn settle(worker: &mut Worker, desired: &Desired, seconds: u32) -> Duration {
    let now = (desired.confirmed + Duration::from_secs(seconds.into()), Timestamp(i64::from(seconds) * 1_000));
    let waits = (0..5).map(|_| {
        let plan = worker.plan(desired, now);
        worker.round(&plan).saturating_duration_since(now.0)
    });
    *waits.collect::<Vec<_>>().last().unwrap()
}

#[test]
fn a_failure_or_a_crash_at_any_step_leaves_nothing_over_and_loses_nothing() {
    let [a, b, c] = ["a", "b", "c"].map(|id| active(id, "user:ann"));
    for (steps, crashes) in (0..24).flat_map(|steps| [(steps, false), (steps, true)]) {
        let shared = Shared::default();
        let mut worker = shared.worker();
        shared.fixture().steps_left = Some(steps);
        settle(&mut worker, &shared.desire(&[a.clone(), b.clone()]), 0);
        let desired = shared.desire(&[b.clone(), c.clone()]);
        settle(&mut worker, &desired, 0);
        shared.fixture().steps_left = None;
        if crashes {
            worker = shared.worker();
        }
        assert!(settle(&mut worker, &desired, 1) > Duration::from_secs(1));
        assert_eq!(shared.state(), "{b, c} [(b, Added), (c, Added)] ", "after {steps} steps");
    }
}

#[test]
fn without_the_cluster_grants_end_on_time_and_elevated_access_ends_after_the_silence() {
    let end = Some(Timestamp(10_000));
    let short = ActiveGrant { end, agreed_end: end, is_elevated: false, ..active("short", "user:ann") };
    let standing = ActiveGrant { is_elevated: false, ..active("standing", "user:bob") };
    for restarts in [false, true] {
        let shared = Shared::default();
        let (mut worker, known) =
            (shared.worker(), shared.desire(&[short.clone(), standing.clone(), active("jit", "user:cy")]));
        settle(&mut worker, &known, 0);
        shared.fixture().is_cut_off = true;
        let mut desired = known.clone();
        if restarts {
            (worker, desired.grants) = (shared.worker(), None);
        }
        assert_eq!(settle(&mut worker, &desired, 9), Duration::from_secs(1));
        for (seconds, present) in [(9, "{jit, short, standing}"), (10, "{jit, standing}"), (60, "{standing}")] {
            settle(&mut worker, &desired, seconds);
            assert!(shared.state().starts_with(present), "{seconds} s: {}", shared.state());
        }
        shared.fixture().is_cut_off = false;
        settle(&mut worker, &known, 11);
        assert_eq!(shared.state(), "{jit, standing} [(jit, Added), (standing, Added)] ");
    }
}

#[test]
fn a_grant_that_was_revoked_before_it_was_announced_is_never_added() {
    let shared = Shared::default();
    let desired = shared.desire(&[active("late", "user:ann")]);
    shared.fixture().active.clear();
    assert!(settle(&mut shared.worker(), &desired, 0) > Duration::ZERO);
    assert_eq!(shared.state(), "{} [] ");
}

#[test]
fn a_refused_grant_raises_the_error_and_blocks_no_other() {
    let shared = Shared::default();
    let mut worker = shared.worker();
    let grants = [active("a", "user:refused"), active("b", "group:dba#member"), active("c", "user:cy")];
    assert_eq!(settle(&mut worker, &shared.desire(&grants), 0), RETRY_GRANT);
    assert_eq!(shared.state(), "{c} [(a, Failed), (b, Failed), (c, Added)] no role for USER");
    settle(&mut worker, &shared.desire(&grants[2..]), 0);
    assert_eq!(shared.state(), "{c} [(c, Added)] ");
}

fn one_round(worker: &mut Worker, desired: &Desired) {
    let plan = worker.plan(desired, (desired.confirmed, Timestamp(0)));
    worker.round(&plan);
}

#[test]
fn the_newest_revocation_is_in_the_next_batch_of_a_mass_removal() {
    let grants: Vec<ActiveGrant> = (0..50).map(|n| active(&format!("g{n}"), "user:ann")).collect();
    let shared = Shared::default();
    let mut worker = shared.worker();
    settle(&mut worker, &shared.desire(&grants), 0);
    shared.fixture().batch_max = Some(1);
    // The first is learnt together with the others, and the rest while those wait.
    let ended = ["g3", "g4"].map(str::to_owned).into();
    one_round(&mut worker, &Desired { ended, ..shared.desire(&grants[..3]) });
    for left in (0..=3).rev() {
        assert!(!shared.fixture().record.grants.contains_key(&format!("g{left}")), "{}", shared.state());
        assert_eq!(shared.fixture().entries.len(), 46 + left);
        one_round(&mut worker, &shared.desire(&grants[..left.saturating_sub(1)]));
    }
}

#[test]
fn access_that_comes_back_is_not_shown_as_removed_and_blocks_no_other_removal() {
    let shared = Shared::default();
    let mut worker = shared.worker();
    settle(&mut worker, &shared.desire(&["a", "b", "c"].map(|id| active(id, "user:ann"))), 0);
    let backup = shared.fixture().entries.clone();
    let nothing = shared.desire(&[]);
    settle(&mut worker, &nothing, 0);
    assert_eq!(shared.state(), "{} [] ");
    let (first, (grant, _)) = backup.first_key_value().unwrap();
    let mut fixture = shared.fixture();
    (fixture.entries, fixture.stuck, fixture.batch_max, fixture.is_restored) =
        (backup.clone(), [first.clone()].into(), Some(1), true);
    drop(fixture);
    settle(&mut worker, &nothing, 0);
    assert_eq!(shared.state(), format!("{{{grant}}} [({grant}, Added)] stuck"));
    shared.fixture().stuck.clear();
    settle(&mut worker, &nothing, 0);
    assert_eq!(shared.state(), "{} [] ");
}
