//! Keeps a node from serving while another cluster with the same data and keys may serve too.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Withheld {
    #[error("this node is asking its peers whether another cluster has taken its place: try another node")]
    Asking,
    /// Another cluster runs. The text names it and the remedy.
    #[error("CLUSTER_SPLIT: {0}")]
    Split(String),
}

/// A [`Withheld`] whose absence is cheap to read.
#[derive(Default)]
pub(crate) struct Gate {
    is_closed: AtomicBool,
    reason: Mutex<Option<Withheld>>,
}

impl Gate {
    /// Stops serving for a reason, or serves again.
    pub(crate) fn withhold(&self, reason: Option<Withheld>) {
        let mut current = self.reason.lock().expect("INVARIANT: nothing panics while holding the reason");
        self.is_closed.store(reason.is_some(), Ordering::SeqCst);
        *current = reason;
    }

    /// Returns why the node does not serve.
    pub(crate) fn withheld(&self) -> Option<Withheld> {
        if !self.is_closed.load(Ordering::SeqCst) {
            return None;
        }
        self.reason.lock().expect("INVARIANT: nothing panics while holding the reason").clone()
    }
}
