//! Golden test scripts: commands as text, each followed by its result.
//!
//! The same scripts run against every implementation of the state. Running a script regenerates its results, so a test
//! compares the output with the script itself. To extend a script, add commands and copy in the output.
//!
//! ```text
//! # A comment. The state grows from line to line.
//! clock 2026-11-01T12:00:00Z 250
//! in system
//! initialise 00112233445566778899aabbccddeeff 1 -> 1: done
//! in default
//! create-role viewer document#view inherits reader -> 2: REFUSED ROLE_NOT_FOUND: role `…
//! create-role viewer document#view folder#* -> 3: written
//! effects on
//! key k1
//! require role viewer at 3
//! create-grant g1 group:eng#member viewer folder:q3 for 2h -> 4: active until 2026-11-01T13:59:59.75Z
//!   default: put grant g1 group:eng#member viewer folder:q3 active until 2026-11-01T13:59…
//!   default: remember k1 of user:admin
//! show live subject group:eng#member -> g1
//! ```
//!
//! **Commands** are the variants of [`Command`](crate::Command) in kebab case, and get consecutive revisions from 1.
//!
//! - `from TIME`, `until TIME` and `for 90s` bound a grant.
//! - `write-relationships` takes `create`, `touch` and `delete`, each followed by relationships.
//! - `write-schema` takes a schema on one line. Use `.any(…)` instead of `->`.
//! - `delete-tuples` takes a filter, `most N` and `partly`.
//! - `annotated` takes metadata without spaces, and a command.
//! - `revoke-by-filter` takes `subject`, `role` and `scope`.
//! - `configure-tenant` takes a tenant and quotas, each with a number or `none`.
//! - `start-grants` takes the tenant, id, version, subject, role and scope of each grant; `expire-grants` takes the
//!   first three.
//! - `expire-relationships` takes the tenant, relationship and expiry of each.
//! - `create-lock` takes an id, a target, and `until TIME` or `for 90s`; `expire-locks` takes the tenant, id and
//!   version of each.
//! - `offboard-subject` takes a subject, the maximum number of items to end, and optionally `keep-links`.
//! - `create-join-token ID SECRET until TIME` and `admit-by-token NODE ID SECRET` accept any word as the secret.
//! - `install-authority` and `drop-authority` accept any word as an authority, and `rotate-signing-key` any word as a
//!   key.
//! - `skip-entry` takes the tenant, the caller, the idempotency key and the text of the skipped command.
//! - `erase-subject` takes the subject, and names no storage rows.
//! - `create-webhook` takes an id, a URL and event kinds; `redeliver-events` takes an id and revisions.
//! - `rotate-webhook-secret` takes an id, and the old and the new secret as numbers. A new webhook has 0.
//! - `note-deliveries` takes a tenant, an id, the webhook's creation revision, `upto` and a position (revision and
//!   effect index, such as `7.0`), then `told PLACE` or `gave-up PLACE KIND ATTEMPTS` for each relevant event.
//! - `apply-configuration` takes commands about the configuration, separated by `&&`. `stale` among them expects another one.
//! - `raise-alert` takes a rule, a subject, a count and an optional related object.
//! - Elevation commands are documented in the `elevation` submodule, those about shards in `shard`, and those about
//!   stores in `openfga`.
//!
//! **Settings** persist until they are set again: `in TENANT`, `as [internal|token|key ID] SUBJECT [for SUBJECT]`, `because
//! REASON…` or `because nothing`, `clock TIME ERROR_MS`, `version N`, `effects on` or `off`. Settings for a single
//! command precede it: `key KEY`, `require role|grant|relationship X exists|missing|at REVISION`, `require only-adds`,
//! `require rights-since REVISION`, `require not-suspended TENANT SUBJECT REVISION`, `require observed TENANT FACT`,
//! `require tenant-created-by REVISION`, `require token-groups GROUP…`, `require agent-user USER GROUP…`,
//! `require guard allowed|denied|unevaluated CHECK` and `require holdings-since TENANT REVISION`. Two requests are identical if their
//! text, preconditions and reason are equal.
//!
//! **Queries** start with `show`: `tenant`, `quotas`, `entitlement`, `request`, `terms`, `role`, `grant`, `live`,
//! `lock`, `locks`, `relationships`, `schema`, `node`, `webhooks`, `webhook`, `idempotency_record`, `cluster`, `version`,
//! `trust`, `rights`, `holdings`, `history` and `stamp`.
//!
//! **Repetition**: `g{1..9}` expands to nine words, and `for 1..9 COMMAND` runs a command nine times, substituting
//! `{n}` and `{n-1}` in the command and its own settings. Consecutive equal results are counted.

