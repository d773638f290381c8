//! Joins a wide list from whichever side is smaller.
//!
//! An object may have a million children or grants, of which a subject reaches a few. Neither side's size is known in
//! advance, so the two race: whenever the downward evaluation has done four times as much work as before, a
//! [climb](crate::climb) from the subject gets a similar budget. Once a climb completes, only the rows that it reached
//! are evaluated. The others are no in both bounds, so the result is the same as that of a full scan.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use foldhash::fast::FixedState;

use super::Members;
use crate::budget::{ATTEMPT_MIN, Error, GROWTH};
use crate::climb::{Choices, Climb, Goal};
use crate::order::Order;
use crate::program::{Arrow, ItemKey};
use crate::snapshot::{Edge, NodeKey, Snapshot};
use crate::value::Value;

/// The relationships of a userset that an evaluation follows.
#[derive(Clone, Copy)]
pub(crate) enum List<'p> {
    /// Those whose subjects are usersets.
    Usersets(NodeKey),
    /// All of them, as the given step of an arrow.
    Arrow(NodeKey, &'p Arrow, usize),
}

impl List<'_> {
    fn node(self) -> NodeKey {
        match self {
            Self::Usersets(node) | Self::Arrow(node, ..) => node,
        }
    }

    fn edges<'s, S: Snapshot>(self, snapshot: &'s S) -> Box<dyn Iterator<Item = Edge> + 's> {
        match self {
            Self::Usersets(node) => Box::new(snapshot.usersets_in(node)),
            Self::Arrow(node, ..) => Box::new(snapshot.subjects_of(node)),
        }
    }
}

/// The climbs from one subject.
#[derive(Debug, Default)]
pub(super) struct Climbs {
    attempts: HashMap<Key, Attempt, FixedState>,
    choices: Choices,
}

impl Climbs {
    #[inline]
    pub(super) fn clear(&mut self) {
        if !self.attempts.is_empty() || !self.choices.is_empty() {
            *self = Self::default();
        }
    }
}

/// Identifies a goal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Key {
    Usersets(ItemKey),
    Arrow(ItemKey, usize, usize),
    Grantees,
}

#[derive(Debug)]
enum Attempt {
    Reached(Arc<[NodeKey]>),
    /// The climb needs more than this many visits.
    Exceeded(u64),
}

/// Evaluates a relationship, and returns whether to stop.
type Visit<'v, M> = dyn FnMut(&mut M, &Edge) -> Result<bool, Error> + 'v;

impl<S: Snapshot> Members<'_, '_, S> {
    /// Completes the union over a list, of which the first `done` relationships gave `value`.
    #[cold]
    pub(super) fn join(&mut self, list: List<'_>, done: usize, mut value: Value) -> Result<Value, Error> {
        self.scan(list, done, &mut |members, edge| {
            value = std::mem::take(&mut value).or(members.through(list, edge)?);
            Ok(value.is_yes())
        })?;
        Ok(value)
    }

    /// Returns the relationships of a list in order of name, and whether some were omitted. If there are more than
    /// `max`, and at most `max` of them may lead to the subject, the others are omitted.
    pub(crate) fn shown(&mut self, list: List<'_>, max: usize) -> Result<(Vec<Edge>, bool), Error> {
        let snapshot = self.snapshot;
        if list.edges(snapshot).nth(max).is_some() {
            let mut leading = BTreeSet::new();
            self.scan(list, 0, &mut |members, edge| {
                if !members.through(list, edge)?.is_no() {
                    leading.insert(edge.node);
                }
                Ok(leading.len() > max)
            })?;
            if leading.len() <= max {
                let edges = leading.into_iter().flat_map(|subject| snapshot.between(list.node(), subject));
                return Ok((Order::ByName.apply(snapshot, edges).collect(), true));
            }
        }
        Ok((Order::ByName.apply(snapshot, list.edges(snapshot)).collect(), false))
    }

    /// Returns the subjects of grants that may be or contain the subject, unless finding them costs more than scanning
    /// `count` grants.
    pub(crate) fn grantees(&mut self, count: usize) -> Result<Option<Arc<[NodeKey]>>, Error> {
        if count <= self.meter.wide() {
            return Ok(None);
        }
        let reached = self.climb(Key::Grantees, Goal::Grantees, count as u64)?;
        Ok(reached.filter(|reached| reached.len() < count))
    }

    /// Calls `visit` with every relationship of a list after the first `done` that may lead to the subject, until it
    /// returns true. It may also get other relationships, and the same one twice.
    fn scan(&mut self, list: List<'_>, done: usize, visit: &mut Visit<'_, Self>) -> Result<(), Error> {
        let snapshot = self.snapshot;
        let node = list.node();
        let item = self.program.item_of(snapshot.type_of(node.object), node.relation);
        let goal = item.map(|item| match list {
            List::Usersets(_) => (Key::Usersets(item), Goal::Usersets(item)),
            List::Arrow(_, arrow, index) => (Key::Arrow(item, arrow.key(), index), Goal::Arrow(item, arrow, index)),
        });
        let mut reached: Option<Arc<[NodeKey]>> = None;
        for (index, edge) in list.edges(snapshot).enumerate().skip(done) {
            if let (None, Some((key, goal))) = (&reached, goal) {
                reached = self.climb(key, goal, 2 * self.meter.visited)?;
            }
            if let Some(reached) = reached.as_ref().filter(|reached| reached.len() <= index) {
                return self.probe(node, reached, visit);
            }
            self.meter.visit()?;
            if reached.as_ref().is_none_or(|reached| reached.binary_search(&edge.node).is_ok()) && visit(self, &edge)? {
                break;
            }
        }
        Ok(())
    }

    /// Calls `visit` with the relationships between a userset and `subjects`, until it returns true.
    fn probe(&mut self, userset: NodeKey, subjects: &[NodeKey], visit: &mut Visit<'_, Self>) -> Result<(), Error> {
        let snapshot = self.snapshot;
        for subject in subjects {
            self.meter.visit()?;
            for edge in snapshot.between(userset, *subject) {
                if visit(self, &edge)? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Returns whether one relationship of a list leads to the subject.
    fn through(&mut self, list: List<'_>, edge: &Edge) -> Result<Value, Error> {
        let validity = self.holds(edge);
        if validity.is_no() {
            return Ok(validity);
        }
        Ok(validity.and(match list {
            List::Usersets(_) => self.is_in(edge.node)?,
            List::Arrow(from, arrow, index) => self.beyond(from, edge, arrow, index)?,
        }))
    }

    /// Returns the result of a climb, unless it takes more than `limit` visits or recently failed with a similar limit.
    fn climb(&mut self, key: Key, goal: Goal<'_>, limit: u64) -> Result<Option<Arc<[NodeKey]>>, Error> {
        let limit = limit.max(ATTEMPT_MIN);
        let Climbs { attempts, choices } = &mut self.memory.climbs;
        match attempts.get(&key) {
            Some(Attempt::Reached(reached)) => return Ok(Some(Arc::clone(reached))),
            Some(Attempt::Exceeded(tried)) if limit < GROWTH * *tried => return Ok(None),
            Some(Attempt::Exceeded(_)) | None => {}
        }
        let mut climb = Climb::new(self.snapshot, self.checked, choices);
        let reached: Option<Arc<[NodeKey]>> = self.meter.attempt(limit, |meter| climb.to(goal, meter))?.map(Arc::from);
        attempts.insert(key, reached.clone().map_or(Attempt::Exceeded(limit), Attempt::Reached));
        Ok(reached)
    }
}
