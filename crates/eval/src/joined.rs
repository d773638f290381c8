//! Evaluates a subject's access to a resource through the schema and through grants.
//!
//! A grant connects the two if its subject is or contains the subject, and its scope is the resource or one of its
//! ancestors. A lock on either overrides all access.

mod locked;

use std::sync::Arc;

use portcullis_model::{Object, PermissionName, Subject, TypeName};

use crate::budget::{Budget, Error, Meter};
use crate::check::{EvaluationContext, Outcome};
use crate::conditions::{Conditions, before};
use crate::members::{CheckedSubject, Members, Memory, UNKNOWN};
use crate::reasons::Reasons;
use crate::snapshot::{Edge, GrantHandle, GrantRow, NodeKey, RelationKey, Snapshot};
use crate::trace::{Step, StepAnswer, StepKind, Tracer};
use crate::value::Value;
use crate::walk::{self, Reached, Scratch};

pub use locked::locked;

/// The evaluator for one subject and one resource in one snapshot.
pub(crate) struct Evaluator<'a, 'b, S> {
    snapshot: &'a S,
    subject: &'a Subject,
    resource: &'a Object,
    asked: CheckedSubject,
    eval_context: EvaluationContext<'a>,
    side: Side<'a, 'b, S>,
    /// Whether a grant with an expiry was examined.
    ends: bool,
    /// The grant that allowed the last result, if any.
    grant: Option<GrantHandle>,
    /// Whether a lock covers the subject, cached on first use.
    locked_subject: Option<Value>,
    /// Whether a lock reduced the last result.
    is_lessened: bool,
}

/// The strategy for testing whether a grant's subject contains the subject being checked.
#[expect(clippy::large_enum_variant, reason = "there is one for each evaluation, on the stack")]
enum Side<'a, 'b, S> {
    /// Without a schema, all groups are found by walking upwards from the subject.
    Plain(CheckedSubject, Meter<'b>),
    BySchema(Members<'a, 'b, S>),
}

impl<'a, 'b, S: Snapshot> Evaluator<'a, 'b, S> {
    pub(crate) fn new(
        snapshot: &'a S,
        (subject, resource): (&'a Subject, &'a Object),
        eval_context: EvaluationContext<'a>,
        budget: &'b Budget<'b>,
    ) -> Self {
        Self::in_memory(snapshot, (subject, resource), eval_context, budget, Memory::default())
    }

    /// Like `new`, but reuses the buffers of an earlier evaluation.
    pub(crate) fn in_memory(
        snapshot: &'a S,
        (subject, resource): (&'a Subject, &'a Object),
        eval_context: EvaluationContext<'a>,
        budget: &'b Budget<'b>,
        memory: Memory,
    ) -> Self {
        let wildcard = walk::wildcard_of(subject).and_then(|object_type| snapshot.wildcard(object_type));
        let wildcard = wildcard.map(NodeKey::object);
        let asked = CheckedSubject { subject: snapshot.subject(subject), wildcard };
        Self::asking(snapshot, (subject, asked, resource), eval_context, budget, memory)
    }

    /// Like `new`, but for a subject of the type of `wildcard` that no stored data mentions.
    pub(crate) fn for_anyone(
        snapshot: &'a S,
        (wildcard, resource): (&'a Subject, &'a Object),
        eval_context: EvaluationContext<'a>,
        budget: &'b Budget<'b>,
    ) -> Self {
        let asked = CheckedSubject { subject: None, wildcard: snapshot.subject(wildcard) };
        Self::asking(snapshot, (wildcard, asked, resource), eval_context, budget, Memory::default())
    }

    fn asking(
        snapshot: &'a S,
        (subject, asked, resource): (&'a Subject, CheckedSubject, &'a Object),
        eval_context: EvaluationContext<'a>,
        budget: &'b Budget<'b>,
        memory: Memory,
    ) -> Self {
        let meter = Meter::new(budget);
        let side = match snapshot.program() {
            None => Side::Plain(asked, meter),
            Some(program) => {
                let conditions = Conditions::new(subject, eval_context);
                Side::BySchema(Members::new(snapshot, program, asked, conditions, meter).in_memory(memory))
            }
        };
        Self {
            snapshot,
            subject,
            resource,
            asked,
            eval_context,
            side,
            ends: false,
            grant: None,
            locked_subject: None,
            is_lessened: false,
        }
    }

