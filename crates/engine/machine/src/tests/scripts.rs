//! Runs the scripts in `testscripts/` against the in-memory state.

use std::fs;

use portcullis_model::Revision;

use crate::memory::Memory;
use crate::script::{Machine, play};
use crate::{Applied, Change, Envelope, Fatal};

const CRATE: &str = env!("CARGO_MANIFEST_DIR");
/// The elevation commands, except those that the leader issues.
const ELEVATION: [&str; 28] = [
    "create-entitlement",
    "update-entitlement",
    "delete-entitlement",
    "request",
    "approve",
    "deny",
    "withdraw",
    "cancel",
    "renew",
    "keep-alive",
    "relinquish",
    "consume",
    "grant-labelled",
    "revoke-labelled",
    "elevated-only",
    "register-external",
    "change-contract",
    "remove-external",
    "create-review",
    "certify",
    "reject",
    "complete-review",
    "cancel-review",
    "strict",
    "renewal",
    "retract",
    "edit-entitlement",
    "edit-role",
];

#[test]
fn scripts_play_as_written() {
    for (name, script) in scripts() {
        let played = play(&script, Memory::default).unwrap_or_else(|error| panic!("{name}: {error}"));
        if std::env::var_os("UPDATE_SCRIPTS").is_some() {
            fs::write(&name, played).unwrap();
        } else {
            assert!(played == script, "{name} plays differently; `UPDATE_SCRIPTS=1` rewrites it:\n{played}");
        }
    }
}

/// Fails for a new command or refusal until a script covers it.
#[test]
fn scripts_show_every_command_and_every_refusal() {
    let all: String = scripts().into_iter().map(|(_, script)| script).collect();
    let mut reasons = between("refusal.rs", "=> \"", "\"");
    reasons.extend(between("command/elevation/refusal.rs", "=> \"", "\""));
    reasons.extend(between("command/configuration/refusal.rs", "=> \"", "\""));
    reasons.extend(between("command/witnessed.rs", "=> \"", "\""));
    reasons.extend(between("command/openfga/refusal.rs", "=> \"", "\""));
    reasons.extend(between("command/shard/refusal.rs", "=> \"", "\""));
    reasons.extend(between("command/elevation/access_review/refusal.rs", "=> \"", "\""));
    assert!(reasons.len() > 20, "{reasons:?}");
    for reason in reasons {
        assert!(all.contains(&format!("REFUSED {reason}: ")), "no script is refused for {reason}");
    }
    let mut commands = <crate::Command as strum::VariantNames>::VARIANTS.to_vec();
    // Elevation commands have their own verbs.
    commands.retain(|command| !matches!(*command, "Elevate" | "Annotated"));
    let steps = ELEVATION.into_iter().map(str::to_owned);
    for command in commands.iter().map(|command| hyphenated(command)).chain(steps) {
        let answers: Vec<&str> = all
            .lines()
            .filter(|line| line.starts_with(&command))
            .filter_map(|line| line.split(" -> ").nth(1))
            .collect();
        let refused = answers.iter().filter(|answer| answer.contains("REFUSED")).count();
        assert!(refused > 0, "no script has `{command}` refused");
        assert!(refused < answers.len(), "no script has `{command}` carried out");
    }
}

/// Returns the state that a script leaves. No command of it may be refused.
pub(super) fn state_after(script: &str) -> Memory {
    struct Borrowed<'a>(&'a mut Memory);

    impl Machine for Borrowed<'_> {
        type State = Memory;

        fn apply(&mut self, revision: Revision, envelope: Envelope) -> Result<Applied, Fatal> {
            self.0.apply(revision, envelope)
        }

        fn state(&self) -> &Memory {
            self.0
        }
    }

    let mut state = Memory::default();
    let played = play(script, || Borrowed(&mut state)).unwrap();
    assert!(!played.contains("REFUSED"), "{played}");
    state
}

/// Applies a script to a state, and returns its last command with the change.
pub(super) fn last_change(state: &Memory, script: &str) -> (Envelope, Change) {
    struct Recorder<'a>(Memory, &'a mut Option<(Envelope, Change)>);

    impl Machine for Recorder<'_> {
        type State = Memory;

        fn apply(&mut self, revision: Revision, envelope: Envelope) -> Result<Applied, Fatal> {
            let applied = self.0.apply(Revision(revision.0 + 10), envelope.clone())?;
            *self.1 = Some((envelope, applied.change.clone()));
            Ok(applied)
        }

        fn state(&self) -> &Memory {
            &self.0
        }
    }

    let mut last = None;
    play(script, || Recorder(state.clone(), &mut last)).unwrap();
    last.unwrap()
}

pub(crate) fn scripts() -> Vec<(String, String)> {
    let folder = format!("{CRATE}/testscripts");
    let mut paths: Vec<_> = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    assert!(!paths.is_empty(), "no scripts in {folder}");
    paths.iter().map(|path| (path.display().to_string(), fs::read_to_string(path).unwrap())).collect()
}

/// Returns the text between two markers on each line of a source file that has both.
fn between(source: &str, start: &str, end: &str) -> Vec<String> {
    let text = fs::read_to_string(format!("{CRATE}/src/{source}")).unwrap();
    let found = text.lines().filter_map(|line| Some(line.split_once(start)?.1.split_once(end)?.0.to_owned()));
    found.collect()
}

/// `admit-node` for `AdmitNode`.
fn hyphenated(name: &str) -> String {
    let mut words = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !words.is_empty() {
            words.push('-');
        }
        words.push(letter.to_ascii_lowercase());
    }
    words
}
