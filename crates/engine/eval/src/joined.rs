//! Evaluates a subject's access to a resource through the schema and through grants.
//!
//! A grant connects the two if its subject is or contains the subject, and its scope is the resource or one of its
//! ancestors. A lock on either overrides all access.

mod grants;
mod locked;
mod membership;

use std::sync::Arc;

use portcullis_model::{Object, PermissionName, Subject, TypeName};

use crate::budget::{Budget, Error, Meter};
use crate::conditions::{Conditions, EvaluationContext};
use crate::key::RelationKey;
use crate::lookup::Hint;
use crate::members::{Members, Memory};
use crate::order::Order;
use crate::outcome::Outcome;
use crate::path::names;
use crate::program::ItemKey;
use crate::scratch::Scratch;
use crate::snapshot::{GrantHandle, NodeKey, ObjectKey, Snapshot, UNKNOWN};
use crate::subject::CheckedSubject;
use crate::value::Value;
use crate::walk::Targets;

pub use locked::{deactivated, grant_locked, locked, subject_locked};
pub use membership::{groups_in_use, is_member};

/// The evaluator for one subject and one resource in one snapshot.
pub(crate) struct Evaluator<'a, 'b, S> {
    snapshot: &'a S,
    subject: &'a Subject,
    resource: &'a Object,
    /// The key of the resource, if stored data mentions it.
    object: Option<ObjectKey>,
    /// Whether a lookup has proved that the schema gives the permission on the resource.
    is_proven: bool,
    checked: CheckedSubject,
    eval_context: EvaluationContext<'a>,
    side: Side<'a, 'b, S>,
    groups: Groups,
    /// Whether a grant with an expiry was examined.
    ends: bool,
    /// The grant that allowed the last result, if any.
    grant: Option<GrantHandle>,
    /// Whether a lock covers the subject, cached on first use.
    locked_subject: Option<Value>,
    /// Whether a lock reduced the last result.
    is_lessened: bool,
    /// The locked groups that stopped a grant, in a tenant without a schema.
    locked_groups: Vec<ObjectKey>,
}

/// Whether the scratch of `by_grants` holds all of the subject's groups, in a tenant without a schema.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Groups {
    Unknown,
    Walked,
    TooMany,
}

/// The strategy for testing whether a grant's subject contains the subject being checked.
enum Side<'a, 'b, S> {
    /// Without a schema, all groups are found by walking upwards from the subject.
    Plain(Meter<'b>),
    BySchema(Members<'a, 'b, S>),
}

impl<'a, 'b, S: Snapshot> Evaluator<'a, 'b, S> {
    pub(crate) fn new(
        snapshot: &'a S,
        subject: &'a Subject,
        resource: &'a Object,
        eval_context: EvaluationContext<'a>,
        budget: &'b Budget<'b>,
    ) -> Self {
        Self::in_memory(snapshot, subject, resource, eval_context, budget, &mut None)
    }

    /// Like `new`, but takes the buffers of an earlier evaluation, until [`Evaluator::release`].
    #[inline]
    pub(crate) fn in_memory(
        snapshot: &'a S,
        subject: &'a Subject,
        resource: &'a Object,
        eval_context: EvaluationContext<'a>,
        budget: &'b Budget<'b>,
        memory: &mut Option<Box<Memory>>,
    ) -> Self {
        let checked = CheckedSubject::new(snapshot, subject);
        Self::asking(snapshot, subject, checked, resource, eval_context, budget, memory)
    }

    /// Like `new`, but for a subject of the type of `wildcard` that no stored data mentions.
    pub(crate) fn for_anyone(
        snapshot: &'a S,
        wildcard: &'a Subject,
        resource: &'a Object,
        eval_context: EvaluationContext<'a>,
        budget: &'b Budget<'b>,
    ) -> Self {
        let checked = CheckedSubject { subject: None, wildcard: snapshot.subject(wildcard) };
        let mut evaluator = Self::asking(snapshot, wildcard, checked, resource, eval_context, budget, &mut None);
        if let Side::BySchema(members) = &mut evaluator.side {
            members.conditions.is_unscored = true;
        }
        evaluator
    }

    /// Like `new`, but no wildcard matches the subject.
    pub(crate) fn by_name(
        snapshot: &'a S,
        subject: &'a Subject,
        resource: &'a Object,
        eval_context: EvaluationContext<'a>,
        budget: &'b Budget<'b>,
    ) -> Self {
        let checked = CheckedSubject { subject: snapshot.subject(subject), wildcard: None };
        Self::asking(snapshot, subject, checked, resource, eval_context, budget, &mut None)
    }

