//! Golden test scripts: fixtures and queries as text, with the expected output inline.
//!
//! The same scripts run against any implementation that can load a fixture. Running a script regenerates its output, so
//! a test compares the result with the script itself. To extend a script, add queries and copy in the output.
//!
//! ```text
//! # A comment. Facts accumulate from line to line.
//! role editor document#edit folder#* inherits viewer
//! grant g1 group:eng#member editor folder:q3 until 2026-12-01T00:00:00Z
//! grant g2 user:bob viewer folder:q3 revoked
//! relationship group:eng#member@user:alice
//! lock l1 user:eve until 2026-12-01T00:00:00Z because the laptop was stolen
//! risk user:bob 80
//! contract user:cy 2026-12-01T00:00:00Z
//! | definition user {}
//! | definition document { relation viewer: user with c permission view = viewer }
//! context {"k": "v"}
//! clock 2026-11-01T00:00:00Z 250
//! budget depth 3
//! check user:alice edit document:plan -> ALLOW
//! lookup user:alice document:plan -> edit, view?
//! explain user:alice edit document:plan -> ALLOW
//!   user:alice is in group:eng#member
//! trace user:alice edit document:plan -> ALLOW
//!   permission document:plan#edit: yes
//!     grant g1 of editor on folder:q3: yes, until 2026-12-01T00:00:00Z
//! covers user:alice editor folder:q3 -> yes
//! deputy api_key:k tenant#read -> user:ci: counts yes, serves no
//! expand view document:plan -> document:plan#view is any of
//!   document:plan#viewer is user:alice
//! ```
//!
//! Lines that begin with `|` are a schema, which replaces any earlier one. `context` sets the caveat context for later
//! queries. The number after the time is the clock's error bound in milliseconds; `clock none` is an untrusted clock.
//! Budgets are `depth`, `visited`, `late` and `default`. In the output, `?` marks an undecided permission and `*` means
//! every permission.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::Arc;

use portcullis_model::{
    Actor, Clock, Context, ContextError, Grant, GrantState, Lock, NameError, Object, PermissionPattern, Revision, Risk,
    RiskScore, Role, Subject, Timestamp, TupleError, Verified, Window,
};
use portcullis_schema::{Problems, compile};

use crate::bounds::Bounds;
use crate::budget::{Budget, Error};
use crate::check::{Query, check};
use crate::conditions::EvaluationContext;
use crate::covers::covers;
use crate::expand::{Expanded, Parts, expand};
use crate::explain::explain;
use crate::key_binding::{KeyBinding, key_binding};
use crate::memory::Fact;
use crate::outcome::Outcome;
use crate::permissions::permissions;
use crate::snapshot::Snapshot;
use crate::trace::{CaveatStep, StepAnswer, StepKind, TraceStep, trace};

/// Separates a query from its output.
const ARROW: &str = "->";

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlayError {
    #[error("line {line} is not a valid script command: `{text}`; see `eval::script` for the syntax")]
    Unknown {
        /// The line number, starting at 1.
        line: usize,
        text: String,
    },
    #[error("line {line} has an invalid argument")]
    Word {
        /// The line number, starting at 1.
        line: usize,
        source: ArgumentError,
    },
}

