//! With `-o json`, every command prints its result, and nothing but JSON, on standard output.
//!
//! `json_output/commands.txt` has the command lines. A command fails this test until it is listed there or in [`EXEMPT`].

use std::fs::{self, File};

use anyhow::{Context, bail, ensure};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::dev::Dev;
use portcullis_tests::{Cluster, ports, wait};
use serde_json::{Value, json};

use crate::curl;
use crate::endpoint::Endpoint;
use crate::folder::Folder;
use crate::reference::{printed, subcommands};
use crate::shell::first_lines;

const COMMANDS: &str = include_str!("json_output/commands.txt");

const REFUSES_FLAG: &str = "--output does not apply";
const NEEDS_DATABASE: &str = "give `--database URL`";

/// The commands that print no result here, each with the error that shows why.
const EXEMPT: [(&str, &str); 9] = [
    // Their output is a transcript, another program's, a log, or in a format that AWS or Prometheus defines.
    ("demo", REFUSES_FLAG),
    ("exec edit --reason work -- true", REFUSES_FLAG),
    ("broker --config broker.toml", REFUSES_FLAG),
    ("aws-credentials account --broker $url", REFUSES_FLAG),
    ("node metrics --data-dir $data", REFUSES_FLAG),
    // They do nothing without PostgreSQL.
    ("sync run", NEEDS_DATABASE),
    ("sync status", NEEDS_DATABASE),
    ("sync repair", NEEDS_DATABASE),
    // It needs an entry that stops a node. `skipped_entries` plants one, and reads the JSON.
    ("cluster skip-entry --data-dir restored", "nothing to skip"),
];

#[tokio::test(flavor = "multi_thread")]
async fn every_command_prints_json() -> anyhow::Result<()> {
    let unlisted = unlisted_commands().await?;
    ensure!(unlisted.is_empty(), "add these commands to json_output/commands.txt: {}", unlisted.join(", "));

    let mut cluster = Cluster::start_with(1, &["--webhook-allow", "127.0.0.0/8", "--decision-log", "*"]).await?;
    let folder = Folder::new(Some(&cluster))?;
    // The command lines promote node 2, and make node 3 a cluster of its own.
    cluster.add_node(2, 1).await?;
    let served = folder.path().join("serve.out");
    let stdout = File::create(&served)?;
    cluster.launch_adjusted(3, None, &["--tls", "-o", "json"], |command| {
        command.stdout(stdout);
    })?;
    let dev = Dev::start(&["--nodes", "2", "--regions", "us-east", "-o", "json"]).await?;
    let announced = documents(&fs::read_to_string(dev.folder().join("dev.out"))?)?;
    let receiver = Endpoint::open().await?;

    let tls = format!("--endpoint {} --ca-file {}", cluster.node(3).client_address, cluster.authorities(3).display());
    let names = json!({
        "http": cluster.node(1).http_address,
        "url": format!("http://{}", cluster.node(1).http_address),
        "data": cluster.node(1).data_dir,
        "tls": tls,
        "admin": format!("{tls} --api-key-file admin.key"),
        "dev": announced.first().context("`dev` printed nothing")?,
        "keeper": format!("portcullis://{}", dev.nodes[0].client),
        "receiver": receiver.url(),
        "unused": format!("127.0.0.1:{}", ports::free()?),
    });
    let mut script = Script { folder, names };
    let mut problems = Vec::new();
    for line in lines() {
        if let Err(error) = script.run(line).await {
            problems.push(format!("{line}: {error:#}"));
        }
    }
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    for (line, error) in EXEMPT {
        script.folder.run(&format!("-o json {}", script.expand(line)?)).await?.assert_refused(&[error]);
    }
    assert_eq!(fs::read_to_string(served)?, "", "`serve` has no result, and logs to standard error");
    cluster.finish()
}

fn lines() -> impl Iterator<Item = &'static str> {
    COMMANDS.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// Returns the commands in the help that have no subcommand, and that the test does not run.
