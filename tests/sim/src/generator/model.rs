//! A naive model of the manual: how a check is decided (`docs/start/concepts.md`, `docs/model/schema.md`, `docs/govern/locks.md`,
//! `docs/integrate/openfga.md`) and which rights a caller has (`docs/operate/security.md`).
//!
//! INVARIANT: this file uses only the standard library, so that it cannot share a mistake with the product. Names are
//! text, every question is answered by plain recursion, and a schema is interpreted from its text. That text has one
//! declaration on each line, no parentheses that change the precedence, and one caveat, which is true if its parameter is. It
//! may also require a risk score below 50.

mod holders;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The tenant that holds the rights of callers.
pub(super) const SYSTEM: &str = "system";
/// Begins the id of each lock of `system` that is a block of one shard.
pub(super) const BLOCK_PREFIX: &str = "shard-block-";

/// Everything that decisions depend on. Times are milliseconds since 1970.
#[derive(Clone, Default)]
pub(super) struct Facts {
    pub(super) tenants: BTreeMap<String, Arc<Tenant>>,
    pub(super) not_before: BTreeMap<String, i64>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Tenant {
    pub(super) created: u64,
    pub(super) is_importing: bool,
    /// In a store, the newest model.
    pub(super) schema: Option<Arc<str>>,
    pub(super) is_store: bool,
    /// The schemas of a store's models, by ID.
    pub(super) models: BTreeMap<String, Arc<str>>,
    pub(super) roles: BTreeMap<String, Arc<Role>>,
    /// The grants that have not ended.
    pub(super) grants: BTreeMap<String, Arc<Grant>>,
    /// By `resource#relation@subject`.
    pub(super) relationships: Arc<BTreeMap<Arc<str>, Edge>>,
    pub(super) locks: BTreeMap<String, Lock>,
    pub(super) deactivated: BTreeSet<String>,
    /// The end of each external subject's contract.
    pub(super) contracts: BTreeMap<String, i64>,
    pub(super) risks: BTreeMap<String, u32>,
}

#[derive(Debug)]
pub(super) struct Role {
    pub(super) permissions: Vec<String>,
    pub(super) inherits: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Grant {
    pub(super) subject: String,
    pub(super) role: String,
    pub(super) scope: String,
    pub(super) is_active: bool,
    pub(super) start: i64,
    pub(super) end: Option<i64>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Edge {
    /// Whether an offboarding has marked it, so that it carries only bans and locks.
    pub(super) is_kept: bool,
    pub(super) has_caveat: bool,
    /// The caveat's parameter, if the relationship stores it.
    pub(super) open: Option<bool>,
    pub(super) end: Option<i64>,
}

#[derive(Clone, Debug)]
pub(super) struct Lock {
    pub(super) target: String,
    pub(super) end: Option<i64>,
    /// The caller that made it, and the subject that it acted as.
    pub(super) by: [String; 2],
}

#[derive(Clone, Debug, Default)]
pub(super) struct Question {
    pub(super) tenant: String,
    /// The model of a store that the check is pinned to.
    pub(super) model: Option<String>,
    pub(super) subject: String,
    pub(super) permission: String,
    pub(super) resource: String,
    /// The caveat's parameter, if the check supplies it.
    pub(super) open: Option<bool>,
    /// Only in a store can one end with `[flag]`, `[flag:true]` or `[flag:false]`.
    pub(super) contextual: Vec<String>,
}

/// Ordered so that `max` is a union and `min` an intersection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Decision {
    Deny,
    Conditional,
    Allow,
}

/// A decision, or the reason of an error.
pub(super) type Answer = Result<Decision, &'static str>;

/// The reasons of the errors that the model gives.
pub(super) const ERRORS: [&str; 3] = ["TENANT_NOT_FOUND", "TENANT_IMPORTING", "PERMISSION_NOT_FOUND"];

/// The reason of the error for a model that does not exist, which it also has if the store does not.
pub(super) const MODEL_MISSING: &str = "AUTHORIZATION_MODEL_NOT_FOUND";
/// Ends the name of a relation that stands for the stored part of a permission.
const DIRECT: &str = "__direct";

/// The facts at a time.
#[derive(Clone, Copy)]
pub(super) struct Moment<'a> {
    pub(super) facts: &'a Facts,
    pub(super) now: i64,
    /// Whether locks and relationships count until they are deleted. A restriction may end late, but a grant never does.
    pub(super) ends_late: bool,
}

/// What a result is used for. Only access stops at a locked object or at a kept relationship.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Access,
    Ban,
    Lock,
}

