//! Failpoint actions, for the fault-injection harness that runs real processes.
//!
//! Only a build with the `planted-faults` feature supports them, and that feature requires debug assertions. Any other
//! build refuses to start if failpoints are configured, so that a test never waits for a fault that cannot occur.

use portcullis_fault::Points;

/// The environment variable that maps failpoints to actions, such as `vote.saved=exit:1%`, or holds the absolute path
/// of a tripwire folder. It is not a setting, because release builds accept no value for it.
const VARIABLE: &str = "PORTCULLIS_FAILPOINTS";

/// Returns the failpoint hooks, which do nothing unless the environment configures them.
pub(crate) fn points() -> anyhow::Result<Points> {
    match std::env::var_os(VARIABLE) {
        Some(plans) => told::points(&plans.to_string_lossy()),
        None => Ok(Points::default()),
    }
}

#[cfg(feature = "planted-faults")]
mod told {
    use std::io::Write;
    use std::path::{Path, PathBuf};
    use std::sync::Arc;

    use anyhow::Context;
    use nix::sys::signal::{Signal, kill, raise};
    use nix::unistd::Pid;
    use portcullis_fault::{Act, Hook, HookAction, Kind, Plan, Point, Points};
    use portcullis_node::{Entropy, SystemEntropy};

    use super::VARIABLE;

    const HOLD_POLL: std::time::Duration = std::time::Duration::from_millis(10);

    struct Plans(Vec<Plan>);

    /// A folder in which a file named after a failpoint freezes the node there once, so that a test can target that
    /// moment. If the file contains `panic`, the task panics there instead. If it contains `hold`, the task changes that to `held`,
    /// and waits until the file is deleted.
    struct Tripwires(PathBuf);

    pub(super) fn points(text: &str) -> anyhow::Result<Points> {
        let hook: Arc<dyn Hook> = if Path::new(text).is_absolute() {
            Arc::new(Tripwires(text.into()))
        } else {
            Arc::new(Plans(Plan::list(text).context(VARIABLE)?))
        };
        tracing::warn!(plans = text, "failpoints are enabled on this node");
        Ok(Points::with_hook(hook))
    }

    impl Hook for Tripwires {
        fn pass(&self, point: Point) -> HookAction {
            let path = self.0.join(point.name());
            let Ok(contents) = std::fs::read(&path) else { return HookAction::Nothing };
            // This must not create a file that the test has just deleted, nor show an empty one to another task.
            let mark = || std::fs::File::options().write(true).open(&path).and_then(|mut file| file.write_all(b"held"));
            if contents == b"hold" && point.kind() == Kind::Waits && mark().is_ok() {
                return HookAction::Wait(Box::pin(async move {
                    while path.exists() {
                        tokio::time::sleep(HOLD_POLL).await;
                    }
                }));
            }
            if contents != b"held" && std::fs::remove_file(&path).is_ok() {
                assert!(contents != b"panic", "a tripwire at {point} asks for a panic");
                // A signal sent to the process instead of this thread could let the thread run on briefly.
                raise(Signal::SIGSTOP).expect("INVARIANT: a process may stop itself");
            }
            HookAction::Nothing
        }
    }

    impl Hook for Plans {
        fn pass(&self, point: Point) -> HookAction {
            let Some(plan) = self.0.iter().find(|plan| plan.point == point).filter(|plan| should_trigger(plan)) else {
                return HookAction::Nothing;
            };
            match plan.act {
                Act::Error => HookAction::Fail,
                Act::Sleep(time) if point.kind() == Kind::Waits => HookAction::Wait(Box::pin(tokio::time::sleep(time))),
                Act::Sleep(time) => {
                    std::thread::sleep(time);
                    HookAction::Nothing
                }
                Act::Exit => {
                    tracing::warn!(%point, "stopping at a failpoint");
                    crate::logging::flush();
                    // Skips the graceful shutdown.
                    kill(Pid::this(), Signal::SIGKILL).expect("INVARIANT: a process may end itself");
                    HookAction::Nothing
                }
            }
        }
    }

    fn should_trigger(plan: &Plan) -> bool {
        let [a, b, c, d, ..] = SystemEntropy.bytes();
        u32::from_be_bytes([a, b, c, d]) % 1_000_000 < plan.chance_ppm
    }
}

#[cfg(not(feature = "planted-faults"))]
mod told {
    use portcullis_fault::Points;

    use super::VARIABLE;

    pub(super) fn points(plans: &str) -> anyhow::Result<Points> {
        anyhow::bail!("{VARIABLE}: cannot apply `{plans}`: this build has no failpoints")
    }
}
