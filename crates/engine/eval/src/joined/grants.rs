//! The grants that connect the subject to the resource, and the bans that their holder meets.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::PermissionName;

use super::{Evaluator, Groups, Side};
use crate::bounds::Bounds;
use crate::budget::{Error, Meter};
use crate::conditions::{Conditions, before, is_kept};
use crate::granted::each_grant_on;
use crate::key::RelationKey;
use crate::locked_objects::LockedObjects;
use crate::members::{Members, Passage};
use crate::order::Order;
use crate::program::ItemKey;
use crate::scratch::Scratch;
use crate::snapshot::{Edge, GrantRow, NodeKey, ObjectKey, RoleKey, Snapshot};
use crate::value::Value;
use crate::walk::{Reached, Targets};

/// The roles that a subject holds on a resource, by the scopes of their grants. There are many grants, but few of these.
pub(crate) type Held = BTreeMap<(RoleKey, ObjectKey), Value>;

impl<S: Snapshot> Evaluator<'_, '_, S> {
    /// Adds what grants give to the schema's result for a permission.
    pub(super) fn or_by_grants(
        &mut self,
        scratch: &mut Scratch,
        item: Option<ItemKey>,
        permission: &PermissionName,
        by_schema: Value,
    ) -> Result<Value, Error> {
        let (snapshot, resource, clock) = (self.snapshot, self.resource, self.eval_context.clock);
        let giving = |row: &GrantRow, joined: Value| {
            joined.and(snapshot.holds(row.role, &resource.object_type, permission).and(before(row.end, clock)).into())
        };
        let mut value = Value::NO;
        let mut grant = None;
        self.by_grants(scratch, Order::AsStored, |row, joined| {
            let by_grant = giving(&row, joined);
            // An allow always comes from a single certain grant, regardless of the grants visited before it.
            grant = by_grant.is_yes().then_some(row.handle);
            value = std::mem::take(&mut value).or(by_grant);
            value.is_yes()
        })?;
        if !value.is_no() && self.may_be_banned(item)? {
            let mut rows = Vec::new();
            self.by_grants(scratch, Order::AsStored, |row, joined| {
                rows.extend(Some((row, giving(&row, joined))).filter(|(_, by_grant)| !by_grant.is_no()));
                false
            })?;
            value = Value::NO;
            for (row, by_grant) in rows {
                value = value.or(by_grant.and(self.passage(item, row.scope)?.value));
                grant = value.is_yes().then_some(row.handle);
                if value.is_yes() {
                    break;
                }
            }
        }
        self.grant = grant;
        Ok(by_schema.or(value))
    }

    fn may_be_banned(&mut self, item: Option<ItemKey>) -> Result<bool, Error> {
        match (&mut self.side, self.object.zip(item)) {
            (Side::BySchema(members), Some((object, item))) => members.may_be_banned(object, item),
            (Side::BySchema(_) | Side::Plain(_), _) => Ok(false),
        }
    }

    /// Returns whether the holder of a grant on `scope` gets past the bans of a permission, which is the result of [`Evaluator::item`].
    pub(crate) fn passage(&mut self, item: Option<ItemKey>, scope: ObjectKey) -> Result<Passage, Error> {
        match (&mut self.side, self.object.zip(item)) {
            (Side::BySchema(members), Some((object, item))) => members.passage(object, item, scope),
            (Side::BySchema(_) | Side::Plain(_), _) => Ok(Passage { value: Value::YES, bans: BTreeSet::new() }),
        }
    }

    /// Returns the roles that the subject holds through the grants that `is_included` selects.
    pub(crate) fn held(
        &mut self,
        scratch: &mut Scratch,
        is_included: impl Fn(&GrantRow) -> bool,
    ) -> Result<Held, Error> {
        let clock = self.eval_context.clock;
        let mut held = Held::new();
        self.by_grants(scratch, Order::AsStored, |row, joined| {
            if is_included(&row) {
                let known = held.entry((row.role, row.scope)).or_default();
                *known = std::mem::take(known).or(joined.and(before(row.end, clock).into()));
            }
            false
        })?;
        Ok(held)
    }

    /// Returns whether a role for which `gives` holds is among those `held`, with a grant that gets past the bans of a permission.
    pub(crate) fn by_held(
        &mut self,
        held: &Held,
        item: Option<ItemKey>,
        gives: impl Fn(RoleKey) -> Bounds,
    ) -> Result<Value, Error> {
        let mut value = Value::NO;
        for (&(role, scope), has) in held {
            let by_role = has.clone().and(gives(role).into());
            if !by_role.is_no() && !value.is_yes() {
                value = value.or(by_role.and(self.passage(item, scope)?.value));
            }
        }
        Ok(value)
    }

