//! A local replica of a dataset, built by applying the commands that a cluster would receive and then reopened.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use portcullis_machine::command::{Initialise, RaiseVersion, Update, WriteRelationships, WriteSchema};
use portcullis_machine::{Command, Envelope, Stamp, VERSION_SUPPORTED};
use portcullis_model::{Actor, ClusterId, NodeId, TenantId, Verified};
use portcullis_storage::ROOT_GROUP;
use portcullis_storage::log::LogId;
use portcullis_storage::state::{Options, Store};
use tempfile::TempDir;

use super::dataset::{self, Dataset};

/// Updates per command, and commands per storage batch.
const UPDATES: usize = 1_000;
const COMMANDS: u64 = 4;

#[derive(Debug)]
pub(super) struct BuiltReplica {
    pub(super) applying: Duration,
    pub(super) starting: Duration,
    pub(super) disk_bytes: u64,
    folder: TempDir,
}

impl BuiltReplica {
    /// Opens the replica with no memory budget for relationships.
    pub(super) fn open_spilled(&self) -> anyhow::Result<Store> {
        let options = Options { memory_budget_bytes: 0, ..Options::new(ROOT_GROUP) };
        Ok(Store::open(self.folder.path(), &options, &mut |_| {})?)
    }
}

struct ReplicaBuilder {
    store: Store,
    next: u64,
    applying: Duration,
}

/// Builds the replica in a temporary folder and reopens it.
pub(super) fn make(dataset: &Dataset, tenant: &TenantId) -> anyhow::Result<BuiltReplica> {
    let folder = tempfile::tempdir()?;
    let options = Options::new(ROOT_GROUP);
    let mut copy =
        ReplicaBuilder { store: Store::open(folder.path(), &options, &mut |_| {})?, next: 1, applying: Duration::ZERO };
    copy.begin(tenant)?;
    let mut all = dataset.relationships().peekable();
    while all.peek().is_some() {
        let updates = all.by_ref().take(UPDATES).map(|text| Ok(Update::Touch(text.parse()?)));
        let updates = updates.collect::<anyhow::Result<_>>()?;
        copy.apply(tenant, Command::WriteRelationships(WriteRelationships { updates }))?;
    }
    copy.store.publish()?;
    copy.store.merge_tables()?;
    let applying = copy.applying;
    drop(copy);
    let begun = Instant::now();
    let store = Store::open(folder.path(), &options, &mut |_| {})?;
    let starting = begun.elapsed();
    drop(store);
    Ok(BuiltReplica { applying, starting, disk_bytes: table_bytes(folder.path())?, folder })
}

impl ReplicaBuilder {
    fn begin(&mut self, tenant: &TenantId) -> anyhow::Result<()> {
        let system = TenantId::system();
        let initialise = Initialise { cluster: ClusterId([9; 16]), node: NodeId(1) };
        self.apply(&system, Command::Initialise(initialise))?;
        self.apply(&system, Command::RaiseVersion(RaiseVersion { version: VERSION_SUPPORTED }))?;
        self.apply(tenant, Command::WriteSchema(WriteSchema { text: dataset::SCHEMA.to_owned() }))?;
        self.applying = Duration::ZERO;
        Ok(())
    }

    fn apply(&mut self, tenant: &TenantId, command: Command) -> anyhow::Result<()> {
        let envelope = Envelope {
            version: VERSION_SUPPORTED,
            tenant: tenant.clone(),
            actor: Actor { caller: "user:bench".parse()?, on_behalf_of: None, verified: Verified::Assumed },
            reason: None,
            idempotency: None,
            preconditions: Vec::new(),
            stamp: Stamp { reading_ms: 1_800_000_000_000, error_ms: 250 },
            salt: [7; 16],
            metadata: None,
            command,
        };
        let begun = Instant::now();
        let applied = self.store.apply(LogId { term: 1, index: self.next }, envelope).context("a command fails")?;
        if self.next.is_multiple_of(COMMANDS) {
            self.store.publish()?;
        }
        self.applying += begun.elapsed();
        self.next += 1;
        match applied.result {
            Ok(_) => Ok(()),
            Err(refusal) => bail!("a command was refused: {refusal:?}"),
        }
    }
}

/// Returns the total size of the SST files in a folder, counting hard links once.
pub(super) fn table_bytes(folder: &Path) -> anyhow::Result<u64> {
    let mut folders = vec![folder.to_owned()];
    let mut tables = std::collections::BTreeMap::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                folders.push(entry.path());
            } else if entry.path().extension().is_some_and(|extension| extension == "sst") {
                tables.insert(metadata.ino(), metadata.len());
            }
        }
    }
    Ok(tables.values().sum())
}
