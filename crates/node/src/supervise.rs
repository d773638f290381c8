//! Background tasks that the node cannot work without.

use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;

use crate::node::Node;

impl Node {
    /// Spawns a task that runs as long as the node exists. If it panics or returns earlier, the node fails; see [`Self::failed`].
    pub fn spawn_essential(self: &Arc<Self>, name: &'static str, task: BoxFuture<'static, ()>) {
        let node = Arc::downgrade(self);
        tokio::spawn(async move {
            let ended = AssertUnwindSafe(task).catch_unwind().await;
            if let Some(node) = node.upgrade() {
                node.give_up(format!("the task `{name}` ended unexpectedly: restart the node, and report the log"));
            }
            if let Err(panic) = ended {
                resume_unwind(panic);
            }
        });
    }
}
