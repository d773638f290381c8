//! Every `portcullis` command line in the documentation names a real subcommand, and only flags that it has.
//!
//! This covers the commands that no test can run. Values and positional arguments are not checked.

use std::collections::HashMap;
use std::iter::Peekable;
use std::mem::take;
use std::str::Chars;

use anyhow::{bail, ensure};

use crate::doc_walkthroughs::Page;
use crate::reference::{printed, subcommands};

/// The words that may come before the name of a program.
const PREFIXES: [&str; 15] =
    ["!", "{", "do", "elif", "else", "env", "exec", "if", "nohup", "sudo", "then", "time", "timeout", "until", "while"];

#[tokio::test]
async fn documented_commands_and_flags_exist() -> anyhow::Result<()> {
    let (mut help, mut problems, mut count) = (Help::default(), Vec::new(), 0);
    for page in Page::below("docs")?.into_iter().chain([Page::read("README.md")?]) {
        for arguments in invocations(&page.text) {
            count += 1;
            if let Err(error) = help.check(&arguments).await {
                problems.push(format!("{}: `portcullis {}`: {error}", page.path, arguments.join(" ")));
            }
        }
    }
    ensure!(count > 100, "only {count} commands were found");
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    Ok(())
}

#[tokio::test]
async fn wrong_commands_and_flags_are_found() {
    let mut help = Help::default();
    for (script, wrong) in [
        ("portcullis role list --wrong", Some("--wrong")),
        ("portcullis role list -Z", Some("-Z")),
        ("portcullis role list --dry-run", Some("--dry-run")),
        ("portcullis --tenant role wrong", Some("wrong")),
        ("A=\"b c\" portcullis role \\\n  list --wrong=1", Some("--wrong")),
        ("export A=\"$(portcullis whoami --wrong)\"", Some("--wrong")),
        ("until true | portcullis whoami 2>&1 --wrong; do :; done", Some("--wrong")),
        ("sudo -u portcullis /usr/bin/portcullis wrong", Some("wrong")),
        ("kubectl exec pod -- portcullis node wrong", Some("wrong")),
        ("cat <<'END'\nit's\nEND\nportcullis wrong", Some("wrong")),
        ("portcullis -o json request show a | jq --raw-output . # portcullis wrong", None),
        ("portcullis exec a --reason 'b --c; portcullis d' -- ls --all", None),
        ("helm install portcullis chart --set a=b", None),
    ] {
        let mut found = None;
        for arguments in invocations(&format!("```sh\n{script}\n```\n")) {
            found = found.or(help.check(&arguments).await.err().map(|error| error.to_string()));
        }
        assert_eq!(found.as_deref().and_then(|error| error.split('`').nth(1)), wrong, "{script}");
    }
}

/// The help of each subcommand that has been looked up, by its path.
#[derive(Default)]
struct Help(HashMap<Vec<String>, String>);

impl Help {
    async fn check(&mut self, arguments: &[String]) -> anyhow::Result<()> {
        let mut path = Vec::new();
        let mut words = arguments.iter().take_while(|word| *word != "--").peekable();
        while let Some(word) = words.next() {
            let help = self.of(&path).await?;
            if is_flag(word) {
                let name = if word.starts_with("--") { word.split('=').next() } else { word.get(..2) };
                let name = name.unwrap_or(word);
                let Some(has_value) = takes_value(help, name) else { bail!("there is no flag `{name}`") };
                if has_value && name == word {
                    words.next_if(|value| !value.starts_with("--"));
                }
                continue;
            }
            let names = subcommands(help);
            if names.is_empty() {
                continue;
            }
            if names.contains(word) || help.contains(&format!("[alias: {word}]")) {
                path.push(word.clone());
            } else if word == "help" || word == "..." || word.starts_with(['$', '…']) {
                // The subcommand is not spelled out, so its flags are unknown.
                break;
            } else {
                ensure!(help.contains("\nArguments:"), "there is no subcommand `{word}`");
            }
        }
        Ok(())
    }

    async fn of(&mut self, path: &[String]) -> anyhow::Result<&str> {
        if !self.0.contains_key(path) {
            let arguments: Vec<&str> = path.iter().map(String::as_str).chain(["-h"]).collect();
            self.0.insert(path.to_vec(), printed(&arguments).await?);
        }
        Ok(&self.0[path])
    }
}

