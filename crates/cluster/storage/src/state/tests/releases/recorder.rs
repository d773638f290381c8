//! Turns a script of the state machine into a data folder and a trace of what each entry did.
//!
//! `tests/releases/record.py` compiles this file against the crates of a release, so it uses their public API only, and reaches
//! the storage crate through `super`.

use std::fmt::Write;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use portcullis_audit::tree;
use portcullis_machine::memory::Memory;
use portcullis_machine::script::{Machine, play};
use portcullis_machine::{Applied, Command, Envelope, Fatal, Refusal};
use portcullis_model::{GroupId, Revision};

use super::{codec, log, state};

/// How many entries the recorded state includes. The log holds all of them, as after a crash; this keeps the archive small.
pub(crate) const STATE_ENTRIES_MAX: usize = 120;

/// Writes `log`, `state` and `trace.txt` to a folder.
///
/// Three extensions to the script syntax are handled here: `write-schema @FILE` takes its text from a file in `inputs`,
/// `write-schema =JSON` stands for any command in its serde form, and a lease renewal or lag of `1ms` means zero.
pub(crate) fn record(script: &str, inputs: &Path, folder: &Path) {
    let mut envelopes = Vec::new();
    play(script, || Collector { memory: Memory::default(), inputs, envelopes: &mut envelopes }).unwrap();
    let entry =
        |(index, envelope)| log::Entry { id: log::LogId { term: 1, index }, payload: codec::encode(envelope).into() };
    let entries: Vec<log::Entry> = (1..).zip(&envelopes).map(entry).collect();

    std::fs::create_dir_all(folder.join("log")).unwrap();
    let (sender, written) = mpsc::channel();
    let log = open_log(folder);
    // A log begins at index 0, and revisions at 1.
    let blank = log::Entry { id: log::LogId { term: 1, index: 0 }, payload: Vec::new().into() };
    log.append([&[blank], &entries[..]].concat(), Box::new(move |result| sender.send(result).unwrap()));
    written.recv().unwrap().unwrap();

    replay(&mut open_state(&folder.join("state")), &entries[..entries.len().min(STATE_ENTRIES_MAX)]);
    let scratch = folder.join("scratch");
    let trace = replay(&mut open_state(&scratch), &entries);
    std::fs::remove_dir_all(scratch).unwrap();
    std::fs::write(folder.join("trace.txt"), trace).unwrap();
}

pub(crate) fn open_log(folder: &Path) -> log::Log {
    log::Log::open(&folder.join("log"), &log::Options::default(), log::Owner { group: 1, node: 1 }).unwrap()
}

pub(crate) fn open_state(path: &Path) -> state::Store {
    state::Store::open(path, &state::Options::new(GroupId::FIRST), &mut |_| {}).unwrap()
}

/// Applies entries. Returns one line per entry with a prefix of the state hash and the result, and a last line with the
/// full hash and the audit root.
pub(crate) fn replay(store: &mut state::Store, entries: &[log::Entry]) -> String {
    let reader = store.reader();
    let hash = |index| tree::hex(&reader.state_hash(Revision(index)).unwrap().to_bytes());
    let mut trace = String::new();
    for entry in entries {
        let applied = store.apply(entry.id, codec::decode(&entry.payload).unwrap()).unwrap();
        let answer = applied.result.as_ref().map_or_else(Refusal::reason, |_| "OK");
        writeln!(trace, "{} {} {answer}", entry.id.index, &hash(entry.id.index)[..8]).unwrap();
    }
    store.publish().unwrap();
    let present = reader.present().unwrap();
    let leaves = present.tree_size().unwrap();
    let root = tree::hex(&tree::root(leaves, |place| present.tree_hash(place)).unwrap());
    writeln!(trace, "state hash {}, audit root {root} of {leaves} leaves", hash(store.applied().unwrap().index))
        .unwrap();
    trace
}

/// A state machine that records the envelopes that it applies.
struct Collector<'a> {
    memory: Memory,
    inputs: &'a Path,
    envelopes: &'a mut Vec<Envelope>,
}

impl Machine for Collector<'_> {
    type State = Memory;

    fn apply(&mut self, revision: Revision, mut envelope: Envelope) -> Result<Applied, Fatal> {
        if let Command::WriteSchema(write) = &mut envelope.command
            && let Some(file) = write.text.strip_prefix('@')
        {
            write.text = std::fs::read_to_string(self.inputs.join(file)).unwrap();
        }
        if let Command::WriteSchema(write) = &envelope.command
            && let Some(json) = write.text.strip_prefix('=')
        {
            envelope.command = serde_json::from_str(json).unwrap_or_else(|error| panic!("{json}: {error}"));
        }
        if let Command::ConfigureLeases(change) = &mut envelope.command {
            for interval in [&mut change.renewal, &mut change.lag].into_iter().flatten() {
                if *interval == Duration::from_millis(1) {
                    *interval = Duration::ZERO;
                }
            }
        }
        let applied = Machine::apply(&mut self.memory, revision, envelope.clone())?;
        self.envelopes.push(envelope);
        Ok(applied)
    }

    fn state(&self) -> &Memory {
        &self.memory
    }
}
