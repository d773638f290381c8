#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests need not be pure")]
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use portcullis_model::{Actor, GrantId, Revision, TenantId, Verified};
use tempfile::TempDir;

use super::*;
use crate::entry::{Answer, Entry, Kind, Recorded};
use crate::verify::{End, Intact, Verifier};
use crate::{Access, chain, folder};

const KEEP: Retention = Retention { age: Duration::from_hours(24), bytes: 1 << 30 };

/// Grants with IDs that start with `e` are elevated, and `permanent` must not be read.
#[derive(Clone, Default)]
pub(crate) struct Fixture {
    pub(crate) members: Arc<Mutex<Vec<u64>>>,
    pub(crate) erasures: Arc<Mutex<Vec<Erasure>>>,
}

impl Replica for Fixture {
    fn access_of(&self, _: &TenantId, grant: &GrantId) -> Option<Access> {
        assert_ne!(grant.as_str(), "permanent");
        Some(if grant.as_str().starts_with('e') { Access::Elevated } else { Access::Standing })
    }

    fn confirmed_time(&self) -> Option<SystemTime> {
        Some(SystemTime::now())
    }

    fn position(&self) -> Option<(Vec<u64>, Revision)> {
        Some((lock(&self.members).clone(), Revision(0)))
    }

    fn started_empty(&self) -> bool {
        true
    }

    fn take_erasures(&self) -> Vec<Erasure> {
        std::mem::take(&mut lock(&self.erasures))
    }
}

pub(crate) fn start(folder: &Path, policy: &str) -> Log {
    start_with(folder, policy, &Fixture::default())
}

pub(crate) fn start_with(folder: &Path, policy: &str, replica: &Fixture) -> Log {
    let options = Options {
        group: GroupId::FIRST,
        folder: folder.join(folder::NAME),
        node: NodeId(1),
        policy: policy.parse().unwrap(),
        keep: KEEP,
    };
    Log::start(options, Box::new(replica.clone())).unwrap()
}

pub(crate) fn note(log: &Log, subject: &str, answer: Answer, grant: Option<&str>, locked: bool) {
    note_often(log, (subject, answer, grant, locked), 1);
}

/// Several grants are separated by spaces.
pub(crate) fn note_often(
    log: &Log,
    (subject, answer, grant, locked): (&str, Answer, Option<&str>, bool),
    times: usize,
) {
    let actor = Actor { caller: "service:web".parse().unwrap(), on_behalf_of: None, verified: Verified::Assumed };
    let may_expire = grant != Some("permanent");
    let grants: Vec<GrantId> =
        grant.unwrap_or_default().split_whitespace().map(|grant| grant.parse().unwrap()).collect();
    let decided = Decided {
        tenant: &TenantId::default_tenant(),
        generation: Revision(1),
        subject: &subject.parse().unwrap(),
        permission: &"view".parse().unwrap(),
        resource: &"document:plan".parse().unwrap(),
        context: &r#"{"ip":"10.0.0.1"}"#.parse().unwrap(),
        contextual: &portcullis_model::Contextual::default(),
        answer,
        missing: None,
        grant: grants.first(),
        other_grants: grants.get(1..).unwrap_or_default(),
        purpose: None,
        may_expire,
        locked,
        in_doubt: false,
        revision: Revision(7),
        as_of: None,
        actor: &actor,
    };
    (0..times).for_each(|_| log.note(&decided));
}

fn verify(folder: &Path) -> Intact {
    let mut verifier = Verifier::default();
    for segment in folder::segments(&folder.join(folder::NAME)).unwrap() {
        verifier.read(segment.open().unwrap()).unwrap();
    }
    verifier.finish(End::Open).unwrap()
}

pub(crate) fn recorded(folder: &Path) -> Vec<Recorded> {
    let mut found = Vec::new();
    for segment in folder::segments(&folder.join(folder::NAME)).unwrap() {
        for line in std::io::BufRead::lines(segment.open().unwrap()) {
            let line = line.unwrap();
            let entry: Entry = serde_json::from_slice(chain::split(line.as_bytes()).unwrap().0).unwrap();
            if let Kind::Decision(recorded) = entry.kind {
                found.push(*recorded);
            }
        }
    }
    found
}

/// Waits until the log holds the given number of decisions.
fn until(folder: &Path, decisions: u64) {
    while !folder.join(folder::NAME).exists() || verify(folder).decisions < decisions {
        std::thread::yield_now();
    }
}