    /// Calls `visit` with each grant that connects the subject to the resource, and the certainty of the connection,
    /// until `visit` returns true. Every call must get the same scratch.
    pub(crate) fn by_grants(
        &mut self,
        scratch: &mut Scratch,
        order: Order,
        mut visit: impl FnMut(GrantRow, Value) -> bool,
    ) -> Result<(), Error> {
        let snapshot = self.snapshot;
        let Scratch { subjects, scopes, unlocked, .. } = scratch;
        let checked = self.checked;
        let start = self.object.map(NodeKey::object);
        let targets = Targets::GrantsOf(checked);
        let mut visit = |row: GrantRow, joined: Value| {
            self.ends |= row.end.is_some() && !joined.is_no();
            !joined.is_no() && visit(row, joined)
        };
        let meter = match &mut self.side {
            Side::Plain(meter) => meter,
            Side::BySchema(members) => {
                let Members { conditions, meter, .. } = &mut *members;
                scopes.ancestors(snapshot, order, start, targets, meter, |edge| conditions.giving(snapshot, edge))?;
                return members.grants_on(scopes, |members, row, on_scope| {
                    Ok(visit(row, on_scope.and(row.certainty.into()).and(members.decide_is_in(row.subject)?)))
                });
            }
        };
        let giving = |edge: &Edge| Value::from(if is_kept(snapshot, edge) { Bounds::NO } else { edge.certainty });
        if self.groups == Groups::Unknown || order == Order::ByName {
            let is_complete = subjects.groups(snapshot, order, checked, meter, giving)?;
            self.groups = if is_complete { Groups::Walked } else { Groups::TooMany };
        }
        scopes.ancestors(snapshot, order, start, targets, meter, giving)?;
        let granted = Targets::GrantsOn(&scopes.nodes);
        if self.groups == Groups::TooMany {
            subjects.finish_groups(snapshot, order, checked, granted, meter, giving)?;
            if !subjects.is_partial {
                self.groups = Groups::Walked;
            }
        }
        *unlocked = None;
        let mut locked = LockedObjects::default();
        let conditions = &mut Conditions::new(self.subject, self.eval_context);
        meet(snapshot, subjects, scopes, meter, |row, joined, meter| {
            let group = row.subject;
            if group.relation == RelationKey::NONE || checked.subject == Some(group) {
                return Ok(visit(row, joined));
            }
            let mut joined = joined.without(locked.value(snapshot, group.object, conditions, meter)?);
            if unlocked.is_none() && !locked.is_clear(snapshot, (subjects, group), conditions, meter)? {
                let mut stops = BTreeMap::new();
                for group in subjects.beyond_starts() {
                    stops.insert(group, locked.value(snapshot, group.object, conditions, meter)?);
                }
                let passing = |edge: &Edge| giving(edge).without(stops.get(&edge.node).cloned().unwrap_or_default());
                unlocked.insert(Reached::default()).groups_to(snapshot, order, checked, granted, meter, passing)?;
            }
            if let Some(unlocked) = unlocked {
                joined = joined.and(unlocked.value(group));
            }
            Ok(visit(row, joined))
        })?;
        self.locked_groups = locked.met;
        Ok(())
    }

    /// Returns the locked objects at which the evaluation so far found access stopped.
    pub(crate) fn stopped_at(&self) -> &[ObjectKey] {
        match &self.side {
            Side::Plain(_) => &self.locked_groups,
            Side::BySchema(members) => &members.memory.locked.met,
        }
    }
}

/// Calls `visit` with each grant for which both the subject and the scope were reached, and the certainty of the
/// connection, until `visit` returns true.
///
/// It scans the grants of the subjects or the grants on the scopes, whichever are fewer. A scope with more grants than
/// there are subjects is searched for each subject instead.
fn meet<S: Snapshot>(
    snapshot: &S,
    subjects: &Reached,
    scopes: &Reached,
    meter: &mut Meter<'_>,
    mut visit: impl FnMut(GrantRow, Value, &mut Meter<'_>) -> Result<bool, Error>,
) -> Result<(), Error> {
    let wide = meter.wide();
    let searches = subjects.nodes.len();
    let is_searched = |count: usize| count > wide.max(searches);
    let counts = scopes.nodes.iter().map(|scope| snapshot.grants_on_count(scope.object));
    let on_scopes: usize = counts.map(|count| if is_searched(count) { searches } else { count }).sum();
    let of_subjects = || subjects.nodes.iter().map(|subject| snapshot.grants_of_count(*subject)).sum::<usize>();
    let mut visit_grant = |row: Option<GrantRow>| -> Result<bool, Error> {
        meter.visit()?;
        let Some(row) = row else { return Ok(false) };
        let ends = subjects.value(row.subject).and(scopes.value(NodeKey::object(row.scope)));
        let joined = ends.and(row.certainty.into());
        Ok(!joined.is_no() && visit(row, joined, meter)?)
    };
    if on_scopes == 0 {
        return Ok(());
    }
    // With many subjects, counting their grants costs more than a scan of the scopes.
    if searches <= wide.max(on_scopes) && of_subjects() <= on_scopes {
        for subject in &subjects.nodes {
            for row in snapshot.grants_of(*subject) {
                if visit_grant(Some(row))? {
                    return Ok(());
                }
            }
        }
        return Ok(());
    }
    for scope in &scopes.nodes {
        let grantees = is_searched(snapshot.grants_on_count(scope.object)).then_some(subjects.nodes.as_slice());
        if each_grant_on(snapshot, scope.object, grantees, &mut visit_grant)? {
            break;
        }
    }
    Ok(())
}