/// The kind of argument that failed to parse.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArgumentError {
    /// A name, a time or an object.
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(transparent)]
    Tuple(#[from] TupleError),
    #[error(transparent)]
    Context(#[from] ContextError),
    /// A schema. The problems are given as text, since there may be many.
    #[error("{0}")]
    Schema(String),
}

/// Runs a script and returns it with the actual output filled in. `load` builds a snapshot from all facts so far.
pub fn play<S: Snapshot>(script: &str, load: impl Fn(&[Fact]) -> S) -> Result<String, PlayError> {
    let mut stage =
        ScriptState { clock: None, context: None, limits: Limits::default(), facts: Vec::new(), fixture: load(&[]) };
    let mut played = String::new();
    let mut schema = String::new();
    for (number, line) in (1..).zip(script.lines()) {
        if let Some(text) = line.strip_prefix('|') {
            schema.push_str(text);
            schema.push('\n');
            let _ = writeln!(played, "{line}");
            continue;
        }
        if !schema.is_empty() {
            let compiled = compile(&std::mem::take(&mut schema));
            let spoilt = |problems: Problems| ArgumentError::Schema(problems.to_string());
            let compiled =
                compiled.map_err(|problems| PlayError::Word { line: number - 1, source: spoilt(problems) })?;
            stage.facts.push(Fact::Schema(compiled));
            stage.fixture = load(&stage.facts);
        }
        // Indented lines are the output of an earlier query, which is regenerated.
        if line.starts_with("  ") {
            continue;
        }
        let source_line = line.split_once(ARROW).map_or(line, |(source_line, _)| source_line).trim_end();
        played.push_str(source_line);
        let known = stage.facts.len();
        match stage.line(source_line) {
            Ok(answer) => played.push_str(&answer),
            Err(LineError::Unclear) => return Err(PlayError::Unknown { line: number, text: line.to_owned() }),
            Err(LineError::Word(source)) => return Err(PlayError::Word { line: number, source }),
        }
        if stage.facts.len() > known {
            stage.fixture = load(&stage.facts);
        }
        played.push('\n');
    }
    Ok(played)
}

/// The state set up by the lines so far.
struct ScriptState<S> {
    clock: Option<Clock>,
    context: Option<Context>,
    limits: Limits,
    facts: Vec<Fact>,
    fixture: S,
}

/// The budget for subsequent queries.
#[derive(Clone, Copy, Default)]
struct Limits {
    depth: Option<u32>,
    visited: Option<u64>,
    late: bool,
}

/// The reason that a line is rejected.
enum LineError {
    /// The line matches no command.
    Unclear,
    Word(ArgumentError),
}

impl<E: Into<ArgumentError>> From<E> for LineError {
    fn from(error: E) -> Self {
        Self::Word(error.into())
    }
}

impl<S: Snapshot> ScriptState<S> {
    /// Runs a line and returns the output to append to it.
    fn line(&mut self, line: &str) -> Result<String, LineError> {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            [] => {}
            [first, ..] if first.starts_with('#') => {}
            ["role", id, words @ ..] => self.facts.push(Fact::Role(role(id, words)?)),
            ["grant", id, subject, role, scope, words @ ..] => {
                let (end, state) = ending(words)?;
                let grant = grant([id, subject, role, scope], end, state)?;
                self.facts.push(Fact::Grant(Box::new(grant)));
            }
            ["deactivate", subject] => self.facts.push(Fact::Deactivation(subject.parse()?)),
            ["contract", subject, end] => self.facts.push(Fact::Contract(subject.parse()?, end.parse()?)),
            ["lock", id, target, words @ ..] => self.facts.push(Fact::Lock(Box::new(lock(id, target, words)?))),
            ["risk", subject, score] => {
                let score = score.parse::<u32>().map_err(|_| LineError::Unclear)?;
                let score = RiskScore::try_from(score).map_err(|_| LineError::Unclear)?;
                self.facts.push(Fact::Risk(Risk { subject: subject.parse()?, score, scored_at: Timestamp(0) }));
            }
            ["relationship", _, ..] => self.facts.push(Fact::Tuple(after(line, "relationship").parse()?)),
            ["context", "none"] => self.context = None,
            ["context", _, ..] => self.context = Some(after(line, "context").parse()?),
            ["clock", "none"] => self.clock = None,
            ["clock", time, error] => {
                self.clock =
                    Some(Clock { reading: time.parse()?, error_ms: error.parse().map_err(|_| LineError::Unclear)? });
            }
            ["budget", "default"] => self.limits = Limits::default(),
            ["budget", "late"] => self.limits.late = true,
            ["budget", "depth", max] => self.limits.depth = Some(max.parse().map_err(|_| LineError::Unclear)?),
            ["budget", "visited", max] => self.limits.visited = Some(max.parse().map_err(|_| LineError::Unclear)?),
            [question, words @ ..] => return Ok(format!(" {ARROW} {}", self.answer(question, words)?)),
        }
        Ok(String::new())
    }

    fn answer(&self, question: &str, words: &[&str]) -> Result<String, LineError> {
        let late = self.limits.late;
        let is_late = || late;
        let default = Budget::new(&is_late);
        let budget = Budget {
            depth: self.limits.depth.unwrap_or(default.depth),
            visited: self.limits.visited.unwrap_or(default.visited),
            ..default
        };
        let now = EvaluationContext { clock: self.clock, context: self.context.as_ref() };
        let answered = match (question, words) {
            ("lookup", [subject, resource]) => {
                let subject: Subject = subject.parse()?;
                let resource: Object = resource.parse()?;
                permissions(&self.fixture, &subject, &resource, now, &budget).map(|effective| {
                    let mut names: Vec<String> =
                        effective.permissions.iter().map(|(name, bounds)| format!("{name}{}", mark(*bounds))).collect();
                    names.extend(
                        effective.conditional.iter().map(|(name, missing)| format!("{name} ({})", list(missing))),
                    );
                    if effective.all.upper {
                        names.push(format!("*{}", mark(effective.all)));
                    }
                    if names.is_empty() { "nothing".to_owned() } else { names.join(", ") }
                })
            }
            ("check" | "explain", [subject, permission, resource]) => {
                let subject = subject.parse()?;
                let permission = permission.parse()?;
                let resource = resource.parse()?;
                let query = Query { subject: &subject, permission: &permission, resource: &resource };
                if question == "check" {
                    check(&self.fixture, query, now, &budget).map(|outcome| decision(&outcome))
                } else {
                    explain(&self.fixture, query, now, &budget).map(|explained| {
                        let mut answer = decision(&explained.outcome);
                        for step in &explained.steps {
                            let _ = write!(answer, "\n  {step}");
                        }
                        if explained.truncated {
                            answer.push_str("\n  and more");
                        }
                        answer
                    })
                }
            }
            ("trace", [subject, permission, resource]) => {
                let subject = subject.parse()?;
                let permission = permission.parse()?;
                let resource = resource.parse()?;
                let query = Query { subject: &subject, permission: &permission, resource: &resource };
                trace(&self.fixture, query, now, &budget)
                    .map(|traced| format!("{}\n{}", decision(&traced.outcome), step(&traced.step, 1)))
            }
            ("covers", [subject, role, scope]) => {
                let subject = subject.parse()?;
                let role = role.parse()?;
                let scope = scope.parse()?;
                covers(&self.fixture, &subject, &role, &scope, now, &budget)
                    .map(|effective| verdict(effective).to_owned())
            }
            ("deputy", [key, purpose]) => {
                let PermissionPattern::One(purpose) = purpose.parse()? else { return Err(LineError::Unclear) };
                let clock = self.clock.ok_or(LineError::Unclear)?;
                Ok(key_binding(&self.fixture, &key.parse()?, &purpose, clock).map_or(
                    "nobody".to_owned(),
                    |key_binding| {
                        let KeyBinding { of, counts, serves, end: _ } = key_binding;
                        format!("{of}: counts {}, serves {}", verdict(counts), verdict(serves))
                    },
                ))
            }
            ("expand", [permission, resource]) => {
                let permission = permission.parse()?;
                let resource = resource.parse()?;
                expand(&self.fixture, &resource, &permission, &budget)
                    .map(|expanded| expanded.map_or("no part of the schema".to_owned(), |expanded| tree(&expanded, 0)))
            }
            _ => return Err(LineError::Unclear),
        };
        Ok(answered.unwrap_or_else(|error| format!("ERROR {}", name(&error))))
    }
}

