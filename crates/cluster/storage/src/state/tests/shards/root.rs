//! The root and its random commands. Many of them are refused, which a shard must not notice either.

use portcullis_machine::command::StartGrants;
use portcullis_machine::shard::Records;

use super::*;

const SUBJECTS: [&str; 6] = [CALLERS[0], CALLERS[1], CALLERS[2], "user:*", "group:g#member", "group:g1#member"];
const LOCK_TARGETS: [&str; 4] = [CALLERS[0], CALLERS[1], "group:g#member", "tenant:t"];
const LOCKS: [&str; 2] = ["l", "l1"];

pub(super) struct Root {
    pub(super) bench: Bench,
    pub(super) now: Timestamp,
    /// The grants are `g1` up to this number, unless they were refused.
    pub(super) grants: usize,
    /// The arguments that renew the latest requested grant.
    requested: Option<String>,
}

impl Root {
    pub(super) fn new() -> Self {
        let mut root = Self { bench: Bench::new(), now: NOW, grants: 0, requested: None };
        for lines in [
            &format!("raise-version {VERSION_SUPPORTED}"),
            "create-role owner tenant#*",
            "create-role requested tenant#read",
            "create-grant first user:root owner tenant:system",
            "create-entitlement jit requested tenant:system user:* usual 4s most 60s",
            "admit-node 2",
            "shard create eu 1 2",
            "shard create us 2",
            "shard change 2 eu formed",
            &format!("create-webhook hook https://example.org/{MARKER} grant.created"),
        ] {
            assert!(root.run(lines), "{lines}");
        }
        root
    }

    pub(super) fn step(&mut self, rng: &mut TestRng) {
        self.now = self.now.plus_ms(rng.one_of(&[0, 100, 700]));
        let lines = match rng.below(40) {
            0..6 => role(rng),
            6..16 => self.grant(rng),
            16..20 => relationship(rng),
            20..26 => self.restriction(rng),
            26..32 => self.tenant(rng),
            32..35 => self.own_write(rng),
            35..37 => return self.start_grants(),
            37..39 => {
                expire(&mut self.bench, self.now, self.now);
                return;
            }
            _ => return prune(&mut self.bench, self.now, rng),
        };
        self.run(&lines);
    }

    /// Ends whatever a subject has, and erases it.
    pub(super) fn erase(&mut self, subject: &Object) {
        self.run(&format!("offboard-subject {subject} 100\nreactivate-subject {subject}\nremove-external {subject}"));
        for lock in LOCKS {
            self.run(&format!("delete-lock {lock}"));
        }
        erasures::erase(&mut self.bench, subject);
    }

    fn run(&mut self, lines: &str) -> bool {
        run(&mut self.bench, self.now, lines)
    }

    fn start_grants(&mut self) {
        let due = self.bench.store.reader().due(self.now, self.now, ALL).unwrap().starts;
        propose(&mut self.bench, self.now, Command::StartGrants(StartGrants { due })).result.unwrap();
    }

    fn grant(&mut self, rng: &mut TestRng) -> String {
        let (subject, role, scope) = (rng.one_of(&SUBJECTS), rng.one_of(&ROLES), scope(rng));
        let scheduled = format!("from {} for 6s", self.now.plus_ms(2_000));
        let window = rng.one_of(&["", "", "for 2s", "for 20s", &scheduled]);
        let recent = self.grants.saturating_sub(rng.below(4));
        match (rng.below(12), &self.requested) {
            (0..2, _) => format!("revoke-grants g{recent}"),
            (2, _) => format!("revoke-by-filter role {role}"),
            (3..6, Some(requested)) => format!("as {}\nrenew {requested}", requested.split(' ').nth(1).unwrap()),
            (kind, _) => {
                self.grants += 1;
                let id = format!("g{}", self.grants);
                match kind {
                    ..7 => {
                        let caller = rng.one_of(&CALLERS);
                        self.requested = Some(format!("{id} {caller} requested tenant:system"));
                        format!("as {caller}\nrequest {id} jit {caller} requested tenant:system")
                    }
                    7..9 => format!("grant-labelled - tag {id} {subject} {role} {scope} {window}"),
                    _ => format!("as {}\ncreate-grant {id} {subject} {role} {scope} {window}", rng.one_of(&CALLERS)),
                }
            }
        }
    }

