//! `portcullis validate`: runs SpiceDB validation files in-process, without a server.

mod expansion;
mod expected;
mod folder;
mod grants;
mod lookup;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, bail, ensure};
use portcullis_cli::{Output, output};
use portcullis_eval::memory::{Fact, Memory};
use portcullis_eval::{Budget, EvaluationContext, Query, check, explain};
use portcullis_machine::command::check_storable;
use portcullis_model::{
    Clock, Context, Object, PermissionName, RelationName, Relationship, Subject, Timestamp, Tuple, TypeName,
};
use portcullis_schema::{Schema, compile, lint};

use super::configuration::Configuration;
use super::configuration::load::Loader;
use super::schema_file::Source;
use super::validation_file::{self, ValidationFile};
use super::warnings::{Strictness, print_once};
use expansion::Expander;

/// Validates files, and prints each difference from their expectations. An invalid file does not stop the others.
pub(crate) fn run(
    output: Output,
    arguments: &[PathBuf],
    strictness: Strictness,
    now: Timestamp,
) -> anyhow::Result<ExitCode> {
    let mut failed = false;
    // Files that share a configuration would repeat its warnings.
    let mut warned = BTreeSet::new();
    for argument in arguments {
        let root = argument.to_str().and_then(|url| url.strip_prefix("file://")).map_or(argument.as_path(), Path::new);
        for path in folder::expand(root)? {
            let name = if path == root { argument } else { &path }.display().to_string();
            match validate(&path, now) {
                Ok(mut found) => {
                    found.warnings.retain(|warning| warned.insert(warning.clone()));
                    found.print(output, &name);
                    failed |= !found.failures.is_empty();
                }
                Err(error) => {
                    eprintln!("error: {}", output::block(&portcullis_input::abridged(&format!("`{name}`: {error:#}"))));
                    failed = true;
                }
            }
        }
    }
    strictness.check()?;
    Ok(if failed { ExitCode::from(output::FAILED) } else { ExitCode::SUCCESS })
}

/// The result of validating one file.
#[derive(Default)]
struct Found {
    assertions: usize,
    failures: Vec<Failure>,
    warnings: Vec<String>,
}

#[derive(serde::Serialize)]
struct Failure {
    line: u64,
    difference: String,
    /// The steps that `check --explain` would print.
    explanation: Vec<String>,
}

impl Found {
    fn print(&self, output: Output, file: &str) {
        output::warnings(&self.warnings);
        if output == Output::Json {
            let differences: Vec<&String> = self.failures.iter().map(|failure| &failure.difference).collect();
            output::line(serde_json::json!({
                "file": file, "assertions": self.assertions, "differences": differences, "failures": self.failures,
                "warnings": self.warnings,
            }));
            return;
        }
        let verdict = if self.failures.is_empty() { "ok" } else { "FAILED" };
        output::line(format!("{file}: {verdict}, {} assertions", self.assertions));
        for Failure { line, difference, explanation } in &self.failures {
            output::line(format!("{file}:{line}:\n  {difference}"));
            for step in explanation {
                output::line(format!("    {}", output::inline(step)));
            }
        }
    }
}