/// The evaluation of one question.
struct Walk<'a> {
    moment: Moment<'a>,
    tenant: &'a Tenant,
    schema: &'a str,
    question: &'a Question,
    contextual: &'a [String],
    purpose: Purpose,
    /// The usersets that are being evaluated. Traversal stops where a cycle repeats.
    path: Vec<String>,
}

impl Moment<'_> {
    pub(super) fn answer(self, question: &Question) -> Answer {
        let tenant = self.facts.tenants.get(&question.tenant);
        let pinned = question.model.as_ref().map(|id| tenant.and_then(|it| it.models.get(id)).ok_or(MODEL_MISSING));
        let (pinned, tenant) = (pinned.transpose()?, tenant.ok_or("TENANT_NOT_FOUND")?);
        if tenant.is_importing {
            return Err("TENANT_IMPORTING");
        }
        let Question { resource, permission, .. } = question;
        let newest = Walk::new(self, tenant, question);
        let mut walk = Walk { schema: pinned.map_or(newest.schema, |schema| schema), path: Vec::new(), ..newest };
        let declared = walk.declaration(type_of(resource), permission);
        let is_in_role = tenant.roles.keys().any(|role| tenant.gives(role, type_of(resource), permission));
        if tenant.schema.is_some() && declared.is_none() && !is_in_role {
            return Err("PERMISSION_NOT_FOUND");
        }
        let by_schema = if declared.is_some() { walk.has(resource, permission) } else { Decision::Deny };
        let names_grants = declared.is_some_and(|expression| expression.contains("granted"));
        let by_grant = if names_grants { Decision::Deny } else { walk.granted_unless_banned(resource, permission) };
        Ok(by_schema.max(by_grant).min(not(newest.locked())))
    }

    /// Returns whether `subject` is `set` or one of its members.
    pub(super) fn is_in(self, tenant: &str, subject: &str, set: &str) -> Decision {
        self.walk(tenant, &Question::about(subject, &[], ""), &|walk| walk.is(set))
    }

    /// Returns whether a lock on `set` covers a subject whose token makes it a member of the usersets in `groups`.
    pub(super) fn is_covered(self, tenant: &str, subject: &str, groups: &[String], set: &str) -> Decision {
        self.walk(tenant, &Question::about(subject, groups, ""), &|walk| walk.under_any_model(&|walk| walk.is(set)))
    }

    /// Returns whether a lock or a deactivation covers a subject with the groups of its token.
    pub(super) fn is_locked_with(self, tenant: &str, subject: &str, groups: &[String]) -> Decision {
        self.walk(tenant, &Question::about(subject, groups, ""), &|walk| walk.locked())
    }

    /// Returns whether a lock or a deactivation covers the subject, or a lock the resource.
    pub(super) fn is_locked(self, tenant: &str, subject: &str, resource: &str) -> Decision {
        self.walk(tenant, &Question::about(subject, &[], resource), &|walk| walk.locked())
    }

    /// Returns whether a caller, with the groups of its credential, is blocked by a lock in `system`.
    pub(super) fn is_blocked(self, subjects: &[String], tenant: &str) -> bool {
        subjects.iter().any(|subject| self.is_locked(SYSTEM, subject, &format!("tenant:{tenant}")) != Decision::Deny)
    }

    /// Returns whether a caller, with the groups of its credential, has a right over a tenant.
    pub(super) fn has_right(self, subjects: &[String], right: &str, tenant: &str) -> bool {
        let holds = |subject: &String, over: &str| {
            let (subject, permission, resource) = (subject.clone(), right.to_owned(), format!("tenant:{over}"));
            let question = Question { tenant: SYSTEM.to_owned(), subject, permission, resource, ..Question::default() };
            self.answer(&question) == Ok(Decision::Allow)
        };
        !self.is_blocked(subjects, tenant) && subjects.iter().any(|who| holds(who, tenant) || holds(who, SYSTEM))
    }

    pub(super) fn is_in_force(self, grant: &Grant) -> bool {
        grant.is_active && grant.end.is_none_or(|end| self.now < end)
    }

    fn lasts(self, end: Option<i64>) -> bool {
        self.ends_late || end.is_none_or(|end| self.now < end)
    }

    fn walk(self, tenant: &str, question: &Question, ask: &dyn Fn(&mut Walk<'_>) -> Decision) -> Decision {
        let Some(tenant) = self.facts.tenants.get(tenant) else { return Decision::Deny };
        ask(&mut Walk::new(self, tenant, question))
    }
}

