//! The steps of an explanation, as values. Their `Display` is the text that the API returns.

use std::fmt;
use std::sync::Arc;

use portcullis_model::{GrantId, LockId, Permission, RoleId, Timestamp};

use crate::value::Value;

/// One step of an explanation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExplainedStep {
    /// A step belongs to the last one before it that is less deep.
    pub depth: usize,
    pub statement: Statement,
}

/// What a step says. Subjects, usersets and objects are in their text form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Statement {
    /// The result of a relation or a permission of an object.
    Member {
        userset: Arc<str>,
        truth: Truth,
    },
    /// The result of the term `granted`.
    Granted(Truth),
    /// The term `granted` finds no grant.
    NotGranted {
        subject: Arc<str>,
        permission: Permission,
    },
    /// The term `nil`.
    Nil,
    /// The term `self`, which is this object.
    Itself(Arc<str>),
    /// The steps below are subtracted from those before.
    Excluding,
    /// An arrow follows a relationship.
    Arrow {
        from: Arc<str>,
        to: Arc<str>,
        qualifier: String,
    },
    /// An arrow has more than `max` relationships.
    ArrowTooWide {
        from: Arc<str>,
        max: usize,
    },
    /// A relation has a subject that is or contains the checked one.
    Has {
        userset: Arc<str>,
        subject: Arc<str>,
        qualifier: String,
    },
    /// A link in a chain of groups.
    In {
        member: Arc<str>,
        group: Arc<str>,
    },
    /// The relation is empty.
    NoSubjects,
    /// The relation has subjects, but not this one.
    NotAmong(Arc<str>),
    /// A grant connects the subject to the resource. It gives the permission unless it has a flaw.
    Grant {
        grant: ExplainedGrant,
        flaw: Option<Flaw>,
    },
    /// A link in a chain of roles.
    Inherits {
        role: RoleId,
        inherited: RoleId,
    },
    /// A link in a chain of scopes.
    Parent {
        parent: Arc<str>,
        child: Arc<str>,
    },
    /// The subject and its groups, whose grants were tried.
    Holders(Vec<String>),
    /// The resource and its ancestors, on which grants were tried.
    Scopes(Vec<String>),
    /// None of the holders has a grant on one of the scopes.
    NoGrant,
    /// A lock covers the subject, the resource, or an object that access would flow through. `id` is `None` while its creation is pending.
    Lock {
        id: Option<LockId>,
        target: Arc<str>,
        end: Option<Timestamp>,
        reason: Option<String>,
        truth: Truth,
    },
    Deactivated {
        subject: Arc<str>,
        is_certain: bool,
    },
    /// There are no other steps, because of this error.
    Omitted(String),
}

/// The result of a part of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Truth {
    Holds,
    Fails,
    /// It depends on these missing parameters.
    Conditional(Vec<Arc<str>>),
    /// It depends on a change that is not visible yet.
    Pending,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExplainedGrant {
    pub id: GrantId,
    pub subject: Arc<str>,
    pub role: RoleId,
    pub scope: Arc<str>,
    pub end: Option<Timestamp>,
}

/// Why a grant does not certainly give the permission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// Its role lacks this permission.
    Lacks(Permission),
    /// Its holder is banned by one of these relations or permissions on every way from its scope.
    Banned(Vec<Arc<str>>),
    MayHaveEnded,
    Uncertain(Truth),
}

/// Returns the statements of an explanation without those about exclusions, and about branches and grants that give nothing.
pub fn contributing(steps: &[ExplainedStep]) -> impl Iterator<Item = &Statement> {
    let mut skipped_depth = usize::MAX;
    steps.iter().filter_map(move |ExplainedStep { depth, statement }| {
        if *depth > skipped_depth {
            return None;
        }
        let gives_nothing = matches!(
            statement,
            Statement::Excluding
                | Statement::Member { truth: Truth::Fails | Truth::Pending, .. }
                | Statement::Granted(Truth::Fails | Truth::Pending)
                | Statement::Grant {
                    flaw: Some(Flaw::Lacks(_) | Flaw::Banned(_) | Flaw::MayHaveEnded | Flaw::Uncertain(Truth::Pending)),
                    ..
                }
        );
        skipped_depth = if gives_nothing { *depth } else { usize::MAX };
        (!gives_nothing).then_some(statement)
    })
}

