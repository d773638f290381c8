//! `portcullis schema`.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use clap::Subcommand;
use portcullis_cli::{Global, Output, output};
use portcullis_client::{Client, v1};
use portcullis_schema::limit::TEXT_BYTES_MAX;
use portcullis_schema::{Header, Schema, compile, diff, headers, print};
use portcullis_service::warnings::upgrade;
use serde_json::json;

use super::schema_file::Source;
use super::warnings::{Remote, Strictness, print_once};
use super::{revision, validation_file, write_options};
use crate::args::{AsOf, Write};

/// `portcullis schema`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Write the tenant's schema, replacing any existing one.
    Write {
        /// Schema file or validation file, or `-` for standard input.
        file: PathBuf,
        #[command(flatten)]
        strictness: Strictness,
        #[command(flatten)]
        write: Write,
    },
    /// Print the tenant's schema.
    Read {
        #[command(flatten)]
        as_of: AsOf,
    },
    /// Compare a schema file with the stored schema.
    Diff {
        /// Schema file or validation file, or `-` for standard input.
        file: PathBuf,
    },
    /// Test whether `schema write` would accept a file, and change nothing. To try a check with the file, use `check --draft`.
    Check {
        /// Schema file or validation file, or `-` for standard input. Without it, list the stored permissions and locks whose
        /// meaning cluster version 14 changes.
        file: Option<PathBuf>,
        #[command(flatten)]
        strictness: Strictness,
    },
    /// Print a schema in canonical form, without a server.
    Fmt {
        /// Schema file or validation file, or `-` for standard input.
        file: PathBuf,
        /// Rewrite the file instead of printing it.
        #[arg(long)]
        write: bool,
    },
}

impl Command {
    /// Returns whether the command works without a server.
    pub(crate) fn is_local(&self) -> bool {
        match self {
            Self::Fmt { .. } => true,
            Self::Write { .. } | Self::Read { .. } | Self::Diff { .. } | Self::Check { .. } => false,
        }
    }
}

/// Runs a command that needs a server.
pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    match command {
        Command::Write { file, strictness, write } => {
            let schema = sendable(&file)?;
            warn_if_empty(&file, &schema);
            if strictness.is_strict() {
                check(client, &schema, strictness).await?;
            }
            let request = v1::WriteSchemaRequest { tenant: String::new(), schema, options: Some(write_options(write)) };
            let answer = client.write_schema(request).await?;
            output::warnings(&answer.warnings);
            output::one(output, &answer, |answer| {
                format!("written at revision {}", revision(answer.position.as_ref()))
            });
        }
        Command::Read { as_of } => {
            let request =
                v1::ReadSchemaRequest { tenant: String::new(), consistency: super::as_of(client, &as_of).await? };
            let answer = client.read_schema(request).await?;
            match output {
                Output::Table => output::document(answer.schema.trim_end()),
                Output::Json | Output::Csv => {
                    output::one(output, &answer, |answer| answer.schema.trim_end().to_owned());
                }
            }
        }
        Command::Diff { file } => {
            let new = compiled(&file, &validation_file::read_schema(&file)?)?;
            let answer = client.read_schema(v1::ReadSchemaRequest::default()).await?;
            let old =
                compile(&answer.schema).map_err(|problems| anyhow!("the stored schema is invalid: {problems}"))?;
            let changes = diff(&old, &new);
            for change in &changes {
                let kind = change.kind.to_string();
                let gives_access = change.gives_access(&old, &new);
                match output {
                    Output::Json => output::line(json!({
                        "change": kind, "givesAccess": gives_access, "takesAccess": change.takes_access,
                        "orphans": change.orphans,
                    })),
                    Output::Table | Output::Csv => {
                        let takes = if change.takes_access { "  (may take access away)" } else { "" };
                        let orphans = if change.orphans { "  (refused while relationships need it)" } else { "" };
                        let gives = if gives_access { "  (may give access)" } else { "" };
                        output::line(format!("{kind}{gives}{takes}{orphans}"));
                    }
                }
            }
            if changes.is_empty() && output != Output::Json {
                output::line("nothing would change");
            }
        }
        Command::Check { file: None, strictness } => list_upgrade(client, output, strictness).await?,
        Command::Check { file: Some(file), strictness } => {
            let schema = sendable(&file)?;
            warn_if_empty(&file, &schema);
            let answer = check(client, &schema, strictness).await?;
            output::one(output, &answer, |_| "the schema can be written".to_owned());
        }
        Command::Fmt { .. } => unreachable!("INVARIANT: it needs no client"),
    }
    Ok(())
}

/// The server names the problems of a schema that does not compile.
fn warn_if_empty(file: &Path, text: &str) {
    if compile(text).is_ok_and(|schema| schema.definitions().next().is_none()) {
        output::warnings(&[format!("`{}` defines no type, and replaces the whole schema", file.display())]);
    }
}