/// Returns the rest of a line after its first word.
fn after<'a>(line: &'a str, word: &str) -> &'a str {
    line.trim_start().strip_prefix(word).unwrap_or(line).trim()
}

fn decision(outcome: &Outcome) -> String {
    match outcome.bounds.decided() {
        Some(true) => "ALLOW".to_owned(),
        Some(false) => "DENY".to_owned(),
        None if outcome.missing.is_empty() => "UNDECIDED".to_owned(),
        None => format!("CONDITIONAL {}", list(&outcome.missing)),
    }
}

fn tree(expanded: &Expanded, depth: usize) -> String {
    let Expanded { object, relation, parts } = expanded;
    let (kind, children): (_, &[Expanded]) = match parts {
        Parts::Subjects(subjects) if subjects.is_empty() => ("nobody".to_owned(), &[]),
        Parts::Subjects(subjects) => (subjects.join(", "), &[]),
        Parts::Union(children) => ("any of".to_owned(), children),
        Parts::Intersection(children) => ("all of".to_owned(), children),
        Parts::Exclusion(children) => ("the first but not the second of".to_owned(), &**children),
    };
    let mut text = format!("{object}#{relation} is {kind}");
    for child in children {
        let _ = write!(text, "\n  {:indent$}{}", "", tree(child, depth + 1), indent = depth * 2);
    }
    text
}

