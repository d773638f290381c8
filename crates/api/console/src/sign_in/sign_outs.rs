//! Limits how often a user's sign-outs are recorded. Each is a removal of rights, for whose commit every caller waits, and it needs
//! no right.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use portcullis_model::Timestamp;

const WINDOW_MS: u64 = 60_000;
/// The number of sessions that one user may end at this node in a window.
const PER_USER_MAX: usize = 6;
/// The number of sign-outs that are remembered. Beyond it, the oldest are forgotten.
const REMEMBERED_MAX: usize = 10_000;

/// The recent sign-outs, oldest first.
#[derive(Default)]
pub(crate) struct SignOuts(Mutex<VecDeque<SignOut>>);

struct SignOut {
    subject: String,
    began: Timestamp,
    at: Timestamp,
}

impl SignOuts {
    /// Returns whether the end of a session may be recorded. A session counts once, so that a copy of its cookie cannot use up the limit.
    pub(crate) fn admit(&self, subject: &str, began: Timestamp, now: Timestamp) -> bool {
        let mut recent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        recent.retain(|one| now.0.abs_diff(one.at.0) < WINDOW_MS);
        let own: Vec<Timestamp> = recent.iter().filter(|one| one.subject == subject).map(|one| one.began).collect();
        if own.contains(&began) {
            return true;
        }
        if own.len() >= PER_USER_MAX {
            return false;
        }
        if recent.len() >= REMEMBERED_MAX {
            recent.pop_front();
        }
        recent.push_back(SignOut { subject: subject.to_owned(), began, at: now });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_ends_a_few_sessions_a_minute() {
        let sign_outs = SignOuts::default();
        let admit = |subject: &str, began: i64, now: i64| sign_outs.admit(subject, Timestamp(began), Timestamp(now));
        assert!((0..6).all(|began| admit("user:a", began, 0) && admit("user:a", began, 1)));
        assert!(!admit("user:a", 6, 59_999));
        assert!(admit("user:b", 6, 59_999));
        assert!(admit("user:a", 6, 60_000));
    }
}