/// Prints the warnings of a dry run, and fails if they must stop the write.
async fn check(client: &Client, schema: &str, strictness: Strictness) -> anyhow::Result<v1::ValidateSchemaResponse> {
    let request = v1::ValidateSchemaRequest { tenant: String::new(), schema: schema.to_owned(), item: None };
    let answer = client.validate_schema(request).await?;
    // What an upgrade will change is no fault of this schema.
    let (of_upgrade, of_schema): (Vec<_>, Vec<_>) =
        answer.warnings.iter().cloned().partition(|warning| warning.starts_with(upgrade::PREFIX));
    output::warnings(&of_schema);
    print_once(&of_upgrade);
    strictness.check().map(|()| answer)
}

/// Reads the tenant instead of asking for a dry run, so that it also works in a store, without a schema, and with older nodes.
async fn list_upgrade(client: &Client, output: Output, strictness: Strictness) -> anyhow::Result<()> {
    let schema = stored(client).await?.map(|text| compile(&text)).transpose()?;
    let warnings = upgrade::changes(schema.as_ref(), &Remote(client)).await.map_err(|why| anyhow!(why))?;
    output::warnings(&warnings);
    strictness.check()?;
    let answer = v1::ValidateSchemaResponse { explanation: None, warnings };
    output::one(output, &answer, |answer| match answer.warnings.len() {
        0 => "cluster version 14 changes the meaning of no permission or lock".to_owned(),
        count => format!("permissions and locks whose meaning cluster version 14 may change: {count}"),
    });
    Ok(())
}

/// Returns the text of the tenant's schema, if it has one.
pub(super) async fn stored(client: &Client) -> anyhow::Result<Option<String>> {
    match client.read_schema(v1::ReadSchemaRequest::default()).await {
        Ok(read) => Ok(Some(read.schema)),
        Err(error) if error.reason() == "SCHEMA_NOT_FOUND" => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Returns the tenant's schema, if it has one, followed by a store's older models.
pub(super) async fn all_stored(client: &Client, global: &Global) -> anyhow::Result<Vec<Schema>> {
    let Some(schema) = stored(client).await?.map(|text| compile(&text)).transpose()? else { return Ok(Vec::new()) };
    if !schema.is_model() {
        return Ok(vec![schema]);
    }
    portcullis_sync::remote::schemas(client, super::configuration::tenant(client, global).await?.as_str(), schema).await
}

/// Runs a command that needs no server.
pub(crate) fn run_locally(output: Output, command: Command) -> anyhow::Result<()> {
    match command {
        Command::Fmt { file, write: false } => {
            let text = print(&compiled(&file, &validation_file::read_schema(&file)?)?);
            match output {
                Output::Json => output::line(json!({ "schema": text })),
                Output::Table | Output::Csv => output::line(text.trim_end()),
            }
        }
        Command::Fmt { file, write: true } => {
            if portcullis_input::is_stdin(&file) {
                bail!("cannot write back to standard input: omit `--write`");
            }
            let source = validation_file::read(&file)?;
            let has_imports = headers(&source).iter().any(|(header, _)| matches!(header, Header::Import(_)));
            if has_imports || validation_file::is_one(&file, &source) {
                bail!(
                    "`{}` has imports or is a validation file, which formatting would not keep: leave out `--write` to print the schema",
                    file.display()
                );
            }
            let text = print(&compile(&source).map_err(|problems| anyhow!("`{}`: {problems}", file.display()))?);
            if count_partials(&text) < count_partials(&source) {
                bail!(
                    "`{}` uses partials, which formatting would inline or delete: leave out `--write` to print the result",
                    file.display()
                );
            }
            std::fs::write(&file, text).with_context(|| format!("cannot write `{}`", file.display()))?;
            if output == Output::Json {
                output::line(json!({ "file": file.to_string_lossy() }));
            }
        }
        Command::Write { .. } | Command::Read { .. } | Command::Diff { .. } | Command::Check { .. } => {
            unreachable!("INVARIANT: these need a client")
        }
    }
    Ok(())
}

/// Counts the word `partial`. The printed schema keeps it in names and comments, but not as a keyword.
fn count_partials(text: &str) -> usize {
    text.split(|letter: char| !letter.is_alphanumeric() && letter != '_').filter(|word| *word == "partial").count()
}

fn compiled(file: &Path, source: &Source) -> anyhow::Result<Schema> {
    source.compile().with_context(|| format!("`{}`", file.display()))
}

/// Reads a schema that fits in a message. It is compiled here if the server could not name the limit, or the file of a problem.
pub(super) fn sendable(file: &Path) -> anyhow::Result<String> {
    let source = validation_file::read_schema(file)?;
    if source.text.len() > TEXT_BYTES_MAX || source.has_imports() {
        compiled(file, &source)?;
    }
    Ok(source.text)
}
