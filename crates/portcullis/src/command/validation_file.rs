//! SpiceDB's validation files: a schema, relationships and expectations in YAML.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use serde::Deserialize;

use super::schema_file::Source;

/// The size limit of a validation file, which is read whole.
pub(super) const BYTES_MAX: usize = 64 * 1_024 * 1_024;
const KEYS: [&str; 5] = ["schema", "schemaFile", "relationships", "assertions", "validation"];

/// A validation file. A misspelt or misplaced key is an error, because its assertions would never run.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ValidationFile {
    schema: Option<String>,
    /// The path of a schema file, relative to this file.
    #[serde(rename = "schemaFile")]
    schema_file: Option<String>,
    relationships: Option<String>,
    pub(super) assertions: Option<Assertions>,
    /// Expected relations: the subjects of each, and the relations that they come from.
    pub(super) validation: Option<BTreeMap<String, Option<Vec<String>>>>,
}

/// The assertions by their expected result. An empty item is skipped, as `zed` does.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Assertions {
    #[serde(rename = "assertTrue")]
    pub(super) allowed: Option<Vec<Option<String>>>,
    #[serde(rename = "assertFalse")]
    pub(super) denied: Option<Vec<Option<String>>>,
    #[serde(rename = "assertCaveated")]
    pub(super) conditional: Option<Vec<Option<String>>>,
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
    matches!(word, "---" | "%YAML") || word.strip_suffix(':').is_some_and(|key| KEYS.contains(&key))
}

/// Reads the schema of a schema file or a validation file.
pub(super) fn read_schema(path: &Path) -> anyhow::Result<Source> {
    let text = read(path)?;
    let source = if is_one(path, &text) {
        ValidationFile::parse(&text).and_then(|file| file.schema(path))
    } else {
        Source::resolve(path, text)
    };
    source.with_context(|| format!("`{}`", path.display()))
}

impl ValidationFile {
    /// Parses the one document of a file. Empty documents, such as the one after a closing `---`, are skipped.
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let mut documents: Vec<Self> =
            serde_saphyr::from_multiple(text).map_err(|error| anyhow!("not a validation file: {error}"))?;
        if documents.len() > 1 {
            bail!("the file has {} YAML documents: put each in a file of its own", documents.len());
        }
        Ok(documents.pop().unwrap_or_default())
    }

    /// Returns the schema. `path` is the location of this file.
    pub(super) fn schema(&self, path: &Path) -> anyhow::Result<Source> {
        match (given(self.schema.as_deref()), given(self.schema_file.as_deref())) {
            (Some(text), None) => Source::resolve(path, text.to_owned()),
            (None, Some(name)) => {
                let path: PathBuf = path.parent().unwrap_or(Path::new("")).join(name);
                let text = portcullis_input::read_file(&path, BYTES_MAX);
                Source::resolve(&path, text.with_context(|| format!("cannot read `{}`", path.display()))?)
            }
            (Some(_), Some(_)) => bail!("the file has both `schema` and `schemaFile`: remove one"),
            (None, None) => {
                bail!("the file has no schema: add `schema`, or `schemaFile` with a path relative to this file")
            }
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

fn given(value: Option<&str>) -> Option<&str> {
    value.filter(|text| !text.trim().is_empty())
}
