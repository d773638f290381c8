//! Turns the steps of an explanation into a tree that leads from the resource to the subject.

use portcullis_model::PARENT;
use portcullis_service::{ExplainedGrant, ExplainedStep, Flaw, Statement, Truth};
use portcullis_wire::v1::{self, Decision};

/// A vertex of the graph, and the edge that leads to it.
#[derive(Debug, Default)]
pub(super) struct Vertex {
    pub(super) edge: String,
    pub(super) name: String,
    pub(super) notes: Vec<String>,
    pub(super) grant: Option<String>,
    pub(super) effect: Effect,
    pub(super) children: Vec<Vertex>,
}

/// What a vertex contributes to the decision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Effect {
    #[default]
    Allows,
    Fails,
    Depends,
    Blocks,
}

/// A step, with those that belong to it.
pub(super) struct NestedStep<'a> {
    pub(super) statement: &'a Statement,
    pub(super) below: Vec<NestedStep<'a>>,
}

pub(super) fn nest(mut steps: &[ExplainedStep]) -> Vec<NestedStep<'_>> {
    let mut nested = Vec::new();
    while let [first, rest @ ..] = steps {
        let below;
        (below, steps) = rest.split_at(rest.iter().take_while(|step| step.depth > first.depth).count());
        nested.push(NestedStep { statement: &first.statement, below: nest(below) });
    }
    nested
}

pub(super) fn tree(item: &v1::CheckItem, decision: Decision, steps: &[NestedStep<'_>]) -> Vertex {
    let by_schema = steps.iter().find_map(member);
    let mut root = Vertex { name: format!("{}#{}", item.resource, item.permission), ..by_schema.unwrap_or_default() };
    root.children.extend(tried_grants(steps).or_else(|| path(steps)));
    root.children.splice(0..0, statements(steps).filter_map(blocker));
    root.notes.extend(statements(steps).filter(|one| matches!(one, Statement::Omitted(_))).map(ToString::to_string));
    root.effect = match decision {
        Decision::Allow => Effect::Allows,
        Decision::Conditional => Effect::Depends,
        Decision::Deny | Decision::Unspecified => Effect::Blocks,
    };
    // The schema's own result is not the decision if a grant or a lock overrides it.
    let overridden = if root.effect == Effect::Blocks { Truth::Holds } else { Truth::Fails };
    root.notes.retain(|note| *note != overridden.to_string());
    root
}

fn statements<'a>(steps: &[NestedStep<'a>]) -> impl Iterator<Item = &'a Statement> {
    steps.iter().map(|step| step.statement)
}

fn vertex(edge: &str, name: &str) -> Vertex {
    Vertex { edge: edge.to_owned(), name: name.to_owned(), ..Vertex::default() }
}