mod access_review;
mod alert;
mod answer;
mod arguments;
mod configuration;
mod elevation;
mod idp;
mod import;
mod openfga;
mod query;
mod request;
mod shard;
mod webhook;

use portcullis_model::{Actor, NameError, Reason, Revision, Subject, TenantId, Timestamp, TupleError, Verified};

use crate::memory::Memory;
use crate::{Applied, Envelope, Fatal, Stamp, State, Unreadable, VERSION_SUPPORTED, apply};
use request::{Own, Request};

/// Longer lists are abbreviated to their first and last items.
const LISTED_MAX: usize = 20;
/// The result for an object that does not exist.
const MISSING: &str = "missing";
/// Separates a command or query from its result.
const ARROW: &str = "->";
/// Starts each continuation line of a result.
const INDENT: &str = "\n  ";

/// Applies commands and exposes the resulting state.
pub trait Machine {
    /// The type through which the state is read.
    type State: State;

    /// Applies the command at `revision`, which follows that of the last command that did not fault.
    fn apply(&mut self, revision: Revision, envelope: Envelope) -> Result<Applied, Fatal>;

    /// The state as of the last command.
    fn state(&self) -> &Self::State;
}

impl Machine for Memory {
    type State = Self;

    fn apply(&mut self, revision: Revision, envelope: Envelope) -> Result<Applied, Fatal> {
        let applied = apply(self, revision, envelope)?;
        self.apply_change(&applied.change);
        Ok(applied)
    }

    fn state(&self) -> &Self {
        self
    }
}

/// Why a script cannot be run.
#[derive(Debug, thiserror::Error)]
pub enum PlayError {
    /// A line is not a setting, command or query.
    #[error("line {line} is nothing that a script can say: `{text}`; see `machine::script` for what it can")]
    Unknown {
        /// The line number, from 1.
        line: usize,
        text: String,
    },
    /// A line contains an invalid word.
    #[error("line {line} has a word that does not belong there: correct it")]
    Word {
        /// The line number, from 1.
        line: usize,
        /// The parse error.
        source: TupleError,
    },
    /// The state of the machine cannot be read.
    #[error("line {line} cannot be played on this machine")]
    Unreadable {
        /// The line number, from 1.
        line: usize,
        source: Unreadable,
    },
}

/// Runs a script on the machine that `make` creates, and returns the script with the actual results.
pub fn play<M: Machine>(script: &str, make: impl FnOnce() -> M) -> Result<String, PlayError> {
    let mut stage = Runner { machine: make(), next: Revision(1), moment: Settings::default(), own: Vec::new() };
    let mut played = String::new();
    for (line, text) in (1..).zip(script.lines()) {
        // Indented lines are part of an earlier result, which is regenerated.
        if text.starts_with("  ") {
            continue;
        }
        let source_line = text.split_once(ARROW).map_or(text, |(source_line, _)| source_line).trim_end();
        let answer = stage.line(source_line).map_err(|spoilt| match spoilt {
            LineError::Unclear => PlayError::Unknown { line, text: text.to_owned() },
            LineError::Word(source) => PlayError::Word { line, source },
            LineError::Unreadable(source) => PlayError::Unreadable { line, source },
        })?;
        played.push_str(source_line);
        played.push_str(&answer);
        played.push('\n');
    }
    Ok(played)
}

/// Why a line could not be run.
#[derive(Debug)]
enum LineError {
    /// The line is not recognised.
    Unclear,
    Word(TupleError),
    Unreadable(Unreadable),
}

impl From<NameError> for LineError {
    fn from(source: NameError) -> Self {
        Self::Word(source.into())
    }
}

impl From<TupleError> for LineError {
    fn from(source: TupleError) -> Self {
        Self::Word(source)
    }
}

