//! The generated reference pages are current. `UPDATE_REFERENCE=1 cargo xtask test --black-box reference::` rewrites them.

mod metrics;

use std::fmt::Write;
use std::path::Path;

use anyhow::{Context, ensure};
use prost_reflect::{DescriptorPool, FieldDescriptor, FileDescriptor, Kind};

use crate::shell::run_in;

const GLOBAL_OPTIONS: &str = "\nGlobal options:";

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
        write!(body, "\n## portcullis{path}\n\n```text\n{}\n```\n", format!("{own}{examples}").trim_end())?;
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

/// Returns the comment before a definition, on one line.
fn comment(file: &FileDescriptor, path: &[i32]) -> String {
    let locations = file.file_descriptor_proto().source_code_info.iter().flat_map(|info| &info.location);
    let comments = locations
        .filter(|location| location.path == path)
        .flat_map(|location| location.leading_comments().split_whitespace());
    comments.collect::<Vec<_>>().join(" ").replace('|', "\\|")
}

fn link(name: &str) -> String {
    match name.strip_prefix("portcullis.v1.") {
        Some(name) => format!("[{name}](#{})", name.to_lowercase().replace('.', "")),
        None => name.to_owned(),
    }
}

fn type_of(field: &FieldDescriptor) -> String {
    let name = match field.kind() {
        Kind::Message(message) => link(message.full_name()),
        Kind::Enum(values) => link(values.full_name()),
        scalar => format!("{scalar:?}"),
    };
    match field.containing_oneof() {
        Some(oneof) if oneof.is_synthetic() => format!("optional {name}"),
        Some(oneof) => format!("{name}, one of `{}`", oneof.name()),
        None if field.is_list() => format!("repeated {name}"),
        None => name,
    }
}

#[test]
fn the_api_reference_is_current() -> anyhow::Result<()> {
    let pool = DescriptorPool::decode(portcullis_wire::DESCRIPTORS)?;
    let own = |name: &str| name.strip_prefix("portcullis.v1.").map(str::to_owned);
    let mut body = "\n## Services\n".to_owned();
    for service in pool.services() {
        let (Some(name), file) = (own(service.full_name()), service.parent_file()) else { continue };
        write!(
            body,
            "\n### {name} service\n\n{}\n\n| Request | Response | Meaning |\n|---|---|---|\n",
            comment(&file, service.path())
        )?;
        for method in service.methods() {
            let stream = |streams: bool| if streams { "stream " } else { "" };
            let input = format!(
                "`{}`: {}{}",
                method.name(),
                stream(method.is_client_streaming()),
                link(method.input().full_name())
            );
            let output = format!("{}{}", stream(method.is_server_streaming()), link(method.output().full_name()));
            writeln!(body, "| {input} | {output} | {} |", comment(&file, method.path()))?;
        }
    }
    body.push_str("\n## Messages\n");
    for message in pool.all_messages() {
        let (Some(name), file) = (own(message.full_name()), message.parent_file()) else { continue };
        write!(body, "\n### {name}\n\n{}\n", comment(&file, message.path()))?;
        body.push_str(if message.fields().len() == 0 { "" } else { "\n| Field | Type | Meaning |\n|---|---|---|\n" });
        for field in message.fields() {
            writeln!(body, "| `{}` | {} | {} |", field.name(), type_of(&field), comment(&file, field.path()))?;
        }
    }
    body.push_str("\n## Enums\n");
    for values in pool.all_enums() {
        let (Some(name), file) = (own(values.full_name()), values.parent_file()) else { continue };
        write!(body, "\n### {name}\n\n{}\n\n| Value | Meaning |\n|---|---|\n", comment(&file, values.path()))?;
        for value in values.values() {
            writeln!(body, "| `{}` | {} |", value.name(), comment(&file, value.path()))?;
        }
    }
    compare("api.md", "API reference: `portcullis.v1`", "the comments in `proto/portcullis/v1`", &body)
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
