//! Reads configuration files and folders.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use portcullis_cli::output;
use serde_json::Value;

use super::Configuration;
use super::format::Document;
use crate::command::validation_file::{BYTES_MAX, schema_source};
use crate::command::yaml;

/// How deep folders may be nested. It also ends a loop of symbolic links.
pub(in crate::command) const DEPTH_MAX: usize = 16;

/// Merges documents, of which no two may declare the same item.
#[derive(Default)]
pub(in crate::command) struct Loader {
    configuration: Configuration,
    /// The file that declares each item.
    origins: BTreeMap<String, PathBuf>,
}

impl Loader {
    /// Adds a file, standard input, or every YAML file in a folder and below it.
    pub(in crate::command) fn add_path(&mut self, path: &Path) -> anyhow::Result<()> {
        let mut files = Vec::new();
        if path.is_dir() {
            find(path, DEPTH_MAX, &mut files)?;
            ensure!(!files.is_empty(), "`{}` has no `.yaml` or `.yml` file: give another folder", path.display());
        } else {
            files.push(path.to_owned());
        }
        for file in files {
            let text = portcullis_input::read(&file, BYTES_MAX);
            let text = text.with_context(|| format!("cannot read `{}`", file.display()))?;
            self.add_text(&file, &text).with_context(|| format!("`{}`", file.display()))?;
        }
        Ok(())
    }

    pub(in crate::command) fn finish(self) -> Configuration {
        self.configuration
    }

    fn add_text(&mut self, file: &Path, text: &str) -> anyhow::Result<()> {
        let documents: Vec<Document> = yaml::documents(text)?;
        // With `--prune`, a file that was truncated by accident would delete its items.
        ensure!(!documents.is_empty(), "the file is empty: delete it, or write `{{}}` in it to declare nothing");
        yaml::documents(text)?.iter().try_for_each(|document| refuse_empty("", document))?;
        documents.into_iter().try_for_each(|document| self.add(file, document))?;
        self.refuse_unmanaged()
    }

    /// Adds a document of `file`. It may declare unmanaged items, as a validation file does to stand in for the application.
    pub(in crate::command) fn add(&mut self, file: &Path, document: Document) -> anyhow::Result<()> {
        output::warnings(&document.warnings());
        let Document { schema, schema_file, roles, entitlements, separations, routes, unmanaged } = document;
        if let Some(source) = schema_source(file, schema.as_deref(), schema_file.as_deref())? {
            self.declare(file, "the schema".to_owned())?;
            // A truncated file would remove every condition that the schema puts on grants.
            let has_types = source.compile()?.definitions().next().is_some();
            ensure!(
                has_types || schema_file.is_none(),
                "the `schemaFile` of `{}` defines no type: give the whole schema, or remove the key",
                file.display()
            );
            self.configuration.schema = Some(source.text);
        }
        for (id, role) in roles {
            self.declare(file, format!("role `{}`", id.0))?;
            self.configuration.roles.insert(id.0, role.into());
        }
        for (id, entitlement) in entitlements {
            let name = self.declare(file, format!("entitlement `{}`", id.0))?;
            let entitlement = entitlement.parse(&id.0).context(name)?;
            self.configuration.entitlements.insert(id.0, entitlement);
        }
        for (id, separation) in separations {
            self.declare(file, format!("separation `{}`", id.0))?;
            self.configuration.separations.insert(id.0, separation.into());
        }
        for (id, route) in routes {
            let name = self.declare(file, format!("route rule `{}`", id.0))?;
            let route = route.parse(&id.0).context(name)?;
            self.configuration.routes.insert(id.0, route);
        }
        self.configuration.unmanaged.extend(unmanaged.into_iter().map(|prefix| prefix.0));
        Ok(())
    }

    /// Refuses an item that is both declared and unmanaged, because applying it would undo the application's changes.
    fn refuse_unmanaged(&self) -> anyhow::Result<()> {
        for prefix in &self.configuration.unmanaged {
            for kind in ["role", "entitlement", "separation", "route rule"] {
                let start = format!("{kind} `{prefix}");
                if let Some((name, file)) = self.origins.range(start.clone()..).next()
                    && name.starts_with(&start)
                {
                    bail!(
                        "{name} is declared in `{}`, but `{prefix}` is `unmanaged`: remove or rename it",
                        file.display()
                    );
                }
            }
        }
        Ok(())
    }

    fn declare(&mut self, file: &Path, name: String) -> anyhow::Result<String> {
        match self.origins.entry(name.clone()) {
            Entry::Occupied(first) => bail!("{name} is already declared in `{}`: remove one", first.get().display()),
            Entry::Vacant(entry) => entry.insert(file.to_owned()),
        };
        Ok(name)
    }
}

/// Refuses a key without a value. A template's unset variable would otherwise remove a limit or a condition.
fn refuse_empty(path: &str, value: &Value) -> anyhow::Result<()> {
    let is_empty = value.is_null() || (value.as_str().is_some_and(|text| text.trim().is_empty()) && path != "schema.");
    ensure!(!is_empty, "`{}` has no value: give one, or remove the key", path.trim_end_matches('.'));
    value.as_object().into_iter().flatten().try_for_each(|(key, value)| refuse_empty(&format!("{path}{key}."), value))
}

/// Collects the YAML files in the order of their names. Hidden entries are skipped: editors and Kubernetes keep copies in them.
pub(in crate::command) fn find(folder: &Path, depth: usize, files: &mut Vec<PathBuf>) -> anyhow::Result<()> {
    ensure!(depth > 0, "`{}` is nested more than {DEPTH_MAX} folders deep: remove a link", folder.display());
    let list = || folder.read_dir()?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>();
    let mut paths = list().with_context(|| format!("cannot read `{}`", folder.display()))?;
    paths.retain(|path| !path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".")));
    paths.sort();
    for path in paths {
        let has = |expected: &str| path.extension().is_some_and(|found| found.eq_ignore_ascii_case(expected));
        if path.is_dir() {
            find(&path, depth - 1, files)?;
        } else if has("yaml") || has("yml") {
            files.push(path);
        }
    }
    Ok(())
}