impl Question {
    fn about(subject: &str, groups: &[String], resource: &str) -> Self {
        let contextual = groups.iter().map(|group| format!("{group}@{subject}")).collect();
        Self { subject: subject.to_owned(), resource: resource.to_owned(), contextual, ..Self::default() }
    }
}

impl Tenant {
    /// Returns whether a role contains or inherits a permission.
    pub(super) fn gives(&self, role: &str, object_type: &str, permission: &str) -> bool {
        let Some(role) = self.roles.get(role) else { return false };
        let matches = |(of, name)| of == object_type && (name == permission || name == "*");
        role.permissions.iter().any(|pattern| pattern.split_once('#').is_some_and(matches))
            || role.inherits.iter().any(|role| self.gives(role, object_type, permission))
    }

    /// Returns the permissions that a role contains or inherits.
    pub(super) fn permissions_of(&self, role: &str) -> BTreeSet<String> {
        let Some(role) = self.roles.get(role) else { return BTreeSet::new() };
        let inherited = role.inherits.iter().flat_map(|role| self.permissions_of(role));
        role.permissions.iter().cloned().chain(inherited).collect()
    }

    /// Returns the callers that a shard's copy of `system` blocks.
    pub(super) fn blocks(&self) -> impl Iterator<Item = &str> {
        self.locks.iter().filter(|(id, _)| id.starts_with(BLOCK_PREFIX)).map(|(_, lock)| lock.target.as_str())
    }

    /// Returns the times at which something ends.
    pub(super) fn ends(&self) -> Vec<i64> {
        let (grants, locks) = (self.grants.values().map(|grant| grant.end), self.locks.values().map(|lock| lock.end));
        let ends = grants.chain(locks).chain(self.relationships.values().map(|edge| edge.end));
        ends.flatten().chain(self.contracts.values().copied()).collect()
    }

    /// Returns whether a subject is deactivated, or its contract has ended.
    pub(super) fn has_left(&self, subject: &str, now: i64) -> bool {
        self.deactivated.contains(subject) || self.contracts.get(subject).is_some_and(|end| now >= *end)
    }
}

impl<'a> Walk<'a> {
    fn new(moment: Moment<'a>, tenant: &'a Tenant, question: &'a Question) -> Self {
        let schema = tenant.schema.as_deref().unwrap_or_default();
        Self {
            moment,
            tenant,
            schema,
            question,
            contextual: &question.contextual,
            purpose: Purpose::Access,
            path: Vec::new(),
        }
    }

