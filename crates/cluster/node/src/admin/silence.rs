//! Measures for how long members have failed to answer.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use portcullis_model::NodeId;
use tokio::time::Instant;

/// The longest pause between two probes of one silence. The member may have answered during a longer one.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The first and the latest failed probe of each silent member that was probed within [`PAUSE_MAX`].
#[derive(Debug, Default)]
pub(crate) struct Silences(Mutex<BTreeMap<NodeId, (Instant, Instant)>>);

impl Silences {
    /// Records the result of a probe, and returns the length of the member's silence.
    pub(crate) fn observe(&self, id: NodeId, has_answered: bool) -> Duration {
        let mut silences = self.0.lock().expect("INVARIANT: nothing panics while holding the silences");
        let now = Instant::now();
        silences.retain(|_, (_, latest)| now - *latest <= PAUSE_MAX);
        let since = silences.remove(&id).map_or(now, |(since, _)| since);
        if has_answered {
            return Duration::ZERO;
        }
        silences.insert(id, (since, now));
        now - since
    }
}
