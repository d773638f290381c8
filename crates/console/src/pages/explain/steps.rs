//! Turns the steps of an explanation into a tree that leads from the resource to the subject.
//!
//! The API gives the steps as sentences, in which names never contain spaces. A sentence of an unknown form becomes a note.

use portcullis_model::PARENT;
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

/// A step, with those that are indented below it.
struct Step<'a> {
    text: &'a str,
    below: Vec<Step<'a>>,
}

pub(super) fn tree(item: &v1::CheckItem, decision: Decision, steps: &[String]) -> Vertex {
    let steps = nest(&mut steps.iter().map(String::as_str).peekable(), 0);
    let name = format!("{}#{}", item.resource, item.permission);
    let by_schema = steps.iter().filter_map(member).find(|found| found.name == name);
    let mut root = Vertex { name, ..by_schema.unwrap_or_default() };
    let texts = || steps.iter().map(|step| step.text);
    let has_failed = texts().any(|text| text.starts_with("the subject is "));
    if has_failed {
        let children: Vec<Vertex> = texts().filter_map(grant).collect();
        let notes = texts().filter(|text| text.starts_with("the ") || text.starts_with("no grant ")).map(str::to_owned);
        let effect =
            if children.iter().any(|one| one.effect == Effect::Depends) { Effect::Depends } else { Effect::Fails };
        root.children.push(Vertex { notes: notes.collect(), effect, children, ..vertex("through", "grants") });
    } else if let Some(mut found) = texts().find_map(grant) {
        found.notes.extend(texts().filter(|text| pair(text, " inherits ").is_some()).map(str::to_owned));
        if let Some(holder) = found.children.first_mut() {
            holder.children = members(&steps);
        }
        let parents = texts().filter_map(|text| pair(text, " is the parent of "));
        root.children
            .push(parents.fold(found, |below, (parent, _)| Vertex { children: vec![below], ..vertex(PARENT, parent) }));
    }
    root.children.splice(0..0, texts().filter_map(blocker));
    root.effect = match decision {
        Decision::Allow => Effect::Allows,
        Decision::Conditional => Effect::Depends,
        Decision::Deny | Decision::Unspecified => Effect::Blocks,
    };
    if root.effect == Effect::Blocks {
        root.notes.retain(|note| note != "holds");
    }
    root
}

fn nest<'a>(lines: &mut std::iter::Peekable<impl Iterator<Item = &'a str>>, indent: usize) -> Vec<Step<'a>> {
    let indent_of = |line: &str| line.len() - line.trim_start().len();
    let mut steps = Vec::new();
    while let Some(line) = lines.next_if(|line| indent_of(line) >= indent) {
        steps.push(Step { text: line.trim_start(), below: nest(lines, indent_of(line) + 1) });
    }
    steps
}

fn vertex(edge: &str, name: &str) -> Vertex {
    Vertex { edge: edge.to_owned(), name: name.to_owned(), ..Vertex::default() }
}

/// Splits a sentence that consists of a name, `verb` and a rest.
fn pair<'a>(text: &'a str, verb: &str) -> Option<(&'a str, &'a str)> {
    let end = text.find(' ')?;
    Some((&text[..end], text[end..].strip_prefix(verb)?))
}

/// Parses a relation or permission with its result, and everything below it.
fn member(step: &Step<'_>) -> Option<Vertex> {
    let (name, result) = step.text.split_once(' ')?;
    let effect = match result {
        "holds" => Effect::Allows,
        "does not hold" => Effect::Fails,
        _ if result.starts_with("depends on ") => Effect::Depends,
        _ => return None,
    };
    let name = if name == "granted" { "grants" } else { name };
    let mut found = Vertex { effect, notes: vec![result.to_owned()], ..vertex("through", name) };
    expand(&mut found, &step.below);
    Some(found)
}

