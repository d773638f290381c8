//! Runs the walkthroughs in `docs/`, each page on a fresh cluster. It has three nodes if the page is about them, or else one.
//!
//! A `console` block contains commands after `$ `, each followed by its output, in which `…` matches any text.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use futures::FutureExt;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use portcullis_tests::{Cluster, binary};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// The folders that must have a walkthrough. Each has its own test, so that they run in parallel.
const GUIDES: [&str; 5] = ["docs/start/", "docs/model/", "docs/integrate/", "docs/govern/", "docs/operate/"];
const NOT_GUIDES: [&str; 2] = ["docs/reference/", "docs/internals/"];
/// The pages whose `console` blocks need their own set-up, each with the test that runs them.
const PLAYED_ELSEWHERE: [(&str, &str); 5] = [
    ("docs/integrate/agents.md", "tests/interop/agents/suite.py"),
    ("docs/model/saas.md", "doc_guides::the_saas_runs_with_the_smallest_rights"),
    ("docs/govern/broker.md", "tests/interop/broker/suite.py"),
    ("docs/operate/recovery.md", "disaster_recovery::the_documented_procedures_work"),
    ("docs/operate/recovery.md", "point_in_time::the_documented_procedure_works"),
];
const DOC_GUIDES: &str = "tests/tests/black_box/doc_guides.rs";
const README: &str = "tests/tests/black_box/readme.rs";
/// Guides with `sh` blocks, each with the file and the name of a test that runs them. One without a `console` block must be listed.
const SH_TESTED: [(&str, &str, &str); 19] = [
    ("docs/start/quickstart.md", README, "the_commands_and_programs_of_the_quickstart_work"),
    (
        "docs/operate/security.md",
        "tests/tests/black_box/secured_walkthrough.rs",
        "the_secured_cluster_walkthrough_works",
    ),
    (
        "docs/integrate/application.md",
        "examples/documents/tests/test_guide.py",
        "test_the_guide_s_commands_print_what_it_says",
    ),
    ("docs/integrate/agents.md", "tests/interop/agents/suite.py", "test_the_commands_of_the_guide_work"),
    ("docs/integrate/streams.md", DOC_GUIDES, "a_followed_check_prints_each_change"),
    ("docs/integrate/http-api.md", README, "the_commands_of_the_http_guides_work"),
    (
        "docs/integrate/kubernetes-authorization.md",
        DOC_GUIDES,
        "the_kubernetes_webhook_allows_olga_until_the_revocation",
    ),
    ("docs/integrate/openfga.md", "tests/interop/openfga/guide.py", "run"),
    ("docs/integrate/spicedb.md", "tests/interop/zed.py", "test_the_commands_of_the_guide_work"),
    ("docs/govern/broker.md", "tests/interop/broker/suite.py", "test_the_commands_of_the_broker_guide_work"),
    ("docs/operate/sync.md", "tests/interop/sync/scenarios.py", "test_the_commands_of_the_guide_work"),
    ("docs/govern/console.md", DOC_GUIDES, "the_sample_console_offers_the_users_of_the_guide"),
    ("docs/govern/decision-log.md", DOC_GUIDES, "the_decision_log_is_exported_verified_and_replayed"),
    ("docs/operate/backup.md", DOC_GUIDES, "the_retention_settings_prune_records"),
    ("docs/operate/operating.md", DOC_GUIDES, "the_portcullis_commands_of_the_deployment_guides_work"),
    ("docs/operate/kubernetes.md", DOC_GUIDES, "the_portcullis_commands_of_the_deployment_guides_work"),
    ("docs/operate/membership.md", DOC_GUIDES, "a_node_is_added_and_removed"),
    ("docs/operate/membership.md", DOC_GUIDES, "a_dead_node_is_replaced"),
    ("docs/operate/sizing.md", DOC_GUIDES, "the_sizing_benchmark_runs"),
];
/// The guides of that kind with commands that no test can run, each with the reason.
const SH_UNTESTED: [(&str, &str); 3] = [
    ("docs/start/install.md", "it installs system packages and starts a systemd service"),
    ("docs/integrate/kubernetes-authorization.md", "`kubectl` needs an API server"),
    ("docs/operate/operating.md", "the image and Compose commands need Docker and a registry"),
];
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);
/// The harness replaces the addresses in this command with those of its nodes.
const SET_ENDPOINT: &str = "export PORTCULLIS_ENDPOINT=";
/// The harness replaces this address of a webhook's receiver with one that it owns.
const RECEIVER: &str = "127.0.0.1:9000";
/// A command that contains one of these would use a port that the test does not own.
const FIXED_PORTS: [&str; 4] = ["127.0.0.", "localhost:", "portcullis serve", "portcullis dev"];
/// A command may fail only if its comment says `exits with STATUS`, or the page shows a line that starts with one of these.
const FAILURES: [&str; 4] = ["DENY", "error: ", "ALARM: ", "NOT INTACT: "];
/// The marker that the shell prints after a command's output.
const MARK: &str = "--- done ";
/// The harness runs this command itself, so that it knows that the node's exit is expected.
const KILL: &str = "kill -9 \"$NODE_1\"";
/// A page needs three nodes if one of its commands contains one of these.
const ABOUT_NODES: [&str; 4] = [KILL, "portcullis cluster ", "portcullis shard ", "portcullis verify "];

