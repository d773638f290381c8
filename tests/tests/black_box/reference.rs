//! The generated reference pages are current. `UPDATE_REFERENCE=1 cargo xtask test --black-box reference::` rewrites them.

mod api;
mod metrics;

use std::fmt::Write;
use std::path::Path;

use anyhow::{Context, ensure};

use crate::shell::run_in;

const GLOBAL_OPTIONS: &str = "\nGlobal options:";
const SETTINGS_LINK: &str =
    "\nIts options are the [settings](settings.md), and `--config FILE`, which reads them from a file.\n";

fn compare(page: &str, title: &str, source: &str, body: &str) -> anyhow::Result<()> {
    let text = format!(
        "# {title}\n\nGenerated from {source}; see [Contributing](../../CONTRIBUTING.md#generated-reference).\n{body}"
    );
    let text = text.lines().map(str::trim_end).collect::<Vec<_>>().join("\n") + "\n";
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference").join(page);
    if std::env::var_os("UPDATE_REFERENCE").is_some() {
        std::fs::write(&path, &text)?;
    }
    let stored = std::fs::read_to_string(&path).with_context(|| format!("cannot read docs/reference/{page}"))?;
    ensure!(stored == text, "docs/reference/{page} is outdated: run this test with UPDATE_REFERENCE=1");
    Ok(())
}

pub(crate) async fn printed(args: &[&str]) -> anyhow::Result<String> {
    // Help is wrapped to the terminal's width.
    Ok(run_in(&[("COLUMNS", "100")], args).await?.done())
}

/// Returns the names of the commands that a help text lists.
pub(crate) fn subcommands(help: &str) -> Vec<String> {
    let is_list = |block: &&str| {
        !["Usage", "Options", "Arguments", "Global", "Examples"].iter().any(|other| block.starts_with(other))
    };
    let lines = help.split("\n\n").skip(1).filter(is_list).flat_map(str::lines);
    let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| name.starts_with(char::is_alphabetic) && *name != "help").map(str::to_owned).collect()
}

#[tokio::test]
async fn the_command_reference_is_current() -> anyhow::Result<()> {
    let (mut body, mut pending) = (String::new(), vec![String::new()]);
    while let Some(path) = pending.pop() {
        let help = printed(&path.split_whitespace().chain(["-h"]).collect::<Vec<_>>()).await?;
        pending.extend(subcommands(&help).iter().rev().map(|name| format!("{path} {name}")));
        let (own, rest) = help.split_once(GLOBAL_OPTIONS).unwrap_or((&help, ""));
        let examples = rest.find("\nExamples:").map_or("", |at| &rest[at..]);
        let (own, link) = match own.split_once("\nOptions:") {
            Some((about, _)) if matches!(path.trim(), "serve" | "config") => (about, SETTINGS_LINK),
            _ => (own, ""),
        };
        write!(body, "\n## portcullis{path}\n\n```text\n{}\n```\n{link}", format!("{own}{examples}").trim_end())?;
    }
    compare("cli.md", "Command reference", "the commands' help", &body)
}

#[tokio::test]
async fn the_settings_reference_is_current() -> anyhow::Result<()> {
    let help = printed(&["serve", "--help"]).await?;
    let mut body =
        "\n[Settings](../operate/operating.md#settings) explains how they are given.\n\n| Setting | Default | Meaning |\n|---|---|---|\n"
            .to_owned();
    for row in printed(&["config"]).await?.lines() {
        let (name, rest) = row.split_once(' ').context("a row has no value")?;
        let default = Some(rest.trim_end_matches("default").trim()).filter(|value| !matches!(*value, "" | "-"));
        let default = default.map_or_else(|| "none".to_owned(), |value| format!("`{value}`"));
        let is_flag = |line: &&str| line.split_whitespace().next() == Some(&format!("--{name}"));
        let meaning =
            help.lines().skip_while(|line| !is_flag(line)).skip(1).map(str::trim).take_while(|line| !line.is_empty());
        writeln!(body, "| `{name}` | {default} | {} |", meaning.collect::<Vec<_>>().join(" "))?;
    }
    compare("settings.md", "Settings reference", "the help of `serve` and the output of `config`", &body)
}

/// Returns the Rust sources below a folder.
pub(crate) fn sources(folder: &Path) -> anyhow::Result<String> {
    let mut text = String::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            text.push_str(&sources(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            text.push_str(&std::fs::read_to_string(path)?);
        }
    }
    Ok(text)
}