fn step(one: &TraceStep, depth: usize) -> String {
    let indent = "  ".repeat(depth);
    let answer = |answer: &StepAnswer| match answer {
        StepAnswer::No => "no".to_owned(),
        StepAnswer::Yes => "yes".to_owned(),
        StepAnswer::Conditional(missing) => format!("depends on {}", list(missing)),
        StepAnswer::Undecided => "undecided".to_owned(),
    };
    let what = match &one.kind {
        StepKind::Relation => format!("relation {}#{}", one.object, one.name),
        StepKind::Permission => format!("permission {}#{}", one.object, one.name),
        StepKind::Grant(id) => format!("grant {id} of {} on {}", one.name, one.object),
        StepKind::Lock(Some(id)) => format!("lock {id} on {}", one.object),
        StepKind::Lock(None) => format!("a lock on {}", one.object),
    };
    let mut text = format!("{indent}{what}: {}", answer(&one.answer));
    text.extend(one.expires.map(|end| format!(", until {end}")));
    text.push_str(if one.repeated { ", as told" } else { "" });
    for caveat in &one.caveats {
        let CaveatStep { name, expression, context, .. } = caveat;
        let context: Vec<String> = context.iter().map(|(name, value)| format!("{name} = {value:?}")).collect();
        let message = answer(&caveat.answer);
        let context = context.join(", ");
        let expression = expression.as_deref().unwrap_or("missing");
        let _ = write!(text, "\n{indent}  caveat {name} of `{expression}` with [{context}]: {message}");
    }
    for below in &one.steps {
        let _ = write!(text, "\n{}", step(below, depth + 1));
    }
    text
}

fn list(names: &BTreeSet<Arc<str>>) -> String {
    names.iter().map(AsRef::as_ref).collect::<Vec<&str>>().join(", ")
}

fn verdict(bounds: Bounds) -> &'static str {
    match bounds.decided() {
        Some(true) => "yes",
        Some(false) => "no",
        None => "undecided",
    }
}

fn mark(bounds: Bounds) -> &'static str {
    if bounds.lower { "" } else { "?" }
}

