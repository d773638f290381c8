//! Data folders that releases wrote: they open, and their logs replay to the same state hashes and audit roots.
//!
//! `docs/internals/testing.md` describes the recordings and what to do when one fails.

mod recorder;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use portcullis_machine::memory::Memory;
use portcullis_machine::metadata::WithMetadata;
use portcullis_machine::script::Machine;
use portcullis_machine::{Change, Command, Refusal, elevation, shard};
use portcullis_model::Revision;
use serde::Serialize;

use super::{folder, rows, sum_of_all};
use crate::{codec, log, state};
use recorder::{STATE_ENTRIES_MAX, open_log, open_state, record, replay};

/// Refusals at limits that no recording reaches. State machine tests cover them in memory.
const NOT_RECORDED: [&str; 4] =
    ["Elevation/Refusal::TooManyGrants", "IdpRefusal::TransmittersFull", "Refusal::NoSafeStep", "Refusal::RoutesFull"];

/// Identifies a variant by its enum's name and its position, which unlike the variant's name never changes.
type Kind = (&'static str, u8);

#[test]
fn recorded_folders_open_and_replay_and_cover_every_command_and_refusal() {
    let releases = folders(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/releases"));
    assert!(!releases.is_empty(), "no release is recorded");
    for release in releases {
        let unpacked = folder();
        let mut tar = std::process::Command::new("tar");
        tar.arg("-xJf").arg(release.join("logs.tar.xz")).arg("-C").arg(unpacked.path());
        assert!(tar.status().expect("`tar` and `xz` are installed").success(), "{tar:?}");
        let mut covered = BTreeSet::new();
        for recording in folders(unpacked.path()) {
            let changes = verify(&recording).unwrap_or_else(|why| panic!("{}: {why}", release.display()));
            for change in &changes {
                cover(change, &mut covered);
            }
        }
        let kinds = fs::read_to_string(release.join("kinds.txt")).unwrap();
        let mut missing = uncovered(&kinds, &covered);
        missing.retain(|kind| !NOT_RECORDED.contains(kind));
        assert!(missing.is_empty(), "{}: no log covers {missing:?}", release.display());
    }
}

/// Keeps the recorder working for the next release, and shows that the checks above can fail.
#[test]
fn a_recording_of_this_build_passes_and_a_changed_one_does_not() {
    let scratch = folder();
    let script = "in system\ninitialise 00112233445566778899aabbccddeeff 1\nin default\nwrite-schema @bad\n";
    fs::write(scratch.path().join("bad"), "definition {").unwrap();
    let recording = scratch.path().join("recording");
    record(script, scratch.path(), &recording);

    let mut covered = BTreeSet::new();
    verify(&recording).unwrap().iter().for_each(|change| cover(change, &mut covered));
    let kinds = "Command::Initialise 0\nCommand::WriteSchema 19\nRefusal::TenantMissing 0\n";
    assert_eq!(uncovered(kinds, &covered), ["Command::WriteSchema", "Refusal::TenantMissing"]);

    let trace = recording.join("trace.txt");
    fs::write(&trace, fs::read_to_string(&trace).unwrap().replace("\n2 ", "\n2 f")).unwrap();
    let why = verify(&recording).unwrap_err();
    assert!(why.contains("WriteSchema") && why.contains("recorded `2 f"), "{why}");
}

/// Replays the log from an empty state and from the recorded one. Returns the change records, or the first difference.
fn verify(recording: &Path) -> Result<Vec<Change>, String> {
    let trace = fs::read_to_string(recording.join("trace.txt")).unwrap();
    let trace: Vec<&str> = trace.lines().collect();
    let entries = open_log(recording).entries(1..trace.len() as u64).unwrap();
    assert_eq!(entries.len() + 1, trace.len(), "{}: the log has lost entries", recording.display());
    let split = entries.len().min(STATE_ENTRIES_MAX);
    let compare = |replayed: &str, from: usize, lines: usize| {
        let differing =
            replayed.lines().zip(&trace[from..]).take(lines).enumerate().find(|(_, (new, old))| new != *old);
        let Some((nth, (new, old))) = differing else { return Ok(()) };
        let entry = entries.get(from + nth).map(|entry| codec::decode::<portcullis_machine::Envelope>(&entry.payload));
        Err(format!("{}: recorded `{old}`, replayed `{new}`, at {entry:?}", recording.display()))
    };

    let scratch = folder();
    let mut rebuilt = open_state(scratch.path());
    compare(&replay(&mut rebuilt, &entries[..split]), 0, split)?;
    let mut opened = open_state(&recording.join("state"));
    assert_eq!(sum_of_all(&opened), sum_of_all(&rebuilt), "{}", recording.display());
    assert!(rows(&opened) == rows(&rebuilt), "{}: stored and rebuilt rows differ", recording.display());
    // Both states are equal, so the rest of the log is applied only once.
    compare(&replay(&mut opened, &entries[split..]), split, usize::MAX)?;

    let reader = opened.reader();
    let stored: Option<_> = entries.iter().map(|entry| reader.change(Revision(entry.id.index)).unwrap()).collect();
    Ok(stored.unwrap_or_else(|| changes_of(&entries)))
}

/// Returns the change records of a log that prunes its own.
fn changes_of(entries: &[log::Entry]) -> Vec<Change> {
    let mut memory = Memory::default();
    let apply = |entry: &log::Entry| {
        let envelope = codec::decode(&entry.payload).unwrap();
        Machine::apply(&mut memory, Revision(entry.id.index), envelope).unwrap().change
    };
    entries.iter().map(apply).collect()
}

/// Adds the command of a change if it was accepted, or else its refusal.
fn cover(change: &Change, covered: &mut BTreeSet<Kind>) {
    fn kind(of: &'static str, variant: &impl Serialize) -> Kind {
        (of, codec::encode(variant)[codec::VERSION_BYTES])
    }
    let Err(refusal) = &change.result else {
        covered.insert(kind("Command", &change.command));
        covered.insert(kind("Command", &WithMetadata(change.metadata.as_ref(), &change.command)));
        match &change.command {
            Command::Elevate(step) => covered.extend([kind("Elevation", step)]),
            Command::Idp(step) => covered.extend([kind("IdpStep", step)]),
            Command::Shard(step) => {
                covered.insert(kind("ShardStep", step));
                covered.extend(match &**step {
                    shard::ShardCommand::ChangeShard(step) => Some(kind("ShardChange", &step.change)),
                    shard::ShardCommand::StepMove(step) => Some(kind("MoveStep", &step.step)),
                    shard::ShardCommand::Reconcile(step) => Some(kind("ShardReconcile", step)),
                    _ => None,
                });
            }
            _ => {}
        }
        return;
    };
    covered.insert(kind("Refusal", refusal));
    match refusal {
        Refusal::LeaseParameters(error) => covered.extend([kind("ParametersError", error)]),
        Refusal::Witnessed(refusal) => covered.extend([kind("Witnessed/Refusal", refusal)]),
        Refusal::Idp(refusal) => covered.extend([kind("IdpRefusal", refusal)]),
        Refusal::Shard(refusal) => covered.extend([kind("ShardRefusal", refusal)]),
        Refusal::OpenFga(refusal) => covered.extend([kind("OpenFgaRefusal", refusal)]),
        Refusal::Configuration(refusal) => covered.extend([kind("Configuration/Refusal", refusal)]),
        Refusal::Elevation(refusal) => {
            covered.insert(kind("Elevation/Refusal", refusal));
            if let elevation::Refusal::AccessReview(refusal) = &**refusal {
                covered.insert(kind("AccessReview/Refusal", refusal));
            }
        }
        _ => {}
    }
}

/// Returns the names of the kinds, one `Enum::Variant POSITION` a line, that are not covered.
fn uncovered<'a>(kinds: &'a str, covered: &BTreeSet<Kind>) -> Vec<&'a str> {
    let kinds = kinds.lines().map(|line| line.split_once(' ').unwrap());
    let missing = kinds.filter(|(name, position)| {
        let wanted = (name.split_once("::").unwrap().0, position.parse::<u8>().unwrap());
        !covered.iter().any(|kind| *kind == wanted)
    });
    missing.map(|(name, _)| name).collect()
}

fn folders(parent: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(parent).unwrap().map(|entry| entry.unwrap().path());
    let mut folders: Vec<PathBuf> = paths.filter(|path| path.is_dir()).collect();
    folders.sort();
    folders
}
