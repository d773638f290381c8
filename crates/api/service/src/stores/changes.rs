//! The changes of a store's tuples, in log order.

use portcullis_model::{GroupId, Revision, TenantId, Timestamp, TypeName};
use portcullis_node::{TupleChange, ViewError};
use tokio::time::Instant;

use crate::call::CallContext;
use crate::{Error, error};

/// How many revisions are read before other calls get a turn.
const REVISIONS_PER_STEP: usize = 64;

pub struct ChangeQuery {
    pub after: Option<ChangePosition>,
    /// The earliest time of a change.
    pub start: Option<Timestamp>,
    pub object_type: Option<TypeName>,
    pub max: usize,
}

/// The position of a change among those of its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangePosition {
    pub group: GroupId,
    pub revision: Revision,
    /// Its index among the changes of the revision, or [`LAST`] if the query selects none after it.
    pub index: usize,
}

/// A reader at this index does not need the revision again, so it can go on after the revision has been pruned.
const LAST: usize = usize::MAX;

pub struct TimedChange {
    pub change: TupleChange,
    pub time: Timestamp,
    pub position: ChangePosition,
}

impl CallContext {
    /// Returns the next changes, or `None` if the position is not one of this store's. After a move or a restore it may no longer be,
    /// and continuing would miss deletions.
    pub async fn tuple_changes(
        &self,
        store: &TenantId,
        query: &ChangeQuery,
    ) -> Result<Option<Vec<TimedChange>>, Error> {
        let source = self.source(None).await?;
        let group = self.node.group_id();
        let mut reached = Revision(0);
        if let Some(after) = query.after {
            if after.group != group
                || source.read_latest(|rows| rows.store_change_time(store, after.revision))?.is_none()
            {
                return Ok(None);
            }
            reached = Revision(after.revision.0.saturating_sub(u64::from(after.index != LAST)));
        } else if query.start.is_none()
            && source.read_latest(|rows| Ok(rows.store(store)?.is_some() && !rows.has_all_changes(store)?))?
        {
            let problem =
                "the store has moved, and its earlier changes have not: use `Read`, and give the time of that call";
            return Err(error::invalid("start_time", problem));
        }
        let is_selected = |timed: &TimedChange| {
            query
                .after
                .is_none_or(|after| after.revision < timed.position.revision || after.index < timed.position.index)
                && query.object_type.iter().all(|of| *of == timed.change.tuple.relationship.resource.object_type)
        };
        let mut found = Vec::new();
        loop {
            let revisions = source.read_latest(|rows| rows.store_changes(store, reached, REVISIONS_PER_STEP))?;
            let Some((last, _)) = revisions.last() else { return Ok(Some(found)) };
            reached = *last;
            for (revision, time) in
                revisions.into_iter().filter(|(_, time)| query.start.is_none_or(|start| start <= *time))
            {
                let changes = source.read_latest(|rows| rows.tuple_changes(store, revision))?.into_iter().enumerate();
                let timed = changes.map(|(index, change)| TimedChange {
                    change,
                    time,
                    position: ChangePosition { group, revision, index },
                });
                let mut selected: Vec<_> = timed.filter(is_selected).collect();
                if let Some(last) = selected.last_mut() {
                    last.position.index = LAST;
                }
                found.extend(selected.into_iter().take(query.max - found.len()));
                if found.len() == query.max {
                    return Ok(Some(found));
                }
            }
            if Instant::now() >= self.deadline {
                return Err(ViewError::Late.into());
            }
            tokio::task::yield_now().await;
        }
    }
}
