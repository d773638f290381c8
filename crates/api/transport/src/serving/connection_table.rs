//! A listener's connection table, which enforces the connection limit.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::time::Instant;

use super::account::Account;
use crate::meter;

/// One in this many connections is evicted at a time, because finding the longest idle ones scans the whole table.
const MAKES_ROOM: usize = 64;

pub(crate) struct ConnectionTable {
    listener: &'static str,
    max: usize,
    inside: Mutex<Inside>,
}

#[derive(Default)]
struct Inside {
    next: u64,
    /// One for each open connection.
    accounts: HashMap<u64, Arc<Account>>,
}

/// A connection's slot in the table, released on drop.
pub(crate) struct Slot {
    table: Arc<ConnectionTable>,
    id: u64,
    pub(crate) account: Arc<Account>,
}

impl ConnectionTable {
    pub(crate) fn new(listener: &'static str, max: usize) -> Arc<Self> {
        Arc::new(Self { listener, max, inside: Mutex::default() })
    }

    /// Admits a connection. If the table is full, evicts connections that never made a call, then those idle longest.
    /// Returns `None` if every connection has a call in flight.
    pub(crate) fn admit(self: &Arc<Self>, account: Arc<Account>) -> Option<Slot> {
        let mut inside = self.inside();
        if inside.accounts.len() >= self.max && inside.evict_idle(self.max / MAKES_ROOM + 1) == 0 {
            meter::connection_closed(self.listener, "refused");
            return None;
        }
        let id = inside.next;
        inside.next += 1;
        inside.accounts.insert(id, Arc::clone(&account));
        meter::connections(self.listener, inside.accounts.len());
        Some(Slot { table: Arc::clone(self), id, account })
    }

    fn inside(&self) -> MutexGuard<'_, Inside> {
        self.inside.lock().expect("INVARIANT: nothing panics while holding the connections")
    }
}

impl Inside {
    /// Evicts up to `count_max` idle connections and returns how many it evicted.
    fn evict_idle(&mut self, count_max: usize) -> usize {
        let now = Instant::now();
        let resting = |(id, account): (&u64, &Arc<Account>)| {
            let (has_called, rested) = account.rests(now)?;
            Some((has_called, Reverse(rested), *id))
        };
        let mut resting: Vec<_> = self.accounts.iter().filter_map(resting).collect();
        if resting.len() > count_max {
            resting.select_nth_unstable(count_max);
            resting.truncate(count_max);
        }
        for (_, _, id) in &resting {
            if let Some(account) = self.accounts.remove(id) {
                account.leave();
            }
        }
        resting.len()
    }
}

impl Slot {
    pub(crate) fn listener(&self) -> &'static str {
        self.table.listener
    }

    /// Returns how many connections the listener had admitted before this one.
    pub(crate) fn number(&self) -> u64 {
        self.id
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut inside = self.table.inside();
        inside.accounts.remove(&self.id);
        meter::connections(self.table.listener, inside.accounts.len());
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;

    use super::super::limits::Limits;
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn idle_connections_are_evicted_when_the_table_is_full() {
        let limits = Arc::new(Limits::of_clients());
        let table = ConnectionTable::new("test", 3);
        let admit = || table.admit(Account::open(Arc::clone(&limits)));
        let leaves = |slot: &Slot| slot.account.close_requested().now_or_never().is_some();
        let (busy, rested, new) = (admit().unwrap(), admit().unwrap(), admit().unwrap());
        let _call = busy.account.begin_call();
        drop(rested.account.begin_call());
        tokio::time::advance(Duration::from_secs(1)).await;

        let fourth = admit().unwrap();
        assert!(leaves(&new) && !leaves(&rested) && !leaves(&busy), "one that never had a call goes first");
        let call = fourth.account.begin_call();
        let fifth = admit().unwrap();
        assert!(leaves(&rested) && !leaves(&busy));
        let other = fifth.account.begin_call();
        assert!(admit().is_none(), "all have calls");
        drop((call, other));
        assert!(admit().is_some());
        assert!(!leaves(&busy));
    }
}
