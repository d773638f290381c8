//! One step of an undo: a relationship or a grant to restore or remove.

use std::fmt;

use portcullis_cli::values;
use portcullis_client::{Client, v1};
use portcullis_machine::command::Update;
use portcullis_machine::{Impact, Touch};
use portcullis_model::{Label, Object, Subject};
use portcullis_wire::timestamp;

use crate::command::grants;

/// A restored grant's id is the old one, this, and the undone revision. A repeated run recognizes its grants by it.
pub(super) const RESTORED: &str = ".undo-";

pub(super) enum Step {
    Update(Update),
    /// Copies a revoked grant, whose own state is final.
    Grant {
        old: Box<v1::Grant>,
        id: String,
    },
    Revoke(Box<v1::Grant>),
    /// A consequence of the change that is never reversed.
    Other(String),
}

impl Step {
    pub(super) fn action(&self) -> &'static str {
        if self.restores() { "restore" } else { "remove" }
    }

    pub(super) fn update(&self) -> Option<&Update> {
        if let Self::Update(update) = self { Some(update) } else { None }
    }

    pub(super) fn restores(&self) -> bool {
        !matches!(self, Self::Update(Update::Delete(_)) | Self::Revoke(_))
    }

    pub(super) fn restored_grant(&self) -> Option<&v1::Grant> {
        if let Self::Grant { old, .. } = self { Some(old.as_ref()) } else { None }
    }

    pub(super) fn is_selected(&self, touch: &Touch, labels: [Option<&Label>; 2]) -> bool {
        fn or_empty(value: Option<&impl ToString>) -> String {
            value.map_or_default(ToString::to_string)
        }
        match (touch, self) {
            (Touch::Relationships(_, filter), Self::Update(update)) => filter.matches(update.relationship()),
            // The caller may know a grant by the id that it had before an earlier undo.
            (Touch::Grant(_, id), Self::Grant { old, .. }) => old.id == id.as_str() || is_copy(&old.id, id.as_str()),
            (Touch::Grants(_, filter), Self::Grant { old, .. }) => {
                let [session, tag] = labels.map(or_empty);
                let subject = or_empty(filter.subject.as_ref());
                let (role, scope) = (or_empty(filter.role.as_ref()), or_empty(filter.scope.as_ref()));
                selects(&v1::GrantFilter { subject, role, scope, session, tag }, old)
            }
            (Touch::UsersetGrants(_, object), Self::Grant { old, .. }) => {
                old.subject.starts_with(&format!("{object}#"))
            }
            _ => false,
        }
    }

    /// Returns whether the object on either side passes a test.
    pub(super) fn names(&self, test: impl Fn(&Object) -> bool) -> bool {
        let in_subject = |subject: &Subject| match subject {
            Subject::Object(object) | Subject::Userset { object, .. } => test(object),
            Subject::Wildcard(_) => false,
        };
        match self {
            Self::Update(update) => test(&update.relationship().resource) || in_subject(&update.relationship().subject),
            Self::Grant { old: grant, .. } | Self::Revoke(grant) => [&grant.subject, &grant.scope]
                .iter()
                .any(|name| name.parse::<Subject>().is_ok_and(|it| in_subject(&it))),
            Self::Other(_) => false,
        }
    }

    /// Returns why the step cannot be taken, whatever the later records say.
    pub(super) fn obstacle(&self) -> Option<&'static str> {
        if self.restores() && self.names(|object| object.key.is_stand_in()) {
            return Some("it names an erased subject");
        }
        let is_over = match self {
            Self::Other(_) => return Some("only relationships and grants are restored"),
            Self::Grant { old, .. } if !old.entitlement.is_empty() => {
                return Some("it was requested: request it again");
            }
            Self::Grant { old, .. } => {
                old.end.and_then(|end| timestamp("end", &end).ok()).is_some_and(|end| end <= values::now())
            }
            Self::Update(update) => has_expired(update),
            Self::Revoke(_) => false,
        };
        is_over.then_some("it has expired")
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (grant, id) = match self {
            Self::Update(Update::TouchQualified(tuple)) => return write!(f, "{tuple}"),
            Self::Update(update) => return write!(f, "{}", update.relationship()),
            Self::Other(what) => return f.write_str(what.trim_end()),
            Self::Grant { old, id } => (old, id),
            Self::Revoke(grant) => (grant, &grant.id),
        };
        write!(f, "grant {id} of {} on {} to {}", grant.role, grant.scope, grant.subject)?;
        for (word, time) in [("from", &grant.start), ("until", &grant.end)] {
            if let Some(time) = time {
                write!(f, " {word} {}", grants::time(time))?;
            }
        }
        Ok(())
    }
}

/// Returns what each step may do to access.
pub(super) async fn impacts(client: &Client, steps: &[&Step]) -> anyhow::Result<Vec<Impact>> {
    let updates: Vec<Update> = steps.iter().filter_map(|step| step.update().cloned()).collect();
    let mut of_updates = portcullis_sync::order::classify(client, &updates).await?.into_iter();
    let impacts = steps.iter().map(|step| match step {
        Step::Update(_) => of_updates.next().unwrap_or(Impact::Both),
        Step::Revoke(_) => Impact::Takes,
        Step::Grant { .. } | Step::Other(_) => Impact::Gives,
    });
    Ok(impacts.collect())
}

pub(super) fn has_expired(update: &Update) -> bool {
    let Update::TouchQualified(tuple) = update else { return false };
    tuple.qualifier.expires.is_some_and(|end| end <= values::now())
}

/// Returns whether an undo derived the grant id `id` from `original`.
pub(super) fn is_copy(id: &str, original: &str) -> bool {
    id.strip_prefix(original).is_some_and(|rest| rest.starts_with(RESTORED))
}

pub(super) fn selects(filter: &v1::GrantFilter, grant: &v1::Grant) -> bool {
    let v1::GrantFilter { subject, role, scope, session, tag } = filter;
    let fields = [(subject, &grant.subject), (role, &grant.role), (scope, &grant.scope), (session, &grant.session)];
    fields.iter().all(|(wanted, actual)| wanted.is_empty() || wanted == actual)
        && (tag.is_empty() || grant.tags.contains(tag))
}
