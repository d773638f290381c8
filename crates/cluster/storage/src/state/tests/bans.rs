//! No command lifts a ban as a side effect.

use std::collections::BTreeSet;
use std::fmt::Write;

use portcullis_machine::Fatal;
use portcullis_machine::script::{Machine, play};

use super::*;
use crate::rng::{self, TestRng};
use crate::state::reads::Reads;

const BANS: [&str; 5] =
    ["banned", "banned + parent.any(barred)", "parent.any(barred)", "org.any(blocked)", "rival.any(member) + banned"];
const SOURCES: [&str; 6] = [
    "viewer",
    "viewer + parent.any(view)",
    "org.any(member) + viewer",
    "parent.any(view)",
    "viewer + rival.any(member)",
    "nil",
];
/// Rows that give access, lead to a ban, or both. `?` stands for a digit.
const ROWS: [&str; 16] = [
    "doc:?#viewer@user:?",
    "doc:?#viewer@user:*",
    "doc:?#viewer@group:?#member",
    "doc:?#banned@user:?",
    "doc:?#banned@group:?#member",
    "doc:?#parent@folder:?",
    "doc:?#org@org:?",
    "doc:?#rival@org:?",
    "folder:?#parent@folder:?",
    "folder:?#viewer@user:?",
    "folder:?#banned@group:?#member",
    "group:?#member@user:?",
    "group:?#member@group:?#member",
    "org:?#member@group:?#member",
    "org:?#member@user:?",
    "org:?#blocked@user:?",
];
/// The commands that name no ban and no row on its path, other than to write it.
const COMMANDS: [&str; 14] = [
    "offboard-subject user:? 1",
    "offboard-subject user:? 100",
    "offboard-subject org:? 1",
    "offboard-subject folder:? 100",
    "offboard-subject group:? 100",
    "reactivate-subject user:?",
    "reactivate-subject user:?",
    "create-grant g??? user:? reader doc:?",
    "create-grant g??? group:?#member reader folder:?",
    "create-lock l? group:?",
    "create-lock l? org:?",
    "delete-lock l?",
    "delete-lock l?",
    "write-relationships delete doc:?#viewer@user:?",
];

/// Checks after each command that every user that was ever banned from a document is still denied.
struct Observer<'a> {
    bench: Bench,
    banned: BTreeSet<(u32, u32)>,
    /// How often a ban was all that denied.
    decisive: &'a mut u32,
    script: &'a str,
}

impl Machine for Observer<'_> {
    type State = Reads;

    fn apply(&mut self, revision: Revision, envelope: Envelope) -> Result<Applied, Fatal> {
        let applied = self.bench.apply(envelope);
        let view = self.bench.store.reader().view().clone();
        let tenant = TenantId::default_tenant();
        let Some(stored) = view.tenant(&tenant).filter(|it| it.index().schemas().next().is_some()) else {
            return Ok(applied);
        };
        for (user, doc) in (0..3).flat_map(|user| (0..3).map(move |doc| (user, doc))) {
            let (subject, resource) = (format!("user:{user}").parse().unwrap(), format!("doc:{doc}").parse().unwrap());
            let holds = |permission: &str| {
                let permission = &permission.parse().unwrap();
                let query = Query { subject: &subject, permission, resource: &resource };
                judge(stored, None, query, Some(Clock { reading: NOW, error_ms: ERROR_MS })).unwrap().bounds.upper
            };
            if holds("ban") {
                self.banned.insert((user, doc));
            }
            if self.banned.contains(&(user, doc)) {
                assert!(!holds("view"), "{subject} may view {resource} at revision {revision} of\n{}", self.script);
                *self.decisive += u32::from(holds("base"));
            }
        }
        Ok(applied)
    }

    fn state(&self) -> &Reads {
        &self.bench.store.reads
    }
}

fn filled(random: &mut TestRng, templates: &[&str]) -> String {
    let template = random.one_of(templates);
    template.chars().map(|letter| if letter == '?' { random.one_of(&['0', '1', '2']) } else { letter }).collect()
}

fn write_schema(random: &mut TestRng, ban: &str) -> String {
    format!(
        "write-schema definition user {{}} definition group {{ relation member: user | group#member }} \
         definition org {{ relation member: user | group#member relation blocked: user }} \
         definition folder {{ relation parent: folder relation viewer: user relation banned: group#member \
            permission barred = banned + parent.any(barred) permission view = viewer + parent.any(view) }} \
         definition doc {{ relation parent: folder relation org: org relation rival: org \
            relation viewer: user | user:* | group#member relation banned: user | group#member \
            permission ban = {ban} permission base = {} permission view = base - ban }}",
        filled(random, &SOURCES)
    )
}

#[test]
fn a_banned_subject_stays_denied_through_every_other_command() {
    let mut decisive = 0;
    for seed in rng::seeds("BANS_SEED", 30) {
        let random = &mut TestRng(seed);
        let ban = filled(random, &BANS);
        let mut script = format!(
            "clock {NOW} {ERROR_MS}\nin system\ninitialise 00112233445566778899aabbccddeeff 1\nraise-version 14\nin default\n{}\n\
             create-role reader doc#view doc#base\n",
            write_schema(random, &ban)
        );
        for step in 0..120 {
            let line = match random.below(20) {
                choice if step < 25 || choice < 6 => format!("write-relationships touch {}", filled(random, &ROWS)),
                6 => write_schema(random, &ban),
                _ => filled(random, &COMMANDS),
            };
            writeln!(script, "{line}").unwrap();
        }
        // Every other history is evaluated from disk.
        let bench = Bench::within(if seed % 2 == 0 { u64::MAX } else { 0 });
        play(&script, || Observer { bench, banned: BTreeSet::new(), decisive: &mut decisive, script: &script })
            .unwrap();
    }
    assert!(decisive > 500, "only {decisive} denials were due to a ban");
}