    /// Switches to another resource and resets the visit budget. Cached results for the subject are kept.
    pub(crate) fn switch_resource(&mut self, resource: &'a Object) {
        self.resource = resource;
        match &mut self.side {
            Side::Plain(_, meter) => meter.visited = 0,
            Side::BySchema(members) => members.meter.visited = 0,
        }
    }

    /// Returns whether the subject has `permission` on the resource.
    pub(crate) fn value(&mut self, scratch: &mut Scratch, permission: &PermissionName) -> Result<Value, Error> {
        let mut value = self.by_schema(permission)?;
        self.is_lessened = false;
        // Most tenants have a schema or grants, and few have both.
        if !value.is_yes()
            && (self.snapshot.program().is_none() || (self.snapshot.has_grants() && !self.names_granted(permission)))
        {
            let (snapshot, resource, clock) = (self.snapshot, self.resource, self.eval_context.clock);
            let (mut ends, mut grant) = (false, None);
            self.by_grants(scratch, Order::AsStored, |row, joined| {
                ends |= row.end.is_some();
                let held = snapshot.holds(row.role, &resource.object_type, permission);
                let by_grant = joined.and(held.into()).and(before(row.end, clock).into());
                // An allow always comes from a single certain grant, regardless of the grants visited before it.
                grant = by_grant.is_yes().then_some(row.handle);
                value = std::mem::take(&mut value).or(by_grant);
                value.is_yes()
            })?;
            (self.ends, self.grant) = (self.ends | ends, grant);
        }
        // Locks cannot change a deny.
        if !value.is_no() && self.snapshot.has_locks() {
            let locked = self.locked(scratch)?;
            value = self.apply_locks(value, locked);
        }
        Ok(value)
    }

    /// Returns whether a permission of the resource has the term `granted`, so that grants count only through the schema.
    pub(crate) fn names_granted(&self, permission: &PermissionName) -> bool {
        self.snapshot.program().is_some_and(|program| {
            let item = program.item_named(&self.resource.object_type, permission.as_str());
            item.is_some_and(|item| program.item(item).names_granted)
        })
    }

    /// Applies locks to a result.
    pub(crate) fn apply_locks(&mut self, value: Value, locked: Value) -> Value {
        self.is_lessened = !value.is_no() && !locked.is_no();
        value.without(locked)
    }

    /// Returns the buffers for reuse by another evaluation.
    pub(crate) fn into_memory(self) -> Memory {
        match self.side {
            Side::Plain(..) => Memory::default(),
            Side::BySchema(members) => members.into_memory(),
        }
    }

    /// Evaluates the permission by the schema, if there is one.
    pub(crate) fn by_schema(&mut self, permission: &PermissionName) -> Result<Value, Error> {
        let (subject, resource) = (self.subject, self.resource);
        self.grant = None;
        let Side::BySchema(members) = &mut self.side else { return Ok(Value::NO) };
        let Some(item) = members.program.item_named(&resource.object_type, permission.as_str()) else {
            require_listed_by_role(self.snapshot, &resource.object_type, permission)?;
            return Ok(Value::NO);
        };
        let object = self.snapshot.object(resource).unwrap_or(UNKNOWN);
        let itself = match subject {
            // An object may have a permission on itself even if nothing is stored about it.
            Subject::Object(subject) if object == UNKNOWN && subject == resource => Some(RelationKey::NONE),
            Subject::Userset { object: of, relation } if object == UNKNOWN && of == resource => {
                self.snapshot.relation(relation.as_str())
            }
            Subject::Object(_) | Subject::Userset { .. } | Subject::Wildcard(_) => None,
        };
        let itself = itself.map(|relation| NodeKey { relation, object });
        members.switch_subject(CheckedSubject { subject: itself.or(self.asked.subject), ..self.asked });
        let value = members.item(object, item)?;
        self.grant = members.grant.take();
        Ok(value)
    }

