//! SpiceDB's validation files: a schema, relationships and expectations in YAML. Ours may also have configuration and grants.

use std::collections::BTreeMap;
use std::mem::take;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use portcullis_model::{LockTarget, Object, PermissionName, RoleId, Subject, Timestamp};
use serde::Deserialize;
use serde_saphyr::Spanned;

use super::configuration::Configuration;
use super::configuration::format::{self, Document, Text};
use super::configuration::load::Loader;
use super::schema_file::Source;

/// The size limit of a validation file, which is read whole.
pub(super) const BYTES_MAX: usize = 64 * 1_024 * 1_024;
const NO_SCHEMA: &str = "the file has no schema: add `schema`, or `schemaFile` with a path relative to this file";
/// The keys that a configuration file cannot have.
pub(super) const TEST_KEYS: [&str; 8] =
    ["config", "now", "relationships", "grants", "locks", "assertions", "lookups", "validation"];
const CONFIGURATION_KEYS: [&str; 3] = ["schema", "schemaFile", "roles"];

/// A validation file. A misspelt or misplaced key is an error, because its assertions would never run.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ValidationFile {
    schema: Option<String>,
    /// The path of a schema file, relative to this file.
    #[serde(rename = "schemaFile")]
    schema_file: Option<String>,
    /// The path of a configuration file or folder, relative to this file.
    config: Option<String>,
    roles: format::Roles,
    entitlements: format::Entitlements,
    separations: format::Separations,
    routes: format::Routes,
    unmanaged: format::Unmanaged,
    relationships: Option<String>,
    /// The time at which everything is evaluated.
    #[serde(deserialize_with = "not_null")]
    pub(super) now: Option<Text<Timestamp>>,
    pub(super) grants: Vec<Spanned<Grant>>,
    pub(super) locks: Vec<Spanned<Text<LockTarget>>>,
    pub(super) lookups: Vec<Spanned<Lookup>>,
    pub(super) assertions: Option<Assertions>,
    /// Expected relations: the subjects of each, and the relations that they come from.
    pub(super) validation: Option<BTreeMap<String, Spanned<ExpectedSubjects>>>,
}

type ExpectedSubjects = Option<Vec<String>>;

/// A grant without an end.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Grant {
    pub(super) subject: Text<Subject>,
    pub(super) role: Text<RoleId>,
    pub(super) scope: Text<Object>,
}

/// A lookup of the resources of a `subject`, or of the subjects of a `resource`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Lookup {
    pub(super) subject: Option<Text<Subject>>,
    pub(super) resource: Option<Text<Object>>,
    pub(super) permission: Text<PermissionName>,
    #[serde(rename = "type")]
    pub(super) result_type: String,
    #[serde(default, deserialize_with = "not_null")]
    pub(super) within: Option<Text<Object>>,
    pub(super) context: Option<serde_json::Map<String, serde_json::Value>>,
    /// The whole result in any order, as `portcullis lookup` prints it.
    pub(super) expect: Option<Vec<String>>,
}

/// The assertions by their expected result. An empty item is skipped, as `zed` does.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Assertions {
    #[serde(rename = "assertTrue")]
    pub(super) allowed: Option<Vec<Option<Spanned<String>>>>,
    #[serde(rename = "assertFalse")]
    pub(super) denied: Option<Vec<Option<Spanned<String>>>>,
    #[serde(rename = "assertCaveated")]
    pub(super) conditional: Option<Vec<Option<Spanned<String>>>>,
}

/// Reads a file that may be a schema or a validation file.
pub(super) fn read(path: &Path) -> anyhow::Result<String> {
    portcullis_input::read(path, BYTES_MAX).with_context(|| format!("cannot read `{}`", path.display()))
}

/// Tells a validation file from a schema, by its extension or else by its first line that is not a YAML comment.
pub(super) fn is_one(path: &Path, text: &str) -> bool {
    let has = |expected: &str| path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case(expected));
    let first = text.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with('#'));
    let word = first.and_then(|line| line.split_whitespace().next()).unwrap_or_default();
    let is_key = word.ends_with(':') && !word.starts_with('/');
    has("yaml") || has("yml") || begins_one(word) || is_key || word.starts_with('{')
}