    /// Returns the expression of a permission, or the empty text for a relation.
    fn declaration(&self, object_type: &str, name: &str) -> Option<&'a str> {
        self.member(object_type, name, " = ").or(self.member(object_type, name, ": ").map(|_| ""))
    }

    /// Returns the rest of the line that has a name and a separator after its keyword.
    fn member(&self, object_type: &str, name: &str, separator: &str) -> Option<&'a str> {
        let mut lines = self.schema.lines();
        lines.find(|line| {
            line.strip_prefix("definition ").and_then(|rest| rest.strip_suffix(" {")) == Some(object_type)
        })?;
        let rest = |line: &'a str| line.trim_start().split_once(' ')?.1.strip_prefix(name)?.strip_prefix(separator);
        lines.take_while(|line| *line != "}").find_map(rest)
    }

    /// Returns `false` for a relationship that a store's model ignores.
    fn allows(&self, object: &str, relation: &str, subject: &str, edge: &Edge) -> bool {
        if !self.tenant.is_store || self.schema.is_empty() {
            return true;
        }
        let form = subject.find('#').or(subject.find(":*")).map_or("", |at| &subject[at..]);
        let kind = [type_of(subject), form, if edge.has_caveat { " with flag" } else { "" }].concat();
        let kinds = |name: &str| self.member(type_of(object), name, ": ");
        let kinds = kinds(relation).or_else(|| kinds(&[relation, DIRECT].concat()));
        edge.end.is_none() && kinds.is_some_and(|kinds| kinds.split(" | ").any(|allowed| allowed == kind))
    }

    /// Returns whether the subject has a relation or a permission on an object.
    fn has(&mut self, object: &str, name: &str) -> Decision {
        let userset = format!("{object}#{name}");
        if self.path.contains(&userset) {
            return Decision::Deny;
        }
        self.path.push(userset);
        let decision = match self.declaration(type_of(object), name) {
            None | Some("") => {
                let edges = self.edges(object, name.trim_end_matches(DIRECT));
                any(edges, |(subject, holds)| holds.min(self.is(&subject)))
            }
            Some(expression) => self.evaluate(object, name, &expression.replace(['(', ')'], "")),
        };
        self.path.pop();
        decision
    }

    /// `+` binds tighter than `&`, and `&` tighter than `-`.
    fn evaluate(&mut self, object: &str, name: &str, expression: &str) -> Decision {
        if let Some((left, right)) = expression.rsplit_once(" - ") {
            self.evaluate(object, name, left).min(not(self.subtracted(object, name, right)))
        } else if let Some((left, right)) = expression.rsplit_once(" & ") {
            self.evaluate(object, name, left).min(self.evaluate(object, name, right))
        } else if let Some((left, right)) = expression.rsplit_once(" + ") {
            self.evaluate(object, name, left).max(self.evaluate(object, name, right))
        } else if let Some((relation, then)) = expression.split_once("->") {
            any(self.edges(object, relation), |(next, holds)| holds.min(self.through(&next, then)))
        } else if expression == "granted" {
            self.granted(object, name)
        } else {
            self.has(object, expression)
        }
    }

    fn subtracted(&mut self, object: &str, name: &str, expression: &str) -> Decision {
        let outer = self.purpose;
        self.purpose = match outer {
            Purpose::Access => Purpose::Ban,
            Purpose::Ban => Purpose::Access,
            Purpose::Lock => Purpose::Lock,
        };
        let decision = self.evaluate(object, name, expression);
        self.purpose = outer;
        decision
    }

    /// Like `has`, for an object that an arrow or a userset leads to.
    fn through(&mut self, object: &str, name: &str) -> Decision {
        let decision = self.has(object, name);
        if self.purpose != Purpose::Access || decision == Decision::Deny {
            return decision;
        }
        decision.min(not(self.under_any_model(&|walk| walk.is_inside_lock(object))))
    }

    /// Returns whether the subject is `set`, is covered by that wildcard, or is a member of that userset.
    fn is(&mut self, set: &str) -> Decision {
        let subject = &self.question.subject;
        if set == subject || (set.strip_suffix(":*") == Some(type_of(subject)) && !subject.contains('#')) {
            return Decision::Allow;
        }
        set.split_once('#').map_or(Decision::Deny, |(object, name)| self.through(object, name))
    }

    fn granted(&mut self, object: &str, permission: &str) -> Decision {
        any(self.grants(object, permission), |grant| self.is(&grant.subject))
    }

    /// Returns the grants that give anybody a permission on an object.
    fn grants(&self, object: &str, permission: &str) -> Vec<&'a Grant> {
        let (tenant, scopes) = (self.tenant, self.ancestors(object));
        let applies = |grant: &&Grant| {
            self.moment.is_in_force(grant)
                && scopes.contains(&grant.scope)
                && tenant.gives(&grant.role, type_of(object), permission)
        };
        tenant.grants.values().map(AsRef::as_ref).filter(applies).collect()
    }

    fn locked(&self) -> Decision {
        self.under_any_model(&|walk| walk.locked_under_schema())
    }

    /// In a store, neither a model nor a contextual relationship takes a subject out of a lock.
    fn under_any_model(&self, ask: &dyn Fn(&mut Walk<'_>) -> Decision) -> Decision {
        let mut locked = Decision::Deny;
        for schema in self.tenant.models.values().map(AsRef::as_ref).chain([self.schema]) {
            for contextual in [self.contextual].into_iter().chain(self.tenant.is_store.then_some(&[][..])) {
                locked = locked.max(ask(&mut Walk {
                    schema,
                    contextual,
                    purpose: Purpose::Lock,
                    path: Vec::new(),
                    ..*self
                }));
            }
        }
        locked
    }

    fn locked_under_schema(&mut self) -> Decision {
        let (tenant, moment, Question { subject, resource, .. }) = (self.tenant, self.moment, self.question);
        if tenant.has_left(subject, moment.now) {
            return Decision::Allow;
        }
        let locks = tenant.locks.values().filter(|lock| moment.lasts(lock.end)).collect();
        self.is_inside_lock(resource).max(any(locks, |lock| self.is(&lock.target)))
    }

    fn is_inside_lock(&self, object: &str) -> Decision {
        let scopes = self.ancestors(object);
        let covers = |lock: &Lock| self.moment.lasts(lock.end) && scopes.contains(&lock.target);
        if self.tenant.locks.values().any(covers) { Decision::Allow } else { Decision::Deny }
    }

    /// Returns the object and everything above it. A declared container counts as a second `parent`.
    fn ancestors(&self, object: &str) -> BTreeSet<String> {
        let (mut found, mut next) = (BTreeSet::new(), vec![object.to_owned()]);
        while let Some(object) = next.pop() {
            if found.insert(object.clone()) {
                let declared = self.member(type_of(&object), "portcullis_parent", " = ");
                for relation in declared.into_iter().flat_map(|names| names.split(" + ")).chain(["parent"]) {
                    next.extend(self.edges(&object, relation).into_iter().map(|(parent, _)| parent));
                }
            }
        }
        found
    }

    /// Returns the subjects of a relation, each with the value of its caveat.
    fn edges(&self, object: &str, relation: &str) -> Vec<(String, Decision)> {
        let prefix = format!("{object}#{relation}@");
        let truth = |value| match value {
            Some(true) => Decision::Allow,
            Some(false) => Decision::Deny,
            None => Decision::Conditional,
        };
        let holds = |edge: &Edge| {
            if !edge.has_caveat {
                return Decision::Allow;
            }
            let reads_risk = self.schema.contains("subject_risk");
            let is_safe = self.tenant.risks.get(&self.question.subject).map(|score| *score < 50);
            truth(edge.open.or(self.question.open)).min(if reads_risk { truth(is_safe) } else { Decision::Allow })
        };
        let contextual = self.contextual.iter().filter_map(|text| text.strip_prefix(&prefix)).map(|text| {
            let (subject, caveat) = text.split_once('[').unwrap_or((text, ""));
            let open = caveat.strip_prefix("flag:").map(|value| value == "true]");
            (subject, Edge { is_kept: false, has_caveat: !caveat.is_empty(), open, end: None })
        });
        // The first of several with one subject applies. It replaces only a stored relationship of a single, direct subject.
        let mut edges = BTreeMap::new();
        for (subject, edge) in contextual {
            edges.entry(subject).or_insert(edge);
        }
        edges.retain(|subject, edge| self.allows(object, relation, subject, edge));
        let mut all: Vec<_> = edges.iter().map(|(subject, edge)| ((*subject).to_owned(), holds(edge))).collect();
        let is_followed =
            self.member(type_of(object), "view", " = ").is_some_and(|it| it.contains(&format!("{relation}->")));
        let stored = self.tenant.relationships.range(Arc::<str>::from(prefix.as_str())..);
        for (subject, edge) in stored.map_while(|(text, edge)| Some((text.strip_prefix(&prefix)?, edge))) {
            let is_replaced = edges.contains_key(subject) && !is_followed && !subject.contains(['#', '*']);
            let counts = self.moment.lasts(edge.end) && !(edge.is_kept && self.purpose == Purpose::Access);
            if counts && self.allows(object, relation, subject, edge) && !is_replaced {
                all.push((subject.to_owned(), holds(edge)));
            }
        }
        all
    }
}

fn any<T>(items: Vec<T>, decide: impl FnMut(T) -> Decision) -> Decision {
    items.into_iter().map(decide).max().unwrap_or(Decision::Deny)
}

fn not(decision: Decision) -> Decision {
    match decision {
        Decision::Deny => Decision::Allow,
        Decision::Conditional => Decision::Conditional,
        Decision::Allow => Decision::Deny,
    }
}

pub(super) fn type_of(object: &str) -> &str {
    object.split_once(':').map_or(object, |(object_type, _)| object_type)
}
