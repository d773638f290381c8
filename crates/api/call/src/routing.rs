//! How a handler tells its listener that a call belongs to another shard.
//!
//! Only the handler of a protocol knows where its calls name a tenant, and only the listener can repeat a call elsewhere. So the
//! handler stops at the point where it would authorize the caller, and the listener drops it. No protocol needs code for this.
//!
//! The listener also repeats a call whose tenant has moved while its handler ran, so no handler needs code for that either.
//!
//! 1. The listener runs the handler inside [`routed`].
//! 2. The handler calls [`settle`] to remain at this replica, or [`redirect`] to hand the call back.
//! 3. If the listener cannot deliver a redirected call, it runs the handler inside [`failing`] to report the error.
//! 4. When a settled handler completes, its [`OwnershipGuard`] decides whether the result is kept or the call is repeated.
//!    [`note_write`] removes the guard.
//!
//! INVARIANT: a call is repeated only if it has not written.

use std::cell::RefCell;
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::task::Poll;

use portcullis_model::{GroupId, Revision};

/// The shard that a call belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Redirect {
    pub shard: GroupId,
    /// Whether the call certainly changes nothing, so that it may be sent again.
    pub is_read: bool,
    /// The root's revision as of which that shard owns the call's tenant, or 0.
    pub epoch: Revision,
}

/// Keeps the result of a call only if its replica has owned its tenant all along.
pub struct OwnershipGuard {
    pub is_unchanged: Box<dyn Fn() -> bool + Send>,
    /// How to repeat the call otherwise.
    pub retry: Redirect,
}

/// Why a call did not reach its shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undelivered {
    pub why: String,
    /// Whether a write may have been applied.
    pub may_have_written: bool,
}

enum State {
    /// Has the redirect that brought the call here.
    Open(Option<Redirect>),
    Settled(Option<OwnershipGuard>),
    Written,
    Redirected(Redirect),
    /// The call is run again only to report this in its own protocol.
    Failed(Undelivered),
}

tokio::task_local! {
    static STATE: RefCell<State>;
}

/// Runs a handler until it completes or asks for another shard. `by` is the redirect that brought the call here.
pub async fn routed<T>(by: Option<Redirect>, handler: impl Future<Output = T>) -> Result<T, Redirect> {
    let until_redirected = async {
        let mut handler = pin!(handler);
        poll_fn(|context| match handler.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(retry_after_move().map_or(Ok(output), Err)),
            Poll::Pending => requested().map_or(Poll::Pending, |redirect| Poll::Ready(Err(redirect))),
        })
        .await
    };
    STATE.scope(RefCell::new(State::Open(by)), until_redirected).await
}

/// Runs a handler whose redirect has failed, so that it reports the failure.
pub async fn failing<T>(failure: Undelivered, handler: impl Future<Output = T>) -> T {
    STATE.scope(RefCell::new(State::Failed(failure)), handler).await
}

/// Keeps the call at its replica, or fails if the listener has given it up.
pub fn settle(guard: Option<OwnershipGuard>) -> Result<(), Undelivered> {
    let settled = STATE.try_with(|state| {
        let mut state = state.borrow_mut();
        match &*state {
            State::Failed(failure) => return Err(failure.clone()),
            State::Open(_) | State::Redirected(_) | State::Settled(None) => *state = State::Settled(guard),
            State::Settled(Some(_)) | State::Written => {}
        }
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
            State::Open(_) | State::Redirected(_) => *state = State::Redirected(redirect),
            State::Settled(_) | State::Written => return Some(changed()),
            State::Failed(failure) => return Some(failure.clone()),
        }
        None
    });
    match failure.unwrap_or_else(|_| Some(changed())) {
        Some(failure) => failure,
        // `routed` sees the redirect as soon as the handler yields, and drops the handler.
        None => pending().await,
    }
}

/// Returns the redirect of the handler that is running or being dropped.
pub fn requested() -> Option<Redirect> {
    STATE.try_with(|state| if let State::Redirected(to) = *state.borrow() { Some(to) } else { None }).ok().flatten()
}

/// Returns the redirect that brought a call here, unless the call has been routed at this replica.
pub fn origin() -> Option<Redirect> {
    STATE.try_with(|state| if let State::Open(by) = *state.borrow() { by } else { None }).ok().flatten()
}

/// Returns whether the call has yet to be routed at this replica.
pub fn is_open() -> bool {
    STATE.try_with(|state| matches!(*state.borrow(), State::Open(_))).unwrap_or(false)
}

/// Records that the call may have changed something.
pub fn note_write() {
    let _ = STATE.try_with(|state| state.replace(State::Written));
}

/// Returns how to repeat a call whose tenant has come or gone since it was routed.
fn retry_after_move() -> Option<Redirect> {
    STATE.with(|state| {
        let State::Settled(Some(guard)) = &*state.borrow() else { return None };
        (!(guard.is_unchanged)()).then_some(guard.retry)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHER: Redirect = Redirect { shard: GroupId(2), is_read: false, epoch: Revision(0) };

    #[tokio::test]
    async fn only_the_first_decision_of_a_call_redirects_it() {
        assert_eq!(routed(None, redirect(OTHER)).await, Err(OTHER));
        let late = routed(None, async {
            settle(None).unwrap();
            redirect(OTHER).await
        });
        assert!(!late.await.unwrap().may_have_written);
        assert!(!redirect(OTHER).await.may_have_written, "a call without a listener fails instead of waiting");
    }

    #[tokio::test]
    async fn a_call_that_was_given_up_cannot_run_anywhere() {
        let failure = Undelivered { why: "cut off".to_owned(), may_have_written: true };
        assert_eq!(failing(failure.clone(), redirect(OTHER)).await, failure);
        assert_eq!(failing(failure.clone(), async { settle(None) }).await, Err(failure));
    }

    #[tokio::test]
    async fn a_call_is_repeated_if_its_tenant_has_moved_and_it_has_not_written() {
        for (is_unchanged, writes, expected) in
            [(true, false, Ok(())), (false, false, Err(OTHER)), (false, true, Ok(()))]
        {
            let handler = async {
                settle(Some(OwnershipGuard { is_unchanged: Box::new(move || is_unchanged), retry: OTHER })).unwrap();
                writes.then(note_write);
            };
            assert_eq!(routed(None, handler).await, expected);
        }
    }
}
