//! A temporary copy of one tenant, on which the real state machine decides writes before the cluster sees them.

use std::sync::Arc;

use anyhow::{Context, anyhow};
use portcullis_machine::command::{BeginImport, ImportRecords, Initialise, RaiseVersion};
use portcullis_machine::import::{Content, Record, WEIGHT_MAX};
use portcullis_machine::{Command, Demand, Envelope, Outcome, Refusal, Stamp, VERSION_SUPPORTED};
use portcullis_model::{Actor, ClusterId, NodeId, Revision, TenantId, Timestamp, Verified};
use portcullis_storage::ROOT_GROUP;
use portcullis_storage::log::LogId;
use portcullis_storage::resident::TenantIndex;
use portcullis_storage::state::{Options, Reader, Store};
use tempfile::TempDir;

pub(in crate::command) struct Sandbox {
    store: Store,
    tenant: TenantId,
    last_index: u64,
    now: Timestamp,
    /// The caller of all writes. It is not authenticated, so the rules against self-service do not apply.
    actor: Actor,
    /// Declared after the store, which must be closed first.
    _folder: TempDir,
}

impl Sandbox {
    /// Creates the tenant `default` with the records of an export. Its clock stands at `now`.
    pub(in crate::command) fn new(records: Vec<Record>, now: Timestamp) -> anyhow::Result<Self> {
        Self::named(&TenantId::default_tenant(), records, now)
    }

    /// Like [`Self::new`], with the name that refusals are to show. `system` cannot be imported, so its copy is `default`.
    pub(super) fn named(tenant: &TenantId, records: Vec<Record>, now: Timestamp) -> anyhow::Result<Self> {
        let tenant = if *tenant == TenantId::system() { TenantId::default_tenant() } else { tenant.clone() };
        let folder = tempfile::Builder::new().prefix("portcullis-sandbox-").tempdir();
        let folder = folder.context("cannot create a temporary folder: set TMPDIR to a writable one")?;
        let options = Options { wal_bytes: 0, ..Options::new(ROOT_GROUP) };
        let store = Store::open(folder.path(), &options, &mut |_| {})?;
        let actor = Actor { caller: "user:sandbox".parse()?, on_behalf_of: None, verified: Verified::Assumed };
        let mut sandbox = Self { store, tenant, last_index: 0, now, actor, _folder: folder };
        let content = Content { checksum: [0; 32], records: records.len() as u64 };
        sandbox.require(
            TenantId::system(),
            Initialise { cluster: ClusterId([0; 16]), node: NodeId(1) },
            Command::Initialise,
        )?;
        sandbox.require(TenantId::system(), RaiseVersion { version: VERSION_SUPPORTED }, Command::RaiseVersion)?;
        sandbox.require(
            TenantId::system(),
            BeginImport { id: sandbox.tenant.clone(), content },
            Command::BeginImport,
        )?;
        let mut offset = 0;
        let mut rest = records.into_iter().peekable();
        while let Some(first) = rest.next() {
            let mut weight = first.weight();
            let mut records = vec![first];
            while let Some(next) =
                rest.next_if(|next| weight + next.weight() <= WEIGHT_MAX && next.can_follow(&records))
            {
                weight += next.weight();
                records.push(next);
            }
            let count = records.len() as u64;
            sandbox.require(
                sandbox.tenant.clone(),
                ImportRecords { content, offset, records },
                Command::ImportRecords,
            )?;
            offset += count;
        }
        Ok(sandbox)
    }

    /// Applies a command to the tenant. The outer error is a failure of the local disk.
    pub(in crate::command) fn write(&mut self, command: Command) -> anyhow::Result<Result<Outcome, Refusal>> {
        self.apply(self.tenant.clone(), command)
    }

    /// Returns the tenant as checks see it. Later writes do not change the result.
    pub(super) fn snapshot(&self) -> anyhow::Result<Arc<TenantIndex>> {
        let view = self.store.reader().view();
        view.resident.tenant(&self.tenant).cloned().context("the copy of the tenant is missing")
    }

    pub(super) fn state(&self) -> (&impl portcullis_machine::State, &TenantId) {
        (self.store.state(), &self.tenant)
    }

    /// Returns a reader of the state.
    pub(in crate::command) fn reader(&self) -> Reader {
        self.store.reader()
    }

    /// Returns what a command would add to the data that quotas measure.
    pub(in crate::command) fn demand(&self, command: Command) -> anyhow::Result<Demand> {
        Ok(self.reader().demand(Revision(self.last_index + 1), &self.envelope(self.tenant.clone(), command))?)
    }

    fn require<C>(&mut self, tenant: TenantId, command: C, wrap: fn(C) -> Command) -> anyhow::Result<()> {
        self.apply(tenant, wrap(command))?.map(drop).map_err(|refusal| anyhow!("cannot copy the tenant: {refusal}"))
    }

    fn apply(&mut self, tenant: TenantId, command: Command) -> anyhow::Result<Result<Outcome, Refusal>> {
        self.last_index += 1;
        let envelope = self.envelope(tenant, command);
        let applied = self.store.apply(LogId { term: 1, index: self.last_index }, envelope)?;
        self.store.publish()?;
        Ok(applied.result)
    }

    fn envelope(&self, tenant: TenantId, command: Command) -> Envelope {
        Envelope {
            version: VERSION_SUPPORTED,
            tenant,
            actor: self.actor.clone(),
            reason: None,
            idempotency: None,
            preconditions: Vec::new(),
            stamp: Stamp { reading_ms: self.now.0, error_ms: 0 },
            salt: [0; 16],
            metadata: None,
            command,
        }
    }
}
