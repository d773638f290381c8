//! A map of what a transport holds for each peer, which forgets removed nodes and former addresses.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use portcullis_model::NodeId;
use tokio::time::Instant;

/// Far longer than any call in a queue, which would fail if its entry were dropped.
const IDLE_MAX: Duration = Duration::from_hours(1);

/// Values with the time of their last use. Each new entry removes those that have been idle for [`IDLE_MAX`].
///
/// The key has the node as well as its address, because TLS verifies the peer's node id.
#[derive(Default)]
pub(super) struct ByPeer<T>(Mutex<BTreeMap<(NodeId, String), (T, Instant)>>);

impl<T: Default> ByPeer<T> {
    pub(super) fn with<R>(&self, node: NodeId, address: &str, work: impl FnOnce(&mut T) -> R) -> R {
        let key = (node, address.to_owned());
        let now = Instant::now();
        let mut peers = self.0.lock().expect("INVARIANT: nothing panics while holding the peers");
        if let Some((value, used)) = peers.get_mut(&key) {
            *used = now;
            return work(value);
        }
        peers.retain(|_, (_, used)| now - *used < IDLE_MAX);
        work(&mut peers.entry(key).or_insert((T::default(), now)).0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn former_addresses_are_forgotten_and_peers_in_use_are_not() {
        let peers = ByPeer::<u32>::default();
        for port in 0..100 {
            peers.with(NodeId(1), &format!("moving:{port}"), |_| ());
            peers.with(NodeId(2), "steady:1", |calls| *calls += 1);
            tokio::time::advance(IDLE_MAX / 2).await;
        }
        assert_eq!(peers.with(NodeId(2), "steady:1", |calls| *calls), 100);
        assert_eq!(peers.0.lock().unwrap().len(), 3);
    }
}
