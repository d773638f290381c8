//! Compares the state store with the in-memory reference state, and with the same state reached by other paths.

mod age;
mod audit;
mod audit_pruning;
mod audit_records;
mod bans;
mod batches;
mod changes;
mod costs;
mod differential;
mod erasures;
mod exports;
mod gaps;
mod history;
mod idp;
mod lists;
mod loading;
mod memberships;
mod models;
mod moments;
mod moves;
mod overlay;
mod pruning;
mod releases;
mod replays;
mod requests;
mod schemas;
mod scripts;
mod selections;
mod shards;
mod snapshots;
mod speculative;
mod stalls;
mod steps;
mod tenants;

use std::fs;
use std::path::Path;

use portcullis_eval::{self as eval, Bounds, Budget, Outcome, Query, check};
use portcullis_machine::command::{CreateTenant, DeleteTenant, Initialise, Update, WriteRelationships};
use portcullis_machine::generator::{ERROR_MS, NOW};
use portcullis_machine::{Applied, Command, Envelope, Stamp, generator as commands};
use portcullis_model::{
    Actor, Clock, ClusterId, GrantId, GroupId, NodeId, Object, PermissionName, Revision, RoleId, Subject, TenantId,
    Timestamp, Verified,
};
use tempfile::TempDir;

use super::keys::{Keys, tag};
use super::snapshot::sum_of;
use super::table::Global;
use super::tables::cluster::META;
use super::tables::tenants::TENANT;
use super::{Key, Options, Store, Stored, Sum, View};
use crate::log::LogId;
use crate::resident::{IndexedSnapshot, TenantOverlay};

const KEYS: Keys = Keys { group: GroupId::FIRST };

/// Creates a temporary store directory, in memory if possible.
fn folder() -> TempDir {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() { tempfile::tempdir_in(memory).unwrap() } else { tempfile::tempdir().unwrap() }
}

fn open(path: &Path) -> Store {
    open_within(path, u64::MAX)
}

/// Opens a store with a memory budget. With a budget of 0, all relationships are read from disk.
fn open_within(path: &Path, memory_budget_bytes: u64) -> Store {
    // Small enough that SST files are written during a test.
    let options = Options { write_buffer_bytes: 64 * 1_024, memory_budget_bytes, ..Options::new(GroupId::FIRST) };
    Store::open(path, &options, &mut |_| {}).unwrap()
}

fn at(index: u64) -> LogId {
    LogId { term: 1 + index / 50, index }
}

fn tenant(name: &str) -> TenantId {
    name.parse().unwrap()
}

fn role(name: &str) -> RoleId {
    name.parse().unwrap()
}

fn grant_id(name: &str) -> GrantId {
    name.parse().unwrap()
}

fn actor() -> Actor {
    Actor { caller: "user:admin".parse().unwrap(), on_behalf_of: None, verified: Verified::Assumed }
}

fn envelope(tenant: &TenantId, command: Command) -> Envelope {
    Envelope {
        version: 1,
        tenant: tenant.clone(),
        actor: actor(),
        reason: None,
        idempotency: None,
        preconditions: Vec::new(),
        stamp: Stamp { reading_ms: NOW.0, error_ms: ERROR_MS },
        salt: [7; 16],
        metadata: None,
        command,
    }
}

fn initialise() -> Envelope {
    let command = Command::Initialise(Initialise { cluster: ClusterId([9; 16]), node: NodeId(1) });
    envelope(&TenantId::system(), command)
}

fn create_tenant(name: &str) -> Envelope {
    envelope(&TenantId::system(), Command::CreateTenant(CreateTenant { id: tenant(name) }))
}

fn delete_tenant(name: &str) -> Envelope {
    envelope(&TenantId::system(), Command::DeleteTenant(DeleteTenant { id: tenant(name) }))
}

fn write(tenant: &TenantId, updates: Vec<Update>) -> Envelope {
    envelope(tenant, Command::WriteRelationships(WriteRelationships { updates }))
}

fn touch(text: &str) -> Update {
    Update::Touch(text.parse().unwrap())
}

/// A test fixture that applies commands to a store in sequence.
struct Bench {
    folder: TempDir,
    store: Store,
    next: u64,
}

impl Bench {
    fn raise_version(&mut self) {
        let raise = portcullis_machine::command::RaiseVersion { version: portcullis_machine::VERSION_SUPPORTED };
        self.done(envelope(&TenantId::system(), Command::RaiseVersion(raise)));
    }

    fn empty() -> Self {
        Self::within(u64::MAX)
    }

    /// Creates an empty store with a memory budget.
    fn within(memory_budget_bytes: u64) -> Self {
        let folder = folder();
        let store = open_within(folder.path(), memory_budget_bytes);
        Self { folder, store, next: 1 }
    }

    /// A store of an initialised cluster.
    fn new() -> Self {
        let mut bench = Self::empty();
        bench.done(initialise());
        bench
    }

    fn apply(&mut self, envelope: Envelope) -> Applied {
        let applied = self.store.apply(at(self.next), envelope).unwrap();
        self.store.publish().unwrap();
        self.next += 1;
        applied
    }

    /// Applies a command that must succeed, and returns its revision.
    fn done(&mut self, envelope: Envelope) -> Revision {
        let applied = self.apply(envelope);
        assert!(applied.result.is_ok(), "{:?}", applied.result);
        applied.change.revision
    }

    fn reopen(&mut self) {
        let path = self.folder.path().to_owned();
        let budget = self.store.options.memory_budget_bytes;
        // The database can be open only once at a time.
        replace(&mut self.store, || open_within(&path, budget));
    }
}

