//! One node: its process, data directory and log.

use std::fs::File;
use std::ops::Range;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, OnceLock};

use anyhow::{Context, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::mark::{Mark, VARIABLE};
use super::network::{CLIENT_PORT, HTTP_PORT, PEER_PORT};

/// The maximum number of errors reported per node.
const ERRORS_MAX: usize = 5;

/// A node, running or not.
pub(super) struct Node {
    pub(super) id: u64,
    pub(super) data_dir: PathBuf,
    host: String,
    /// The binary that it was last started with.
    pub(super) binary: PathBuf,
    log_path: PathBuf,
    process: Option<Child>,
    /// Whether its process was asked to shut down.
    stop_requested: bool,
    /// The reason why it was retired, if it was.
    pub(super) retired: Arc<OnceLock<String>>,
    /// The byte ranges of its log in which errors are expected. The last may be open-ended.
    excused: Vec<Range<u64>>,
}

/// The end of an open-ended range.
const NOT_YET: u64 = u64::MAX;

impl Node {
    pub(super) fn new(id: u64, host: String, binary: &Path, data_dir: PathBuf, folder: &Path) -> Self {
        let (log_path, binary) = (folder.join(format!("node-{id}.log")), binary.to_path_buf());
        let (process, stop_requested, retired, excused) = (None, false, Arc::default(), Vec::new());
        Self { id, data_dir, host, binary, log_path, process, stop_requested, retired, excused }
    }

    pub(super) fn client_address(&self) -> String {
        format!("{}:{CLIENT_PORT}", self.host)
    }

    pub(super) fn http_address(&self) -> String {
        format!("{}:{HTTP_PORT}", self.host)
    }

    pub(super) fn runs(&self) -> bool {
        self.process.is_some()
    }

    /// Returns whether its process was asked to shut down and has not exited yet.
    pub(super) fn is_stopping(&self) -> bool {
        self.runs() && self.stop_requested
    }

    /// Starts the process, using the namespace prefix `place` if given, and returns its process ID. Does not wait for
    /// the node to respond.
    pub(super) fn start(
        &mut self,
        binary: PathBuf,
        place: Option<Command>,
        join: Option<String>,
        variables: Vec<(&'static str, String)>,
        arguments: Vec<String>,
    ) -> anyhow::Result<u32> {
        ensure!(self.process.is_none(), "node {} is already running", self.id);
        let log = File::options().create(true).append(true).open(&self.log_path)?;
        self.binary = binary;
        let mut command = program(place, &self.binary);
        let at = |port: u16| format!("{}:{port}", self.host);
        command.arg("serve").args(["--node-id", &self.id.to_string()]).arg("--data-dir").arg(&self.data_dir);
        command.args(["--listen", &at(CLIENT_PORT), "--peer-listen", &at(PEER_PORT), "--http-listen", &at(HTTP_PORT)]);
        // All nodes share this machine's clock, and a run must not depend on whether that clock is synchronized.
        command.args(["--clock-sync", "ignore"]);
        command.args(arguments);
        if let Some(join) = join {
            command.args(["--join", &join]);
        }
        command.env(VARIABLE, Mark::own()?.to_string()).envs(variables);
        // A separate process group keeps Ctrl-C from reaching the node. The harness stops its nodes itself.
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        let process = command.spawn().with_context(|| format!("node {} cannot be started", self.id))?;
        let pid = process.id();
        self.process = Some(process);
        self.stop_requested = false;
        Ok(pid)
    }

    /// Requests a graceful shutdown.
    pub(super) fn terminate(&mut self) -> anyhow::Result<()> {
        self.signal(Signal::SIGTERM)?;
        self.stop_requested = true;
        Ok(())
    }

    pub(super) fn signal(&mut self, signal: Signal) -> anyhow::Result<()> {
        let process = self.process.as_ref().with_context(|| format!("node {} is not running", self.id))?;
        Ok(kill(Pid::from_raw(i32::try_from(process.id())?), signal)?)
    }

    /// Returns the exit status if the process has exited unexpectedly since the last call.
    pub(super) fn ended(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        let Some(process) = &mut self.process else { return Ok(None) };
        let Some(status) = process.try_wait()? else { return Ok(None) };
        self.process = None;
        // A process that has just started has no signal handler yet, so SIGTERM kills it.
        let in_order = status.success() || status.signal() == Some(Signal::SIGTERM as i32);
        if self.stop_requested && in_order {
            return Ok(None);
        }
        // While errors are expected, the node may exit if it logs the cause. Death by a signal is never expected.
        let gave_up = status.code().is_some() && self.is_excused() && !self.excused_errors()?.is_empty();
        Ok((!gave_up).then_some(status))
    }

    /// Starts expecting errors.
    pub(super) fn excuse(&mut self) -> anyhow::Result<()> {
        if !self.is_excused() {
            self.excused.push(self.log_bytes()?..NOT_YET);
        }
        Ok(())
    }

    /// Stops expecting errors.
    pub(super) fn stop_expecting_errors(&mut self) -> anyhow::Result<()> {
        let now = self.log_bytes()?;
        if let Some(last) = self.excused.last_mut().filter(|part| part.end == NOT_YET) {
            last.end = now;
        }
        Ok(())
    }

    fn is_excused(&self) -> bool {
        self.excused.last().is_some_and(|part| part.end == NOT_YET)
    }

    /// Returns the errors logged since errors were last declared expected.
    pub(super) fn excused_errors(&self) -> anyhow::Result<Vec<String>> {
        let Some(from) = self.excused.last().map(|part| part.start) else { return Ok(Vec::new()) };
        let log = self.log()?;
        let since = log.get(usize::try_from(from)?..).unwrap_or_default();
        Ok(errors_in(since, &[]))
    }

    fn log(&self) -> anyhow::Result<Vec<u8>> {
        std::fs::read(&self.log_path).with_context(|| format!("node {} has no log", self.id))
    }

    fn log_bytes(&self) -> anyhow::Result<u64> {
        Ok(std::fs::metadata(&self.log_path)?.len())
    }

    pub(super) fn ensure_runs(&mut self) -> anyhow::Result<()> {
        let Some(process) = &mut self.process else { bail!("node {} is not running", self.id) };
        match process.try_wait()? {
            Some(status) => bail!("node {} exited with {status}: see `{}`", self.id, self.log_path.display()),
            None => Ok(()),
        }
    }

    /// Kills the process, simulating a crash, and waits for it to exit. Does nothing if it is not running.
    pub(super) fn kill(&mut self) -> anyhow::Result<()> {
        if let Some(mut process) = self.process.take() {
            process.kill()?;
            process.wait()?;
        }
        Ok(())
    }

    /// Returns its unexpected errors and its panics.
    pub(super) fn errors(&self) -> anyhow::Result<Vec<String>> {
        Ok(errors_in(&self.log()?, &self.excused).into_iter().take(ERRORS_MAX).collect())
    }
}

/// Returns a command that runs `binary`, using the namespace prefix `place` if given.
pub(super) fn program(place: Option<Command>, binary: &Path) -> Command {
    match place {
        Some(mut place) => {
            place.arg(binary);
            place
        }
        None => Command::new(binary),
    }
}

/// Returns the panics in a log, and the errors outside the expected ranges.
fn errors_in(log: &[u8], excused: &[Range<u64>]) -> Vec<String> {
    let mut errors = Vec::new();
    let mut at: u64 = 0;
    for line in log.split_inclusive(|byte| *byte == b'\n') {
        let text = String::from_utf8_lossy(line);
        let is_excused = excused.iter().any(|part| part.contains(&at));
        // A fatal message at exit is an error even though it is not a structured log line.
        let is_error = text.contains("\"level\":\"ERROR\"") || text.starts_with("error: ");
        if text.contains("panicked") || (is_error && !is_excused) {
            errors.push(text.trim_end().to_owned());
        }
        at += line.len() as u64;
    }
    errors
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Err(error) = self.kill() {
            eprintln!("node {} cannot be killed: {error:#}", self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_reported_unless_they_are_expected_and_panics_always() {
        let (error, panic) = ("{\"level\":\"ERROR\",\"a\":1}\n", "thread 'x' panicked at y\n");
        let log = format!("{{\"level\":\"INFO\"}}\n{error}{panic}{error}");
        let second = log.rfind(error).unwrap() as u64;
        let left = |from: u64| errors_in(log.as_bytes(), std::slice::from_ref(&(from..NOT_YET))).len();
        assert_eq!([left(NOT_YET), left(second), left(0)], [3, 2, 1]);
    }
}
