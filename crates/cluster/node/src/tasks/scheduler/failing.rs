//! Isolates the items that the state machine refuses, so that one of them does not hold back the rest of its batch.

use std::collections::BTreeMap;
use std::time::Duration;

use portcullis_storage::codec;
use serde::Serialize;
use tokio::time::Instant;

/// How long a refused item is left out. Each attempt costs a log entry.
const RETRY_AFTER: Duration = Duration::from_mins(1);

/// The result of proposing a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proposal {
    Applied,
    Refused,
    /// This node no longer leads, or the outcome is unknown. The next leader will find the same items due.
    Interrupted,
}

/// The refused items, by their encoding, and when each is tried again.
#[derive(Default)]
pub(super) struct Failing(BTreeMap<Vec<u8>, Instant>);

impl Failing {
    /// Forgets the items that may be tried again, and returns how many remain.
    pub(super) fn count(&mut self) -> usize {
        let now = Instant::now();
        self.0.retain(|_, retry_at| now < *retry_at);
        self.0.len()
    }

    /// Removes the refused items.
    pub(super) fn leave_out<T: Serialize>(&self, items: &mut Vec<T>) {
        if !self.0.is_empty() {
            items.retain(|item| !self.0.contains_key(&codec::encode(item)));
        }
    }

    /// Proposes the batches concurrently, and halves a refused batch until the items that cause it are found.
    pub(super) async fn propose<T: Clone + Serialize, F: Future<Output = Proposal>>(
        &mut self,
        mut batches: Vec<Vec<T>>,
        propose: impl Fn(Vec<T>) -> F,
    ) {
        batches.retain_mut(|batch| {
            self.leave_out(batch);
            !batch.is_empty()
        });
        while !batches.is_empty() {
            let results = futures::future::join_all(batches.iter().cloned().map(&propose).collect::<Vec<_>>()).await;
            for (mut batch, result) in std::mem::take(&mut batches).into_iter().zip(results) {
                match result {
                    Proposal::Applied | Proposal::Interrupted => {}
                    Proposal::Refused if batch.len() == 1 => {
                        self.0.insert(codec::encode(&batch[0]), Instant::now() + RETRY_AFTER);
                    }
                    Proposal::Refused => {
                        let second = batch.split_off(batch.len() / 2);
                        batches.extend([batch, second]);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::ready;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_refused_item_delays_no_other_and_is_retried_later() {
        let (applied, proposals) = (RefCell::new(Vec::new()), RefCell::new(0));
        let propose = |batch: Vec<u32>| {
            *proposals.borrow_mut() += 1;
            if batch.contains(&700) {
                return ready(Proposal::Refused);
            }
            applied.borrow_mut().extend(batch);
            ready(Proposal::Applied)
        };
        let mut failing = Failing::default();
        failing.propose(vec![(0..1_000).collect()], propose).await;
        applied.borrow_mut().sort_unstable();
        assert_eq!(applied.take(), (0..1_000).filter(|item| *item != 700).collect::<Vec<_>>());
        assert!(proposals.take() <= 21);

        assert_eq!(failing.count(), 1);
        failing.propose(vec![vec![700], vec![1_000]], propose).await;
        assert_eq!((applied.take(), proposals.take()), (vec![1_000], 1));

        tokio::time::advance(RETRY_AFTER).await;
        assert_eq!(failing.count(), 0);
    }
}
