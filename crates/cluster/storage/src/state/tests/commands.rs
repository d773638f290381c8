//! Generates random commands of every kind, over few names so that they interact.
//!
//! Some names are prefixes of others, to expose ambiguous key encodings.

pub(super) mod stores;

use std::num::NonZeroU64;
use std::time::Duration;

use portcullis_lease::Roster;
use portcullis_machine::command::{
    AdmitByToken, AdmitNode, CompactHistory, ConfigureLeases, ConfigureTenant, CreateGrant, CreateJoinToken,
    CreateLock, CreateRole, DeactivateSubject, DeleteLock, DeleteObject, DeleteRelationships, DeleteRole, DeleteTuples,
    DropAuthority, End, ExpireGrants, ExpireLocks, ExpireRelationships, InstallAuthority, OffboardSubject,
    RaiseVersion, ReactivateSubject, ReplaceSubjects, RetireNode, RevokeByFilter, RevokeGrants, RevokeJoinToken,
    SetRisk, SettleLeases, StartGrants, UpdateRole, WriteRoutes, WriteSchema,
};
use portcullis_machine::elevation::{Elevation, RoleContents, WriteRole};
use portcullis_machine::{Idempotency, IdempotencyRecordKey, Precondition, Target, VERSION_SUPPORTED};
use portcullis_model::{
    Authority, Fingerprint, GrantFilter, JoinTokenId, Quota, Relationship, RelationshipFilter, limit,
};

use super::*;
use crate::rng::TestRng;
use crate::state::Due;

