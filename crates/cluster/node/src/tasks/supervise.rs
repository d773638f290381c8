//! Background tasks that the node cannot work without.

use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::FutureExt;
use futures::future::BoxFuture;

use crate::node::Node;

impl Node {
    /// Spawns a task that runs as long as the node exists. If it panics or returns earlier, the node fails; see [`Self::failed`].
    pub fn spawn_essential(self: &Arc<Self>, name: &'static str, task: BoxFuture<'static, ()>) {
        tokio::spawn(supervise(task, Ending::Fails, self.failure(name)));
    }

    /// Spawns a task that may return, but whose panic fails the node.
    pub(crate) fn spawn_supervised(self: &Arc<Self>, name: &'static str, task: BoxFuture<'static, ()>) {
        tokio::spawn(supervise(task, Ending::IsExpected, self.failure(name)));
    }

    fn failure(self: &Arc<Self>, name: &'static str) -> impl FnOnce() + use<> {
        let node = Arc::downgrade(self);
        move || {
            if let Some(node) = node.upgrade().filter(|node| !node.is_stopping.load(Ordering::Acquire)) {
                node.fail_permanently(format!(
                    "the task `{name}` ended unexpectedly: restart the node, and report the log"
                ));
            }
        }
    }
}

/// What it means when a task returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Fails,
    IsExpected,
}

async fn supervise(task: BoxFuture<'static, ()>, ending: Ending, fail: impl FnOnce()) {
    let ended = AssertUnwindSafe(task).catch_unwind().await;
    if ended.is_err() || ending == Ending::Fails {
        fail();
    }
    if let Err(panic) = ended {
        resume_unwind(panic);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_panic_or_the_end_of_an_essential_task_fails_the_node() {
        for (ending, panics, fails) in [
            (Ending::Fails, false, true),
            (Ending::Fails, true, true),
            (Ending::IsExpected, true, true),
            (Ending::IsExpected, false, false),
        ] {
            let has_failed = Arc::new(AtomicBool::new(false));
            let (flag, task) = (Arc::clone(&has_failed), async move { assert!(!panics, "on purpose") }.boxed());
            let joined = tokio::spawn(supervise(task, ending, move || flag.store(true, Ordering::SeqCst))).await;
            assert_eq!((has_failed.load(Ordering::SeqCst), joined.is_err()), (fails, panics), "{ending:?}");
        }
    }
}
