//! The bans that the holder of a grant meets, in a permission that does not name `granted`.
//!
//! She is denied by the permission's [own](crate::way::Ways::own) bans, and if she is banned on every way that starts at the grant's
//! scope. If no way starts there, those that pass the scope count, and otherwise all. An arrow that leads nowhere stands for a way only
//! where no other does. She must get through each operand of a `&` and each object of an `.all`, but need not be a member of any.
//!
//! Ways ignore locks and the marks of an offboarding, because it is the grant that gives access.

use std::collections::{BTreeSet, HashMap, VecDeque};

use foldhash::fast::FixedState;
use portcullis_schema::Mode;

use super::{Members, Purpose};
use crate::budget::Error;
use crate::containers::is_container;
use crate::memo::Extent;
use crate::program::{Arrow, ItemKey};
use crate::snapshot::{NodeKey, ObjectKey, Snapshot};
use crate::value::Value;
use crate::way::{Ban, Way};

/// The deepest recursion of [`Members::may_be_banned`], beyond which it leaves the answer to the search.
const NESTING_MAX: u32 = 200;

/// Whether a holder gets past the bans.
pub(crate) struct Passage {
    pub(crate) value: Value,
    /// The bans that may apply to her.
    pub(crate) bans: BTreeSet<NodeKey>,
}

/// A point on the ways to a permission.
#[derive(Clone, Copy)]
enum Place<'a> {
    Way(&'a Way),
    /// A step of an arrow.
    Step(&'a Arrow, usize),
}

/// Whether some way is free of bans that apply, and whether some way has one.
#[derive(Clone, Default, PartialEq)]
struct Reach {
    open: Value,
    banned: Value,
}

/// A place on an object, and whether the way from there to the permission passes the scope.
type Stop<'a> = (ObjectKey, Place<'a>, bool);

/// A search from a permission back to the starts of its ways.
#[derive(Default)]
struct Search<'a> {
    reached: HashMap<(ObjectKey, (usize, usize), bool), Reach, FixedState>,
    waiting: VecDeque<Stop<'a>>,
    /// The complete ways by [`rank`]. Only the highest rank that has any counts.
    ends: [Reach; 5],
}

