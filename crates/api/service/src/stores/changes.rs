//! The changes of a store's tuples, in log order.

use portcullis_model::{ConsistencyToken, GroupId, Revision, TenantId, Timestamp, TypeName};
use portcullis_node::{ChangeKind, Part, Position, TupleChange, ViewError, WatchFilter};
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

/// The answer to a [`ChangeQuery`].
pub enum TupleChanges {
    /// The next changes, and the position after them unless it is still that of the query.
    Page(Vec<TimedChange>, Option<ChangePosition>),
    /// The position is not one of this store's. After a restore it may no longer be, and continuing would miss deletions.
    Unknown,
    /// The position is from before a move, and changes have followed it.
    Moved(ViewError),
}

impl CallContext {
    pub async fn tuple_changes(&self, store: &TenantId, query: &ChangeQuery) -> Result<TupleChanges, Error> {
        let source = self.applied_source(Part::Tenant(store)).await?;
        let group = self.node.group_id();
        let read_upto =
            |after: ChangePosition| Revision(after.revision.0.saturating_sub(u64::from(after.index != LAST)));
        let token = query
            .after
            .map(|after| Position::Token(ConsistencyToken { group: after.group, revision: read_upto(after) }));
        let mut resumed = None;
        if let Some(position) = token.or(query.start.map(Position::Time)) {
            let kinds = [ChangeKind::Relationship].into();
            let types = query.object_type.iter().cloned().collect();
            let filter = WatchFilter { kinds, types, relationships: Vec::new() };
            resumed = match self.node.shards().resume(store, position, Some(&filter), self.deadline).await {
                Ok(token) => {
                    token.map(|ConsistencyToken { group, revision }| ChangePosition { group, revision, index: LAST })
                }
                Err(moved) if query.after.is_some() => return Ok(TupleChanges::Moved(moved)),
                Err(moved) => return Err(moved.into()),
            };
        }
        let after = resumed.or(query.after);
        let mut reached = Revision(0);
        if let Some(after) = after {
            let is_known = self.node.shards().arrived_at(store) == Some(after.revision)
                || source.read_latest(|rows| rows.store_change_time(store, after.revision))?.is_some();
            if after.group != group || !is_known {
                return Ok(TupleChanges::Unknown);
            }
            reached = read_upto(after);
        } else if query.start.is_none()
            && source.read_latest(|rows| Ok(rows.store(store)?.is_some() && !rows.has_all_changes(store)?))?
        {
            let problem =
                "the store has moved, and its earlier changes have not: use `Read`, and give the time of that call";
            return Err(error::invalid("start_time", problem));
        }
        let is_selected = |timed: &TimedChange| {
            after.is_none_or(|after| after.revision < timed.position.revision || after.index < timed.position.index)
                && query.object_type.iter().all(|of| *of == timed.change.tuple.relationship.resource.object_type)
        };
        // The reader need not scan the skipped revisions again, and they may be pruned.
        let page = |found, scanned: Option<Revision>| {
            let next = scanned.map(|revision| ChangePosition { group, revision, index: LAST });
            Ok(TupleChanges::Page(found, next.or(resumed)))
        };
        let (mut found, mut scanned): (Vec<TimedChange>, _) = (Vec::new(), None);
        let now = Instant::now();
        let halfway = now + self.deadline.saturating_duration_since(now) / 2;
        loop {
            let revisions = source.read_latest(|rows| rows.store_changes(store, reached, REVISIONS_PER_STEP))?;
            let Some(&(last, last_time)) = revisions.last() else { return page(found, scanned) };
            reached = last;
            scanned = Some(last);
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
                    let next = found.last().map(|last| last.position);
                    return Ok(TupleChanges::Page(found, next));
                }
            }
            // A token forgets the start time, so the scan must have passed that.
            if Instant::now() >= halfway && query.start.is_none_or(|start| start <= last_time) {
                return page(found, scanned);
            }
            if Instant::now() >= self.deadline {
                return Err(ViewError::Late.into());
            }
            tokio::task::yield_now().await;
        }
    }
}
