//! Child processes, and the ports that they listen on.

use std::ffi::OsStr;
use std::fs::File;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

const READY_WITHIN: Duration = Duration::from_mins(2);

/// A program that is stopped with the signal when this value is dropped.
pub(crate) struct Process(Child, Signal);

/// The id of a process that this one has started, or that one of those has.
#[derive(Clone, Copy)]
pub(crate) struct Observed(u32);

impl Process {
    /// Starts a program, with its output in `log`.
    pub(crate) fn start(command: &mut Command, log: &Path) -> Result<Self> {
        let log = File::create(log)?;
        let child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn();
        Ok(Self(child.with_context(|| format!("cannot start `{}`", command.get_program().display()))?, Signal::SIGINT))
    }

    /// Starts a server that prints its address, and returns that too.
    pub(crate) async fn listening(program: &Path, argument: &str) -> Result<(Self, String)> {
        let log = tempfile::NamedTempFile::new()?;
        let mut process = Self::start(Command::new(program).arg(argument), log.path())?;
        // It installs no handler, and the background jobs of a script inherit an ignored SIGINT.
        process.1 = Signal::SIGTERM;
        let printed =
            async || Ok(std::fs::read_to_string(log.path())?.split_once('\n').context("no address")?.0.to_owned());
        Ok((process, until(argument, printed).await?))
    }

    pub(crate) fn observed(&self) -> Observed {
        Observed(self.0.id())
    }

    pub(crate) fn children(&self) -> Result<Vec<Observed>> {
        let mut children = Vec::new();
        for thread in std::fs::read_dir(format!("/proc/{}/task", self.0.id()))? {
            // A thread may end meanwhile.
            for child in std::fs::read_to_string(thread?.path().join("children")).unwrap_or_default().split_whitespace()
            {
                children.push(Observed(child.parse()?));
            }
        }
        ensure!(!children.is_empty(), "the kernel reports no child process");
        Ok(children)
    }

    /// Returns the child that has an argument with this ending.
    pub(crate) fn child_with(&self, ending: &str) -> Result<Observed> {
        for child in self.children()? {
            if child.read("cmdline")?.split('\0').any(|argument| argument.ends_with(ending)) {
                return Ok(child);
            }
        }
        bail!("no child process has the argument `{ending}`")
    }
}

impl Observed {
    /// Returns a field of `/proc/PID/status` in MiB.
    pub(crate) fn memory_mib(self, field: &str) -> Result<f64> {
        Ok(self.field("status", field)? / 1_024.0)
    }

    /// Returns the KiB that it has caused to be written to disk.
    pub(crate) fn written_kib(self) -> Result<f64> {
        Ok(self.field("io", "write_bytes")? / 1_024.0)
    }

    /// Returns its CPU time, including that of threads that have ended.
    #[cfg(target_os = "linux")]
    pub(crate) fn cpu_time(self) -> Result<Duration> {
        Ok(nix::time::clock_getcpuclockid(Pid::from_raw(self.0.cast_signed()))?.now()?.into())
    }

    #[cfg(not(target_os = "linux"))]
    pub(crate) fn cpu_time(self) -> Result<Duration> {
        bail!("measuring the CPU time of process {} needs Linux", self.0)
    }

    pub(crate) fn signal(self, signal: Signal) -> Result<()> {
        Ok(kill(Pid::from_raw(self.0.cast_signed()), signal)?)
    }

    fn field(self, file: &str, field: &str) -> Result<f64> {
        let text = self.read(file)?;
        let value = text.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().nth(1));
        Ok(value.with_context(|| format!("the kernel does not report {field}"))?.parse()?)
    }

    fn read(self, file: &str) -> Result<String> {
        Ok(std::fs::read_to_string(format!("/proc/{}/{file}", self.0))?)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only if it has already ended.
        let _ = kill(Pid::from_raw(self.0.id().cast_signed()), self.1);
        let _ = self.0.wait();
    }
}

/// Returns a command with arguments that contain no spaces.
pub(crate) fn command(program: impl AsRef<OsStr>, arguments: &str) -> Command {
    let mut command = Command::new(program);
    command.args(arguments.split_whitespace());
    command
}

/// Runs a command to its end, and returns its output.
pub(crate) fn output(command: &mut Command) -> Result<Vec<u8>> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}

/// Returns loopback addresses that were free a moment ago.
pub(crate) fn addresses<const N: usize>() -> [String; N] {
    let listeners = [(); N].map(|()| TcpListener::bind("127.0.0.1:0").expect("INVARIANT: loopback has free ports"));
    listeners.each_ref().map(|listener| listener.local_addr().expect("INVARIANT: it is bound").to_string())
}

/// Repeats `attempt` until it succeeds.
pub(crate) async fn until<T>(what: &str, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    loop {
        match attempt().await {
            Err(_) if started.elapsed() < READY_WITHIN => tokio::time::sleep(Duration::from_millis(20)).await,
            result => return result.with_context(|| format!("{what} did not become ready")),
        }
    }
}