impl<'a, S: Snapshot> Members<'a, '_, S> {
    /// Returns false if no ban on any way to a permission applies to the subject, so that every grant counts.
    pub(crate) fn may_be_banned(&mut self, object: ObjectKey, permission: ItemKey) -> Result<bool, Error> {
        let is_subject_to_bans = !self.program.item(permission).names_granted && !self.snapshot.has_old_rules();
        Ok(is_subject_to_bans && self.may_meet_at(object, permission, 0)?)
    }

    /// Returns whether the holder of a grant on `scope` gets past the bans of a permission on `object`.
    pub(crate) fn passage(
        &mut self,
        object: ObjectKey,
        permission: ItemKey,
        scope: ObjectKey,
    ) -> Result<Passage, Error> {
        let mut passage = Passage { value: Value::YES, bans: BTreeSet::new() };
        let ways = self.program.item(permission).ways.as_deref();
        let Some(ways) = ways else { return Ok(passage) };
        if !self.may_be_banned(object, permission)? {
            return Ok(passage);
        }
        for ban in &ways.own {
            passage.value = passage.value.without(self.meet(object, *ban, &mut passage.bans)?);
        }
        if !passage.value.is_no() {
            let start = (object, Place::Way(&ways.all), object == scope);
            passage.value = passage.value.and(self.search_ways(start, scope, true, &mut passage.bans)?);
        }
        Ok(passage)
    }

    fn may_meet_at(&mut self, object: ObjectKey, item: ItemKey, nesting: u32) -> Result<bool, Error> {
        let Some(ways) = self.program.item(item).ways.as_deref().filter(|ways| ways.has_bans) else { return Ok(false) };
        let key = Purpose::Ways.key((object, item));
        if self.memory.known.get(key).is_some() {
            return Ok(false);
        }
        let may_meet = self.may_meet(object, Place::Way(&ways.all), nesting)?;
        if !may_meet {
            self.memory.known.add(key, Value::NO, Extent::default());
        }
        Ok(may_meet)
    }

    /// Follows every way that has a ban. It gives up, and returns true, at a wide list or a long chain, which a cycle is too.
    fn may_meet(&mut self, object: ObjectKey, place: Place<'a>, nesting: u32) -> Result<bool, Error> {
        if nesting == NESTING_MAX {
            return Ok(true);
        }
        let nesting = nesting + 1;
        match place {
            Place::Way(Way::Start | Way::Arrow { has_bans: false, .. }) => {}
            Place::Way(Way::Item(item)) => return self.may_meet_at(object, *item, nesting),
            Place::Way(Way::Arrow { arrow, .. }) => return self.may_meet(object, Place::Step(arrow, 0), nesting),
            Place::Way(Way::Unless(way, ban)) => {
                return Ok(!self.ban(object, *ban)?.is_no() || self.may_meet(object, Place::Way(way), nesting)?);
            }
            Place::Way(Way::Any(ways) | Way::All(ways)) => {
                for way in ways {
                    if self.may_meet(object, Place::Way(way), nesting)? {
                        return Ok(true);
                    }
                }
            }
            Place::Step(arrow, index) => {
                let snapshot = self.snapshot;
                let Some((relation, _)) = arrow.steps.get(index) else {
                    let item = self.program.item_of(snapshot.type_of(object), arrow.target);
                    return item.map_or(Ok(false), |item| self.may_meet_at(object, item, nesting));
                };
                for (done, edge) in snapshot.subjects_of(NodeKey { relation: *relation, object }).enumerate() {
                    self.meter.visit()?;
                    let next = Place::Step(arrow, index + 1);
                    if self.meter.is_wide(done) || self.may_meet(edge.node.object, next, nesting)? {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(false)
    }

    fn ban(&mut self, object: ObjectKey, ban: Ban) -> Result<Value, Error> {
        self.for_purpose(Purpose::Ban, |members| members.decide(object, ban.item))
    }

    /// Like `ban`, and adds the ban to `met` if it may apply.
    fn meet(&mut self, object: ObjectKey, ban: Ban, met: &mut BTreeSet<NodeKey>) -> Result<Value, Error> {
        let banned = self.ban(object, ban)?;
        met.extend((!banned.is_no()).then(|| NodeKey { relation: self.program.item(ban.shown).name, object }));
        Ok(banned)
    }

    /// Returns whether a way of the highest rank is open. Only the outermost search starts others, for the branches that are all needed.
    #[cold]
    fn search_ways(
        &mut self,
        start: Stop<'a>,
        scope: ObjectKey,
        is_outermost: bool,
        met: &mut BTreeSet<NodeKey>,
    ) -> Result<Value, Error> {
        let mut search = Search::default();
        search.arrive(start, &Reach { open: Value::YES, banned: Value::NO }, true);
        while !search.ends[rank(true, true, true)].open.is_yes()
            && let Some(stop) = search.waiting.pop_front()
        {
            let (object, place, has_passed) = stop;
            self.meter.enter()?;
            self.meter.leave();
            let mut reach = search.reached[&key(stop)].clone();
            if let Place::Way(Way::Unless(_, ban)) = place {
                reach = reach.unless(self.meet(object, *ban, met)?);
                // In a loop of folders, no way ever ends.
                search.ends[0].add(&Reach { open: Value::NO, banned: reach.banned.clone() });
            }
            let Some(branches) = self.branches(object, place)? else {
                search.ends[rank(true, has_passed, object == scope)].add(&reach);
                continue;
            };
            let stops = || branches.iter().map(|it| (it.object, it.place, has_passed || it.object == scope));
            if is_outermost && place.needs_all() {
                for (branch, stop) in branches.iter().zip(stops()) {
                    let is_open = self.search_ways(stop, scope, false, met)?;
                    reach = reach.unless(branch.exists.clone().without(is_open));
                }
            }
            let exists = branches.iter().fold(Value::NO, |any, branch| any.or(branch.exists.clone()));
            search.ends[rank(false, has_passed, false)].add(&reach.only_if(&Value::YES.without(exists)));
            for (branch, stop) in branches.iter().zip(stops()) {
                search.arrive(stop, &reach.only_if(&branch.exists), branch.is_near);
            }
        }
        Ok(search.ends.into_iter().fold(Value::YES, |lower, Reach { open, banned }| open.or(lower.without(banned))))
    }

    /// Returns the places that lead to one, or `None` if a way starts there.
    fn branches(&mut self, object: ObjectKey, place: Place<'a>) -> Result<Option<Vec<Branch<'a>>>, Error> {
        let (snapshot, program) = (self.snapshot, self.program);
        let here = |place| Branch { object, place, exists: Value::YES, is_near: true };
        let of_item = |item| program.item(item).ways.as_deref().map(|ways| vec![here(Place::Way(&ways.all))]);
        Ok(match place {
            Place::Way(Way::Start) => None,
            Place::Way(Way::Item(item)) => of_item(*item),
            Place::Way(Way::Arrow { arrow, .. }) => {
                let is_near = is_container(snapshot, NodeKey { relation: arrow.steps[0].0, object });
                Some(vec![Branch { is_near, ..here(Place::Step(arrow, 0)) }])
            }
            Place::Way(Way::Unless(way, _)) => Some(vec![here(Place::Way(way))]),
            Place::Way(Way::Any(ways) | Way::All(ways)) => Some(ways.iter().map(Place::Way).map(here).collect()),
            Place::Step(arrow, index) => {
                let Some((relation, _)) = arrow.steps.get(index) else {
                    return Ok(program
                        .item_of(snapshot.type_of(object), arrow.target)
                        .map_or(Some(Vec::new()), of_item));
                };
                let userset = NodeKey { relation: *relation, object };
                let mut branches = Vec::new();
                for edge in snapshot.subjects_of(userset) {
                    self.meter.visit()?;
                    let exists = self.conditions.evaluate(snapshot, &edge);
                    branches.push(Branch { object: edge.node.object, exists, ..here(Place::Step(arrow, index + 1)) });
                }
                Some(branches)
            }
        })
    }
}

/// A place that leads to another.
struct Branch<'a> {
    object: ObjectKey,
    place: Place<'a>,
    exists: Value,
    /// False for an arrow that leads to no container. It may have a million objects, which are not read if an open way from the scope
    /// is found first.
    is_near: bool,
}

impl Place<'_> {
    fn needs_all(self) -> bool {
        match self {
            Self::Way(way) => matches!(way, Way::All(_)),
            Self::Step(arrow, index) => arrow.steps.get(index).is_some_and(|(_, mode)| *mode == Mode::All),
        }
    }
}

impl Reach {
    fn add(&mut self, other: &Self) {
        self.open = std::mem::take(&mut self.open).or(other.open.clone());
        self.banned = std::mem::take(&mut self.banned).or(other.banned.clone());
    }

    fn only_if(&self, condition: &Value) -> Self {
        Self { open: self.open.clone().and(condition.clone()), banned: self.banned.clone().and(condition.clone()) }
    }

    fn unless(self, ban: Value) -> Self {
        Self { banned: self.banned.or(self.open.clone().and(ban.clone())), open: self.open.without(ban) }
    }
}

impl<'a> Search<'a> {
    fn arrive(&mut self, stop: Stop<'a>, reach: &Reach, is_near: bool) {
        let known = self.reached.entry(key(stop)).or_default();
        let before = known.clone();
        known.add(reach);
        if *known == before {
            return;
        }
        if is_near { self.waiting.push_front(stop) } else { self.waiting.push_back(stop) }
    }
}

fn key((object, place, has_passed): Stop<'_>) -> (ObjectKey, (usize, usize), bool) {
    let place = match place {
        Place::Way(way) => (std::ptr::from_ref(way).addr(), usize::MAX),
        Place::Step(arrow, index) => (arrow.key(), index),
    };
    (object, place, has_passed)
}

/// Ranks a way by whether it has a start, passes the scope, and starts at the scope.
fn rank(has_start: bool, passes_scope: bool, starts_at_scope: bool) -> usize {
    if starts_at_scope { 4 } else { 2 * usize::from(passes_scope) + usize::from(has_start) }
}