impl From<Unreadable> for LineError {
    fn from(source: Unreadable) -> Self {
        Self::Unreadable(source)
    }
}

/// The state of a running script.
struct Runner<M> {
    machine: M,
    next: Revision,
    moment: Settings,
    /// Settings for the next command only.
    own: Vec<String>,
}

/// The settings that apply to subsequent commands.
struct Settings {
    version: u32,
    tenant: TenantId,
    actor: Actor,
    reason: Option<Reason>,
    stamp: Stamp,
    lists_effects: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            version: VERSION_SUPPORTED,
            tenant: TenantId::default_tenant(),
            actor: actor(&["user:admin"]).expect("INVARIANT: a subject as written"),
            reason: None,
            stamp: Stamp { reading_ms: 0, error_ms: 0 },
            lists_effects: false,
        }
    }
}

/// The result of one command, as text.
struct Answer {
    /// `None` when the machine stopped.
    revision: Option<Revision>,
    output: String,
    effects: Vec<String>,
}

impl<M: Machine> Runner<M> {
    /// Runs a line, and returns the text to append to it.
    fn line(&mut self, line: &str) -> Result<String, LineError> {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            [] => {}
            [first, ..] if first.starts_with('#') => {}
            ["key" | "require", ..] => {
                Own::read(&[numbered(line, 0)])?;
                self.own.push(line.to_owned());
            }
            ["show", question @ ..] => {
                return Ok(format!(" {ARROW} {}", query::ask(self.machine.state(), &self.moment.tenant, question)?));
            }
            ["for", range, ..] => return self.many(range, line),
            words => {
                if !self.moment.set(words)? {
                    return self.one(line);
                }
            }
        }
        Ok(String::new())
    }

    fn one(&mut self, command: &str) -> Result<String, LineError> {
        let own = std::mem::take(&mut self.own);
        let Answer { revision, output, effects } = self.command(command, &own)?;
        let revision = revision.map_or(String::new(), |revision| format!("{revision}: "));
        let mut lines = vec![format!(" {ARROW} {revision}{output}")];
        lines.extend(effects);
        Ok(lines.join(INDENT))
    }

    /// Repeats a command, and counts consecutive equal results.
    fn many(&mut self, range: &str, line: &str) -> Result<String, LineError> {
        let own = std::mem::take(&mut self.own);
        let command = line.split_once(range).map_or("", |(_, command)| command);
        let mut answers: Vec<(u64, String)> = Vec::new();
        for n in numbers(range).ok_or(LineError::Unclear)? {
            let own: Vec<String> = own.iter().map(|line| numbered(line, n)).collect();
            let source_line = self.command(&numbered(command, n), &own)?.output;
            match answers.last_mut() {
                Some((count, same)) if *same == source_line => *count += 1,
                _ => answers.push((1, source_line)),
            }
        }
        Ok(match answers.as_slice() {
            [(count, source_line)] => format!(" {ARROW} {count} × {source_line}"),
            answers => {
                let mut lines = vec![String::new()];
                lines.extend(answers.iter().map(|(count, source_line)| format!("{count} × {source_line}")));
                lines.join(INDENT)
            }
        })
    }

    fn command(&mut self, text: &str, own: &[String]) -> Result<Answer, LineError> {
        let request = Request::read(text, own)?;
        let revision = self.next;
        let envelope = request.envelope(&self.moment);
        let applied = match self.machine.apply(revision, envelope) {
            Ok(applied) => applied,
            // An upgraded node would resume here, so the revision is not consumed.
            Err(fault @ Fatal::VersionUnsupported { .. }) => {
                return Ok(Answer { revision: None, output: format!("FAULT {fault}"), effects: Vec::new() });
            }
            Err(Fatal::Unreadable(source)) => return Err(source.into()),
        };
        self.next = Revision(revision.0 + 1);
        let effects = if self.moment.lists_effects { &*applied.change.effects } else { &[] };
        Ok(Answer {
            revision: Some(applied.change.revision),
            output: answer::applied(&applied),
            effects: effects.iter().map(answer::effect).collect(),
        })
    }
}

