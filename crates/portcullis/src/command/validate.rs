//! `portcullis validate`: runs SpiceDB validation files in-process, without a server.

mod expansion;
mod expected;
mod grants;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, bail, ensure};
use portcullis_cli::{Output, output};
use portcullis_eval::memory::{Fact, Memory};
use portcullis_eval::{Budget, EvaluationContext, Query, check};
use portcullis_machine::command::check_storable;
use portcullis_model::{Clock, Context, Object, PermissionName, Relationship, Subject, Timestamp, Tuple};
use portcullis_schema::{Schema, compile};

use super::configuration::Configuration;
use super::configuration::load::Loader;
use super::schema_file::Source;
use super::validation_file::{self, ValidationFile};
use expansion::Expander;

/// Validates files, and prints each difference from their expectations.
pub(crate) fn run(output: Output, files: &[PathBuf], now: Timestamp) -> anyhow::Result<ExitCode> {
    let mut failed = false;
    for file in files {
        let path = file.to_str().and_then(|url| url.strip_prefix("file://")).map_or(file.as_path(), Path::new);
        let found = validate(path, now).with_context(|| format!("`{}`", file.display()))?;
        failed |= !found.differences.is_empty();
        match output {
            Output::Json => output::line(serde_json::json!({
                "file": file, "assertions": found.assertions, "differences": found.differences,
            })),
            Output::Table | Output::Csv => {
                let verdict = if found.differences.is_empty() { "ok" } else { "FAILED" };
                output::line(format!("{}: {verdict}, {} assertions", file.display(), found.assertions));
                for difference in &found.differences {
                    output::line(format!("  {difference}"));
                }
            }
        }
    }
    Ok(if failed { ExitCode::from(output::FAILED) } else { ExitCode::SUCCESS })
}

/// The result of validating one file.
struct Found {
    assertions: usize,
    differences: Vec<String>,
}

fn validate(path: &Path, now: Timestamp) -> anyhow::Result<Found> {
    let (configuration, file) = read(path)?;
    let schema = configuration.schema.as_deref().map(compile).transpose().map_err(|problems| anyhow!("{problems}"))?;
    let mut dataset = Dataset::new(schema, tuples(&file)?, now)?;
    if let Some(schema) = &dataset.schema {
        configuration.warn_about_roles(schema);
    }
    // A grant with a misspelt type gives nothing, so an `assertFalse` would pass without testing anything.
    for grant in &file.grants {
        dataset.check_known(&grant.subject.0)?;
        let Object { object_type, .. } = &grant.scope.0;
        let is_known = dataset.schema.as_ref().is_none_or(|schema| schema.definition(object_type).is_some());
        ensure!(is_known, "the schema has no type `{object_type}`: correct the scope `{}`", grant.scope.0);
    }
    for fact in grants::facts(&configuration, &file.grants, now)? {
        dataset.memory.put(&fact);
    }
    let mut found = Found { assertions: 0, differences: Vec::new() };
    let assertions = file.assertions.unwrap_or_default();
    for (expected, asserted) in [
        (Verdict::Allow, assertions.allowed),
        (Verdict::Deny, assertions.denied),
        (Verdict::Conditional, assertions.conditional),
    ] {
        for assertion in asserted.into_iter().flatten().flatten() {
            found.assertions += 1;
            found.differences.extend(dataset.assert(expected, &assertion)?);
        }
    }
    let Some(validation) = file.validation.filter(|validation| !validation.is_empty()) else { return Ok(found) };
    ensure!(file.grants.is_empty(), "`validation` lists no access through `grants`: use `assertions`, or another file");
    let schema = dataset.schema.as_ref().context("`validation` needs a schema: add one, or use `assertions`")?;
    let mut expander = Expander::new(schema, &dataset.tuples);
    for (relation, expected) in validation {
        found.assertions += 1;
        found.differences.extend(expected::compare(&dataset, &mut expander, &relation, &expected.unwrap_or_default())?);
    }
    Ok(found)
}

fn read(path: &Path) -> anyhow::Result<(Configuration, ValidationFile)> {
    if path.is_dir() {
        let mut loader = Loader::default();
        loader.add_path(path)?;
        return Ok((loader.finish(), ValidationFile::default()));
    }
    let text = validation_file::read(path)?;
    if validation_file::is_one(path, &text) {
        let mut file = ValidationFile::parse(&text)?;
        return Ok((file.take_configuration(path)?, file));
    }
    ensure!(!text.trim().is_empty(), "the file is empty: give a schema or a validation file");
    let source = Source::resolve(path, text)?;
    source.compile()?;
    Ok((Configuration { schema: Some(source.text), ..Configuration::default() }, ValidationFile::default()))
}

