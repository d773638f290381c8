//! Evaluates breadth first where the depth-first evaluation went too deep, or got lost in the cycles of the data.
//!
//! 1. Every subproblem starts as no, and is evaluated from the current values of those that it reads. It is evaluated again
//!    when one of them rises, or when a shorter path to it is found. This gives the least fixed point, as cutting cycles does.
//! 2. A subproblem whose shortest path is too long is not evaluated. Once nothing else changes, it becomes
//!    [undecided](Value::too_deep), and step 1 carries that to its readers.
//! 3. The excluded side of an exclusion is solved to its end in a table of its own, before it is used.
//!
//! INVARIANT: values within a table only rise, apart from undecided ones. So a yes is final at once, and any other value only when the table is complete.

use std::collections::{BTreeSet, HashMap, VecDeque};

use foldhash::fast::FixedState;

use super::{Members, Purpose};
use crate::budget::Error;
use crate::key::RelationKey;
use crate::memo::Subproblem;
use crate::program::{ItemKey, Kind};
use crate::snapshot::{NodeKey, ObjectKey, Snapshot};
use crate::value::Value;

/// The state of a breadth-first evaluation.
#[derive(Default)]
pub(super) struct Search {
    /// The innermost table. Those around it wait on the call stack.
    table: Table,
    /// Final results that hold on every path.
    settled: HashMap<Subproblem, Value, FixedState>,
    /// Final results that are undecided when the subproblem is reached at this depth.
    undecided: HashMap<(Subproblem, u32), Value, FixedState>,
}

#[derive(Default)]
struct Table {
    entries: Vec<Entry>,
    positions: HashMap<Subproblem, usize, FixedState>,
    queue: VecDeque<usize>,
    /// The entries that were too deep when their turn came.
    postponed: Vec<usize>,
    /// The entry that is being evaluated.
    current: usize,
}

struct Entry {
    question: Subproblem,
    /// The length of the shortest path found to it.
    depth: u32,
    value: Value,
    readers: BTreeSet<usize>,
    is_queued: bool,
    /// Whether its value was set to undecided, because no path to it was short enough.
    is_cut: bool,
}

impl Table {
    /// Returns the value so far of a subproblem that the current entry reaches at `depth`.
    fn read(&mut self, question: Subproblem, depth: u32) -> Value {
        let position = *self.positions.entry(question).or_insert(self.entries.len());
        if position == self.entries.len() {
            let readers = BTreeSet::new();
            self.entries.push(Entry {
                question,
                depth: u32::MAX,
                value: Value::NO,
                readers,
                is_queued: false,
                is_cut: false,
            });
        }
        if depth < self.entries[position].depth {
            self.entries[position].depth = depth;
            self.enqueue(position);
        }
        self.entries[position].readers.insert(self.current);
        self.entries[position].value.clone()
    }

    fn enqueue(&mut self, position: usize) {
        let entry = &mut self.entries[position];
        if !entry.is_queued && !entry.value.is_yes() {
            entry.is_queued = true;
            self.queue.push_back(position);
        }
    }

    fn raise(&mut self, position: usize, value: Value) {
        let entry = &mut self.entries[position];
        let (old, new) = ((entry.value.lower, entry.value.upper), (value.lower, value.upper));
        // While the bounds stay, missing parameters are only added, so that a cycle cannot pass them around forever.
        let value = if new != old && new.0 >= old.0 && new.1 >= old.1 { value } else { entry.value.clone().or(value) };
        if value != entry.value {
            entry.value = value;
            for reader in std::mem::take(&mut entry.readers) {
                self.enqueue(reader);
            }
        }
    }

    /// Lowers all that rests on a cut, after an undecided operand has led to a shorter path. Depths stay, so this ends.
    fn forget_cuts(&mut self) {
        for position in 0..self.entries.len() {
            let entry = &mut self.entries[position];
            if std::mem::take(&mut entry.is_cut) || entry.value.depth_failure().is_some() {
                entry.value = Value::NO;
                self.enqueue(position);
            }
        }
    }

    /// Makes the next entry the current one and returns it, or returns `None` if the first entry is final.
    fn next(&mut self, depth_max: u32) -> Option<(Subproblem, u32)> {
        while !self.entries[0].value.is_yes() {
            let Some(position) = self.queue.pop_front() else {
                for position in std::mem::take(&mut self.postponed) {
                    if self.entries[position].depth > depth_max {
                        self.entries[position].is_cut = true;
                        self.raise(position, Value::too_deep(depth_max));
                    }
                }
                if self.queue.is_empty() {
                    break;
                }
                continue;
            };
            let entry = &mut self.entries[position];
            entry.is_queued = false;
            if entry.depth <= depth_max && entry.is_cut {
                self.forget_cuts();
                continue;
            }
            if entry.depth <= depth_max {
                self.current = position;
                return Some((entry.question, entry.depth));
            }
            self.postponed.push(position);
        }
        None
    }
}