impl Settings {
    /// Applies a setting, and returns whether the words were one.
    fn set(&mut self, words: &[&str]) -> Result<bool, LineError> {
        match words {
            ["in", tenant] => self.tenant = tenant.parse()?,
            ["as", words @ ..] => self.actor = actor(words)?,
            ["because", "nothing"] => self.reason = None,
            ["because", words @ ..] => self.reason = Some(words.join(" ").parse()?),
            ["clock", time, error] => {
                let reading: Timestamp = time.parse()?;
                self.stamp = Stamp { reading_ms: reading.0, error_ms: number(error)? };
            }
            ["version", version] => self.version = number(version)?,
            ["effects", switch @ ("on" | "off")] => self.lists_effects = *switch == "on",
            _ => return Ok(false),
        }
        Ok(true)
    }
}

fn actor(words: &[&str]) -> Result<Actor, LineError> {
    let (verified, words) = match words {
        ["internal", words @ ..] => (Verified::Internal, words),
        ["token", words @ ..] => (Verified::Token, words),
        ["key", id, words @ ..] => (Verified::ApiKey(id.parse().map_err(|_| LineError::Unclear)?), words),
        words => (Verified::Assumed, words),
    };
    let (caller, on_behalf_of): (&str, Option<Subject>) = match words {
        [caller] => (caller, None),
        [caller, "for", other] => (caller, Some(other.parse()?)),
        _ => return Err(LineError::Unclear),
    };
    Ok(Actor { caller: caller.parse()?, on_behalf_of, verified })
}

fn number<T: std::str::FromStr>(word: &str) -> Result<T, LineError> {
    word.parse().map_err(|_| LineError::Unclear)
}

/// Joins names with `separator`. An empty list is `nothing`, and a long one is abbreviated.
fn listed<T: std::fmt::Display>(names: impl IntoIterator<Item = T>, separator: &str) -> String {
    let names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    match names.as_slice() {
        [] => "nothing".to_owned(),
        [first, .., last] if names.len() > LISTED_MAX => format!("{first} … {last}, {} in all", names.len()),
        names => names.join(separator),
    }
}

/// Substitutes the counter into a repeated line.
fn numbered(line: &str, n: u64) -> String {
    line.replace("{n}", &n.to_string()).replace("{n-1}", &n.saturating_sub(1).to_string())
}

/// `1..9` is the numbers from one to nine.
fn numbers(range: &str) -> Option<std::ops::RangeInclusive<u64>> {
    let (first, last) = range.split_once("..")?;
    Some(first.parse().ok()?..=last.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: &str = "in system\ninitialise 00112233445566778899aabbccddeeff 1 -> 1: done\n";

    fn played(script: &str) -> Result<String, PlayError> {
        play(script, Memory::default)
    }

    #[test]
    fn results_are_regenerated() {
        let script = format!("# Two nodes.\n{START}admit-node 2 -> 9: REFUSED\n  an effect that is gone\n");
        assert_eq!(played(&script).unwrap(), format!("# Two nodes.\n{START}admit-node 2 -> 2: done\n"));
    }

    #[test]
    fn equal_answers_are_counted() {
        let script = format!("{START}for 2..4 admit-node {{n}}\nfor 4..5 admit-node {{n}}\n");
        let played = played(&script).unwrap();
        let refused = "REFUSED NODE_ADMITTED: a node already joined with id 4";
        assert!(played.contains("for 2..4 admit-node {n} -> 3 × done\nfor 4..5 admit-node {n}\n  1 × "), "{played}");
        assert!(played.contains(refused) && played.ends_with("\n  1 × done\n"), "{played}");
    }

    #[test]
    fn invalid_lines_are_rejected() {
        for bad in ["admit 2", "admit-node", "admit-node two", "show", "show grants", "effects", "clock now"] {
            assert!(matches!(played(bad), Err(PlayError::Unknown { line: 1, text }) if text == bad), "{bad}");
        }
        for bad in ["in a b", "key", "key a b", "require role r", "for 1 admit-node 2", "start-grants default g 1"] {
            let script = format!("{START}{bad}\nadmit-node 2\n");
            assert!(matches!(played(&script), Err(PlayError::Unknown { line: 3, .. })), "{bad}");
        }
        for bad in ["in -", "clock now 0", "create-role -", "delete-relationships A", "require role - exists"] {
            assert!(matches!(played(bad), Err(PlayError::Word { .. })), "{bad}");
        }
    }
}