    /// Explains the schema's result in at most `max` steps, plus one to signal truncation. Returns `None` if the
    /// schema does not define the permission.
    pub(crate) fn reasons(&mut self, permission: &PermissionName, max: usize) -> Result<Option<Vec<String>>, Error> {
        let Side::BySchema(members) = &mut self.side else { return Ok(None) };
        let item = members.program.item_named(&self.resource.object_type, permission.as_str());
        let Some(item) = item else { return Ok(None) };
        let object = self.snapshot.object(self.resource).unwrap_or(UNKNOWN);
        let name = format!("{}#{permission}", self.resource);
        Reasons::explain(members, self.subject.to_string(), (object, name, item), max).map(Some)
    }

    /// Traces the schema's result in at most `max` steps, and returns whether the trace was truncated. A permission
    /// that is not in the schema has no child steps.
    pub(crate) fn traced(&mut self, permission: &PermissionName, max: usize) -> Result<(Step, bool), Error> {
        let object: Arc<str> = self.resource.to_string().into();
        let nothing = Step {
            object: Arc::clone(&object),
            name: permission.as_str().into(),
            kind: StepKind::Permission,
            answer: StepAnswer::No,
            caveats: Vec::new(),
            expires: None,
            repeated: false,
            steps: Vec::new(),
        };
        let Side::BySchema(members) = &mut self.side else { return Ok((nothing, false)) };
        let item = members.program.item_named(&self.resource.object_type, permission.as_str());
        let Some(item) = item else { return Ok((nothing, false)) };
        let key = self.snapshot.object(self.resource).unwrap_or(UNKNOWN);
        Tracer::trace(members, (key, object, item), max)
    }

    /// Calls `visit` with each grant that connects the subject to the resource, and the certainty of the connection,
    /// until `visit` returns true.
    pub(crate) fn by_grants(
        &mut self,
        scratch: &mut Scratch,
        order: Order,
        mut visit: impl FnMut(GrantRow, Value) -> bool,
    ) -> Result<(), Error> {
        let (snapshot, Scratch { subjects, scopes, .. }) = (self.snapshot, scratch);
        let resource = snapshot.object(self.resource).map(NodeKey::object);
        let parents = |node| order.apply(snapshot, walk::parents_of(snapshot, node));
        match &mut self.side {
            Side::Plain(asked, meter) => {
                let groups = |node| order.apply(snapshot, walk::groups_of(snapshot, node));
                let evaluate = |edge: &Edge| edge.certainty.into();
                subjects.walk(asked.nodes(), usize::MAX, meter, groups, evaluate)?;
                scopes.walk(resource, usize::MAX, meter, parents, evaluate)?;
                meet(snapshot, (subjects, scopes), meter, visit)
            }
            Side::BySchema(members) => {
                let Members { conditions, meter, .. } = &mut *members;
                scopes.walk(resource, usize::MAX, meter, parents, |edge| conditions.evaluate(snapshot, edge))?;
                for scope in &scopes.nodes {
                    for row in snapshot.grants_on(scope.object) {
                        members.meter.visit()?;
                        let on_scope = scopes.value(*scope).and(row.certainty.into());
                        let joined = on_scope.and(members.is_in(row.subject)?);
                        if !joined.is_no() && visit(row, joined) {
                            return Ok(());
                        }
                    }
                }
                Ok(())
            }
        }
    }

    /// Returns the membership chain from the subject, or the wildcard of its type, to the subject of a connecting
    /// grant.
    pub(crate) fn path_to(&self, scratch: &Scratch, node: NodeKey) -> Vec<NodeKey> {
        match &self.side {
            Side::Plain(..) => scratch.subjects.path_to(node),
            Side::BySchema(members) => match members.path_to(node) {
                // Membership through a permission is explained separately.
                way if way.is_empty() => {
                    members.asked.subject.into_iter().filter(|own| *own != node).chain([node]).collect()
                }
                way => way,
            },
        }
    }