/// Returns the search for a grant, if it found none that certainly applies.
fn tried_grants(steps: &[NestedStep<'_>]) -> Option<Vertex> {
    let note = |statement: &Statement| match statement {
        // With a schema, the steps do not list the subject's groups.
        Statement::Holders(names) => Some(format!("to {} or any group of the subject", names.join(", "))),
        Statement::Scopes(names) => Some(format!("on {}", names.join(", "))),
        Statement::NoGrant => Some("none is active".to_owned()),
        _ => None,
    };
    let notes: Vec<String> = statements(steps).filter_map(note).collect();
    let children: Vec<Vertex> = statements(steps).filter_map(grant).collect();
    let effect = if children.iter().any(|one| one.effect == Effect::Depends) { Effect::Depends } else { Effect::Fails };
    (!notes.is_empty()).then(|| Vertex { notes, effect, children, ..vertex("through", "grants") })
}

/// Returns the path through the grant that allows the check.
fn path(steps: &[NestedStep<'_>]) -> Option<Vertex> {
    let mut found = statements(steps).find_map(grant)?;
    found
        .notes
        .extend(statements(steps).filter(|one| matches!(one, Statement::Inherits { .. })).map(ToString::to_string));
    if let Some(holder) = found.children.first_mut() {
        holder.children = members(steps);
    }
    Some(statements(steps).fold(found, |below, statement| match statement {
        Statement::Parent { parent, .. } => Vertex { children: vec![below], ..vertex(PARENT, parent) },
        _ => below,
    }))
}

/// Returns a relation or permission with its result, and everything below it.
fn member(step: &NestedStep<'_>) -> Option<Vertex> {
    let (name, truth) = match step.statement {
        Statement::Member { userset, truth } => (&**userset, truth),
        Statement::Granted(truth) => ("grants", truth),
        _ => return None,
    };
    let effect = match truth {
        Truth::Holds => Effect::Allows,
        Truth::Fails => Effect::Fails,
        Truth::Conditional(_) | Truth::Pending => Effect::Depends,
    };
    let mut found = Vertex { effect, notes: vec![truth.to_string()], ..vertex("through", name) };
    expand(&mut found, &step.below);
    Some(found)
}

fn expand(parent: &mut Vertex, steps: &[NestedStep<'_>]) {
    for step in steps {
        if *step.statement == Statement::Excluding {
            let mut excluded = Vertex::default();
            expand(&mut excluded, &step.below);
            for mut one in excluded.children {
                invert(&mut one);
                parent.children.push(Vertex { edge: "except".to_owned(), ..one });
            }
        } else if let Some(mut child) = member(step).or_else(|| grant(step.statement)).or_else(|| relationship(step)) {
            // A relation that has the subject fails only if the relationship's condition does.
            if parent.effect == Effect::Fails && matches!(step.statement, Statement::Has { .. }) {
                child.effect = Effect::Fails;
            }
            parent.children.push(child);
        } else if let Statement::NotAmong(subject) = step.statement {
            parent.notes.push(format!("no path to {subject}"));
        } else {
            parent.notes.push(step.statement.to_string());
        }
    }
}

/// An excluded branch that holds works against the permission.
fn invert(vertex: &mut Vertex) {
    vertex.effect = match vertex.effect {
        Effect::Allows => Effect::Blocks,
        Effect::Blocks => Effect::Allows,
        other @ (Effect::Fails | Effect::Depends) => other,
    };
    vertex.children.iter_mut().for_each(invert);
}

/// Returns a stored relationship, which a relation has or an arrow follows.
fn relationship(step: &NestedStep<'_>) -> Option<Vertex> {
    let (arrow, name, qualifier) = match step.statement {
        Statement::Arrow { from, to, qualifier } => (from.rsplit('#').next(), to, qualifier),
        Statement::Has { subject, qualifier, .. } => (None, subject, qualifier),
        _ => return None,
    };
    let edge = arrow.unwrap_or("has");
    let only = if let [only] = &step.below[..] { member(only) } else { None };
    let mut found = if let Some(only) = only {
        Vertex { edge: edge.to_owned(), ..only }
    } else if arrow.is_some() {
        let mut found = vertex(edge, name);
        expand(&mut found, &step.below);
        let mut effects = found.children.iter().map(|child| child.effect);
        found.effect = effects.find(|effect| *effect != Effect::Fails).unwrap_or(Effect::Fails);
        found
    } else {
        Vertex { children: members(&step.below), ..vertex(edge, name) }
    };
    if !qualifier.is_empty() {
        found.notes.push(qualifier.trim_start_matches(", ").to_owned());
    }
    Some(found)
}

/// Returns the chain from a group down to the subject. The steps list it upwards.
fn members(steps: &[NestedStep<'_>]) -> Vec<Vertex> {
    statements(steps).fold(Vec::new(), |children, statement| match statement {
        Statement::In { member, .. } => vec![Vertex { children, ..vertex("contains", member) }],
        _ => children,
    })
}

fn grant(statement: &Statement) -> Option<Vertex> {
    let Statement::Grant { grant: ExplainedGrant { id, subject, role, scope, end }, flaw } = statement else {
        return None;
    };
    let effect = match flaw {
        None => Effect::Allows,
        Some(Flaw::Lacks(_) | Flaw::Banned(_)) => Effect::Fails,
        Some(Flaw::MayHaveEnded | Flaw::Uncertain(_)) => Effect::Depends,
    };
    let notes =
        [Some(format!("on {scope}")), end.map(|end| format!("until {end}")), flaw.as_ref().map(ToString::to_string)];
    Some(Vertex {
        notes: notes.into_iter().flatten().collect(),
        grant: Some(id.to_string()),
        effect,
        children: vec![Vertex { effect, ..vertex("held by", subject) }],
        ..vertex("grant", &format!("role {role}"))
    })
}

fn blocker(statement: &Statement) -> Option<Vertex> {
    let name = match statement {
        Statement::Lock { .. } => "a lock",
        Statement::Deactivated { .. } => "a deactivation",
        _ => return None,
    };
    Some(Vertex { notes: vec![statement.to_string()], effect: Effect::Blocks, ..vertex("overridden by", name) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outline(vertex: &Vertex) -> String {
        let children: Vec<String> =
            vertex.children.iter().map(|child| format!("{} {}", child.edge, outline(child))).collect();
        let mark = match vertex.effect {
            Effect::Allows => "",
            Effect::Fails => "-",
            Effect::Depends => "?",
            Effect::Blocks => "!",
        };
        format!("{}{mark}({})", vertex.name, children.join(", ")).replace("()", "")
    }

    #[test]
    fn steps_become_a_tree_from_the_resource_to_the_subject() {
        let item = v1::CheckItem { resource: "doc:a".to_owned(), permission: "view".to_owned(), ..Default::default() };
        let is_in = |member: &str, group: &str| Statement::In { member: member.into(), group: group.into() };
        let above = |parent: &str, child: &str| Statement::Parent { parent: parent.into(), child: child.into() };
        let result = |userset: &str, truth| Statement::Member { userset: userset.into(), truth };
        let has =
            |subject: &str| Statement::Has { userset: "".into(), subject: subject.into(), qualifier: String::new() };
        let granted = |flaw| {
            let (id, role) = ("g".parse().unwrap(), "editor".parse().unwrap());
            let grant = ExplainedGrant { id, subject: "group:x#member".into(), role, scope: "org:o".into(), end: None };
            Statement::Grant { grant, flaw }
        };
        // A reason that reads like other steps stays a reason.
        let reason = Some("grant g: a is b on c".to_owned());
        let lock = Statement::Lock { id: None, target: "user:u".into(), end: None, reason, truth: Truth::Holds };
        for (decision, steps, expected) in [
            (
                Decision::Allow,
                vec![
                    (0, is_in("user:u", "group:x#member")),
                    (0, granted(None)),
                    (0, above("org:o", "dir:d")),
                    (0, above("dir:d", "doc:a")),
                ],
                "doc:a#view(parent dir:d(parent org:o(grant role editor(held by group:x#member(contains user:u)))))",
            ),
            (
                Decision::Deny,
                vec![
                    (0, result("doc:a#view", Truth::Fails)),
                    (1, Statement::Arrow { from: "doc:a#parent".into(), to: "dir:d".into(), qualifier: String::new() }),
                    (2, result("dir:d#view", Truth::Holds)),
                    (3, has("user:u")),
                    (1, Statement::Excluding),
                    (2, result("doc:a#banned", Truth::Holds)),
                    (3, has("group:x#member")),
                    (4, is_in("user:u", "group:x#member")),
                ],
                "doc:a#view!(parent dir:d#view(has user:u), except doc:a#banned!(has group:x#member!(contains user:u!)))",
            ),
            (
                Decision::Deny,
                vec![(0, lock), (0, Statement::Holders(Vec::new())), (0, granted(Some(Flaw::MayHaveEnded)))],
                "doc:a#view!(overridden by a lock!, through grants?(grant role editor?(held by group:x#member?)))",
            ),
        ] {
            let steps: Vec<_> =
                steps.into_iter().map(|(depth, statement)| ExplainedStep { depth, statement }).collect();
            assert_eq!(outline(&tree(&item, decision, &nest(&steps))), expected);
        }
    }
}
