//! A seeded tenant with UUIDs, nested groups and folders, a role and locks.

use std::sync::Arc;

use anyhow::{Context, Result, anyhow};
use portcullis_machine::command::{
    CreateGrant, CreateLock, CreateRole, End, Initialise, RaiseVersion, Update, WriteRelationships, WriteSchema,
};
use portcullis_machine::{Command, Envelope, Idempotency, Stamp, VERSION_SUPPORTED};
use portcullis_model::{
    Actor, Clock, ClusterId, GrantId, NodeId, Object, Relationship, Subject, TenantId, Timestamp, Verified,
};
use portcullis_storage::ROOT_GROUP;
use portcullis_storage::log::LogId;
use portcullis_storage::resident::TenantIndex;
use portcullis_storage::state::{Options, Store};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;

pub(crate) const CLOCK: Clock = Clock { reading: Timestamp(1_800_000_000_000), error_ms: 250 };
const SCHEMA: &str = "definition user {}
definition group { relation member: user | group#member }
definition folder { relation parent: folder  relation viewer: user | group#member  permission view = viewer + parent->view }
definition report { relation viewer: user }
definition document {
    relation parent: folder  relation viewer: user  relation banned: user
    permission view = (viewer + parent->view) - banned
}";
const USERS: usize = 4_000;
const GROUPS: usize = 200;
const FOLDERS: usize = 1_000;
const DOCUMENTS: usize = 12_000;
const GRANTS: usize = 1_200;
const LOCKED_GROUPS: usize = 20;

pub(crate) struct Tenant {
    pub(crate) store: Store,
    pub(crate) grants: Vec<GrantId>,
    users: Vec<Object>,
    documents: Vec<Object>,
    rng: StdRng,
    applied: u64,
    /// Declared after the store, which must be closed first.
    _folder: TempDir,
}

impl Tenant {
    pub(crate) fn create() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let store = Store::open(folder.path(), &Options::new(ROOT_GROUP), &mut |_| {})?;
        let (grants, users, documents) = Default::default();
        let mut tenant =
            Self { store, grants, users, documents, rng: StdRng::seed_from_u64(1), applied: 0, _folder: folder };
        for command in [
            Command::Initialise(Initialise { cluster: ClusterId([9; 16]), node: NodeId(1) }),
            Command::RaiseVersion(RaiseVersion { version: VERSION_SUPPORTED }),
        ] {
            let envelope = Envelope { tenant: TenantId::system(), ..tenant.envelope(command)? };
            tenant.apply(envelope)?;
        }
        tenant.write(Command::WriteSchema(WriteSchema { text: SCHEMA.to_owned() }))?;
        tenant.fill()?;
        Ok(tenant)
    }

    /// Returns a write of new resources, each with one viewer.
    pub(crate) fn shares(&mut self, of: &str, count: usize, update: fn(Relationship) -> Update) -> Result<Command> {
        let mut updates = Vec::new();
        for resource in self.objects(of, count)? {
            let user = &self.users[self.rng.random_range(..USERS)];
            updates.push(update(format!("{resource}#viewer@{user}").parse()?));
        }
        Ok(Command::WriteRelationships(WriteRelationships { updates }))
    }

    pub(crate) fn question(&mut self) -> (Subject, Object) {
        let user = self.users[self.rng.random_range(..USERS)].clone();
        (Subject::Object(user), self.documents[self.rng.random_range(..DOCUMENTS)].clone())
    }

    pub(crate) fn index(&self) -> Result<Arc<TenantIndex>> {
        self.store
            .reader()
            .view()
            .resident
            .tenant(&TenantId::default_tenant())
            .cloned()
            .context("the tenant is missing")
    }

    /// Stamps a command as a leader does for an authenticated caller with an idempotency key.
    pub(crate) fn envelope(&mut self, command: Command) -> Result<Envelope> {
        Ok(Envelope {
            version: VERSION_SUPPORTED,
            tenant: TenantId::default_tenant(),
            actor: Actor { caller: "service:backend".parse()?, on_behalf_of: None, verified: Verified::Certificate },
            reason: None,
            idempotency: Some(Idempotency { key: self.uuid().parse()?, digest: self.rng.random() }),
            preconditions: Vec::new(),
            stamp: Stamp { reading_ms: CLOCK.reading.0, error_ms: CLOCK.error_ms },
            salt: self.rng.random(),
            metadata: None,
            command,
        })
    }

    pub(crate) fn apply(&mut self, envelope: Envelope) -> Result<()> {
        self.applied += 1;
        let applied = self.store.apply(LogId { term: 1, index: self.applied }, envelope)?;
        self.store.publish()?;
        applied.result.map(drop).map_err(|refusal| anyhow!("a command was refused: {refusal}"))
    }

    fn write(&mut self, command: Command) -> Result<()> {
        let envelope = self.envelope(command)?;
        self.apply(envelope)
    }

    fn fill(&mut self) -> Result<()> {
        self.users = self.objects("user", USERS)?;
        self.documents = self.objects("document", DOCUMENTS)?;
        let (groups, folders) = (self.objects("group", GROUPS)?, self.objects("folder", FOLDERS)?);
        let mut rows = Vec::new();
        for (number, user) in self.users.iter().enumerate() {
            rows.push(format!("{}#member@{user}", groups[number % GROUPS]));
        }
        rows.extend((1..GROUPS).map(|at| format!("{}#member@{}#member", groups[(at - 1) / 4], groups[at])));
        rows.extend((1..FOLDERS).map(|at| format!("{}#parent@{}", folders[at], folders[(at - 1) / 3])));
        rows.extend((1..FOLDERS).map(|at| format!("{}#viewer@{}#member", folders[at], groups[at % GROUPS])));
        for (number, document) in self.documents.iter().enumerate() {
            rows.push(format!("{document}#parent@{}", folders[number % FOLDERS]));
        }
        for batch in rows.chunks(1_000) {
            let updates = batch.iter().map(|row| Ok(Update::Touch(row.parse()?))).collect::<Result<_>>()?;
            self.write(Command::WriteRelationships(WriteRelationships { updates }))?;
        }
        let permissions = ["document#view".parse()?].into();
        self.write(Command::CreateRole(CreateRole { id: "reader".parse()?, permissions, inherits: [].into() }))?;
        for number in 0..GRANTS {
            let id: GrantId = format!("g-{}", self.uuid()).parse()?;
            self.grants.push(id.clone());
            let (subject, scope) = (Subject::Object(self.users[number].clone()), folders[number % FOLDERS].clone());
            let grant = CreateGrant { id, subject, role: "reader".parse()?, scope, start: None, end: End::Never };
            self.write(Command::CreateGrant(Box::new(grant)))?;
        }
        let targets = groups.iter().rev().take(LOCKED_GROUPS).map(|group| format!("{group}#member"));
        for (number, target) in targets.chain([folders[FOLDERS / 2].to_string()]).enumerate() {
            let lock = CreateLock { id: format!("l{number}").parse()?, target: target.parse()?, end: End::Never };
            let mut envelope = self.envelope(Command::CreateLock(lock))?;
            // A caller cannot free itself from the locks of others, which each of its writes is tested for.
            envelope.actor.caller = "user:admin".parse()?;
            self.apply(envelope)?;
        }
        Ok(())
    }

    fn objects(&mut self, of: &str, count: usize) -> Result<Vec<Object>> {
        (0..count).map(|_| Ok(format!("{of}:{}", self.uuid()).parse()?)).collect()
    }

    fn uuid(&mut self) -> String {
        let hex = format!("{:032x}", self.rng.random::<u128>());
        [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
    }
}