    #[inline]
    fn asking(
        snapshot: &'a S,
        subject: &'a Subject,
        checked: CheckedSubject,
        resource: &'a Object,
        eval_context: EvaluationContext<'a>,
        budget: &'b Budget<'b>,
        memory: &mut Option<Box<Memory>>,
    ) -> Self {
        Self {
            snapshot,
            subject,
            resource,
            object: snapshot.object(resource),
            is_proven: false,
            checked,
            eval_context,
            side: match snapshot.program() {
                None => Side::Plain(Meter::new(budget)),
                Some(program) => {
                    let meter = if program.is_model() { Meter::for_model(budget) } else { Meter::new(budget) };
                    let conditions = Conditions::new(subject, eval_context);
                    let memory = memory.take();
                    let memory = memory.unwrap_or_default();
                    Side::BySchema(Members::new(snapshot, program, checked, conditions, meter, memory))
                }
            },
            groups: Groups::Unknown,
            ends: false,
            grant: None,
            locked_subject: None,
            is_lessened: false,
            locked_groups: Vec::new(),
        }
    }

    /// Prepares to list `count` resources. OpenFGA's limit on depth does not apply to such a list.
    pub(crate) fn begin_list(&mut self, count: usize) {
        if let Side::BySchema(members) = &mut self.side {
            members.meter.lift_model_depth();
            members.reserve(count);
        }
    }

    /// Switches to another resource and resets the visit budget. Cached results for the subject are kept, so the caller
    /// must keep passing the same scratch.
    pub(crate) fn switch_resource(&mut self, resource: &'a Object, hint: Hint) {
        self.resource = resource;
        self.object = self.snapshot.object_with_hint(resource, hint.key);
        self.is_proven = hint.is_proven;
        match &mut self.side {
            Side::Plain(meter) => meter.reset(),
            Side::BySchema(members) => members.meter.reset(),
        }
    }

    /// Returns whether a result so far may be one that a check does not reach, because a check begins with an empty cache.
    pub(crate) fn has_passed_limits(&self) -> bool {
        matches!(&self.side, Side::BySchema(members) if members.has_passed_limits())
    }

    /// Returns whether the subject has `permission` on the resource.
    pub(crate) fn value(&mut self, scratch: &mut Scratch, permission: &PermissionName) -> Result<Value, Error> {
        self.value_of(scratch, self.item(permission), permission)
    }

    /// Like [`Evaluator::value`], with the result of [`Evaluator::item`], which is the same for all resources of a type.
    pub(crate) fn value_of(
        &mut self,
        scratch: &mut Scratch,
        item: Option<ItemKey>,
        permission: &PermissionName,
    ) -> Result<Value, Error> {
        let mut value = self.by_item(item, permission)?;
        self.is_lessened = false;
        // Most tenants have a schema or grants, and few have both.
        if !value.is_yes()
            && (self.snapshot.program().is_none() || (self.snapshot.has_grants() && !self.has_term(item)))
        {
            value = self.or_by_grants(scratch, item, permission, value)?;
        }
        // Locks cannot change a deny.
        if !value.is_no() && self.snapshot.has_locks() {
            let locked = self.locked(scratch)?;
            value = self.apply_locks(value, locked);
        }
        Ok(value.without_cycles())
    }

    /// Returns whether a permission of the resource has the term `granted`, so that grants count only through the schema.
    pub(crate) fn names_granted(&self, permission: &PermissionName) -> bool {
        self.has_term(self.item(permission))
    }

    fn has_term(&self, item: Option<ItemKey>) -> bool {
        self.snapshot.program().zip(item).is_some_and(|(program, item)| program.item(item).names_granted)
    }

    /// Returns a permission of the resource, if there is a schema that defines it.
    pub(crate) fn item(&self, permission: &PermissionName) -> Option<ItemKey> {
        self.snapshot.program()?.item_named(&self.resource.object_type, permission.as_str())
    }

    /// Applies locks to a result.
    pub(crate) fn apply_locks(&mut self, value: Value, locked: Value) -> Value {
        self.is_lessened = !value.is_no() && !locked.is_no();
        value.without(locked)
    }

    /// Returns the buffers for reuse by another evaluation.
    #[inline]
    pub(crate) fn release(self, scratch: &mut Scratch) {
        if let Side::BySchema(members) = self.side {
            scratch.members = Some(members.memory);
        }
    }

    /// Evaluates the permission by the schema, if there is one.
    pub(crate) fn by_schema(&mut self, permission: &PermissionName) -> Result<Value, Error> {
        self.by_item(self.item(permission), permission)
    }

    fn by_item(&mut self, item: Option<ItemKey>, permission: &PermissionName) -> Result<Value, Error> {
        let subject = self.subject;
        let resource = self.resource;
        self.grant = None;
        let Side::BySchema(members) = &mut self.side else { return Ok(Value::NO) };
        members.memory.grants.clear();
        let Some(item) = item else {
            require_listed_by_role(self.snapshot, &resource.object_type, permission)?;
            return Ok(Value::NO);
        };
        let object = self.object.unwrap_or(UNKNOWN);
        let itself = match subject {
            // An object may have a permission on itself even if nothing is stored about it.
            Subject::Object(subject) if object == UNKNOWN && subject == resource => Some(RelationKey::NONE),
            Subject::Userset { object: of, relation } if object == UNKNOWN && of == resource => {
                self.snapshot.relation(relation.as_str())
            }
            Subject::Object(_) | Subject::Userset { .. } | Subject::Wildcard(_) => None,
        };
        let itself = itself.map(|relation| NodeKey { relation, object });
        members.switch_subject(CheckedSubject { subject: itself.or(self.checked.subject), ..self.checked });
        let value = if self.is_proven { Value::YES } else { members.decide(object, item)? };
        self.grant = members.grant.take();
        Ok(value)
    }