/// A command and its expected output.
#[derive(Debug)]
pub(crate) struct Line<'a> {
    pub(crate) command: &'a str,
    pub(crate) prints: String,
}

pub(crate) fn lines(text: &str) -> Vec<Line<'_>> {
    let mut lines: Vec<Line<'_>> = Vec::new();
    for block in text.split("\n```console\n").skip(1) {
        for line in block.split("\n```").next().unwrap_or_default().lines() {
            match (line.strip_prefix("$ "), lines.last_mut()) {
                (Some(command), _) => lines.push(Line { command, prints: String::new() }),
                (None, Some(last)) => last.prints.extend([line, "\n"]),
                (None, None) => panic!("a block begins with a command: {line}"),
            }
        }
    }
    lines
}

/// Returns whether output matches the expected text, in which `…` matches any text. Runs of spaces are collapsed,
/// because column widths and the lengths of timestamps vary.
fn is_as_written(printed: &str, expected: &str) -> bool {
    let one_space = |text: &str| {
        let lines = text
            .trim_end()
            .lines()
            .map(|line| line.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" "));
        lines.collect::<Vec<_>>().join("\n")
    };
    let (printed, expected) = (one_space(printed), one_space(expected));
    let parts: Vec<&str> = expected.split('…').collect();
    let (Some(first), Some(last)) = (parts.first(), parts.last()) else { return false };
    if parts.len() == 1 {
        return printed == *first;
    }
    let Some(mut rest) = printed.strip_prefix(first) else { return false };
    for part in &parts[1..parts.len() - 1] {
        match rest.split_once(part) {
            Some((_, after)) => rest = after,
            None => return false,
        }
    }
    rest.ends_with(last)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_start_walkthroughs_work() -> anyhow::Result<()> {
    play_folder("docs/start/").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_model_walkthroughs_work() -> anyhow::Result<()> {
    play_folder("docs/model/").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_integrate_walkthroughs_work() -> anyhow::Result<()> {
    play_folder("docs/integrate/").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_govern_walkthroughs_work() -> anyhow::Result<()> {
    play_folder("docs/govern/").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operate_walkthroughs_work() -> anyhow::Result<()> {
    play_folder("docs/operate/").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_walkthroughs_outside_those_folders_work() -> anyhow::Result<()> {
    let mut pages = walkthroughs()?;
    pages.retain(|page| !GUIDES.iter().chain(&NOT_GUIDES).any(|folder| page.path.starts_with(folder)));
    play_all(&pages).await
}

#[test]
fn the_pages_that_other_tests_play_exist() -> anyhow::Result<()> {
    for (path, test) in PLAYED_ELSEWHERE {
        ensure!(Page::read(path)?.is_walkthrough(), "{path} has no `console` block for {test} to run");
    }
    Ok(())
}

#[test]
fn every_guide_with_commands_has_a_test_or_a_reason() -> anyhow::Result<()> {
    let mut pages = Page::below("docs")?;
    pages.retain(|page| GUIDES.iter().any(|folder| page.path.starts_with(folder)));
    let listed: BTreeSet<&str> = SH_TESTED.iter().map(|row| row.0).chain(SH_UNTESTED.iter().map(|row| row.0)).collect();
    pages.retain(|page| page.text.contains("```sh") && (!page.is_walkthrough() || listed.contains(page.path.as_str())));
    let found: BTreeSet<&str> = pages.iter().map(|page| page.path.as_str()).collect();
    let differing: Vec<_> = found.symmetric_difference(&listed).collect();
    ensure!(differing.is_empty(), "add {differing:?} to `SH_TESTED` or `SH_UNTESTED`, or remove the outdated rows");
    for (path, file, test) in SH_TESTED {
        let source = std::fs::read_to_string(root().join(file)).with_context(|| format!("cannot read {file}"))?;
        ensure!(source.contains(&format!(" {test}(")), "{file} has no test `{test}`");
        ensure!(source.contains(&format!("{path}\"")), "{file} does not read {path}");
    }
    Ok(())
}

/// A Markdown file, with its path from the root of the repository.
pub(crate) struct Page {
    pub(crate) path: String,
    pub(crate) text: String,
}

impl Page {
    pub(crate) fn read(path: &str) -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(pages_root().join(path)).with_context(|| format!("cannot read {path}"))?;
        Ok(Self { path: path.to_owned(), text })
    }

    /// Returns the pages below a folder, sorted by path.
    pub(crate) fn below(folder: &str) -> anyhow::Result<Vec<Self>> {
        let mut pages = Vec::new();
        for entry in std::fs::read_dir(pages_root().join(folder))? {
            let entry = entry?;
            let path = format!("{folder}/{}", entry.file_name().display());
            if entry.file_type()?.is_dir() {
                pages.extend(Self::below(&path)?);
            } else if entry.path().extension().is_some_and(|extension| extension == "md") {
                pages.push(Self::read(&path)?);
            }
        }
        pages.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(pages)
    }

    fn is_walkthrough(&self) -> bool {
        self.text.contains("```console\n")
    }
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Returns the checkout whose pages are run. `cargo xtask interop previous-release` names an export of that release.
fn pages_root() -> PathBuf {
    std::env::var_os("GUIDES_ROOT").map_or_else(root, PathBuf::from)
}

/// Returns the pages with a `console` block that no other test runs.
fn walkthroughs() -> anyhow::Result<Vec<Page>> {
    let mut pages = Page::below("docs")?;
    pages.retain(|page| page.is_walkthrough() && PLAYED_ELSEWHERE.iter().all(|(path, _)| page.path != *path));
    Ok(pages)
}

async fn play_folder(folder: &str) -> anyhow::Result<()> {
    let mut pages = walkthroughs()?;
    pages.retain(|page| page.path.starts_with(folder));
    ensure!(!pages.is_empty(), "{folder} has no walkthrough");
    play_all(&pages).await
}

/// Plays every page, even after one has failed.
async fn play_all(pages: &[Page]) -> anyhow::Result<()> {
    let mut failures = Vec::new();
    for Page { path, text } in pages {
        let played = AssertUnwindSafe(play(text)).catch_unwind().await;
        if let Err(error) = played.unwrap_or_else(|_| Err(anyhow!("the test panicked"))) {
            failures.push(format!("{path} fails:\n{error:#}"));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    Ok(())
}

async fn play(story: &str) -> anyhow::Result<()> {
    ensure!(!story.contains(" ```console\n"), "an indented `console` block cannot be run");
    for Line { command, .. } in lines(story).iter().filter(|line| !line.command.starts_with(SET_ENDPOINT)) {
        let is_fixed = FIXED_PORTS.iter().any(|text| command.replace(RECEIVER, "").contains(text));
        ensure!(!is_fixed, "`{command}` uses a fixed port: give the page its own test, or use an `sh` block");
    }
    let receiver = TcpListener::bind("127.0.0.1:0")?;
    let story = story.replace(RECEIVER, &receiver.local_addr()?.to_string());
    let is_about_nodes = |line: &Line<'_>| ABOUT_NODES.iter().any(|text| line.command.contains(text));
    let nodes = if lines(&story).iter().any(is_about_nodes) { 3 } else { 1 };
    // The guides assume `portcullis dev`, which lets webhooks call this machine.
    let mut cluster = Cluster::start_with(nodes, &["--webhook-allow", "127.0.0.1/32"]).await?;
    let endpoints: Vec<&str> = (1..=nodes).map(|id| cluster.node(id).client_address.as_str()).collect();
    let endpoints = endpoints.join(",");
    let mut shell = Shell::start(&endpoints)?;
    shell.save_files(&story)?;
    let mut differs = Vec::new();
    for Line { command, prints } in lines(&story) {
        if command == KILL {
            cluster.kill(1)?;
            continue;
        }
        // The nodes of the test have other addresses.
        let command = match command.strip_prefix(SET_ENDPOINT) {
            Some(_) => format!("{SET_ENDPOINT}{endpoints}"),
            None => command.to_owned(),
        };
        let Ok(ran) = tokio::time::timeout(COMMAND_TIMEOUT, shell.expect(&command, &prints)).await else {
            differs.push(format!("`{command}` did not end"));
            break;
        };
        differs.extend(ran.err().map(|error| error.to_string()));
    }
    drop(shell);
    ensure!(differs.is_empty(), "{}", differs.join("\n"));
    cluster.finish()
}

/// A shell in an empty folder. Dropping it kills the shell and the commands that are still running.
pub(crate) struct Shell {
    process: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    folder: tempfile::TempDir,
}

impl Shell {
    pub(crate) fn start(endpoints: &str) -> anyhow::Result<Self> {
        let binaries = binary::portcullis()?.parent().context("the binary lies somewhere")?.to_owned();
        let path = format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap_or_default());
        let (mut shell, folder) = (Command::new("bash"), tempfile::tempdir()?);
        shell.current_dir(folder.path()).env("PATH", path).stdin(Stdio::piped()).stdout(Stdio::piped());
        // A page that does not set the endpoint must not reach a cluster on the default port.
        let mut shell = shell.env("PORTCULLIS_ENDPOINT", endpoints).process_group(0).spawn()?;
        let input = shell.stdin.take().context("the shell listens")?;
        let output = BufReader::new(shell.stdout.take().context("the shell prints")?).lines();
        Ok(Self { process: shell, input, output, folder })
    }

    /// Writes each block that follows the words "Save this as" and a file's name.
    pub(crate) fn save_files(&self, page: &str) -> anyhow::Result<()> {
        for rest in page.split("Save this as `").skip(1) {
            let Some((name, rest)) = rest.split_once("`:\n\n```").filter(|(name, _)| !name.contains('`')) else {
                continue;
            };
            let block = rest.split("```").next().and_then(|block| block.split_once('\n'));
            let path = self.folder.path().join(name);
            std::fs::create_dir_all(path.parent().context("the file has a folder")?)?;
            std::fs::write(path, block.context("the block is empty")?.1)?;
        }
        Ok(())
    }

    /// Runs a command, which must print the expected text, and succeed unless that shows a failure.
    pub(crate) async fn expect(&mut self, command: &str, prints: &str) -> anyhow::Result<()> {
        self.input.write_all(format!("{{ {command}\n}} 2>&1 < /dev/null; echo \"{MARK}$?\"\n").as_bytes()).await?;
        let mut printed = String::new();
        let status = loop {
            let line = self.output.next_line().await?.with_context(|| format!("the shell ended at `{command}`"))?;
            match line.split_once(MARK) {
                Some((before, status)) => {
                    printed.push_str(before);
                    break status.to_owned();
                }
                // A guide may stop a node. The warning about it names a port that differs from run to run.
                None if line.starts_with("warning: ") && line.contains("did not report its cluster") => {}
                None => printed.extend([line.as_str(), "\n"]),
            }
        };
        let may_fail = prints.lines().any(|line| FAILURES.iter().any(|start| line.starts_with(start)));
        let expected_status = command.rsplit_once("# exits with ").map_or("0", |(_, stated)| stated);
        let is_expected = (status == expected_status || may_fail) && is_as_written(&printed, prints);
        ensure!(is_expected, "`{command}` ended with {status} and printed\n{printed}and not\n{prints}");
        Ok(())
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // The shell is never waited for, so no other process can have its id.
        if let Some(id) = self.process.id() {
            killpg(Pid::from_raw(id.cast_signed()), Signal::SIGKILL).ok();
        }
    }
}