impl<S: Snapshot> Members<'_, '_, S> {
    /// Like [`Members::item`], but a branch that is too deep is undecided. No other evaluation may be in progress.
    #[inline]
    pub(crate) fn decide(&mut self, object: ObjectKey, key: ItemKey) -> Result<Value, Error> {
        if self.meter.has_restarted() {
            return self.breadth_first((object, key));
        }
        let depth = self.depth;
        let extent = self.extent;
        let visited = self.meter.visited;
        self.has_looped = false;
        match self.meter.descend(depth).and_then(|()| self.item(object, key)) {
            Err(Error::DepthExceeded { .. } | Error::NestingExceeded { .. }) => {}
            // Results within a cycle are not cached, so the work can grow with the number of paths.
            Err(Error::VisitedExceeded { .. }) if self.has_looped => self.meter.restart(visited),
            done => return done,
        }
        self.memory.path.clear();
        self.depth = depth;
        self.extent = extent;
        self.depends_on = usize::MAX;
        self.excluded_at = 0;
        self.meter.frames = 0;
        self.breadth_first((object, key))
    }

    /// Like [`Members::decide`], for the subject of a grant or the target of a lock. An OpenFGA model's limit on depth does not apply.
    pub(crate) fn decide_is_in(&mut self, node: NodeKey) -> Result<Value, Error> {
        if self.checked.nodes().any(|checked| checked == node) {
            return Ok(Value::YES);
        }
        if node.relation == RelationKey::NONE {
            return Ok(Value::NO);
        }
        let Some(key) = self.program.item_of(self.snapshot.type_of(node.object), node.relation) else {
            return Ok(Value::NO);
        };
        let depth_max = self.meter.depth_max;
        self.meter.lift_model_depth();
        self.depth = 1;
        let value = self.decide(node.object, key);
        self.depth = 0;
        self.meter.depth_max = depth_max;
        self.flowing(node.object, value?)
    }

    #[cold]
    fn breadth_first(&mut self, question: Subproblem) -> Result<Value, Error> {
        // The search uses no cached results, so how far it goes says nothing about them.
        let extent = self.extent;
        self.search = Some(Box::default());
        let value = self.solve(question);
        self.search = None;
        self.extent = extent;
        value
    }

    /// Stands in for [`Members::item`] during a search.
    #[cold]
    pub(super) fn read(&mut self, question: Subproblem) -> Result<Value, Error> {
        let key = self.purpose.key(question);
        if let Some(value) = self.state().settled.get(&key) {
            return Ok(value.clone());
        }
        // The path has the current entry of each table, and an exclusion separates each from the next.
        let path = &self.memory.path;
        let is_excluded = self.excluded_at == path.len();
        if path[..path.len() - usize::from(!is_excluded)].contains(&question) {
            return self.exclusion_cycle();
        }
        let depth = self.depth;
        if is_excluded { self.solve(question) } else { Ok(self.state().table.read(question, depth)) }
    }

    /// Returns the final value of a subproblem at the current depth.
    fn solve(&mut self, question: Subproblem) -> Result<Value, Error> {
        let depth = self.depth;
        let excluded_at = self.excluded_at;
        let depth_max = self.meter.depth_max;
        let purpose = self.purpose;
        if let Some(value) = self.state().undecided.get(&(purpose.key(question), depth)) {
            return Ok(value.clone());
        }
        let outer = Box::new(std::mem::take(&mut self.state().table));
        self.state().table.read(question, depth);
        self.state().table.entries[0].readers.clear();
        while let Some((next, depth)) = self.state().table.next(depth_max) {
            self.depth = depth;
            self.excluded_at = 0;
            self.memory.path.push(next);
            let value = self.step(next)?;
            self.memory.path.pop();
            let table = &mut self.state().table;
            table.raise(table.current, value);
        }
        self.depth = depth;
        self.excluded_at = excluded_at;
        Ok(self.state().finish(*outer, purpose))
    }

    /// Evaluates a subproblem from the values so far of those that it reads.
    fn step(&mut self, (object, key): Subproblem) -> Result<Value, Error> {
        let item = self.program.item(key);
        let node = NodeKey { relation: item.name, object };
        match &item.kind {
            _ if self.checked.subject == Some(node) => Ok(Value::YES),
            Kind::Group if let Some(value) = self.by_groups(node)? => Ok(value),
            kind => self.compute(node, kind),
        }
    }

    fn state(&mut self) -> &mut Search {
        self.search.as_mut().expect("INVARIANT: tables are used only during a search")
    }
}

impl Search {
    /// Keeps the final results of the innermost table, returns to the one around it, and returns the value of the first entry.
    fn finish(&mut self, outer: Table, purpose: Purpose) -> Value {
        let Table { entries, .. } = std::mem::replace(&mut self.table, outer);
        let Entry { question, depth, value, .. } = &entries[0];
        let value = value.clone();
        if value.depth_failure().is_some() && !value.has_cycle() {
            self.undecided.insert((purpose.key(*question), *depth), value.clone());
        }
        let is_complete = !value.is_yes();
        for Entry { question, value, .. } in entries {
            if value.is_yes() || (is_complete && value.depth_failure().is_none() && !value.has_cycle()) {
                self.settled.insert(purpose.key(question), value);
            }
        }
        value
    }
}
