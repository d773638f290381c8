//! The expected relations of validation files: which subjects have a relation or permission, and through which
//! relations.
//!
//! ```yaml
//! document:plan#view:
//!   - "[user:alice] is <document:plan#viewer>"
//!   - "[user:bob[...]] is <folder:q3#viewer>"
//!   - "[user:* - {user:carol}] is <document:plan#viewer>"
//! ```
//!
//! The list must equal the expansion: every subject, userset and wildcard, with all exceptions and all relations that contain it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::{Context as _, anyhow};
use portcullis_model::{Object, PermissionName, Subject};

use super::expansion::{Expander, Found};
use super::{Dataset, Verdict};

/// One expected relation.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Line {
    subject: Subject,
    is_conditional: bool,
    /// The subjects that a wildcard does not cover, and whether each is conditional.
    exceptions: BTreeMap<Subject, bool>,
    /// The relations that contain the subject.
    sources: BTreeSet<String>,
}

/// Returns the differences between the expected and actual subjects of `object#relation`.
pub(super) fn compare(
    dataset: &Dataset,
    expander: &mut Expander<'_>,
    relation: &str,
    expected: &[String],
) -> anyhow::Result<Vec<String>> {
    let malformed = || anyhow!("`{relation}` is not `type:id#permission`");
    let (resource, permission) = relation.split_once('#').ok_or_else(malformed)?;
    let resource: Object = resource.parse()?;
    let permission: PermissionName = permission.parse()?;
    let found = expander.expand(&resource, permission.as_str()).with_context(|| format!("`{relation}`"))?;
    let check = |subject: &Subject| dataset.check(subject, &permission, &resource, None);
    let mut differences = Vec::new();
    let mut listed = BTreeSet::new();
    for text in expected {
        let line = parse(text).and_then(|line| dataset.check_known(&line.subject).map(|()| line));
        let line = line.with_context(|| format!("expected relation `{text}`"))?;
        listed.insert(line.subject.clone());
        let Some(actual) = found.get(&line.subject).map(|found| Line::new(&line.subject, found)) else {
            differences.push(format!("- {relation}: {text}\n  + {} is not among the subjects", line.subject));
            continue;
        };
        // The mark may be left out where stored contexts decide the caveats.
        let is_decided = || check(&line.subject).is_ok_and(|verdict| verdict == Verdict::Allow);
        let unmarked = Line { is_conditional: false, ..actual.clone() };
        if line != actual && !(line == unmarked && is_decided()) {
            differences.push(format!("- {relation}: {text}\n  + {relation}: {actual}"));
        } else if !actual.is_conditional && matches!(line.subject, Subject::Object(_)) {
            // Expansion is separate from the evaluator that answers checks, which has the last word.
            let verdict = check(&line.subject)?;
            if verdict != Verdict::Allow {
                differences.push(format!("- {relation}: {text}\n  + {verdict:?}"));
            }
        }
    }
    for (subject, found) in found.iter().filter(|(subject, _)| !listed.contains(*subject)) {
        let is_object = matches!(subject, Subject::Object(_));
        if !(is_object && found.is_conditional && check(subject).is_ok_and(|verdict| verdict == Verdict::Deny)) {
            differences.push(format!("+ {relation}: {}", Line::new(subject, found)));
        }
    }
    Ok(differences)
}

impl Line {
    fn new(subject: &Subject, found: &Found) -> Self {
        Self {
            subject: subject.clone(),
            is_conditional: found.is_conditional,
            exceptions: found
                .exceptions
                .iter()
                .map(|(subject, found)| (subject.clone(), found.is_conditional))
                .collect(),
            sources: found.sources.clone(),
        }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let marked = |(subject, is_conditional): (&Subject, &bool)| {
            format!("{subject}{}", if *is_conditional { "[...]" } else { "" })
        };
        write!(f, "[{}", marked((&self.subject, &self.is_conditional)))?;
        if !self.exceptions.is_empty() {
            write!(f, " - {{{}}}", self.exceptions.iter().map(marked).collect::<Vec<_>>().join(", "))?;
        }
        write!(f, "] is <{}>", self.sources.iter().map(String::as_str).collect::<Vec<_>>().join(">/<"))
    }
}

fn parse(text: &str) -> anyhow::Result<Line> {
    let malformed = || anyhow!("expected `[subject] is <object#relation>`");
    let (subject, sources) = text.split_once('[').and_then(|(_, rest)| rest.rsplit_once(']')).ok_or_else(malformed)?;
    let (subject, exceptions) = match subject.split_once('{') {
        Some((subject, exceptions)) => {
            subject.trim_end().strip_suffix('-').zip(exceptions.trim_end().strip_suffix('}')).ok_or_else(malformed)?
        }
        None => (subject, ""),
    };
    let (subject, is_conditional) = marked_subject(subject)?;
    let exceptions = exceptions.split(',').filter(|name| !name.trim().is_empty()).map(marked_subject);
    let sources = sources.split('<').skip(1).map(|source| {
        let (object, relation) =
            source.split_once('>').and_then(|(source, _)| source.split_once('#')).ok_or_else(malformed)?;
        anyhow::Ok(format!("{}#{relation}", object.parse::<Object>()?))
    });
    let sources: BTreeSet<String> = sources.collect::<anyhow::Result<_>>()?;
    if sources.is_empty() {
        return Err(malformed());
    }
    Ok(Line { subject, is_conditional, exceptions: exceptions.collect::<anyhow::Result<_>>()?, sources })
}

/// Parses `user:alice`, optionally followed by `#...` and by `[...]`, which marks it as conditional.
fn marked_subject(text: &str) -> anyhow::Result<(Subject, bool)> {
    let unmarked = text.trim().strip_suffix("[...]");
    let subject = unmarked.unwrap_or(text.trim());
    Ok((subject.strip_suffix("#...").unwrap_or(subject).parse()?, unmarked.is_some()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expected_relations_are_parsed() {
        let line = parse("[user:*[...] - {user:b#...[...],user:a}] is <folder:f#viewer>/<acme/document:d/e#viewer>");
        assert_eq!(
            line.unwrap().to_string(),
            "[user:*[...] - {user:a, user:b[...]}] is <acme/document:d/e#viewer>/<folder:f#viewer>"
        );
        for bad in ["user:a is <document:d#viewer>", "[user:a]", "[user:a] is document:d#viewer", "[a] is <b:c#d>"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