/// Returns the statements that lead to the subject, without the reasons why something else does not apply.
pub fn paths(steps: &[ExplainedStep]) -> impl Iterator<Item = &Statement> {
    let mut statements = contributing(steps).peekable();
    std::iter::from_fn(move || {
        loop {
            let statement = statements.next()?;
            let is_on_path = match statement {
                Statement::Arrow { to, .. } => matches!(
                    statements.peek(),
                    Some(Statement::Member { userset, .. }) if userset.split('#').next() == to.split('#').next()
                ),
                Statement::Member { .. }
                | Statement::Granted(_)
                | Statement::Itself(_)
                | Statement::Has { .. }
                | Statement::In { .. }
                | Statement::Grant { .. }
                | Statement::Inherits { .. }
                | Statement::Parent { .. }
                | Statement::Lock { .. }
                | Statement::Deactivated { .. }
                | Statement::Omitted(_) => true,
                Statement::NotGranted { .. }
                | Statement::Nil
                | Statement::Excluding
                | Statement::ArrowTooWide { .. }
                | Statement::NoSubjects
                | Statement::NotAmong(_)
                | Statement::Holders(_)
                | Statement::Scopes(_)
                | Statement::NoGrant => false,
            };
            if is_on_path {
                return Some(statement);
            }
        }
    })
}

impl Statement {
    /// Returns the grant that the statement is about, if any.
    pub fn grant(&self) -> Option<&GrantId> {
        if let Self::Grant { grant, .. } = self { Some(&grant.id) } else { None }
    }

    pub(crate) fn at(self, depth: usize) -> ExplainedStep {
        ExplainedStep { depth, statement: self }
    }
}

impl Truth {
    pub(crate) fn of(value: &Value) -> Self {
        match value {
            _ if value.is_yes() => Self::Holds,
            _ if value.is_no() => Self::Fails,
            _ if value.is_conditional() => Self::Conditional(value.missing_names().into_iter().collect()),
            _ => Self::Pending,
        }
    }
}

impl fmt::Display for ExplainedStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:indent$}{}", "", self.statement, indent = self.depth * 2)
    }
}

impl fmt::Display for Statement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member { userset, truth } => write!(f, "{userset} {truth}"),
            Self::Granted(truth) => write!(f, "granted {truth}"),
            Self::NotGranted { subject, permission } => write!(f, "no grant gives {subject} {permission} here"),
            Self::Nil => f.write_str("the schema gives it through no relationship"),
            Self::Itself(object) => write!(f, "self is {object}"),
            Self::Excluding => f.write_str("excluding"),
            Self::Arrow { from, to, qualifier } => write!(f, "{from} leads to {to}{qualifier}"),
            Self::ArrowTooWide { from, max } => {
                write!(f, "{from} leads to over {max} objects; those that give no access are omitted")
            }
            Self::Has { userset, subject, qualifier } => write!(f, "{userset} has {subject}{qualifier}"),
            Self::In { member, group } => write!(f, "{member} is in {group}"),
            Self::NoSubjects => f.write_str("it has no subjects"),
            Self::NotAmong(subject) => write!(f, "none of its subjects is or certainly contains {subject}"),
            Self::Grant { grant, flaw: None } => write!(f, "{grant}"),
            Self::Grant { grant, flaw: Some(flaw) } => write!(f, "{grant} {flaw}"),
            Self::Inherits { role, inherited } => write!(f, "{role} inherits {inherited}"),
            Self::Parent { parent, child } => write!(f, "{parent} is the parent of {child}"),
            Self::Holders(names) => write!(f, "the subject is {}", names.join(", ")),
            Self::Scopes(names) => write!(f, "the resource is in {}", names.join(", ")),
            Self::NoGrant => f.write_str("no grant connects the subject to the resource"),
            Self::Lock { id, target, end, reason, truth } => {
                match (id, end) {
                    (None, _) => write!(f, "a lock on {target}")?,
                    (Some(id), None) => write!(f, "lock {id} on {target} until it is removed")?,
                    (Some(id), Some(end)) => write!(f, "lock {id} on {target} until {end}")?,
                }
                if let Some(reason) = reason {
                    write!(f, " because {reason}")?;
                }
                f.write_str(match truth {
                    Truth::Holds => "",
                    Truth::Conditional(_) => ", which depends on a condition",
                    Truth::Fails | Truth::Pending => ", which has a pending change",
                })
            }
            Self::Deactivated { subject, is_certain: true } => write!(f, "{subject} is deactivated"),
            Self::Deactivated { subject, is_certain: false } => {
                write!(f, "{subject} has a pending change to its deactivation")
            }
            Self::Omitted(error) => {
                write!(f, "the steps are omitted, because on a path that the decision does not need, {error}")
            }
        }
    }
}

impl fmt::Display for Truth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Holds => f.write_str("holds"),
            Self::Fails => f.write_str("does not hold"),
            Self::Conditional(missing) => write!(f, "depends on {}", missing.join(", ")),
            Self::Pending => f.write_str("depends on a pending change"),
        }
    }
}

impl fmt::Display for ExplainedGrant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, subject, role, scope, end } = self;
        write!(f, "grant {id}: {subject} is {role} on {scope}")?;
        end.map_or(Ok(()), |end| write!(f, " until {end}"))
    }
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lacks(permission) => write!(f, "does not include {permission}"),
            Self::Banned(bans) => write!(f, "is overridden by the ban in {}", bans.join(", ")),
            Self::MayHaveEnded => f.write_str("may have ended"),
            Self::Uncertain(truth) => write!(f, "{truth}"),
        }
    }
}
