//! `portcullis config-export`.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use portcullis_cli::{Global, Output, output};
use portcullis_client::Client;
use serde_json::json;

use super::format::Document;
use super::{Stored, unmanaged};

const YAML_FILE: &str = "portcullis.yaml";
const SCHEMA_FILE: &str = "schema.zed";
const JSON_SCHEMA_FILE: &str = "configuration.schema.json";

/// `portcullis config-export`.
#[derive(Debug, clap::Args)]
pub(crate) struct Flags {
    /// Folder to write the files to; created if necessary. Without it, one document is printed.
    #[arg(value_name = "DIR")]
    folder: Option<PathBuf>,
    /// Replace files that exist.
    #[arg(long, requires = "folder")]
    force: bool,
}

pub(crate) async fn run(client: &Client, global: &Global, flags: Flags) -> anyhow::Result<()> {
    let mut configuration = Stored::read(client, global).await?.configuration;
    configuration.roles.retain(|id, role| !unmanaged::is_fencing_token(id, role));
    let mut document = Document::from(&configuration);
    let Some(folder) = flags.folder.filter(|folder| folder != Path::new("-")) else {
        match global.output {
            Output::Json => output::line(serde_json::to_string(&document)?),
            Output::Table | Output::Csv => output::document(document.to_yaml()?.trim_end_matches('\n')),
        }
        return Ok(());
    };
    let mut files = vec![(JSON_SCHEMA_FILE, Document::json_schema()?)];
    if let Some(schema) = document.schema.take() {
        document.schema_file = Some(SCHEMA_FILE.to_owned());
        files.push((SCHEMA_FILE, schema));
    }
    files.push((YAML_FILE, format!("# yaml-language-server: $schema={JSON_SCHEMA_FILE}\n{}", document.to_yaml()?)));
    let files: Vec<(PathBuf, String)> = files.into_iter().map(|(name, text)| (folder.join(name), text)).collect();
    for (path, _) in &files {
        let remedy = "choose another folder, or replace it with `--force`";
        ensure!(flags.force || !path.exists(), "`{}` exists: {remedy}", path.display());
    }
    std::fs::create_dir_all(&folder).with_context(|| format!("cannot create `{}`", folder.display()))?;
    for (path, text) in &files {
        std::fs::write(path, text).with_context(|| format!("cannot write `{}`", path.display()))?;
        match global.output {
            Output::Json => output::line(json!({ "file": path.to_string_lossy() })),
            Output::Table | Output::Csv => output::line(path.display()),
        }
    }
    Ok(())
}
