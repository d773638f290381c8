//! The process group in which `portcullis exec` runs its command.
//!
//! A guard process holds the reading end of a pipe. If `exec` dies, even by SIGKILL, the pipe closes and the guard stops
//! the group. Each heartbeat on the pipe says how long the grant still lasts, so it does the same when that time passes while `exec`
//! is suspended.

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context;
use futures::FutureExt;
use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::Pid;
use rustix::termios::{tcgetpgrp, tcsetpgrp};
use tokio::process::{Child, Command};
use tokio::signal::unix::{self, SignalKind};

/// The interval between looks at a group that was asked to stop.
const POLL: Duration = Duration::from_millis(10);
/// The interval between the lines that tell the guard that `exec` runs.
const HEARTBEAT: Duration = Duration::from_millis(250);
/// The silence after which `exec` counts as suspended. While it runs, it stops the command itself and can say why.
const SILENCE_MIN: Duration = Duration::from_millis(750);

pub(super) struct Group {
    id: Pid,
    leader: Child,
    guard: std::process::Child,
    grace: Duration,
    /// SIGCHLD, while the group has the terminal.
    child_changed: Option<unix::Signal>,
}

impl Group {
    /// Starts the command. Without a heartbeat, the guard stops it after `remaining`. The inner error is the command's.
    pub(super) fn start(
        command: &[OsString],
        grant: &str,
        grace: Duration,
        remaining: Duration,
    ) -> anyhow::Result<io::Result<Self>> {
        let mut guard = std::process::Command::new(std::env::current_exe().context("cannot find this program")?);
        guard.arg("exec-guard").env_clear().stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut guard = guard.process_group(0).spawn().context("cannot start the process that guards the command")?;
        let has_terminal = tcgetpgrp(io::stdin()).is_ok_and(|group| group == rustix::process::getpgrp());
        let child_changed = has_terminal.then(|| unix::signal(SignalKind::child())).transpose()?;
        let mut leader = Command::new(&command[0]);
        let leader = match leader.args(&command[1..]).env("PORTCULLIS_GRANT_ID", grant).process_group(0).spawn() {
            Ok(leader) => leader,
            Err(error) => {
                guard.wait()?;
                return Ok(Err(error));
            }
        };
        let id = leader.id().and_then(|id| i32::try_from(id).ok()).expect("INVARIANT: the child was not waited for");
        let mut group = Self { id: Pid::from_raw(id), leader, guard, grace, child_changed };
        let pipe = group.guard.stdin.as_mut().expect("INVARIANT: it is piped");
        if let Err(error) = pipe.write_all(format!("{id} {} {}\n", grace.as_millis(), remaining.as_millis()).as_bytes())
        {
            group.signal(Signal::SIGKILL);
            return Err(error).context("the process that guards the command has ended");
        }
        if has_terminal {
            give_terminal(rustix::process::Pid::from_raw(id));
            // The command was stopped if it read from the terminal before it had it.
            group.signal(Signal::SIGCONT);
        }
        Ok(Ok(group))
    }

    /// Waits for the command's own process. `remaining` returns how long the grant lasts without another keep-alive.
    /// Returns `None` if this process was suspended until the guard stopped the command.
    pub(super) async fn wait(&mut self, remaining: impl Fn() -> Duration) -> io::Result<Option<ExitStatus>> {
        let mut is_stopped = false;
        loop {
            let sent = Instant::now();
            let remaining = remaining();
            // Without its guard, the command is still stopped by this process.
            let heartbeat = format!("{}\n", remaining.as_millis());
            let _ = self.guard.stdin.as_mut().map(|pipe| pipe.write_all(heartbeat.as_bytes()));
            let ended = tokio::time::timeout(HEARTBEAT, self.leader.wait()).await;
            is_stopped |= sent.elapsed() >= remaining.max(SILENCE_MIN);
            if let Ok(status) = ended {
                let status = status?;
                return Ok(if is_stopped { None } else { Some(status) });
            }
            // After Ctrl-Z, nothing would read the terminal: the shell waits for this process, which must keep running.
            if let Some(child_changed) = &mut self.child_changed
                && child_changed.recv().now_or_never().is_some()
            {
                self.signal(Signal::SIGCONT);
            }
        }
    }

    pub(super) fn signal(&self, signal: Signal) {
        // The group may have ended already.
        let _ = killpg(self.id, signal);
    }

    /// Ends every process of the group, and then the guard.
    pub(super) async fn stop(mut self) {
        let stopped = tokio::task::spawn_blocking(move || {
            stop(self.id, self.grace, || drop(self.leader.try_wait()));
            let _ = self.guard.kill().and_then(|()| self.guard.wait());
            if self.child_changed.is_some() {
                give_terminal(Some(rustix::process::getpgrp()));
            }
        });
        let _ = stopped.await;
    }
}

/// Runs the hidden command `exec-guard`: stops the group that the first line names once the input ends or is silent.
pub(crate) fn guard() -> anyhow::Result<()> {
    // Supervisors signal every process of a job, and the guard has to outlast that.
    let _ignored = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()].map(unix::signal);
    let (sender, lines) = std::sync::mpsc::channel();
    std::thread::spawn(move || io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
    let Ok(first) = lines.recv() else { return Ok(()) };
    let [id, grace_ms, remaining_ms] = first.split(' ').collect::<Vec<_>>()[..] else {
        anyhow::bail!("this command is only for `portcullis exec`");
    };
    let id: i32 = id.parse().ok().filter(|id| *id > 1).context("the input is not a process group")?;
    let grace = Duration::from_millis(grace_ms.parse()?);
    let mut remaining_ms = remaining_ms.parse()?;
    while let Ok(heartbeat) = lines.recv_timeout(Duration::from_millis(remaining_ms).max(SILENCE_MIN)) {
        remaining_ms = heartbeat.parse().unwrap_or(0);
    }
    stop(Pid::from_raw(id), grace, || ());
    Ok(())
}

/// Sends SIGTERM to a group, and SIGKILL if it has members after `grace`. `reap` collects those that have exited.
fn stop(group: Pid, grace: Duration, mut reap: impl FnMut()) {
    let began = Instant::now();
    // A stopped process handles SIGTERM only once it continues.
    let mut has_members = killpg(group, Signal::SIGTERM).and_then(|()| killpg(group, Signal::SIGCONT)).is_ok();
    while has_members && began.elapsed() < grace {
        std::thread::sleep(POLL);
        reap();
        has_members = killpg(group, None).is_ok();
    }
    if has_members {
        let _ = killpg(group, Signal::SIGKILL);
    }
}

/// Makes a group the terminal's foreground group. That fails only if the group or the terminal is gone.
fn give_terminal(group: Option<rustix::process::Pid>) {
    // A background process is stopped by this call unless it blocks SIGTTOU.
    let signals = SigSet::from(Signal::SIGTTOU);
    let _ = signals.thread_block();
    let _ = group.map(|group| tcsetpgrp(io::stdin(), group));
    let _ = signals.thread_unblock();
}

/// Prints to standard error. Unlike `eprintln!`, it does not panic if that is closed, so the grant is still given back.
pub(super) fn say(text: &str) {
    let _ = writeln!(io::stderr(), "{}", portcullis_cli::output::inline(text));
}