/// Parses the relationships. One that is repeated must have the same caveat and expiration each time.
fn tuples(file: &ValidationFile) -> anyhow::Result<Vec<Tuple>> {
    let mut tuples: BTreeMap<Relationship, Tuple> = BTreeMap::new();
    for (_, line) in file.relationships() {
        let tuple: Tuple = line.parse().with_context(|| format!("relationship `{line}`"))?;
        let first = tuples.entry(tuple.relationship.clone()).or_insert_with(|| tuple.clone());
        if *first != tuple {
            bail!("relationship `{line}` contradicts `{first}`: remove one");
        }
    }
    Ok(tuples.into_values().collect())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Allow,
    Deny,
    Conditional,
}

/// A schema and relationships.
struct Dataset {
    memory: Memory,
    schema: Option<Schema>,
    tuples: Vec<Tuple>,
    now: Timestamp,
}

impl Dataset {
    /// Builds the dataset, omitting relationships that have expired at `now`.
    fn new(schema: Option<Schema>, mut tuples: Vec<Tuple>, now: Timestamp) -> anyhow::Result<Self> {
        for tuple in &tuples {
            check_storable(schema.as_ref(), tuple).map_err(|refusal| anyhow!("{refusal}"))?;
        }
        tuples.retain(|tuple| tuple.qualifier.expires.is_none_or(|expires| expires > now));
        let mut memory = Memory::default();
        if let Some(schema) = &schema {
            memory.put(&Fact::Schema(schema.clone()));
        }
        for tuple in &tuples {
            memory.put(&Fact::Tuple(tuple.clone()));
        }
        Ok(Self { memory, schema, tuples, now })
    }

    fn check(
        &self,
        subject: &Subject,
        permission: &PermissionName,
        resource: &Object,
        context: Option<&Context>,
    ) -> anyhow::Result<Verdict> {
        self.check_known(subject)?;
        let clock = Some(Clock { reading: self.now, error_ms: 0 });
        let is_late = || false;
        let query = Query { subject, permission, resource };
        let outcome = check(&self.memory, query, EvaluationContext { clock, context }, &Budget::new(&is_late))?;
        Ok(match outcome.bounds.decided() {
            Some(true) => Verdict::Allow,
            Some(false) => Verdict::Deny,
            None => Verdict::Conditional,
        })
    }

    /// Refuses a subject that the schema cannot have, since it would be denied everything.
    fn check_known(&self, subject: &Subject) -> anyhow::Result<()> {
        let (object_type, relation) = match subject {
            Subject::Object(object) => (&object.object_type, None),
            Subject::Userset { object, relation } => (&object.object_type, Some(relation)),
            Subject::Wildcard(object_type) => (object_type, None),
        };
        let Some(schema) = &self.schema else { return Ok(()) };
        let Some(definition) = schema.definition(object_type) else {
            bail!("the schema has no type `{object_type}`: correct the subject `{subject}`");
        };
        match relation.filter(|relation| definition.member(relation.as_str()).is_none()) {
            Some(relation) => bail!("the schema has no `{object_type}#{relation}`: correct the subject `{subject}`"),
            None => Ok(()),
        }
    }

    /// Returns the difference if an assertion fails. Example: `document:plan#view@user:alice with {"ip": "10.0.0.1"}`.
    fn assert(&self, expected: Verdict, assertion: &str) -> anyhow::Result<Option<String>> {
        let (question, context) = match assertion.split_once(" with ") {
            Some((question, context)) => (question, Some(context)),
            None => (assertion, None),
        };
        let context: Option<Context> =
            context.map(str::parse).transpose().with_context(|| format!("assertion `{assertion}`"))?;
        let parsed: Tuple = question.trim().parse().with_context(|| format!("assertion `{assertion}`"))?;
        if question.contains('[') {
            bail!("assertion `{assertion}` has a caveat or an expiration: remove it, and give a context after `with`");
        }
        let permission = PermissionName::new(parsed.relationship.relation.as_str())?;
        let subject = &parsed.relationship.subject;
        let resource = &parsed.relationship.resource;
        let verdict = self.check(subject, &permission, resource, context.as_ref());
        let verdict = verdict.with_context(|| format!("assertion `{assertion}`"))?;
        Ok((verdict != expected).then(|| format!("- {expected:?} {assertion}\n  + {verdict:?}")))
    }
}
