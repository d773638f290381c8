//! Generates random commands over few names, so that they interact. The tests of the state machine and of the storage share it.
//!
//! To add a command, write a method that draws it, and give that a line in [`KINDS`].

mod cluster;
mod names;
mod rng;
pub mod stores;
mod tenant;
mod webhooks;

use portcullis_model::{Actor, Revision, TenantId, Timestamp, Verified, limit};

pub use names::*;
pub use rng::TestRng;

use crate::{Command, Due, Envelope, Idempotency, Precondition, Stamp, Target, VERSION_SUPPORTED};

/// The time at which every history starts.
pub const NOW: Timestamp = Timestamp(1_800_000_000_000);
pub const ERROR_MS: u64 = 250;

type Draw = fn(&mut Commands) -> Command;

/// The kinds of commands, each with its weight. Those that affect checks are favoured.
pub const KINDS: &[(usize, Draw)] = &[
    (2, Commands::membership),
    (1, Commands::raise_version),
    (2, Commands::leases),
    (3, Commands::compact_history),
    (6, Commands::trust),
    (2, Commands::audit),
    (1, Commands::set_not_before),
    (5, Commands::create_or_delete_tenant),
    (1, Commands::configure_tenant),
    (4, Commands::create_role),
    (6, Commands::update_role),
    (3, Commands::delete_role),
    (22, Commands::create_grant),
    (4, Commands::revoke_grants),
    (2, Commands::revoke_by_filter),
    (4, Commands::start_grants),
    (4, Commands::expire_grants),
    (32, Commands::write_relationships),
    (3, Commands::delete_relationships),
    (1, Commands::expire_relationships),
    (2, Commands::write_schema),
    (5, Commands::lock),
    (3, Commands::offboarding),
    (1, Commands::write_routes),
    (1, Commands::set_risk),
    (1, Commands::raise_alert),
    (6, Commands::webhook),
];

/// A source of commands.
pub struct Commands {
    pub rng: TestRng,
    pub deletes_tenants: bool,
    pub now: Timestamp,
    /// How often each kind was drawn.
    pub drawn: [u32; KINDS.len()],
    /// With every third seed, the tenant `t` is a store.
    pub stores: Option<stores::Stores>,
    /// What the leader believes to be due.
    pub due: Due,
}

impl Commands {
    pub fn new(seed: u64) -> Self {
        let stores = seed.is_multiple_of(3).then_some(stores::Stores(TestRng(!seed)));
        Self {
            rng: TestRng(seed),
            deletes_tenants: true,
            now: NOW,
            drawn: [0; KINDS.len()],
            stores,
            due: Due::default(),
        }
    }

    /// Generates the next command. `due` holds the items that are due.
    pub fn next(&mut self, due: &Due) -> Envelope {
        self.now = self.now.plus_ms(self.number(3_000));
        if self.one_in(60) {
            // Advance by a day, so that all idempotency records expire.
            self.now = self.now.plus_ms(limit::IDEMPOTENCY_RETENTION_MS.unsigned_abs());
        }
        // A leader's list can be outdated, such as when a grant was revoked after it was read.
        if !self.one_in(4) {
            self.due = due.clone();
        }
        let kind = self.kind();
        self.drawn[kind] += 1;
        let command = KINDS[kind].1(self);
        // Only the service keeps `SetNotBefore` in `system`. Other commands are sometimes misdirected, and must be refused.
        let is_in_system =
            matches!(command, Command::SetNotBefore(_)) || (command.is_system_command() && !self.one_in(6));
        let tenant = if is_in_system { TenantId::system() } else { self.tenant() };
        let envelope = self.envelope(tenant, command);
        self.converted(envelope)
    }

    /// Returns the command for a store, if its tenant is one.
    pub fn converted(&mut self, envelope: Envelope) -> Envelope {
        match &mut self.stores {
            Some(stores) => stores.convert(envelope),
            None => envelope,
        }
    }

    fn kind(&mut self) -> usize {
        let mut drawn = self.rng.below(KINDS.iter().map(|(weight, _)| weight).sum());
        for (kind, (weight, _)) in KINDS.iter().enumerate() {
            if drawn < *weight {
                return kind;
            }
            drawn -= weight;
        }
        unreachable!("the number is below the sum of the weights")
    }

    fn envelope(&mut self, tenant: TenantId, command: Command) -> Envelope {
        // The leader's clock may go back; the state's does not.
        let behind_ms = if self.one_in(30) { self.number(3_600_000) } else { self.number(5_000) };
        let mut envelope = Envelope {
            // Commands carry the old version until the whole cluster is upgraded.
            version: self.rng.one_of(&[1, VERSION_SUPPORTED, VERSION_SUPPORTED]),
            tenant,
            actor: Actor { caller: self.name(&CALLERS), on_behalf_of: None, verified: Verified::Assumed },
            reason: self.one_in(4).then(|| "because".parse().unwrap()),
            idempotency: None,
            preconditions: Vec::new(),
            stamp: Stamp { reading_ms: self.now.minus_ms(behind_ms).0, error_ms: ERROR_MS },
            salt: [7; 16],
            metadata: self.one_in(4).then(|| r#"{"by":"sync"}"#.parse().unwrap()),
            command,
        };
        if self.one_in(3) {
            let digest = [self.rng.one_of(&[0, 0, 1]); 32];
            envelope.idempotency = Some(Idempotency { key: self.name(&IDEMPOTENCY_KEYS), digest });
        }
        if self.one_in(8) {
            envelope.preconditions = (0..self.rng.one_of(&[1, 1, 1, 2])).map(|_| self.precondition()).collect();
        }
        envelope
    }

    fn precondition(&mut self) -> Precondition {
        let target = match self.rng.below(3) {
            0 => Target::Role(self.name(&ROLES)),
            1 => Target::Grant(self.name(&GRANTS)),
            _ => Target::Relationship(self.rng.one_of(&relationship_filters())),
        };
        match self.rng.below(3) {
            0 => Precondition::Exists(target),
            1 => Precondition::Missing(target),
            _ => Precondition::At(target, self.revision()),
        }
    }

    /// Favours two tenants, so that their data grows within a short history.
    fn tenant(&mut self) -> TenantId {
        let names = if self.one_in(2) { &["default", "t"][..] } else { &TENANTS };
        self.rng.one_of(names).parse().unwrap()
    }

    /// Returns about the revision of an earlier command.
    fn revision(&mut self) -> Revision {
        let count = self.drawn.iter().sum::<u32>();
        Revision(self.number(u64::from(count) + 1))
    }

    /// Favours the first names, so that a command often meets what an earlier one created.
    fn name<T: std::str::FromStr<Err: std::fmt::Debug>>(&mut self, names: &[&str]) -> T {
        let position = self.rng.below(names.len()).min(self.rng.below(names.len()));
        names[position].parse().unwrap()
    }

    fn number(&mut self, below: u64) -> u64 {
        self.rng.below(usize::try_from(below).unwrap()) as u64
    }

    fn one_in(&mut self, count: usize) -> bool {
        self.rng.below(count) == 0
    }
}