    /// Returns where the schema's evaluation of a permission starts, or `None` if the schema does not define it.
    pub(crate) fn schema_root(
        &mut self,
        permission: &PermissionName,
    ) -> Option<(&mut Members<'a, 'b, S>, ObjectKey, ItemKey)> {
        let Side::BySchema(members) = &mut self.side else { return None };
        let item = members.program.item_named(&self.resource.object_type, permission.as_str())?;
        Some((members, self.object.unwrap_or(UNKNOWN), item))
    }

    /// Returns whether the resource is `scope` or one of its descendants, as it must be for a grant on `scope` to apply.
    pub(crate) fn is_within(
        &mut self,
        scratch: &mut Scratch,
        scope: &Object,
        budget: &Budget<'_>,
    ) -> Result<Value, Error> {
        if self.resource == scope {
            return Ok(Value::YES);
        }
        let snapshot = self.snapshot;
        let Some(scope) = snapshot.object(scope).map(NodeKey::object) else { return Ok(Value::NO) };
        let start = self.object.map(NodeKey::object);
        let targets = Targets::One(scope);
        // A resource that is shared directly passes its check at any depth.
        let budget = Budget { depth: u32::MAX, ..*budget };
        scratch.scopes.ancestors(snapshot, Order::AsStored, start, targets, &mut Meter::new(&budget), |edge| {
            match &mut self.side {
                Side::Plain(_) => edge.certainty.into(),
                Side::BySchema(members) => members.conditions.evaluate(snapshot, edge),
            }
        })?;
        Ok(scratch.scopes.value(scope))
    }

    /// Returns the membership chain from the subject, or the wildcard of its type, to the subject of a connecting
    /// grant.
    pub(crate) fn path_to(&self, scratch: &Scratch, node: NodeKey) -> Vec<Arc<str>> {
        let chain = match &self.side {
            Side::Plain(..) => {
                let unlocked = scratch.unlocked.as_ref().filter(|unlocked| !unlocked.value(node).is_no());
                unlocked.unwrap_or(&scratch.subjects).path_to(node)
            }
            Side::BySchema(members) => members.path_to(node),
        };
        if !chain.is_empty() {
            return names(self.snapshot, &chain);
        }
        // Only plain groups have a chain, so any other membership is one step. The subject's name comes from the query, because
        // a subject that is in no relationship has no node.
        let mut chain = vec![self.subject.to_string().into(), self.snapshot.name(node)];
        chain.dedup();
        chain
    }

    /// Returns the decision, or the error that it depends on.
    pub(crate) fn outcome(&self, value: &Value) -> Result<Outcome, Error> {
        if let Some(failure) = self.failure(value) {
            return Err(failure);
        }
        let mut outcome = Outcome::new(value, self.is_lessened, self.visited(), self.ends());
        if value.is_yes() {
            outcome.grant = self.grant.map(|grant| self.snapshot.grant_id(grant));
            if let Side::BySchema(members) = &self.side {
                for other in members.memory.grants.iter().filter(|other| Some(**other) != self.grant) {
                    outcome.other_grants.push(self.snapshot.grant_id(*other));
                }
            }
        }
        Ok(outcome)
    }

    /// Returns the error of a caveat or of a long chain that `value` depends on, if any.
    pub(crate) fn failure(&self, value: &Value) -> Option<Error> {
        if !value.is_conditional() {
            return None;
        }
        value.depth_failure().or_else(|| match &self.side {
            Side::BySchema(members) => members.conditions.failure(value),
            Side::Plain(..) => None,
        })
    }

    /// Returns whether a relationship, a grant or a contract with an expiry was examined.
    fn ends(&self) -> bool {
        let has_contract = || matches!(self.subject, Subject::Object(who) if self.snapshot.contract_end(who).is_some());
        self.ends || matches!(&self.side, Side::BySchema(members) if members.conditions.ends) || has_contract()
    }

    /// Returns the number of tuples visited.
    pub(crate) fn visited(&self) -> u64 {
        match &self.side {
            Side::Plain(meter) => meter.total(),
            Side::BySchema(members) => members.meter.total(),
        }
    }
}

/// Checks that some role lists a permission that is not in the schema.
pub(crate) fn require_listed_by_role<S: Snapshot>(
    snapshot: &S,
    object_type: &TypeName,
    permission: &PermissionName,
) -> Result<(), Error> {
    if snapshot.names_permission(object_type, permission) || snapshot.names_all(object_type) {
        return Ok(());
    }
    Err(Error::PermissionUnknown { object_type: object_type.clone(), permission: permission.clone() })
}
