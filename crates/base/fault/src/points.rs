//! Failpoint dispatch. A failpoint does nothing unless a test has installed a hook.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use crate::point::Point;

/// Observes every failpoint that a node passes. The hook itself performs any crash.
pub trait Hook: Send + Sync {
    /// Called at a failpoint, before the node continues.
    fn pass(&self, point: Point) -> HookAction;
}

/// The action that a hook chooses at a failpoint.
pub enum HookAction {
    /// The node continues.
    Nothing,
    /// The current operation fails, if the failpoint supports it ([`Kind::Fails`](crate::Kind::Fails)).
    Fail,
    /// The task waits, if the failpoint supports it ([`Kind::Waits`](crate::Kind::Waits)).
    Wait(Pin<Box<dyn Future<Output = ()> + Send>>),
}

/// A failure injected by a test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failed(pub Point);

impl std::fmt::Display for Failed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a test injected a failure at `{}`", self.0)
    }
}

impl std::error::Error for Failed {}

impl From<Failed> for std::io::Error {
    fn from(failed: Failed) -> Self {
        Self::other(failed)
    }
}

/// Holds the failpoint hook. Empty outside of tests.
#[derive(Clone, Default)]
pub struct Points {
    #[cfg(feature = "planted-faults")]
    hook: Option<Arc<dyn Hook>>,
}

impl std::fmt::Debug for Points {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Points")
    }
}

#[cfg(feature = "planted-faults")]
impl Points {
    /// Whether this build supports a hook.
    pub const HAS_HOOKS: bool = true;

    /// Installs a hook that observes every failpoint.
    pub fn with_hook(hook: Arc<dyn Hook>) -> Self {
        Self { hook: Some(hook) }
    }

    /// Passes a failpoint.
    pub fn pass(&self, point: Point) {
        if let Some(hook) = &self.hook {
            hook.pass(point);
        }
    }

    /// Passes a failpoint at which the operation can fail.
    pub fn fail(&self, point: Point) -> Result<(), Failed> {
        match self.hook.as_ref().map(|hook| hook.pass(point)) {
            Some(HookAction::Fail) => Err(Failed(point)),
            Some(HookAction::Nothing | HookAction::Wait(_)) | None => Ok(()),
        }
    }

    /// Passes a failpoint at which the task can wait.
    pub fn wait(&self, point: Point) -> impl Future<Output = ()> + Send + use<> {
        let action = self.hook.as_ref().map(|hook| hook.pass(point));
        async move {
            if let Some(HookAction::Wait(wait)) = action {
                wait.await;
            }
        }
    }
}

#[cfg(not(feature = "planted-faults"))]
#[expect(clippy::unused_self, reason = "test builds use `self` to call the hook")]
impl Points {
    /// Whether this build supports a hook.
    pub const HAS_HOOKS: bool = false;

    /// Ignores the hook.
    pub fn with_hook(_: Arc<dyn Hook>) -> Self {
        Self::default()
    }

    /// Passes a failpoint.
    #[inline]
    pub fn pass(&self, _: Point) {}

    /// Passes a failpoint at which the operation can fail.
    #[inline]
    pub fn fail(&self, _: Point) -> Result<(), Failed> {
        Ok(())
    }

    /// Passes a failpoint at which the task can wait.
    #[inline]
    pub fn wait(&self, _: Point) -> impl Future<Output = ()> + Send + use<> {
        std::future::ready(())
    }
}

// INVARIANT: failpoints take no space in a release build.
#[cfg(not(feature = "planted-faults"))]
const _: () = assert!(size_of::<Points>() == 0);