    /// Returns the decision, or the caveat error that it depends on.
    pub(crate) fn outcome(&self, value: &Value) -> Result<Outcome, Error> {
        if let Some(failure) = self.failure(value) {
            return Err(failure);
        }
        let grant = self.grant.filter(|_| value.is_yes()).map(|grant| self.snapshot.grant_id(grant));
        Ok(Outcome::new(value, grant, self.is_lessened, (self.visited(), self.ends())))
    }

    /// Returns the caveat error that `value` depends on, if any.
    pub(crate) fn failure(&self, value: &Value) -> Option<Error> {
        match &self.side {
            Side::BySchema(members) if value.is_conditional() => members.conditions.failure(value),
            Side::BySchema(_) | Side::Plain(..) => None,
        }
    }

    /// Returns whether a relationship or grant with an expiry was examined.
    fn ends(&self) -> bool {
        match &self.side {
            Side::BySchema(members) => self.ends || members.conditions.ends,
            Side::Plain(..) => self.ends,
        }
    }

    /// Returns the number of tuples visited.
    pub(crate) fn visited(&self) -> u64 {
        match &self.side {
            Side::Plain(_, meter) => meter.visited,
            Side::BySchema(members) => members.meter.visited,
        }
    }
}

/// Checks that some role lists a permission that is not in the schema.
pub(crate) fn require_listed_by_role<S: Snapshot>(
    snapshot: &S,
    object_type: &TypeName,
    permission: &PermissionName,
) -> Result<(), Error> {
    if snapshot.names_all(object_type) || snapshot.named_permissions(object_type).contains(permission) {
        return Ok(());
    }
    Err(Error::PermissionUnknown { object_type: object_type.clone(), permission: permission.clone() })
}

/// The order in which relationships are followed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// Storage order, which is arbitrary.
    AsStored,
    /// Sorted by the name of the other end, for human-readable output.
    ByName,
}

impl Order {
    pub(crate) fn apply<S: Snapshot>(
        self,
        snapshot: &S,
        edges: impl Iterator<Item = Edge>,
    ) -> impl Iterator<Item = Edge> {
        let (as_stored, by_name) = match self {
            Self::AsStored => (Some(edges), None),
            Self::ByName => {
                let mut edges: Vec<Edge> = edges.collect();
                edges.sort_by_cached_key(|edge| snapshot.name(edge.node));
                (None, Some(edges))
            }
        };
        as_stored.into_iter().flatten().chain(by_name.into_iter().flatten())
    }
}

/// Calls `visit` with each grant for which both the subject and the scope were reached, and the certainty of the
/// connection, until `visit` returns true.
///
/// This is the only place that chooses the join side: it scans the grants of the subjects or the grants on the scopes,
/// whichever are fewer.
fn meet<S: Snapshot>(
    snapshot: &S,
    (subjects, scopes): (&Reached, &Reached),
    meter: &mut Meter<'_>,
    mut visit: impl FnMut(GrantRow, Value) -> bool,
) -> Result<(), Error> {
    let of_subjects: usize = subjects.nodes.iter().map(|subject| snapshot.grants_of_count(*subject)).sum();
    let on_scopes: usize = scopes.nodes.iter().map(|scope| snapshot.grants_on_count(scope.object)).sum();
    let mut look = |row: GrantRow| -> Result<bool, Error> {
        meter.visit()?;
        let ends = subjects.value(row.subject).and(scopes.value(NodeKey::object(row.scope)));
        let joined = ends.and(row.certainty.into());
        Ok(!joined.is_no() && visit(row, joined))
    };
    if of_subjects <= on_scopes {
        for row in subjects.nodes.iter().flat_map(|subject| snapshot.grants_of(*subject)) {
            if look(row)? {
                return Ok(());
            }
        }
    } else {
        for row in scopes.nodes.iter().flat_map(|scope| snapshot.grants_on(scope.object)) {
            if look(row)? {
                return Ok(());
            }
        }
    }
    Ok(())
}
