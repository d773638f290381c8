//! The authors of a change: the parties whose locks would have refused it.

use portcullis_model::{Object, Subject, Value};
use serde::{Deserialize, Serialize};

use crate::command::Context;
use crate::erasure::{Field, Personal, Visitor};
use crate::{Change, Effect, Party, old_rules};

/// The field of a write's metadata that names an agent's user. No caller may set it, so that an auditor can rely on it.
pub const AGENT_USER: &str = "portcullis_agent_user";

/// The groups in the token of a change's author.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthorGroups {
    pub author: Subject,
    pub groups: Vec<Object>,
}

impl Personal for AuthorGroups {
    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        let before = self.author.clone();
        self.author.visit(visitor);
        // A list of groups can identify a person whose name is erased.
        if self.author != before {
            self.groups.clear();
        }
        // The change is not about these groups, so erasing one must not cost it its reason.
        for group in &mut self.groups {
            let mut name = Subject::Object(group.clone());
            visitor(Field::Incidental(&mut name));
            if let Subject::Object(renamed) = name {
                *group = renamed;
            }
        }
    }
}

/// Returns the caller, the subject that it acted for, and the user of an agent, each with the groups in its token.
pub fn authors(change: &Change) -> Vec<Party> {
    let user = match change.metadata.as_ref().and_then(|metadata| metadata.fields().get(AGENT_USER)) {
        Some(Value::Text(user)) => user.parse::<Subject>().ok(),
        _ => None,
    };
    let recorded = change.effects.iter().rev().find_map(|effect| {
        if let Effect::TokenGroups { authors, .. } = effect { Some(authors.as_slice()) } else { None }
    });
    let mut authors: Vec<Party> = Vec::new();
    for author in [Some(&change.actor.caller), change.actor.on_behalf_of.as_ref(), user.as_ref()].into_iter().flatten()
    {
        if let Subject::Object(subject) = author
            && authors.iter().all(|known| known.subject != *subject)
        {
            let own = recorded.into_iter().flatten().filter(|it| it.author == *author);
            authors.push(Party { subject: subject.clone(), groups: own.flat_map(|it| it.groups.clone()).collect() });
        }
    }
    authors
}

/// Returns the effect that keeps the authors' token groups, if they have any and the change could give them access.
pub(crate) fn record_groups<S>(context: &Context<'_, S>, effects: &[Effect]) -> Option<Effect> {
    let user = context.agent_user.map(|user| (Subject::Object(user.subject.clone()), user.groups.as_slice()));
    let authors: Vec<_> = std::iter::once((context.actor.caller.clone(), context.groups))
        .chain(user)
        .filter(|(_, groups)| !groups.is_empty())
        .map(|(author, groups)| AuthorGroups { author, groups: groups.to_vec() })
        .collect();
    let may_give = |effect: &Effect| {
        matches!(effect, Effect::PutGrant { grant, .. } if grant.created == grant.modified)
            || matches!(
                effect,
                Effect::PutRole { .. }
                    | Effect::PutRelationship { .. }
                    | Effect::PutTuple { .. }
                    | Effect::DeleteRelationship { .. }
            )
    };
    let is_needed =
        context.version >= old_rules::RECORDED_GROUPS && !authors.is_empty() && effects.iter().any(may_give);
    is_needed.then(|| Effect::TokenGroups { tenant: context.tenant.clone(), authors })
}