fn is_flag(word: &str) -> bool {
    word.starts_with('-') && word.trim_start_matches('-').starts_with(char::is_alphabetic)
}

/// Returns whether a flag takes a value, or `None` if the help does not list the flag.
fn takes_value(help: &str, flag: &str) -> Option<bool> {
    // Descriptions, which may mention other flags, are indented further.
    let rows = help.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --"));
    let mut usages = rows.filter_map(|row| row.trim_start().split("  ").next());
    let usage = usages.find(|usage| usage.split([' ', ',', '[', '=', '.']).any(|word| word == flag));
    usage.map(|usage| usage.contains(" <")).or_else(|| help.contains(&format!("[alias: {flag}]")).then_some(true))
}

/// Returns the arguments of each call of `portcullis` in a page.
fn invocations(page: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    for script in scripts(page) {
        let mut characters = script.chars().peekable();
        while characters.peek().is_some() {
            split(&mut characters, &mut commands);
        }
    }
    let mut calls = Vec::new();
    for command in &commands {
        // Programs such as `kubectl exec` run the command after `--`.
        for part in command.split(|word| word == "--") {
            if let [program, arguments @ ..] = without_prefixes(part)
                && program.rsplit('/').next() == Some("portcullis")
            {
                calls.push(arguments.to_vec());
            }
        }
    }
    calls
}

fn without_prefixes(words: &[String]) -> &[String] {
    let is_prefix = |word: &str| {
        PREFIXES.contains(&word) || word.contains('=') || word.starts_with(|c: char| c == '-' || c.is_ascii_digit())
    };
    match words {
        [flag, _user, rest @ ..] if flag == "-u" => without_prefixes(rest),
        [first, rest @ ..] if is_prefix(first) => without_prefixes(rest),
        _ => words,
    }
}

/// Returns the shell text of each `sh` and `console` block, without output and here-documents.
fn scripts(page: &str) -> Vec<String> {
    let (mut scripts, mut lines) = (Vec::new(), page.lines().map(str::trim));
    while let Some(line) = lines.next() {
        let Some(language @ ("sh" | "console")) = line.strip_prefix("```") else { continue };
        let mut block = lines.by_ref().take_while(|line| *line != "```");
        let mut script = String::new();
        while let Some(line) = block.next() {
            let is_continued = script.ends_with("\\\n");
            let command = line.strip_prefix("$ ").or((language == "sh" || is_continued).then_some(line));
            let Some(command) = command else { continue };
            script.extend([command, "\n"]);
            if let Some(end) = here_document_end(command) {
                block.find(|line| *line == end);
            }
        }
        scripts.push(script);
    }
    scripts
}

fn here_document_end(line: &str) -> Option<&str> {
    let rest = line.split_once("<<")?.1.trim_start_matches(['-', ' ', '\'', '"']);
    rest.split(|c: char| !c.is_alphanumeric() && c != '_').next().filter(|word| !word.is_empty())
}

/// Splits shell text into the words of simple commands, up to an unmatched `)`.
fn split(text: &mut Peekable<Chars<'_>>, commands: &mut Vec<Vec<String>>) {
    let (mut words, mut word, mut is_quoted) = (Vec::new(), None::<String>, false);
    while let Some(character) = text.next() {
        match character {
            '\\' => {
                if let Some(escaped) = text.next().filter(|next| *next != '\n') {
                    word.get_or_insert_default().push(escaped);
                }
            }
            '"' => {
                is_quoted = !is_quoted;
                word.get_or_insert_default();
            }
            '$' if text.next_if_eq(&'(').is_some() => {
                split(text, commands);
                word.get_or_insert_default().push('$');
            }
            _ if is_quoted => word.get_or_insert_default().push(character),
            '\'' => word.get_or_insert_default().extend(text.by_ref().take_while(|next| *next != '\'')),
            '#' if word.is_none() => while text.next_if(|next| *next != '\n').is_some() {},
            '(' => split(text, commands),
            ')' => break,
            ' ' | '\t' => words.extend(word.take()),
            '&' if word.as_ref().is_some_and(|word| word.ends_with('>')) => {}
            '\n' | ';' | '|' | '&' => {
                words.extend(word.take());
                commands.push(take(&mut words));
            }
            _ => word.get_or_insert_default().push(character),
        }
    }
    words.extend(word);
    commands.push(words);
}