/// Returns a copy of the files as a process killed at this moment would leave them.
pub(crate) fn killed(folder: &Path) -> TempDir {
    let left = tempfile::tempdir().unwrap();
    let (from, to) = (folder.join(folder::NAME), left.path().join(folder::NAME));
    std::fs::create_dir(&to).unwrap();
    for file in std::fs::read_dir(from).unwrap() {
        let file = file.unwrap();
        std::fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
    left
}

#[test]
fn elevated_access_and_locks_are_always_recorded_and_others_by_the_rules() {
    use Answer::{Allow, Deny};
    for (policy, expected) in [("elevated", vec!["user:b", "user:e"]), ("*:deny", vec!["user:b", "user:d", "user:e"])] {
        let folder = tempfile::tempdir().unwrap();
        let log = start(folder.path(), policy);
        for _ in 0..2 {
            note(&log, "user:a", Allow, Some("standing"), false);
            note(&log, "user:b", Allow, Some("elevated"), false);
            note(&log, "user:c", Allow, None, false);
            note(&log, "user:d", Deny, None, false);
            note(&log, "user:e", Deny, None, true);
        }
        log.stop();
        let found = recorded(folder.path());
        let subjects: Vec<&str> = found.iter().map(|recorded| recorded.subject.as_str()).collect();
        assert_eq!(subjects, expected.repeat(2), "{policy}");
        assert_eq!((found[0].access, found[0].grant.as_deref()), (Some(Access::Elevated), Some("elevated")));
        assert_eq!(found[0].context, Some(serde_json::json!({"ip": "10.0.0.1"})));
    }
}

#[test]
fn allows_through_a_permanent_grant_need_no_read_and_displace_no_entry() {
    let permanent = ("user:a", Answer::Allow, Some("permanent"), false);
    for (policy, times, expected) in
        [("elevated", 2 * QUEUE_MAX, vec![Access::Elevated]), ("*", 1, vec![Access::Standing, Access::Elevated])]
    {
        let folder = tempfile::tempdir().unwrap();
        let log = start(folder.path(), policy);
        note_often(&log, permanent, times);
        note(&log, "user:b", Answer::Allow, Some("elevated"), false);
        log.stop();
        let found: Vec<Access> = recorded(folder.path()).iter().filter_map(|recorded| recorded.access).collect();
        assert_eq!((found, verify(folder.path()).dropped), (expected, 0), "{policy}");
    }
}

#[test]
fn an_allow_is_recorded_if_any_of_its_grants_is_elevated() {
    let folder = tempfile::tempdir().unwrap();
    let log = start(folder.path(), "elevated");
    for grants in ["a b", "a elevated a", "elevated z"] {
        note(&log, "user:a", Answer::Allow, Some(grants), false);
    }
    log.stop();
    let found = recorded(folder.path());
    assert_eq!(found.iter().map(|it| it.grants.join(" ")).collect::<Vec<_>>(), ["elevated a", "elevated z"]);
    assert!(found.iter().all(|it| it.access == Some(Access::Elevated) && it.grant.as_deref() == Some("elevated")));
}

#[test]
fn a_restarted_log_continues_from_its_seal() {
    let folder = tempfile::tempdir().unwrap();
    for times in 1..=3 {
        let log = start(folder.path(), "*");
        note(&log, "user:a", Answer::Deny, None, false);
        log.stop();
        let found = verify(folder.path());
        assert_eq!((found.decisions, found.entries, found.gaps, found.sealed), (times, 3 * times, 0, true));
    }
    for file in std::fs::read_dir(folder.path().join(folder::NAME)).unwrap() {
        let file = file.unwrap();
        assert!(
            matches!(file.file_name().to_str().unwrap().split_once('.'), Some((_, "jsonl.gz" | "summary"))),
            "{file:?}"
        );
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}

#[test]
fn a_gap_after_a_killed_process_is_marked() {
    let folder = tempfile::tempdir().unwrap();
    let log = start(folder.path(), "*");
    note(&log, "user:a", Answer::Deny, None, false);
    until(folder.path(), 1);
    let left = killed(folder.path());
    log.stop();
    // Simulate a torn last line as well.
    let segment = folder::segments(&left.path().join(folder::NAME)).unwrap().remove(0);
    let torn = [std::fs::read(segment.plain()).unwrap(), b"{\"entry\":".to_vec()].concat();
    std::fs::write(segment.plain(), torn).unwrap();
    let again = start(left.path(), "*");
    note(&again, "user:b", Answer::Deny, None, false);
    again.stop();
    let found = verify(left.path());
    assert_eq!((found.decisions, found.gaps, found.sealed), (2, 1, true));
}

#[test]
fn dropped_decisions_are_counted_in_the_log() {
    let (folder, many) = (tempfile::tempdir().unwrap(), 20 * QUEUE_MAX);
    let log = start(folder.path(), "*");
    note_often(&log, ("user:a", Answer::Deny, None, false), many);
    log.stop();
    let found = verify(folder.path());
    assert_eq!(found.decisions + found.dropped, many as u64, "{found:?}");
    assert!(found.dropped > 0, "{found:?}");
}

#[test]
fn an_unwritable_directory_blocks_no_checks_and_is_retried() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join(folder::NAME);
    std::fs::write(&path, "no folder").unwrap();
    let log = start(folder.path(), "*");
    note_often(&log, ("user:a", Answer::Deny, None, false), 2 * QUEUE_MAX);
    std::fs::remove_file(&path).unwrap();
    until(folder.path(), QUEUE_MAX as u64);
    log.stop();
    let found = verify(folder.path());
    assert_eq!(found.decisions + found.dropped, 2 * QUEUE_MAX as u64, "{found:?}");
}

#[test]
fn the_oldest_segments_are_removed_and_the_rest_is_intact() {
    let folder = tempfile::tempdir().unwrap();
    for _ in 0..5 {
        start(folder.path(), "*").stop();
    }
    let path = folder.path().join(folder::NAME);
    let left = || folder::segments(&path).unwrap().iter().map(|location| location.ordinal).collect::<Vec<_>>();
    let now = SystemTime::now();
    folder::prune(&path, KEEP, now).unwrap();
    assert_eq!(left(), [1, 2, 3, 4, 5]);
    let bytes = std::fs::metadata(path.join("0000000004.jsonl.gz")).unwrap().len() + crate::folder::SEGMENT_BYTES;
    assert_eq!(folder::prune(&path, Retention { bytes, ..KEEP }, now).unwrap(), 3);
    assert_eq!(left(), [4, 5]);
    assert_eq!(verify(folder.path()).from, 6);
    assert_eq!(folder::prune(&path, KEEP, now + 2 * KEEP.age).unwrap(), 0, "it is pruned by age");
    assert_eq!(left(), [5], "the last one stays");
}

#[test]
fn a_disabled_log_records_nothing() {
    let log = Log::default();
    note(&log, "user:a", Answer::Allow, Some("elevated"), false);
    log.stop();
    assert!(!log.is_on());
}