pub(super) const TENANTS: [&str; 5] = ["default", "system", "t", "t1", "t10"];
pub(super) const ROLES: [&str; 4] = ["r", "r1", "r10", "r-"];
pub(super) const GRANTS: [&str; 12] = ["g", "g1", "g10", "g2", "g3", "g4", "g5", "g6", "g7", "g8", "g9", "g-"];
pub(super) const LOCKS: [&str; 4] = ["l", "l1", "l10", "l-"];
pub(super) const SUBJECTS: [&str; 5] = ["user:a", "user:ab", "user:*", "group:g#member", "group:g1#member"];
/// The subjects that get risk scores.
pub(super) const SCORED: [&str; 2] = ["user:a", "user:ab"];
pub(super) const SCOPES: [&str; 4] = ["document:a", "document:ab", "folder:f", "folder:f1"];
/// Each of these schemas allows all relationships that are written without a schema, and more.
pub(super) const SCHEMAS: [&str; 2] = [
    "use expiration caveat c(k int) { k == 1 } caveat safe(subject_risk int) { subject_risk < 50 } definition user {}
     definition group { relation member: user | user with c | user with safe | user with expiration | user:* | group#member }
     definition folder { relation parent: folder permission view = nil permission edit = parent->edit permission burn = nil }
     definition document { relation parent: folder permission view = parent->view permission edit = nil permission burn = nil }",
    "use expiration caveat c(k int) { k == 1 } caveat safe(subject_risk int) { subject_risk < 50 } definition user {}
     definition group { relation member: user | user with c | user with safe | user with expiration | user:* | group#member }
     definition folder { relation parent: folder permission view = parent->edit permission edit = nil permission burn = nil }
     definition document { relation parent: folder permission view = nil permission edit = nil permission burn = nil }",
];
pub(super) const CALLERS: [&str; 2] = ["user:admin", "user:admin2"];
pub(super) const IDEMPOTENCY_KEYS: [&str; 4] = ["k", "k1", "k10", "!"];
/// How many kinds of commands there are.
pub(super) const KINDS: usize = 33;

/// A source of commands.
pub(super) struct Commands {
    pub(super) rng: TestRng,
    pub(super) deletes_tenants: bool,
    pub(super) now: Timestamp,
    /// How often each kind was drawn.
    pub(super) drawn: [u32; KINDS],
    /// With every third seed, the tenant `t` is a store.
    pub(super) stores: Option<stores::Stores>,
}

impl Commands {
    pub(super) fn new(seed: u64) -> Self {
        let stores = seed.is_multiple_of(3).then_some(stores::Stores(TestRng(!seed)));
        Self { rng: TestRng(seed), deletes_tenants: true, now: NOW, drawn: [0; KINDS], stores }
    }

    /// Generates the next command. `due` holds the items that the leader found to be due.
    pub(super) fn next(&mut self, due: &Due) -> Envelope {
        self.now = self.now.plus_ms(u64::try_from(self.rng.below(3_000)).unwrap());
        if self.rng.below(60) == 0 {
            // Advance by a day, so that all idempotency records expire.
            self.now = self.now.plus_ms(limit::IDEMPOTENCY_RETENTION_MS.unsigned_abs());
        }
        let kind = self.kind();
        self.drawn[kind] += 1;
        let command = self.command(kind, due);
        // Most cluster-level commands go to the `system` tenant, where they belong.
        let of_system = matches!(kind, 0..=5 | 12 | 13 | 15..=17 | 22..=27 | 30) && self.rng.below(6) > 0;
        let tenant = if of_system { "system" } else { self.rng.one_of(&TENANTS) };
        let mut envelope = envelope(&tenant.parse().unwrap(), command);
        envelope.version = self.rng.one_of(&[1, VERSION_SUPPORTED, VERSION_SUPPORTED]);
        // The leader's clock may go back; the state's does not.
        let back = u64::try_from(self.rng.below(5_000)).unwrap();
        envelope.stamp.reading_ms = self.now.minus_ms(back).0;
        envelope.metadata = (kind == KINDS - 1 || back % 4 == 0).then(|| r#"{"by":"sync"}"#.parse().unwrap());
        envelope.actor.caller = self.rng.one_of(&CALLERS).parse().unwrap();
        envelope.reason = (self.rng.below(4) == 0).then(|| "because".parse().unwrap());
        if self.rng.below(2) == 0 {
            let digest = [u8::try_from(self.rng.below(3)).unwrap(); 32];
            let key = self.rng.one_of(&IDEMPOTENCY_KEYS).parse().unwrap();
            envelope.idempotency = Some(Idempotency { key, digest });
        }
        if self.rng.below(8) == 0 {
            envelope.preconditions.push(self.precondition());
        }
        self.converted(envelope)
    }

    /// Returns the command for a store, if its tenant is one.
    pub(super) fn converted(&mut self, envelope: Envelope) -> Envelope {
        match &mut self.stores {
            Some(stores) => stores.convert(envelope),
            None => envelope,
        }
    }

    /// Picks a command kind, favoring those that affect checks.
    fn kind(&mut self) -> usize {
        match self.rng.below(10) {
            0..3 => self.rng.below(KINDS),
            3..5 => 9,
            5..8 => 14,
            _ => self.rng.one_of(&[4, 6, 7, 10, 12, 13, 17]),
        }
    }

    fn command(&mut self, kind: usize, due: &Due) -> Command {
        let node = NodeId(u64::try_from(self.rng.below(5)).unwrap());
        match kind {
            0 => Command::Initialise(Initialise { cluster: ClusterId([3; 16]), node }),
            1 => Command::RaiseVersion(RaiseVersion { version: u32::try_from(self.rng.below(4)).unwrap() }),
            2 => Command::AdmitNode(AdmitNode { node }),
            3 => Command::RetireNode(RetireNode { node }),
            5 if self.deletes_tenants => Command::DeleteTenant(DeleteTenant { id: self.tenant() }),
            4 | 5 => Command::CreateTenant(CreateTenant { id: self.tenant() }),
            6 => {
                let (permissions, inherits) = self.holdings();
                Command::CreateRole(CreateRole { id: self.role(), permissions, inherits })
            }
            7 => self.update_role(),
            8 => Command::DeleteRole(DeleteRole { id: self.role() }),
            9 => Command::CreateGrant(Box::new(self.create_grant())),
            10 => {
                let ids = (0..=self.rng.below(2)).map(|_| self.rng.one_of(&GRANTS).parse().unwrap()).collect();
                Command::RevokeGrants(RevokeGrants { ids })
            }
            11 => Command::RevokeByFilter(RevokeByFilter { filter: self.grant_filter() }),
            12 => {
                let mut due = due.starts.clone();
                for one in &mut due {
                    one.version.0 += u64::from(self.rng.below(9) == 0);
                }
                Command::StartGrants(StartGrants { due })
            }
            13 => {
                let mut due = due.ends.clone();
                for one in &mut due {
                    one.version.0 += u64::from(self.rng.below(9) == 0);
                }
                Command::ExpireGrants(ExpireGrants { due })
            }
            14 => {
                let updates = (0..=self.rng.below(5)).map(|_| self.update()).collect();
                Command::WriteRelationships(WriteRelationships { updates })
            }
            15 => Command::ConfigureLeases(self.leases(node)),
            16 => Command::SettleLeases(SettleLeases { changed_at: self.rng.one_of(&[0, 20, 40]) }),
            17 => {
                // Keep the floor low enough that most of the history remains.
                let half = usize::try_from(self.drawn.iter().sum::<u32>() / 2).unwrap();
                let floor = Revision(u64::try_from(self.rng.below(half + 2)).unwrap());
                Command::CompactHistory(CompactHistory { floor })
            }
            18 => Command::WriteSchema(WriteSchema { text: self.rng.one_of(&SCHEMAS).to_owned() }),
            19 => Command::ExpireRelationships(ExpireRelationships { due: due.relationships.clone() }),
            20 => self.deletion(),
            21 => {
                // Partial deletes avoid subject filters, because which matches come first depends on the index that is
                // scanned.
                let (max, partly) = (self.rng.below(4) as u64, self.rng.below(2) == 0);
                let filters = ["*", "group", "group:e…", "document:plan#viewer@user:…#…", "*@user:…", "*@user:alice#…"];
                let filters = if partly { &filters[..4] } else { &filters[..] };
                Command::DeleteTuples(DeleteTuples { filter: self.rng.one_of(filters).parse().unwrap(), max, partly })
            }
            22..=26 => self.about_trust(kind, node),
            27 => {
                let (quota, max) = (self.rng.one_of(&Quota::ALL), self.rng.one_of(&[None, Some(1), Some(300)]));
                Command::ConfigureTenant(ConfigureTenant { id: self.tenant(), quotas: [(quota, max)].into() })
            }
            28..=30 => self.about_locks(kind, due),
            31 if self.rng.below(2) == 0 => self.about_offboarding(),
            31 if self.rng.below(2) == 0 => self.write_routes(),
            31 => self.set_risk(),
            _ => {
                let updates = (0..=self.rng.below(3)).map(|_| self.update()).collect();
                Command::WriteRelationships(WriteRelationships { updates })
            }
        }
    }

    fn deletion(&mut self) -> Command {
        let (filter, all) = (self.filter(), relationships());
        let turn = self.drawn.iter().sum::<u32>() as usize;
        let relationship = all[turn / 4 % all.len()].clone();
        match (turn % 4, &relationship.subject) {
            (0, portcullis_model::Subject::Object(object) | portcullis_model::Subject::Userset { object, .. }) => {
                Command::DeleteObject(DeleteObject { object: object.clone() })
            }
            (1, _) => {
                let (resource, relation) = (relationship.resource.clone(), relationship.relation.clone());
                let kept = WriteRelationships { updates: vec![Update::Touch(relationship)] };
                Command::ReplaceSubjects(ReplaceSubjects { resource, relation, kept })
            }
            _ => Command::DeleteRelationships(DeleteRelationships { filter }),
        }
    }

    fn update_role(&mut self) -> Command {
        let (permissions, inherits) = self.holdings();
        let update = UpdateRole { id: self.role(), permissions, inherits };
        if self.rng.below(4) > 0 {
            return Command::UpdateRole(update);
        }
        let (role, elevated_only) = (RoleContents::Changed(update), self.rng.below(2) == 0);
        Command::Elevate(Elevation::WriteRole(WriteRole { role, elevated_only }))
    }

    fn leases(&mut self, node: NodeId) -> ConfigureLeases {
        let length = Duration::from_secs(self.rng.one_of(&[0, 1, 2, 5]));
        let roster = self.rng.one_of(&[Roster::Everyone, Roster::Only([node.0].into())]);
        ConfigureLeases { length: Some(length), roster: Some(roster), ..<_>::default() }
    }

    fn about_locks(&mut self, kind: usize, due: &Due) -> Command {
        match kind {
            28 => Command::CreateLock(self.create_lock()),
            29 => Command::DeleteLock(DeleteLock { id: self.rng.one_of(&LOCKS).parse().unwrap() }),
            _ => {
                let mut due = due.locks.clone();
                for one in &mut due {
                    one.version.0 += u64::from(self.rng.below(9) == 0);
                }
                Command::ExpireLocks(ExpireLocks { due })
            }
        }
    }

    /// Route rules use the same IDs as roles.
    fn write_routes(&mut self) -> Command {
        let (id, path) = (self.rng.one_of(&ROLES), self.rng.one_of(&["/a", "/{a}", "/{*a}"]));
        let [id, path, permission, resource] = [id, path, "view", "document:a"].map(str::to_owned);
        let spec = portcullis_model::RouteSpec { id, path, permission, resource, ..Default::default() };
        let (put, replaces_all) = (vec![spec.try_into().unwrap()], self.rng.below(3) == 0);
        Command::WriteRoutes(WriteRoutes { put, delete: [].into(), replaces_all })
    }

    fn set_risk(&mut self) -> Command {
        Command::SetRisk(SetRisk {
            subject: self.rng.one_of(&SCORED).parse().unwrap(),
            score: self.rng.one_of(&[None, Some(10), Some(90)]).map(|score| score.try_into().unwrap()),
        })
    }

    fn about_offboarding(&mut self) -> Command {
        let subject = self.rng.one_of(&SCORED).parse().unwrap();
        match self.rng.below(4) {
            0 => Command::DeactivateSubject(DeactivateSubject { subject }),
            1 => match self.rng.one_of(&[1, 100]) {
                1 if subject.key.as_str().ends_with('b') => {
                    let offboarding = OffboardSubject { subject, max: 1 };
                    Command::OffboardKeepingLinks(portcullis_machine::command::OffboardKeepingLinks { offboarding })
                }
                max => Command::OffboardSubject(OffboardSubject { subject, max }),
            },
            _ => Command::ReactivateSubject(ReactivateSubject { subject }),
        }
    }

    fn about_trust(&mut self, kind: usize, node: NodeId) -> Command {
        match kind {
            22 => {
                let fingerprint = self.fingerprint();
                let authority =
                    Authority { fingerprint, certificate: vec![1], cross_certificate: vec![3], sealed_key: vec![2] };
                Command::InstallAuthority(InstallAuthority { authority })
            }
            23 => Command::DropAuthority(DropAuthority { fingerprint: self.fingerprint() }),
            24 => {
                let expires = self.now.plus_ms(self.rng.one_of(&[0, 1_000, 100_000]));
                Command::CreateJoinToken(CreateJoinToken { id: self.token(), proof: [1; 32], expires })
            }
            25 => Command::RevokeJoinToken(RevokeJoinToken { id: self.token() }),
            _ => Command::AdmitByToken(AdmitByToken { node, token: self.token(), proof: [1; 32], applicant: [2; 32] }),
        }
    }

    fn fingerprint(&mut self) -> Fingerprint {
        Fingerprint([self.rng.one_of(&[1, 2, 3]); 32])
    }

    fn token(&mut self) -> JoinTokenId {
        self.rng.one_of(&["t1", "t2", "t3"]).parse().unwrap()
    }

    fn tenant(&mut self) -> TenantId {
        tenant(self.rng.one_of(&TENANTS))
    }

    fn role(&mut self) -> RoleId {
        role(self.rng.one_of(&ROLES))
    }

    fn holdings<P: FromIterator<portcullis_model::PermissionPattern>, R: FromIterator<RoleId>>(&mut self) -> (P, R) {
        let patterns = ["document#view", "document#edit", "folder#*", "document#*"];
        let permissions = (0..self.rng.below(3)).map(|_| self.rng.one_of(&patterns).parse().unwrap()).collect();
        let inherits = (0..self.rng.below(3).saturating_sub(1)).map(|_| self.role()).collect();
        (permissions, inherits)
    }

    fn create_grant(&mut self) -> CreateGrant {
        let ms = u64::try_from(self.rng.below(20_000)).unwrap();
        let start = [None, None, Some(self.now.plus_ms(ms))][self.rng.below(3)];
        let end = match self.rng.below(4) {
            0 => End::Never,
            1 => End::At(self.now.plus_ms(ms + 7_000)),
            _ => End::After(NonZeroU64::new(ms + 1).unwrap()),
        };
        CreateGrant {
            id: self.rng.one_of(&GRANTS).parse().unwrap(),
            subject: self.rng.one_of(&SUBJECTS).parse().unwrap(),
            role: self.role(),
            scope: self.rng.one_of(&SCOPES).parse().unwrap(),
            start,
            end,
        }
    }

    fn create_lock(&mut self) -> CreateLock {
        let ms = u64::try_from(self.rng.below(20_000)).unwrap();
        let targets = ["user:a", "user:ab", "group:g#member", "group:g1#member", "document:a", "folder:f1"];
        CreateLock {
            id: self.rng.one_of(&LOCKS).parse().unwrap(),
            target: self.rng.one_of(&targets).parse().unwrap(),
            end: self
                .rng
                .one_of(&[End::At(self.now.plus_ms(ms + 5_000)), End::After(NonZeroU64::new(ms + 1).unwrap())]),
        }
    }

    fn update(&mut self) -> Update {
        let relationship = self.rng.one_of(&relationships());
        let expires = self.now.plus_ms(u64::try_from(self.rng.below(20_000)).unwrap());
        let under = match self.rng.below(10) {
            0 => "[c]".to_owned(),
            1 => r#"[c:{"k":1}]"#.to_owned(),
            2 => format!("[expiration:{expires}]"),
            3 => "[safe]".to_owned(),
            _ => String::new(),
        };
        let tuple = format!("{relationship}{under}").parse().unwrap();
        match self.rng.below(8) {
            0 => Update::create(tuple),
            1..5 => Update::touch(tuple),
            _ => Update::Delete(relationship),
        }
    }

    fn filter(&mut self) -> RelationshipFilter {
        self.rng.one_of(&relationship_filters())
    }

    fn grant_filter(&mut self) -> GrantFilter {
        self.rng.one_of(&grant_filters())
    }

    fn precondition(&mut self) -> Precondition {
        let target = match self.rng.below(3) {
            0 => Target::Role(self.role()),
            1 => Target::Grant(self.rng.one_of(&GRANTS).parse().unwrap()),
            _ => Target::Relationship(self.filter()),
        };
        match self.rng.below(3) {
            0 => Precondition::Exists(target),
            1 => Precondition::Missing(target),
            _ => Precondition::At(target, Revision(u64::try_from(self.rng.below(100)).unwrap())),
        }
    }
}

/// The relationships that are written.
pub(super) fn relationships() -> Vec<Relationship> {
    let mut all: Vec<Relationship> = Vec::new();
    for subject in SUBJECTS {
        all.extend(["group:g", "group:g1"].map(|group| format!("{group}#member@{subject}").parse().unwrap()));
    }
    for (child, parent) in [("document:a", "folder:f"), ("document:ab", "folder:f1"), ("folder:f", "folder:f1")] {
        all.push(format!("{child}#parent@{parent}").parse().unwrap());
    }
    all
}

/// Every form of relationship filter, including some that match nothing.
pub(super) fn relationship_filters() -> Vec<RelationshipFilter> {
    let texts = [
        "*",
        "group",
        "document",
        "folder",
        "grou",
        "group:g",
        "group:g1",
        "group:g2",
        "document:a",
        "document:ab",
        "*#member",
        "*#parent",
        "group:g#member",
        "*@user:a",
        "*@user:ab",
        "*@user:*",
        "*@group:g#member",
        "group:g1@user:ab",
        "group@user:a",
        "*#member@user:a",
        "document:a#parent@folder:f",
        "document#parent@folder:f",
    ];
    texts.map(|text| text.parse().unwrap()).into()
}

/// Every form of grant filter.
pub(super) fn grant_filters() -> Vec<GrantFilter> {
    let mut all = vec![GrantFilter::default()];
    let subjects = SUBJECTS.map(|subject| Some(subject.parse().unwrap()));
    all.extend(subjects.clone().map(|subject| GrantFilter { subject, ..GrantFilter::default() }));
    all.extend(ROLES.map(|name| GrantFilter { role: Some(role(name)), ..GrantFilter::default() }));
    all.extend(SCOPES.map(|scope| GrantFilter { scope: Some(scope.parse().unwrap()), ..GrantFilter::default() }));
    let subject = subjects[0].clone();
    all.push(GrantFilter { subject: subject.clone(), role: Some(role("r")), scope: None });
    all.push(GrantFilter { subject, role: Some(role("r")), scope: Some("document:a".parse().unwrap()) });
    all
}

/// Every idempotency record key that the commands can use in a tenant.
pub(super) fn memory_keys(tenant: &TenantId) -> Vec<IdempotencyRecordKey> {
    let of = |caller: &str, key: &str| IdempotencyRecordKey {
        tenant: tenant.clone(),
        caller: caller.parse().unwrap(),
        key: key.parse().unwrap(),
    };
    CALLERS.iter().flat_map(|caller| IDEMPOTENCY_KEYS.map(|key| of(caller, key))).collect()
}
