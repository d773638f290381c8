//! Sends checks on a fixed schedule from the Rust, Python and Go clients at once, and summarizes the results.
//!
//! The Python and Go programs take the service config, the endpoints, the rate and the deadline in milliseconds. They print
//! `ready`, and send checks until their standard input closes. They then print one line for each: its scheduled start and
//! its latency in microseconds, and its decision or status code.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use portcullis_client::{Client, Options, v1};
use portcullis_tests::requests;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, interval};

use crate::Programs;

/// Checks per second in each language.
const RATE: u32 = 200;
const DEADLINE: Duration = Duration::from_secs(1);
/// A Rust client keeps to one node, so the load is spread over several, as over the instances of a service.
const RUST_CLIENTS: usize = 10;

/// One check.
pub(crate) struct Sample {
    due: Instant,
    latency: Duration,
    /// `None` for the expected decision.
    failure: Option<String>,
}

/// The running clients.
pub(crate) struct Load {
    rust: JoinHandle<Vec<Sample>>,
    stop: oneshot::Sender<()>,
    python: Program,
    go: Program,
}

impl Load {
    pub(crate) async fn start(programs: &Programs, endpoints: &[String]) -> anyhow::Result<Self> {
        let python = Program::start(programs.python("load.py"), programs, endpoints).await?;
        let go = Program::start(programs.go("go-load"), programs, endpoints).await?;
        let mut clients = Vec::new();
        for nth in 0..RUST_CLIENTS {
            let mut endpoints = endpoints.to_vec();
            let first = nth % endpoints.len();
            endpoints.rotate_left(first);
            clients.push(Client::new(Options { timeout: DEADLINE, ..Options::new(endpoints) })?);
        }
        let (stop, stopped) = oneshot::channel();
        Ok(Self { rust: tokio::spawn(send_checks(clients, stopped)), stop, python, go })
    }

    /// Stops the clients, and returns the samples of each.
    pub(crate) async fn finish(self) -> anyhow::Result<[(&'static str, Vec<Sample>); 3]> {
        drop(self.stop);
        let (python, go) = tokio::try_join!(self.python.finish(), self.go.finish())?;
        Ok([("Rust", self.rust.await?), ("Python", python), ("Go", go)])
    }
}

/// The columns of [`summarize`].
pub(crate) const COLUMNS: &str = "Checks | Failed | Last failure began after | p50 | p99.9 | Errors";

/// Returns the cells of a table row. The last failure is measured from `fault_began`.
pub(crate) fn summarize(mut samples: Vec<Sample>, fault_began: Instant) -> anyhow::Result<String> {
    ensure!(!samples.is_empty(), "a client sent no checks");
    samples.sort_by_key(|sample| sample.latency);
    let percentile_ms = |per_mille: usize| samples[samples.len() * per_mille / 1_000].latency.as_secs_f64() * 1e3;
    let failed: Vec<&Sample> = samples.iter().filter(|sample| sample.failure.is_some()).collect();
    let last = failed.iter().map(|sample| sample.due.saturating_duration_since(fault_began)).max();
    let last = last.map_or_else(String::new, |last| format!("{:.1} s", last.as_secs_f64()));
    let mut errors: Vec<&str> = failed.iter().filter_map(|sample| sample.failure.as_deref()).collect();
    errors.sort_unstable();
    errors.dedup();
    let (median, tail, errors) = (percentile_ms(500), percentile_ms(999), errors.join(", "));
    Ok(format!("{} | {} | {last} | {median:.1} ms | {tail:.0} ms | {errors}", samples.len(), failed.len()))
}

async fn send_checks(clients: Vec<Client>, mut stopped: oneshot::Receiver<()>) -> Vec<Sample> {
    let (mut schedule, mut checks) = (interval(Duration::from_secs(1) / RATE), JoinSet::new());
    loop {
        let due = tokio::select! {
            due = schedule.tick() => due,
            _ = &mut stopped => return checks.join_all().await,
        };
        checks.spawn(check(clients[checks.len() % clients.len()].clone(), due));
    }
}

async fn check(client: Client, due: Instant) -> Sample {
    let failure = match client.check(requests::question("user:alice", "view", "document:plan")).await {
        Ok(response) if response.decision() == v1::Decision::Allow => None,
        Ok(response) => Some(response.decision().as_str_name().to_owned()),
        Err(error) if error.reason().is_empty() => Some(format!("{:?}", error.kind())),
        Err(error) => Some(error.reason().to_owned()),
    };
    Sample { due, latency: due.elapsed(), failure }
}

struct Program {
    process: Child,
    output: BufReader<ChildStdout>,
    began: Instant,
}

impl Program {
    async fn start(mut command: Command, programs: &Programs, endpoints: &[String]) -> anyhow::Result<Self> {
        command.arg(programs.service_config());
        command.args([endpoints.join(","), RATE.to_string(), DEADLINE.as_millis().to_string()]);
        let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut process = spawned.with_context(|| format!("cannot start {command:?}"))?;
        let mut output = BufReader::new(process.stdout.take().context("the output is not piped")?);
        let mut line = String::new();
        output.read_line(&mut line).await?;
        ensure!(line == "ready\n", "{command:?} did not become ready");
        Ok(Self { process, output, began: Instant::now() })
    }

    async fn finish(mut self) -> anyhow::Result<Vec<Sample>> {
        drop(self.process.stdin.take());
        let mut text = String::new();
        self.output.read_to_string(&mut text).await?;
        let status = self.process.wait().await?;
        ensure!(status.success(), "a client ended with {status}");
        text.lines().map(|line| self.parse(line).with_context(|| format!("invalid sample `{line}`"))).collect()
    }

    fn parse(&self, line: &str) -> Option<Sample> {
        let mut words = line.split(' ');
        let due = self.began + Duration::from_micros(words.next()?.parse().ok()?);
        let latency = Duration::from_micros(words.next()?.parse().ok()?);
        let outcome = words.next()?;
        Some(Sample { due, latency, failure: (outcome != "DECISION_ALLOW").then(|| outcome.to_owned()) })
    }
}