fn name(error: &Error) -> String {
    match error {
        Error::DepthExceeded { max } => format!("DepthExceeded {max}"),
        Error::VisitedExceeded { max } => format!("VisitedExceeded {max}"),
        Error::NestingExceeded { max } => format!("NestingExceeded {max}"),
        Error::PermissionUnknown { object_type, permission } => format!("PermissionUnknown {object_type}#{permission}"),
        Error::CaveatMissing { caveat } => format!("CaveatMissing {caveat}"),
        Error::Caveat { caveat, source } => format!("Caveat {caveat}: {source}"),
        Error::ExclusionCycle => "ExclusionCycle".to_owned(),
        Error::DeadlineExceeded => "DeadlineExceeded".to_owned(),
    }
}

/// Builds a role from its ID, its permissions and, after `inherits`, the roles that it inherits.
pub fn role(id: &str, words: &[&str]) -> Result<Role, NameError> {
    let split = words.iter().position(|word| *word == "inherits").unwrap_or(words.len());
    let (permissions, inherits) = words.split_at(split);
    Ok(Role {
        id: id.parse()?,
        permissions: permissions.iter().map(|text| text.parse()).collect::<Result<_, _>>()?,
        inherits: inherits.iter().skip(1).map(|text| text.parse()).collect::<Result<_, _>>()?,
        created: Revision(1),
        modified: Revision(1),
    })
}

/// Builds a lock from its ID, its target, and optionally `until TIME` and `because REASON…`.
pub fn lock(id: &str, target: &str, words: &[&str]) -> Result<Lock, NameError> {
    let (end, words) = match words {
        ["until", time, words @ ..] => (Some(time.parse()?), words),
        words => (None, words),
    };
    let reason = match words {
        [] => None,
        words => Some(words.join(" ").trim_start_matches("because ").parse()?),
    };
    Ok(Lock {
        id: id.parse()?,
        target: target.parse()?,
        end,
        reason,
        locked_by: admin()?,
        locked_at: Timestamp(0),
        created: Revision(1),
    })
}

/// Builds a grant from its ID, subject, role and scope.
pub fn grant(
    [id, subject, role, scope]: [&str; 4],
    end: Option<Timestamp>,
    state: GrantState,
) -> Result<Grant, NameError> {
    Ok(Grant {
        id: id.parse()?,
        subject: subject.parse()?,
        role: role.parse()?,
        scope: scope.parse()?,
        window: Window { start: None, end },
        reason: None,
        granted_by: admin()?,
        granted_at: Timestamp(0),
        created: Revision(1),
        modified: Revision(1),
        state,
    })
}

fn admin() -> Result<Actor, NameError> {
    Ok(Actor { caller: "user:admin".parse()?, on_behalf_of: None, verified: Verified::Assumed })
}

fn ending(words: &[&str]) -> Result<(Option<Timestamp>, GrantState), LineError> {
    let (end, words) = match words {
        ["until", time, words @ ..] => (Some(time.parse::<Timestamp>()?), words),
        words => (None, words),
    };
    let state = match words {
        [] => GrantState::Active,
        ["scheduled"] => GrantState::Scheduled,
        ["ended"] => GrantState::Ended { at: Timestamp(0) },
        ["revoked"] => GrantState::Revoked { at: Timestamp(0), by: admin()?, reason: None },
        _ => return Err(LineError::Unclear),
    };
    Ok((end, state))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::Memory;

    fn played(script: &str) -> Result<String, PlayError> {
        play(script, |_| Memory::default())
    }

    #[test]
    fn output_is_regenerated() {
        let script = "# Nobody is known.\ncheck user:a view document:d -> ALLOW\n  a step that is gone\n";
        assert_eq!(played(script).unwrap(), "# Nobody is known.\ncheck user:a view document:d -> DENY\n");
    }

    #[test]
    fn invalid_lines_are_rejected() {
        for bad in ["chek user:a view document:d", "check user:a", "grant g user:a r document:d soon", "budget 3"] {
            assert_eq!(played(bad), Err(PlayError::Unknown { line: 1, text: bad.to_owned() }));
        }
        assert!(matches!(played("\nrelationship x"), Err(PlayError::Word { line: 2, .. })));
    }
}
