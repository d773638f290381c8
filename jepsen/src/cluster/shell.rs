//! Runs system programs to completion.

use std::io::Write;
use std::process::{Command, Stdio};

use anyhow::{Context, bail};

/// Runs a whitespace-separated command line and returns its standard output.
pub(super) fn run(line: &str) -> anyhow::Result<String> {
    run_with(line, "")
}

/// Like [`run`], with `input` on standard input.
pub(super) fn run_with(line: &str, input: &str) -> anyhow::Result<String> {
    run_all(&line.split_whitespace().collect::<Vec<_>>(), input)
}

/// Runs a program with arguments that may contain whitespace.
pub(super) fn run_words(words: &[&str]) -> anyhow::Result<String> {
    run_all(words, "")
}

fn run_all(words: &[&str], input: &str) -> anyhow::Result<String> {
    let line = words.join(" ");
    let mut words = words.iter();
    let program = words.next().context("the command line is empty")?;
    let mut command = Command::new(program);
    command.args(words).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().with_context(|| format!("`{program}` cannot be started"))?;
    // INVARIANT: stdin was configured as a pipe.
    child
        .stdin
        .take()
        .expect("a pipe")
        .write_all(input.as_bytes())
        .with_context(|| format!("cannot write to the standard input of `{line}`"))?;
    let output = child.wait_with_output()?;
    if !output.status.success() {
        bail!("`{line}` exited with {}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns whether a program is installed.
pub(super) fn has(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path);
    folders.chain(["/usr/sbin".into(), "/sbin".into()]).any(|folder| folder.join(program).is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_of_a_failed_program_includes_its_output() {
        assert_eq!(run_with("cat", "one").unwrap(), "one");
        let error = run("ls --no-such-flag").unwrap_err().to_string();
        assert!(error.contains("no-such-flag"), "{error}");
        assert!(run("no-such-program-at-all").is_err());
        assert!(has("sh") && !has("no-such-program-at-all"));
    }
}