/// Drops the old value before the new one is made.
fn replace(store: &mut Store, make: impl FnOnce() -> Store) {
    let elsewhere = folder();
    drop(std::mem::replace(store, open(elsewhere.path())));
    *store = make();
}

/// Returns all rows of a store except the replica-local ones, in order.
fn rows(store: &Store) -> Vec<(Vec<u8>, Vec<u8>)> {
    let meta = META.prefix(KEYS, Global);
    let group = Key::group(GroupId::FIRST);
    let all = store.reads.rows(&group).map(|row| row.unwrap());
    all.filter(|(key, _)| !key.starts_with(meta.as_bytes())).map(|(key, value)| (key.into(), value.into())).collect()
}

fn sum_of_all(store: &Store) -> Sum {
    sum_of(&store.reads.db.rocks, KEYS).unwrap()
}

fn in_time() -> bool {
    false
}

/// Returns a view's decisions for every test subject, permission and object, in every tenant.
fn answers(view: &View) -> Vec<(String, Bounds)> {
    let clock = Some(Clock { reading: NOW, error_ms: ERROR_MS });
    let mut answers = Vec::new();
    for name in commands::TENANTS {
        let tenant = tenant(name);
        let Some(stored) = view.tenant(&tenant) else { continue };
        for subject in ["user:a", "user:ab", "user:other", "group:g#member"] {
            for (permission, resource) in
                [("view", "document:a"), ("view", "document:ab"), ("edit", "document:a"), ("burn", "folder:f")]
            {
                let (subject, resource): (Subject, Object) = (subject.parse().unwrap(), resource.parse().unwrap());
                let permission: PermissionName = permission.parse().unwrap();
                let query = Query { subject: &subject, permission: &permission, resource: &resource };
                let question = format!("{name}: {subject} {permission} {resource}");
                answers.push(match judge(stored, None, query, clock) {
                    Ok(outcome) => (format!("{question}, missing {:?}", outcome.missing), outcome.bounds),
                    Err(error) => (format!("{question}: {error}"), Bounds::NO),
                });
            }
        }
        let grants = view.resident.tenant(&tenant).unwrap().grants();
        answers.push((format!("{name}: {grants} grants"), Bounds::YES));
    }
    answers
}

/// Runs a check on a resident or spilled tenant, with an optional pending-write overlay.
fn judge(
    stored: Stored<'_>,
    overlay: Option<&TenantOverlay>,
    query: Query<'_>,
    clock: Option<Clock>,
) -> Result<Outcome, eval::Error> {
    let budget = Budget::new(&in_time);
    // Only an overlay hides the relationships that a model ignores.
    let overlay = overlay.or(stored.index().has_model().then(TenantOverlay::empty));
    match (stored, overlay) {
        (Stored::Resident(index), None) => check(index, query, clock, &budget),
        (Stored::Resident(index), Some(overlay)) => {
            let outcome = check(&index.with_overlay(overlay), query, clock, &budget)?;
            let joined = check(&index.with_overlay(overlay), query, clock, &Budget { wide: 0, ..budget })?;
            assert_eq!(joined.bounds, outcome.bounds, "the side of a join changed the bounds of {query:?}");
            Ok(outcome)
        }
        (Stored::Spilled(spilled), overlay) => {
            let reading = spilled.read(overlay);
            let check_within = |budget: &Budget<'_>| match overlay {
                None => check(&reading, query, clock, budget),
                Some(overlay) => check(&reading.with_overlay(overlay), query, clock, budget),
            };
            let outcome = check_within(&budget);
            if let Ok(outcome) = &outcome
                && eval::Snapshot::has_locks(&reading)
            {
                let joined = check_within(&Budget { wide: 0, ..budget }).unwrap();
                assert_eq!(joined.bounds, outcome.bounds, "ruling out locks changed the bounds of {query:?}");
            }
            assert!(reading.failure().is_none(), "the rows cannot be read");
            outcome
        }
    }
}

/// A row from a newer build is distinguished from a corrupt one: the first needs a new binary, the second a new
/// replica.
#[test]
fn newer_row_format_is_distinguished_from_corruption() {
    let mut bench = Bench::new();
    let (row, path) = (TENANT.key(KEYS, Global, &TenantId::default_tenant()), bench.folder.path().to_owned());
    let whole = bench.store.reads.raw(&row).unwrap().unwrap().into_owned();
    for (byte, says) in [
        (2, "was written by a newer version: upgrade this node's binary"),
        (0, "is damaged: stop the node, move its data folder aside and let it join again under a new node id"),
    ] {
        // The version byte follows the revision.
        let mut value = whole.clone();
        value[8] = byte;
        if byte == 0 {
            value = whole[..9].to_vec();
        }
        bench.store.reads.db.rocks.put(row.as_bytes(), value).unwrap();
        let elsewhere = folder();
        drop(std::mem::replace(&mut bench.store, open(elsewhere.path())));
        let Err(refused) = Store::open(&path, &Options::new(GroupId::FIRST), &mut |_| {}) else { panic!("it opened") };
        let text = std::error::Error::source(&refused).map_or_default(ToString::to_string);
        assert!(text.ends_with(says), "{text}");
        assert!(refused.to_string().contains(&path.display().to_string()), "{refused}");
        let db = rocksdb::DB::open_default(path.join("gen-1")).unwrap();
        db.put(row.as_bytes(), &whole).unwrap();
        drop(db);
        bench.store = open(&path);
    }
}