fn validate(path: &Path, now: Timestamp) -> anyhow::Result<Found> {
    let (configuration, file) = read(path)?;
    let now = file.now.as_ref().map_or(now, |now| now.0);
    let schema = configuration.schema.as_deref().map(compile).transpose().map_err(|problems| anyhow!("{problems}"))?;
    let tuples = tuples(&file, schema.as_ref())?;
    let mut dataset = Dataset::new(schema, tuples, now);
    // A grant with a misspelt type gives nothing, so an `assertFalse` would pass without testing anything.
    for grant in &file.grants {
        let scope = &grant.value.scope.0;
        dataset
            .check_known(&grant.value.subject.0)
            .and_then(|()| dataset.check_defined(&scope.object_type, None, &format!("the scope `{scope}`")))
            .with_context(|| format!("line {}", grant.referenced.line()))?;
    }
    for target in &file.locks {
        let place = || format!("line {}: lock on `{}`", target.referenced.line(), target.value.0);
        dataset.check_known(target.value.0.as_subject()).with_context(place)?;
    }
    if let Some(schema) = &dataset.schema
        && !schema.is_model()
        && let Some(problem) = schema.broken_ban(None)
    {
        anyhow::bail!("invalid schema: {problem}");
    }
    for fact in grants::facts(&configuration, &file, now)? {
        dataset.memory.put(&fact);
    }
    let mut found = Found { warnings: dataset.warnings(&configuration, &file), ..Found::default() };
    let assertions = file.assertions.unwrap_or_default();
    for (expected, asserted) in [
        (Verdict::Allow, assertions.allowed),
        (Verdict::Deny, assertions.denied),
        (Verdict::Conditional, assertions.conditional),
    ] {
        for assertion in asserted.into_iter().flatten().flatten() {
            let line = assertion.referenced.line();
            found.assertions += 1;
            found
                .failures
                .extend(dataset.assert(expected, &assertion.value, line).with_context(|| format!("line {line}"))?);
        }
    }
    for lookup in &file.lookups {
        let line = lookup.referenced.line();
        found.assertions += 1;
        found.failures.extend(lookup::compare(&dataset, &lookup.value, line).with_context(|| format!("line {line}"))?);
    }
    let Some(validation) = file.validation.filter(|validation| !validation.is_empty()) else { return Ok(found) };
    ensure!(file.grants.is_empty(), "`validation` lists no access through `grants`: use `lookups`, or another file");
    ensure!(file.locks.is_empty(), "`validation` ignores `locks`: use `lookups`, or another file");
    let schema = dataset.schema.as_ref().context("`validation` needs a schema: add one, or use `assertions`")?;
    let mut expander = Expander::new(schema, &dataset.tuples);
    for (relation, expected) in validation {
        let line = expected.referenced.line();
        found.assertions += 1;
        let differences = expected::compare(&dataset, &mut expander, &relation, &expected.value.unwrap_or_default());
        for difference in differences.with_context(|| format!("line {line}"))? {
            found.failures.push(Failure { line, difference, explanation: Vec::new() });
        }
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
    print_once(&lints(&source, &source.compile()?));
    Ok((Configuration { schema: Some(source.text), ..Configuration::default() }, ValidationFile::default()))
}

/// Returns the remarks on a schema's style. They are advice, so `--fail-on-warn` tolerates them.
fn lints(source: &Source, schema: &Schema) -> Vec<String> {
    let located = lint(schema).into_iter().map(|warning| {
        let (line, column) = warning.location.line_and_column(&source.text);
        let (file, line) = source.origin(line);
        format!("{}:{line}:{column}: {warning}", file.display())
    });
    located.collect()
}

/// Parses the relationships. One that is repeated must have the same caveat and expiration each time.
fn tuples(file: &ValidationFile, schema: Option<&Schema>) -> anyhow::Result<Vec<Tuple>> {
    let mut tuples: BTreeMap<Relationship, Tuple> = BTreeMap::new();
    for (number, line) in file.relationships() {
        let place = || format!("line {number} of `relationships`: relationship `{line}`");
        let tuple: Tuple = line.parse().with_context(place)?;
        check_storable(schema, &tuple).map_err(|refusal| anyhow!("{}: {refusal}", place()))?;
        let first = tuples.entry(tuple.relationship.clone()).or_insert_with(|| tuple.clone());
        if *first != tuple {
            bail!("{} contradicts `{first}`: remove one", place());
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
    fn new(schema: Option<Schema>, mut tuples: Vec<Tuple>, now: Timestamp) -> Self {
        tuples.retain(|tuple| tuple.qualifier.expires.is_none_or(|expires| expires > now));
        let mut memory = Memory::default();
        if let Some(schema) = &schema {
            memory.put(&Fact::Schema(schema.clone()));
        }
        for tuple in &tuples {
            memory.put(&Fact::Tuple(tuple.clone()));
        }
        Self { memory, schema, tuples, now }
    }

    fn check(
        &self,
        subject: &Subject,
        permission: &PermissionName,
        resource: &Object,
        context: Option<&Context>,
    ) -> anyhow::Result<Verdict> {
        self.check_known(subject)?;
        let query = Query { subject, permission, resource };
        let outcome = check(&self.memory, query, self.evaluation(context), &Budget::new(&|| false))?;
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
        self.check_defined(object_type, relation, &format!("the subject `{subject}`"))
    }

    fn check_defined(
        &self,
        object_type: &TypeName,
        relation: Option<&RelationName>,
        place: &str,
    ) -> anyhow::Result<()> {
        let Some(schema) = &self.schema else { return Ok(()) };
        let Some(definition) = schema.definition(object_type) else {
            bail!("the schema has no type `{object_type}`: correct {place}");
        };
        match relation.filter(|relation| definition.member(relation.as_str()).is_none()) {
            Some(relation) => bail!("the schema has no `{object_type}#{relation}`: correct {place}"),
            None => Ok(()),
        }
    }

    /// Returns the difference if an assertion fails. Example: `document:plan#view@user:alice with {"ip": "10.0.0.1"}`.
    fn assert(&self, expected: Verdict, assertion: &str, line: u64) -> anyhow::Result<Option<Failure>> {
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
        Ok((verdict != expected).then(|| Failure {
            line,
            difference: format!("- {expected:?} {assertion}\n  + {verdict:?}"),
            explanation: self.explain(Query { subject, permission: &permission, resource }, context.as_ref()),
        }))
    }

    fn explain(&self, query: Query<'_>, context: Option<&Context>) -> Vec<String> {
        match explain(&self.memory, query, self.evaluation(context), &Budget::new(&|| false)) {
            Ok(found) => found
                .steps
                .iter()
                .map(ToString::to_string)
                .chain(found.truncated.then(|| "… truncated".to_owned()))
                .collect(),
            Err(error) => vec![format!("there is no explanation: {error}")],
        }
    }

    fn evaluation<'a>(&self, context: Option<&'a Context>) -> EvaluationContext<'a> {
        EvaluationContext { clock: Some(Clock { reading: self.now, error_ms: 0 }), context }
    }

    fn warnings(&self, configuration: &Configuration, file: &ValidationFile) -> Vec<String> {
        let Some(schema) = &self.schema else { return Vec::new() };
        let mut warnings = configuration.warnings(schema, None);
        for grant in &file.grants {
            warnings.add_grant(grant.value.role.0.as_str(), &grant.value.scope.0);
        }
        for target in &file.locks {
            warnings.add_lock(&target.value.0);
        }
        warnings.finish()
    }
}
