//! The licences of the third-party crates in the binary, which must accompany it when it is distributed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Context, Result};
use cargo_metadata::{DependencyKind, Metadata, Package};

const FILE_PREFIXES: &[&str] = &["LICENSE", "LICENCE", "COPYING", "NOTICE"];
/// How deep to search crates that bundle a C library, whose licence is in the library's own folder.
const BUNDLED_DEPTH: usize = 3;

/// Lists every dependency with its licence, followed by each distinct licence text.
pub(super) fn text(metadata: &Metadata) -> Result<String> {
    let mut notices = "Portcullis contains these crates. Their sources are available from crates.io.\n\n".to_owned();
    let mut users_by_text: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for package in dependencies(metadata)? {
        let licence = package.license.as_deref().unwrap_or("see its licence text");
        writeln!(notices, "{} {}: {licence}", package.name, package.version)?;
        let depth = if package.links.is_some() { BUNDLED_DEPTH } else { 0 };
        for text in licence_texts(package.manifest_path.with_file_name("").as_std_path(), depth)? {
            users_by_text.entry(text).or_default().insert(package.name.as_str());
        }
    }
    for (text, users) in users_by_text {
        write!(notices, "\n======== {} ========\n\n{text}\n", Vec::from_iter(users).join(", "))?;
    }
    Ok(notices)
}

/// Returns the third-party packages that `portcullis` reaches through normal dependencies, sorted by name.
fn dependencies(metadata: &Metadata) -> Result<Vec<&Package>> {
    let graph = metadata.resolve.as_ref().context("cargo metadata gave no dependency graph")?;
    let binary = metadata.workspace_packages().into_iter().find(|package| package.name.as_str() == "portcullis");
    let mut waiting = vec![&binary.context("the workspace has no package `portcullis`")?.id];
    let mut reached = BTreeSet::new();
    while let Some(id) = waiting.pop() {
        if reached.insert(id) {
            let edges = graph[id].deps.iter();
            let normal = edges.filter(|edge| edge.dep_kinds.iter().any(|kind| kind.kind == DependencyKind::Normal));
            waiting.extend(normal.map(|edge| &edge.pkg));
        }
    }
    let mut packages: Vec<&Package> = reached.into_iter().map(|id| &metadata[id]).collect();
    packages.retain(|package| package.source.is_some());
    packages.sort_by_key(|package| (&package.name, &package.version));
    Ok(packages)
}

fn licence_texts(folder: &Path, depth: usize) -> Result<Vec<String>> {
    let mut texts = Vec::new();
    for entry in std::fs::read_dir(folder).with_context(|| format!("cannot read `{}`", folder.display()))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        if entry.path().is_dir() {
            if let Some(depth) = depth.checked_sub(1) {
                texts.extend(licence_texts(&entry.path(), depth)?);
            }
        } else if FILE_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            texts.push(String::from_utf8_lossy(&crate::files::read(&entry.path())?).trim().to_owned());
        }
    }
    Ok(texts)
}