/// Returns whether a line can begin a validation file, and can be neither a relationship nor part of a schema.
pub(super) fn begins_one(line: &str) -> bool {
    let word = line.split_whitespace().next().unwrap_or_default();
    matches!(word, "---" | "%YAML")
        || word.strip_suffix(':').is_some_and(|key| TEST_KEYS.contains(&key) || CONFIGURATION_KEYS.contains(&key))
}

/// Reads the schema of a schema file or a validation file.
pub(super) fn read_schema(path: &Path) -> anyhow::Result<Source> {
    let text = read(path)?;
    let source = if is_one(path, &text) {
        ValidationFile::parse(&text).inspect(ValidationFile::note_unused_keys).and_then(|file| file.schema(path))
    } else {
        Source::resolve(path, text)
    };
    source.with_context(|| format!("`{}`", path.display()))
}

impl ValidationFile {
    /// Parses the one document of a file. Empty documents, such as the one after a closing `---`, are skipped.
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let mut documents: Vec<Self> = super::yaml::documents(text).context("not a validation file")?;
        if documents.len() > 1 {
            bail!("the file has {} YAML documents: put each in a file of its own", documents.len());
        }
        Ok(documents.pop().unwrap_or_default())
    }

    /// Returns the schema. `path` is the location of this file.
    pub(super) fn schema(&self, path: &Path) -> anyhow::Result<Source> {
        schema_source(path, self.schema.as_deref(), self.schema_file.as_deref())?.context(NO_SCHEMA)
    }

    /// Removes the file's own configuration, and returns it together with the one that the file refers to.
    pub(super) fn take_configuration(&mut self, path: &Path) -> anyhow::Result<Configuration> {
        let mut loader = Loader::default();
        if let Some(name) = &self.config {
            loader.add_path(&path.parent().unwrap_or(Path::new(".")).join(name))?;
        }
        let document = Document {
            schema: self.schema.take(),
            schema_file: self.schema_file.take(),
            roles: take(&mut self.roles),
            entitlements: take(&mut self.entitlements),
            separations: take(&mut self.separations),
            routes: take(&mut self.routes),
            unmanaged: take(&mut self.unmanaged),
        };
        loader.add(path, document)?;
        let configuration = loader.finish();
        ensure!(configuration != Configuration::default(), NO_SCHEMA);
        Ok(configuration)
    }

    /// Tells the user of a command that reads only the schema or the relationships what it leaves out.
    pub(super) fn note_unused_keys(&self) {
        let counts =
            [self.roles.len(), self.entitlements.len(), self.separations.len(), self.routes.len(), self.grants.len()];
        if self.config.is_some() || !self.locks.is_empty() || counts.iter().any(|count| *count > 0) {
            eprintln!(
                "note: the file's roles, grants and other configuration are not used: see `apply` and `grants import`"
            );
        }
    }

    pub(super) fn has_schema(&self) -> bool {
        given(self.schema.as_deref()).or(given(self.schema_file.as_deref())).is_some()
    }

    /// Returns the lines of `relationships` that are neither empty nor comments, with their numbers within it.
    pub(super) fn relationships(&self) -> impl Iterator<Item = (u64, &str)> {
        let lines = self.relationships.as_deref().unwrap_or_default().lines().map(str::trim);
        (1_u64..).zip(lines).filter(|(_, line)| !line.is_empty() && !line.starts_with("//"))
    }
}

/// Returns the schema that the file at `path` gives by its text or by the name of another file.
pub(super) fn schema_source(path: &Path, text: Option<&str>, name: Option<&str>) -> anyhow::Result<Option<Source>> {
    match (given(text), given(name)) {
        (Some(text), None) => Source::resolve(path, text.to_owned()).map(Some),
        (None, Some(name)) => {
            let path: PathBuf = path.parent().unwrap_or(Path::new("")).join(name);
            let text = portcullis_input::read_file(&path, BYTES_MAX);
            Source::resolve(&path, text.with_context(|| format!("cannot read `{}`", path.display()))?).map(Some)
        }
        (Some(_), Some(_)) => bail!("the file has both `schema` and `schemaFile`: remove one"),
        (None, None) => Ok(None),
    }
}

/// Refuses a key without a value, as a template leaves it whose variable is unset.
fn not_null<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

fn given(value: Option<&str>) -> Option<&str> {
    value.filter(|text| !text.trim().is_empty())
}