fn expand(parent: &mut Vertex, steps: &[Step<'_>]) {
    for step in steps {
        if step.text == "excluding" {
            let mut excluded = Vertex::default();
            expand(&mut excluded, &step.below);
            for mut one in excluded.children {
                invert(&mut one);
                parent.children.push(Vertex { edge: "except".to_owned(), ..one });
            }
        } else if let Some(child) = member(step).or_else(|| grant(step.text)).or_else(|| relationship(step)) {
            parent.children.push(child);
        } else if let Some(subject) = step.text.strip_prefix("none of its subjects is or certainly contains ") {
            parent.notes.push(format!("no path to {subject}"));
        } else {
            parent.notes.push(step.text.to_owned());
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

/// Parses a stored relationship, which a relation has or an arrow follows.
fn relationship(step: &Step<'_>) -> Option<Vertex> {
    let arrow = pair(step.text, " leads to ");
    let (from, target) = arrow.or_else(|| pair(step.text, " has ")).filter(|(from, _)| from.contains('#'))?;
    let (name, qualifier) = target.split_at(target.find(['[', ',']).unwrap_or(target.len()));
    let edge = if arrow.is_some() { from.rsplit('#').next().unwrap_or(from) } else { "has" };
    let only = if let [only] = &step.below[..] { member(only) } else { None };
    let mut found = if let Some(only) = only {
        Vertex { edge: edge.to_owned(), ..only }
    } else if arrow.is_some() {
        let mut found = vertex(edge, name);
        expand(&mut found, &step.below);
        found.effect = found
            .children
            .iter()
            .map(|child| child.effect)
            .find(|effect| *effect != Effect::Fails)
            .unwrap_or(Effect::Fails);
        found
    } else {
        Vertex { children: members(&step.below), ..vertex(edge, name) }
    };
    found.notes.extend((!qualifier.is_empty()).then(|| qualifier.trim_start_matches(", ").to_owned()));
    Some(found)
}

/// Returns the chain from a group down to the subject. The steps list it upwards.
fn members(steps: &[Step<'_>]) -> Vec<Vertex> {
    let links = steps.iter().filter_map(|step| pair(step.text, " is in "));
    links.fold(Vec::new(), |children, (name, _)| vec![Vertex { children, ..vertex("contains", name) }])
}

/// Parses `grant ID: SUBJECT is ROLE on SCOPE`, and what may follow it.
fn grant(text: &str) -> Option<Vertex> {
    let (id, rest) = text.strip_prefix("grant ")?.split_once(": ")?;
    let (subject, rest) = pair(rest, " is ")?;
    let (role, rest) = pair(rest, " on ")?;
    let effect = match rest {
        _ if rest.contains(" does not include ") => Effect::Fails,
        _ if rest.ends_with(" may have ended") || rest.contains(" depends on ") => Effect::Depends,
        _ => Effect::Allows,
    };
    Some(Vertex {
        notes: vec![format!("on {rest}")],
        grant: Some(id.to_owned()),
        effect,
        children: vec![Vertex { effect, ..vertex("held by", subject) }],
        ..vertex("grant", &format!("role {role}"))
    })
}

/// Parses a lock or a deactivation.
fn blocker(text: &str) -> Option<Vertex> {
    let name = match text {
        _ if text.starts_with("lock ") || text.starts_with("a lock on ") => "a lock",
        _ if text.ends_with(" is deactivated") || text.ends_with(" to its deactivation") => "a deactivation",
        _ => return None,
    };
    Some(Vertex { notes: vec![text.to_owned()], effect: Effect::Blocks, ..vertex("overridden by", name) })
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
        for (decision, steps, expected) in [
            (
                Decision::Allow,
                "user:u is in group:x#member\ngroup:x#member is in group:y#member\ngrant g: group:y#member is editor on org:o\n\
                 editor inherits viewer\norg:o is the parent of dir:d\ndir:d is the parent of doc:a",
                "doc:a#view(parent dir:d(parent org:o(grant role editor(held by group:y#member(contains group:x#member(contains user:u))))))",
            ),
            (
                Decision::Deny,
                "doc:a#view does not hold\n  doc:a#parent leads to dir:d\n    dir:d#view holds\n      dir:d#view has user:u[c:{\"k\":\"a b\"}]\n  \
                 excluding\n    doc:a#banned holds\n      doc:a#banned has group:x#member\n        user:u is in group:x#member",
                "doc:a#view!(parent dir:d#view(has user:u), except doc:a#banned!(has group:x#member!(contains user:u!)))",
            ),
            (
                Decision::Conditional,
                "the subject is user:u\ngrant g: group:x#member is guest on doc:a depends on ip",
                "doc:a#view?(through grants?(grant role guest?(held by group:x#member?)))",
            ),
            (
                Decision::Deny,
                "lock l on user:u until it is removed because grant g: a is b on c\nthe subject is user:u, user:*\n\
                 the resource is in doc:a\ngrant g: user:u is guest on doc:a does not include doc#view",
                "doc:a#view!(overridden by a lock!, through grants-(grant role guest-(held by user:u-)))",
            ),
        ] {
            let steps: Vec<String> = steps.lines().map(str::to_owned).collect();
            assert_eq!(outline(&tree(&item, decision, &steps)), expected);
        }
    }
}
