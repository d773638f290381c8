//! How a handler tells its listener that a call belongs to another shard.
//!
//! Only the handler of a protocol knows where its calls name a tenant, and only the listener can repeat a call elsewhere. So the
//! handler stops at the point where it would authorize the caller, and the listener drops it. No protocol needs code for this.
//!
//! INVARIANT: a call is redirected only by its first decision. After that it may have written, and must not be repeated.

use std::cell::RefCell;
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::task::Poll;

use portcullis_model::GroupId;

/// The shard that a call belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Redirect {
    pub shard: GroupId,
    /// Whether the call certainly changes nothing, so that it may be sent again.
    pub is_read: bool,
}

/// Why a call did not reach its shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undelivered {
    pub why: String,
    /// Whether a write may have been applied.
    pub may_have_written: bool,
}

enum State {
    Open,
    Settled,
    Redirected(Redirect),
    /// The call is run again only to report this in its own protocol.
    Failed(Undelivered),
}

tokio::task_local! {
    static STATE: RefCell<State>;
}

/// Runs a handler until it completes or asks for another shard.
pub async fn routed<T>(handler: impl Future<Output = T>) -> Result<T, Redirect> {
    let until_redirected = async {
        let mut handler = pin!(handler);
        poll_fn(|context| match handler.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => requested().map_or(Poll::Pending, |redirect| Poll::Ready(Err(redirect))),
        })
        .await
    };
    STATE.scope(RefCell::new(State::Open), until_redirected).await
}

/// Runs a handler whose redirect has failed, so that it reports the failure.
pub async fn failing<T>(failure: Undelivered, handler: impl Future<Output = T>) -> T {
    STATE.scope(RefCell::new(State::Failed(failure)), handler).await
}

/// Keeps the call at its replica, or fails if the listener has given it up.
pub fn settle() -> Result<(), Undelivered> {
    let settled = STATE.try_with(|state| {
        let mut state = state.borrow_mut();
        if let State::Failed(failure) = &*state {
            return Err(failure.clone());
        }
        *state = State::Settled;
        Ok(())
    });
    settled.unwrap_or(Ok(()))
}

/// Hands the call back to its listener. Returns only if the call cannot go to that shard.
pub async fn redirect(redirect: Redirect) -> Undelivered {
    let changed = || Undelivered {
        why: "the call needs another shard than at its start: retry it".to_owned(),
        may_have_written: false,
    };
    let failure = STATE.try_with(|state| {
        let mut state = state.borrow_mut();
        match &*state {
            State::Open | State::Redirected(_) => *state = State::Redirected(redirect),
            State::Settled => return Some(changed()),
            State::Failed(failure) => return Some(failure.clone()),
        }
        None
    });
    match failure.unwrap_or_else(|_| Some(changed())) {
        Some(failure) => failure,
        None => pending().await,
    }
}

/// Returns the redirect of the handler that is running or being dropped.
pub fn requested() -> Option<Redirect> {
    STATE.try_with(|state| if let State::Redirected(to) = *state.borrow() { Some(to) } else { None }).ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHER: Redirect = Redirect { shard: GroupId(2), is_read: false };

    #[tokio::test]
    async fn only_the_first_decision_of_a_call_redirects_it() {
        assert_eq!(routed(redirect(OTHER)).await, Err(OTHER));
        let late = routed(async {
            settle().unwrap();
            redirect(OTHER).await
        });
        assert!(!late.await.unwrap().may_have_written);
        assert!(!redirect(OTHER).await.may_have_written, "a call without a listener fails instead of waiting");
    }

    #[tokio::test]
    async fn a_call_that_was_given_up_cannot_run_anywhere() {
        let failure = Undelivered { why: "cut off".to_owned(), may_have_written: true };
        assert_eq!(failing(failure.clone(), redirect(OTHER)).await, failure);
        assert_eq!(failing(failure.clone(), async { settle() }).await, Err(failure));
    }
}