    fn restriction(&self, rng: &mut TestRng) -> String {
        let (caller, lock) = (rng.one_of(&CALLERS), rng.one_of(&LOCKS));
        let create = format!("create-lock {lock} {} {}", rng.one_of(&LOCK_TARGETS), rng.one_of(&["", "for 3s"]));
        match rng.below(12) {
            0 => create,
            1..3 => format!("delete-lock {lock}\n{create}"),
            3..5 => format!("delete-lock {lock}"),
            5 => format!("deactivate-subject {caller}"),
            6..9 => format!("reactivate-subject {caller}"),
            9 => format!("set-not-before {caller} {}", self.now.minus_ms(rng.one_of(&[0, 60_000]))),
            // A contract shortens the subject's grants.
            10 => format!("register-external {caller} user:root {}\nremove-external {caller}", self.now.plus_ms(3_000)),
            _ => format!("offboard-subject {caller} 100"),
        }
    }

    fn tenant(&self, rng: &mut TestRng) -> String {
        let name = rng.one_of(&TENANTS);
        let generation = self.bench.store.reads.placement(&tenant(name)).unwrap().map_or(0, |it| it.generation.0);
        let (place, release) =
            (format!("shard place {name} {}", rng.one_of(&["eu", "us"])), format!("shard release {name} {generation}"));
        match rng.below(12) {
            0..5 => place,
            5 => release,
            6 => format!("{release}\n{place}"),
            7 => format!("create-tenant {name}"),
            8..11 => format!("delete-tenant {name}"),
            _ => "shard change 3 us formed".to_owned(),
        }
    }

    /// The grant expires in the same command as those of `system`.
    fn own_write(&self, rng: &mut TestRng) -> String {
        let (name, nth) = (rng.one_of(&["default", "default", TENANTS[0]]), self.bench.next);
        format!(
            "in {name}\ncreate-role {MARKER} document#view\n\
             create-grant {MARKER}-{nth} user:{MARKER} {MARKER} document:a for 2s\n\
             write-relationships touch group:g#member@user:{MARKER}-{nth}"
        )
    }
}

fn scope(rng: &mut TestRng) -> String {
    format!("tenant:{}", rng.one_of(&["system", TENANTS[0], TENANTS[1], TENANTS[2]]))
}

fn role(rng: &mut TestRng) -> String {
    let id = rng.one_of(&ROLES);
    let permissions = rng.one_of(&["", "tenant#read", "tenant#check", "tenant#read tenant#check", "tenant#*"]);
    let inherits = if rng.below(3) == 0 { format!("inherits {}", rng.one_of(&ROLES)) } else { String::new() };
    let contents = format!("{id} {permissions} {inherits}");
    match rng.below(12) {
        0..5 => format!("create-role {contents}"),
        5..8 => format!("update-role {contents}"),
        // Its standing grants become dormant, or active again.
        8..10 => format!("elevated-only {} update-role {contents}", rng.one_of(&["yes", "no", "no"])),
        _ => format!("revoke-by-filter role {id}\ndelete-role {id}"),
    }
}

fn relationship(rng: &mut TestRng) -> String {
    let member = format!("group:{}#member@{}", rng.one_of(&["g", "g1"]), rng.one_of(&SUBJECTS));
    let relationship = if rng.below(4) == 0 { format!("{}#parent@{}", scope(rng), scope(rng)) } else { member };
    match rng.below(8) {
        0..4 => format!("write-relationships touch {relationship}"),
        // This reduces rights and may change no row of a copy.
        4..6 => format!("write-relationships touch {relationship}\nwrite-relationships delete {relationship}"),
        6 => format!("write-relationships delete {relationship}"),
        _ => "delete-relationships group:g".to_owned(),
    }
}
