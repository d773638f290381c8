//! `portcullis schema`.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use clap::Subcommand;
use portcullis_client::{Client, v1};
use portcullis_schema::limit::TEXT_BYTES_MAX;
use portcullis_schema::{Schema, compile, diff, lint, print};
use serde_json::json;

use super::{revision, write_options};
use crate::args::{AsOf, Output, Write};
use crate::output;

/// `portcullis schema`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Write the tenant's schema, replacing any existing one.
    Write {
        /// Schema file, or `-` for standard input.
        file: PathBuf,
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
        /// Schema file, or `-` for standard input.
        file: PathBuf,
    },
    /// Print a schema in canonical form, without a server.
    Fmt {
        /// Schema file, or `-` for standard input.
        file: PathBuf,
        /// In-place rewrite of the file.
        #[arg(long)]
        write: bool,
    },
    /// Print warnings about a schema, without a server.
    Lint {
        /// Schema file, or `-` for standard input.
        file: PathBuf,
    },
}

impl Command {
    /// Returns whether the command works without a server.
    pub(crate) fn is_local(&self) -> bool {
        match self {
            Self::Fmt { .. } | Self::Lint { .. } => true,
            Self::Write { .. } | Self::Read { .. } | Self::Diff { .. } => false,
        }
    }
}

/// Runs a command that needs a server.
pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    match command {
        Command::Write { file, write } => {
            let schema = sendable(&file)?;
            if compile(&schema).is_ok_and(|schema| schema.definitions().next().is_none()) {
                eprintln!("warning: `{}` defines no type, and replaces the whole schema", file.display());
            }
            let request = v1::WriteSchemaRequest { tenant: String::new(), schema, options: Some(write_options(write)) };
            let answer = client.write_schema(request).await?;
            output::one(output, &answer, |answer| {
                format!("written at revision {}", revision(answer.position.as_ref()))
            });
        }
        Command::Read { as_of } => {
            let request = v1::ReadSchemaRequest { tenant: String::new(), consistency: super::as_of(&as_of)? };
            let answer = client.read_schema(request).await?;
            output::one(output, &answer, |answer| answer.schema.trim_end().to_owned());
        }
        Command::Diff { file } => {
            let new = compiled(&file)?;
            let answer = client.read_schema(v1::ReadSchemaRequest::default()).await?;
            let old =
                compile(&answer.schema).map_err(|problems| anyhow!("the stored schema is invalid: {problems}"))?;
            let changes = diff(&old, &new);
            for change in &changes {
                let kind = change.kind.to_string();
                match output {
                    Output::Json => output::line(json!({
                        "change": kind, "takesAccess": change.takes_access, "orphans": change.orphans,
                    })),
                    Output::Table | Output::Csv => {
                        let takes = if change.takes_access { "  (may take access away)" } else { "" };
                        let orphans = if change.orphans { "  (refused while relationships need it)" } else { "" };
                        output::line(format!("{kind}{takes}{orphans}"));
                    }
                }
            }
            if changes.is_empty() && output != Output::Json {
                output::line("nothing would change");
            }
        }
        Command::Fmt { .. } | Command::Lint { .. } => unreachable!("INVARIANT: these need no client"),
    }
    Ok(())
}

/// Runs a command that needs no server.
pub(crate) fn run_locally(output: Output, command: Command) -> anyhow::Result<()> {
    match command {
        Command::Fmt { file, write } => {
            let source = read(&file)?;
            let text = print(&compile(&source).map_err(|problems| anyhow!("`{}`: {problems}", file.display()))?);
            if !write {
                output::line(text.trim_end());
            } else if file == Path::new("-") {
                bail!("cannot write back to standard input: omit `--write`");
            } else if count_partials(&text) < count_partials(&source) {
                bail!(
                    "`{}` uses partials, which formatting would inline or delete: leave out `--write` to print the result",
                    file.display()
                );
            } else {
                std::fs::write(&file, text).with_context(|| format!("cannot write `{}`", file.display()))?;
            }
        }
        Command::Lint { file } => {
            let text = read(&file)?;
            let schema = compile(&text).map_err(|problems| anyhow!("`{}`: {problems}", file.display()))?;
            for warning in lint(&schema) {
                let (line, column) = warning.place.line_and_column(&text);
                match output {
                    Output::Json => output::line(json!({
                        "warning": warning.kind.name(), "message": warning.to_string(), "line": line, "column": column,
                    })),
                    Output::Table | Output::Csv => {
                        output::line(format!("{}:{line}:{column}: {warning}", file.display()));
                    }
                }
            }
        }
        Command::Write { .. } | Command::Read { .. } | Command::Diff { .. } => {
            unreachable!("INVARIANT: these need a client")
        }
    }
    Ok(())
}

/// Counts the word `partial`. The printed schema keeps it in names and comments, but not as a keyword.
fn count_partials(text: &str) -> usize {
    text.split(|letter: char| !letter.is_alphanumeric() && letter != '_').filter(|word| *word == "partial").count()
}

fn compiled(file: &Path) -> anyhow::Result<Schema> {
    compile(&read(file)?).map_err(|problems| anyhow!("`{}`: {problems}", file.display()))
}

/// Reads a schema that fits in a message. For a longer one, the compiler's error states the limit.
fn sendable(file: &Path) -> anyhow::Result<String> {
    let text = read(file)?;
    if text.len() > TEXT_BYTES_MAX {
        compile(&text).map_err(|problems| anyhow!("`{}`: {problems}", file.display()))?;
    }
    Ok(text)
}

/// Reads a file, or standard input.
pub(super) fn read(file: &Path) -> anyhow::Result<String> {
    portcullis_input::read(file, 16 * TEXT_BYTES_MAX).with_context(|| format!("cannot read `{}`", file.display()))
}
