//! Resolves a timestamp to the revision of the last change made at or before it.
//!
//! INVARIANT: a timestamp always maps to the same revision, on every node. An earlier change may still be in flight, so
//! the revision is returned only once a later change is visible. Times never decrease along the log, so no earlier
//! change can follow that one. In a cluster with ongoing writes, such a change already exists and no other node is
//! contacted. Otherwise this node has the leader write a no-op (an empty revocation), which also serves all later reads
//! of that timestamp on any node.

use std::time::Duration;

use portcullis_machine::shard::StampTime;
use portcullis_model::{ConsistencyToken, Revision, Timestamp};
use portcullis_storage::state::{ReadLimits, TimePosition};
use tokio::time::Instant;

use crate::node::Node;
use crate::read::past::blocking;
use crate::read::view::ViewError;

impl Node {
    pub(crate) async fn token_at(&self, time: Timestamp, deadline: Instant) -> Result<ConsistencyToken, ViewError> {
        let now = self.wall();
        if time > now.latest() {
            return Err(ViewError::TimeNotOver { requested: time, now: now.reading });
        }
        let mut position = self.position_at(time).await?;
        if !position.is_over {
            self.wait_for_write_after(time, deadline).await?;
            position = self.position_at(time).await?;
        }
        if !position.is_over {
            return Err(ViewError::TimeNotOver { requested: time, now: self.wall().reading });
        }
        let reader = self.reader.clone();
        let begins = blocking(move || Ok(reader.history_begins()?)).await?;
        if let Some((_, begins)) = begins.filter(|(first, _)| position.last < *first) {
            return Err(ViewError::TimeNotRetained { requested: time, begins });
        }
        let reader = self.reader.clone();
        let visible = self.visible();
        let next = blocking(move || {
            let is_exact = reader.change(position.last)?.is_some_and(|change| change.at >= time);
            let next = reader.changes(position.last, visible, ReadLimits { records: 1, bytes: 0 })?;
            Ok(if is_exact { None } else { next.records.first().map(|record| record.change.revision) })
        });
        // A time between the last restored change and the restore is unknown. A restore's first change follows its
        // membership entry, and that follows the skipped revisions.
        if let Some(next) = next.await? {
            self.history().check_not_skipped(Revision(next.0.saturating_sub(2)))?;
        }
        Ok(ConsistencyToken { group: self.group_id(), revision: position.last })
    }

    async fn position_at(&self, time: Timestamp) -> Result<TimePosition, ViewError> {
        let reader = self.reader.clone();
        blocking(move || Ok(reader.locate_time(time, reader.view().revision)?)).await
    }

    /// Waits until a write made after `time` is visible on this node.
    async fn wait_for_write_after(&self, time: Timestamp, deadline: Instant) -> Result<(), ViewError> {
        // The leader's clock may be as far behind the true time as this one is ahead of it.
        let now = self.wall();
        let passed = time.plus_ms(2 * now.error_ms + 1);
        let left = Duration::from_millis(u64::try_from(passed.0.saturating_sub(now.reading.0)).unwrap_or(0));
        tokio::time::sleep_until((Instant::now() + left).min(deadline)).await;
        let written = self.writes().write_internal(StampTime, deadline).await;
        let written = written.map_err(|why| ViewError::TimeNotSettled { requested: time, why })?;
        Ok(self.group.wait_published(written.revision.0, deadline).await?)
    }
}
