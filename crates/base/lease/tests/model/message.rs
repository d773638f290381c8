//! Messages in flight. Each is delivered at most once, in any order and after any delay.

use portcullis_lease::{Grant, Release, Request};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Message {
    /// A voter confirms that its vote is unchanged.
    Confirmed {
        leader: usize,
        epoch: u64,
        round: u64,
        voter: usize,
    },
    Request {
        leader: usize,
        request: Request,
    },
    Grant {
        to: usize,
        grant: Grant,
    },
    Release {
        leader: usize,
        release: Release,
    },
}