async fn unlisted_commands() -> anyhow::Result<Vec<String>> {
    let steps = lines().filter_map(|line| line.split_once(' '));
    let listed = steps.filter(|(kind, _)| !matches!(*kind, "file" | "post")).map(|(_, command)| command);
    let covered: Vec<String> =
        listed.chain(EXEMPT.map(|(line, _)| line)).chain(["serve"]).map(|line| format!("{line} ")).collect();
    let mut unlisted = Vec::new();
    let mut pending = vec![String::new()];
    while let Some(path) = pending.pop() {
        let children = subcommands(&printed(&path.split_whitespace().chain(["-h"]).collect::<Vec<_>>()).await?);
        pending.extend(children.iter().map(|name| format!("{path}{name} ")));
        if children.is_empty() {
            ensure!(!path.is_empty(), "the help lists no commands");
            if !covered.iter().any(|line| line.starts_with(&path)) {
                unlisted.push(path.trim_end().to_owned());
            }
        }
    }
    Ok(unlisted)
}

/// Runs the lines of [`COMMANDS`].
struct Script {
    folder: Folder,
    /// An object with the value of each `$NAME`.
    names: Value,
}

impl Script {
    async fn run(&mut self, line: &str) -> anyhow::Result<()> {
        let (line, name) = line.split_once(" -> ").map_or((line, None), |(line, name)| (line, Some(name)));
        let line = self.expand(line)?;
        let (kind, rest) = line.split_once(' ').context("the line has no command")?;
        if matches!(kind, "file" | "post") {
            return self.prepare(kind, rest).await;
        }
        let stdout = self.stdout(kind, &format!("-o json {rest}")).await?;
        match (documents(&stdout)?.into_iter().next(), name) {
            (None, _) => ensure!(kind == "empty", "it printed nothing"),
            (Some(first), _) if kind == "empty" => bail!("it printed {first}"),
            (Some(first), Some(name)) => self.names[name] = first,
            (Some(_), None) => {}
        }
        Ok(())
    }

    fn expand(&self, line: &str) -> anyhow::Result<String> {
        let expand = |word: &str| -> anyhow::Result<String> {
            let Some(path) = word.strip_prefix('$') else { return Ok(word.to_owned()) };
            let value = self.names.pointer(&format!("/{path}")).with_context(|| format!("`{word}` has no value"))?;
            Ok(value.as_str().map_or_else(|| value.to_string(), str::to_owned))
        };
        Ok(line.split(' ').map(expand).collect::<anyhow::Result<Vec<_>>>()?.join(" "))
    }

    async fn prepare(&self, kind: &str, arguments: &str) -> anyhow::Result<()> {
        let (path, text) = arguments.split_once(' ').context("the line has no content")?;
        if kind == "file" {
            return self.folder.write(path, text.replace("\\n", "\n"));
        }
        let url = format!("{}{path}", self.expand("$url")?);
        let reply = curl::send(&url, &curl::JSON, Some(text.as_bytes())).await?;
        ensure!(matches!(reply.status, 200 | 201), "{reply:?}");
        Ok(())
    }

    /// Runs a command, checks its exit status, and returns its standard output.
    async fn stdout(&self, kind: &str, command: &str) -> anyhow::Result<String> {
        let status: i32 = match kind {
            "stream" => {
                let args: Vec<&str> = command.split(' ').chain(["--endpoint", self.folder.endpoint.as_str()]).collect();
                return Ok(first_lines(&args, 1).await?.concat());
            }
            "until" => {
                let succeed = async || {
                    let ran = self.folder.run(command).await?;
                    anyhow::Ok((ran.status == Some(0)).then_some(ran.stdout))
                };
                return wait::until("the command to succeed", WAIT_TIMEOUT, succeed).await;
            }
            "empty" => 0,
            status => status.parse().context("the line starts with an unknown word")?,
        };
        let ran = self.folder.run(command).await?;
        ensure!(ran.status == Some(status), "{ran:?}");
        Ok(ran.stdout)
    }
}

/// Parses one document from each line. A bare number does not count, because it is also plain text.
fn documents(stdout: &str) -> anyhow::Result<Vec<Value>> {
    let parse = |line: &str| {
        let document = serde_json::from_str::<Value>(line).ok().filter(|value| value.is_object() || value.is_array());
        document.with_context(|| format!("`{line:.100}` is not JSON"))
    };
    stdout.lines().map(parse).collect()
}
