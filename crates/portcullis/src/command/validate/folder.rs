//! Finds the validation files below a folder.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::command::configuration::load;
use crate::command::validation_file::{self, TEST_KEYS};
use crate::command::yaml;

/// Returns what to validate for an argument. A folder without validation files is one configuration.
pub(super) fn expand(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    if path.is_dir() {
        load::find(path, load::DEPTH_MAX, &mut files)?;
    }
    let mut tests = BTreeSet::new();
    let mut named = BTreeSet::new();
    for file in &files {
        // A file that cannot be read is reported when it is run, or loaded as configuration.
        let documents = validation_file::read(file).and_then(|text| yaml::documents::<Value>(&text));
        for document in documents.unwrap_or_default() {
            if TEST_KEYS.iter().any(|key| document.get(key).is_some()) {
                tests.insert(file.clone());
            }
            if let Some(config) = document["config"].as_str() {
                let config = file.with_file_name(config);
                let mut parts = Vec::new();
                if config.is_dir() {
                    load::find(&config, load::DEPTH_MAX, &mut parts)?;
                }
                named.extend(parts.iter().chain([&config]).filter_map(|part| part.canonicalize().ok()));
            }
        }
    }
    if tests.is_empty() {
        return Ok(vec![path.to_owned()]);
    }
    // Every other file runs, so that one with a misspelt key fails instead of being skipped.
    files.retain(|file| tests.contains(file) || !file.canonicalize().is_ok_and(|file| named.contains(&file)));
    Ok(files)
}
