//! The calls that this node refused for lack of rights.
//!
//! They are not replicated, because an unauthorized caller must not be able to write to the Raft log. Each caller has its
//! own rate limit, so that one flood does not hide other callers.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};

use portcullis_machine::erasure::Erasure;
use portcullis_model::{Revision, TenantId, Timestamp};
use portcullis_storage::state::{Erased, ErasureSubscription};

use crate::facets::Auth;

/// The number of calls that a node retains.
const RETAINED_MAX: usize = 10_000;
/// The period of the rate limits.
const WINDOW_MS: u64 = 60_000;
/// The maximum number of calls recorded per period, for one caller and for all.
const PER_CALLER_MAX: u32 = 60;
const PER_WINDOW_MAX: u32 = 1_000;

/// A call that was refused for lack of rights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedCall {
    /// The time on this node's clock.
    pub time: Timestamp,
    /// The visible revision, which tells apart tenants of the same name.
    pub revision: Revision,
    /// The tenant in which rights were required.
    pub tenant: TenantId,
    /// The caller, or its API key if the owner is unknown.
    pub caller: String,
    /// The subject that the caller tried to act for.
    pub on_behalf_of: Option<String>,
    /// How the caller was authenticated.
    pub verified: String,
    pub source: Option<IpAddr>,
    pub method: &'static str,
    /// The error that the caller received.
    pub message: String,
    /// The number of later calls by this caller in this tenant that the rate limit kept from being recorded.
    pub suppressed: u64,
}

pub(crate) struct RefusedCalls {
    recent: Mutex<Recent>,
    erasures: ErasureSubscription,
}

impl RefusedCalls {
    pub(crate) fn new(erasures: ErasureSubscription) -> Self {
        Self { recent: Mutex::default(), erasures }
    }
}

#[derive(Default)]
struct Recent {
    /// The newest [`RETAINED_MAX`].
    calls: VecDeque<RefusedCall>,
    /// The number of calls ever recorded.
    recorded: usize,
    window_start: Timestamp,
    in_window: u32,
    /// Like `last`, it has at most [`PER_WINDOW_MAX`] entries and is emptied with each period.
    by_caller: BTreeMap<String, u32>,
    /// The sequence number of the last call in this period, by caller and tenant.
    last: BTreeMap<(String, TenantId), usize>,
}

impl<'n> Auth<'n> {
    /// Records a refused call, and returns `false` if the rate limit suppressed it.
    pub fn record_refused_call(self, call: &RefusedCall) -> bool {
        self.recent_refusals().record(call)
    }

    /// Returns the retained refused calls that satisfy `predicate`, oldest first.
    pub fn refused_calls(self, predicate: impl Fn(&RefusedCall) -> bool) -> Vec<RefusedCall> {
        self.recent_refusals().calls.iter().filter(|call| predicate(call)).cloned().collect()
    }

    /// Removes the names of erased subjects from the refused calls.
    pub(crate) fn erase_refused_calls(self) {
        drop(self.recent_refusals());
    }

    fn recent_refusals(self) -> MutexGuard<'n, Recent> {
        let mut recent =
            self.node.refused.recent.lock().expect("INVARIANT: nothing panics while holding the refused calls");
        match self.node.refused.erasures.take() {
            Erased::Subjects(subjects) => subjects.into_iter().for_each(|one| recent.erase(&Erasure::masking(one))),
            Erased::Unknown => *recent = Recent::default(),
        }
        recent
    }
}

impl Recent {
    fn erase(&mut self, erasure: &Erasure) {
        for call in &mut self.calls {
            let mut is_named = false;
            for text in [&mut call.caller, &mut call.message].into_iter().chain(&mut call.on_behalf_of) {
                is_named |= erasure.in_text(text).map(|erased| *text = erased).is_some();
            }
            if is_named {
                call.source = None;
            }
        }
    }

    fn record(&mut self, call: &RefusedCall) -> bool {
        if call.time.0.abs_diff(self.window_start.0) >= WINDOW_MS {
            self.window_start = call.time;
            self.in_window = 0;
            self.by_caller.clear();
            self.last.clear();
        }
        let key = (call.caller.clone(), call.tenant.clone());
        if self.in_window == PER_WINDOW_MAX || self.by_caller.get(&call.caller) == Some(&PER_CALLER_MAX) {
            let evicted = self.recorded - self.calls.len();
            let position = self.last.get(&key).and_then(|last| last.checked_sub(evicted));
            if let Some(last) = position.and_then(|position| self.calls.get_mut(position)) {
                last.suppressed += 1;
            }
            return false;
        }
        self.in_window += 1;
        *self.by_caller.entry(call.caller.clone()).or_default() += 1;
        self.last.insert(key, self.recorded);
        self.recorded += 1;
        if self.calls.len() == RETAINED_MAX {
            self.calls.pop_front();
        }
        self.calls.push_back(call.clone());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(caller: &str, time_ms: i64) -> RefusedCall {
        RefusedCall {
            time: Timestamp(time_ms),
            revision: Revision(1),
            tenant: TenantId::default_tenant(),
            caller: caller.to_owned(),
            on_behalf_of: None,
            verified: "token".to_owned(),
            source: None,
            method: "CreateRole",
            message: String::new(),
            suppressed: 0,
        }
    }

    #[test]
    fn a_flood_is_counted_and_hides_no_other_caller() {
        let mut recent = Recent::default();
        let mut recorded = 0;
        for _ in 0..5_000 {
            if recent.record(&call("user:eve", 1)) {
                recorded += 1;
            }
        }
        assert_eq!(recorded, 60);
        assert_eq!(recent.calls.back().unwrap().suppressed, 4_940);
        assert!(recent.record(&call("user:bob", 2)));
        assert!(recent.record(&call("user:eve", 60_000)));
    }

    #[test]
    fn memory_is_bounded_with_many_callers() {
        let mut recent = Recent::default();
        for minute in 1..=12 {
            let recorded = (0..1_500).filter(|nth| recent.record(&call(&format!("user:{nth}"), minute * 60_000)));
            assert_eq!(recorded.count(), 1_000);
        }
        assert_eq!((recent.calls.len(), recent.by_caller.len()), (RETAINED_MAX, 1_000));
        assert_eq!(recent.calls[0].time, Timestamp(180_000));
    }
}
