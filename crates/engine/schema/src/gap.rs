//! Gaps: relations that arrows follow, but grants and locks do not.
//!
//! Not every arrow leads to a container, so these relations are not gaps:
//!
//! * those of a type that declares its containers
//! * those that only the right side of a `-` follows
//! * links to people, such as a report's submitter
//! * links from a declared container back to its children

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use portcullis_model::{PermissionPattern, RelationName, TypeName};

use crate::containers::CONTAINERS;
use crate::expression::Expression;
use crate::schema::{Definition, Permission, Schema, SubjectKind};

/// The search below a type crosses at most this many gaps in a row.
const GAPS_MAX: usize = 16;

/// The links between the types of a schema.
#[derive(Debug)]
pub struct Hierarchy<'a> {
    schema: &'a Schema,
    links: Vec<Link<'a>>,
}

/// A relation from one type to another that contains it, or that it inherits from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Link<'a> {
    pub child: &'a TypeName,
    /// The name that the relationships are stored under.
    pub relation: &'a str,
    pub container: &'a TypeName,
    pub is_gap: bool,
}

impl<'a> Hierarchy<'a> {
    pub fn new(schema: &'a Schema) -> Self {
        let arrows = followed_by_arrows(schema);
        let mut links = BTreeSet::new();
        let mut real_links = BTreeSet::new();
        for (child, _, declared) in schema.stored_relations() {
            let relation = schema.stored_name(declared.name.as_str());
            let is_gap = !schema.is_container(child, relation);
            for container in declared.subjects.iter().map(|subject| &subject.object_type) {
                if !is_gap {
                    real_links.insert((child, container));
                } else if schema.declares_containers(child) || !arrows.contains(&(child, &declared.name, container)) {
                    continue;
                }
                links.insert(Link { child, relation, container, is_gap });
            }
        }
        links.retain(|link| {
            let leads_down = real_links.contains(&(link.container, link.child))
                && !real_links.contains(&(link.child, link.container));
            !(link.is_gap && (leads_down || schema.definition(link.container).is_some_and(Definition::is_person)))
        });
        let mut links: Vec<Link<'a>> = links.into_iter().collect();
        links.sort_by_key(|link| link.container);
        Self { schema, links }
    }

    pub fn links(&self) -> &[Link<'a>] {
        &self.links
    }

    /// Returns the links that lead to a type.
    pub fn links_to(&self, container: &TypeName) -> &[Link<'a>] {
        let start = self.links.partition_point(|link| link.container < container);
        &self.links[start..self.links.partition_point(|link| link.container <= container)]
    }

    /// Returns a type and those below it, each with the gaps on the way that has the fewest.
    pub fn below(&self, top: &TypeName) -> BTreeMap<&'a TypeName, Vec<Link<'a>>> {
        let mut reached = BTreeMap::new();
        let mut waiting: VecDeque<_> =
            self.schema.definition(top).map(|top| (top.name(), Vec::new())).into_iter().collect();
        while let Some((object_type, gaps)) = waiting.pop_front() {
            if reached.contains_key(object_type) {
                continue;
            }
            for link in self.links_to(object_type) {
                if !link.is_gap {
                    waiting.push_front((link.child, gaps.clone()));
                } else if gaps.len() < GAPS_MAX {
                    waiting.push_back((link.child, [gaps.as_slice(), &[*link]].concat()));
                }
            }
            reached.insert(object_type, gaps);
        }
        reached
    }

    /// Returns one entry of a role for each type that its grants on a `scope` miss, with the gaps that are in the way.
    pub fn missed<'p>(
        &self,
        role: &'p BTreeSet<PermissionPattern>,
        scope: &TypeName,
    ) -> Vec<(&'p PermissionPattern, Vec<Link<'a>>)> {
        let below = self.below(scope);
        // An arrow passes on the grants of a permission that names `granted`, even across a gap.
        let passes_on = |object_type: &TypeName, permission: &Permission| {
            let mut listed = role.iter().filter(|pattern| pattern.object_type() == object_type);
            permission.expression.names_granted()
                && below.get(object_type).is_some_and(Vec::is_empty)
                && listed.any(|pattern| self.schema.listed_by(pattern).iter().any(|one| one.name == permission.name))
        };
        let mut missed = BTreeMap::new();
        for pattern in role {
            let Some((object_type, gaps)) = below.get_key_value(pattern.object_type()) else { continue };
            if gaps.is_empty() || missed.contains_key(object_type) {
                continue;
            }
            let listed = self.schema.listed_by(pattern);
            let is_inherited = listed.iter().all(|permission| {
                let sources = self.schema.sources(object_type, permission);
                sources.iter().any(|source| passes_on(source.object_type, source.permission))
            });
            if listed.is_empty() || !is_inherited {
                missed.insert(*object_type, (pattern, gaps.clone()));
            }
        }
        missed.into_values().collect()
    }

    /// Says how to close a gap.
    pub fn remedy(&self, gap: &Link<'_>) -> String {
        let Link { child, relation, container, .. } = gap;
        if !self.is_declarable(gap) {
            return format!(
                "`{child}#{relation}` allows usersets, so list in `{CONTAINERS}` a new relation that allows only `{container}`"
            );
        }
        let line = if self.schema.is_model() {
            format!("add `define {CONTAINERS}: {relation}` to the model's type `{child}`")
        } else {
            format!("add `permission {CONTAINERS} = {relation}` to `{child}`")
        };
        // With both directions declared, a grant on one child would reach its siblings.
        let back =
            self.links_to(child).iter().find(|link| link.is_gap && link.child == *container && child != container);
        let line = match back {
            Some(back) => format!(
                "{line} (`{container}#{}` links back: declare only the one that points to the container)",
                back.relation
            ),
            None => line,
        };
        // The declaration ends the warnings about the type, so this is the last chance to name its other gaps.
        let others = self.links.iter().filter(|link| link.is_gap && link.child == *child && link.relation != *relation);
        let others: BTreeSet<&str> = others.filter(|link| self.is_declarable(link)).map(|link| link.relation).collect();
        if others.is_empty() {
            return line;
        }
        format!("{line} (and list any other container: `{}`)", Vec::from_iter(others).join("`, `"))
    }

    fn is_declarable(&self, link: &Link<'_>) -> bool {
        let relation = self.schema.definition(link.child).and_then(|child| child.relation(link.relation));
        relation.is_some_and(|relation| relation.subjects.iter().all(|subject| subject.kind == SubjectKind::Direct))
    }
}

/// Returns the steps, from one type through a relation to another, of the arrows that give access.
fn followed_by_arrows(schema: &Schema) -> BTreeSet<(&TypeName, &RelationName, &TypeName)> {
    let mut followed = BTreeSet::new();
    for definition in schema.definitions() {
        for leaf in definition.permissions().iter().flat_map(|permission| permission.expression.leaves()) {
            let (Expression::Arrow(arrow), false) = leaf else { continue };
            let mut types = BTreeSet::from([definition.name()]);
            for (index, step) in arrow.steps.iter().enumerate() {
                let next = arrow.steps.get(index + 1).map_or(&arrow.target, |next| &next.relation);
                for from in std::mem::take(&mut types) {
                    for to in schema.related(from, &step.relation).filter(|to| to.member(next.as_str()).is_some()) {
                        followed.insert((from, &step.relation, to.name()));
                        types.insert(to.name());
                    }
                }
            }
        }
    }
    followed
}

impl Definition {
    /// People are related only to other people. So is a container whose access comes from grants alone, but that names `granted`.
    pub fn is_person(&self) -> bool {
        let mut subjects = self.relations().iter().flat_map(|relation| &relation.subjects);
        subjects.all(|subject| subject.object_type == *self.name())
            && !self.permissions().iter().any(|permission| permission.expression.names_granted())
    }
}

#[cfg(test)]
mod tests {
    use super::Hierarchy;
    use crate::compile;

    /// Returns the remedies for a role on a scope, in a schema whose `doc` has these members.
    fn remedies(members: &str, role: &str, scope: &str) -> String {
        let schema = compile(&format!(
            "use grants definition user {{ relation boss: user }}
             definition org {{ relation admin: user relation child: folder
                 permission own = admin + granted permission list = child->view }}
             definition folder {{ relation org: org permission view = org->admin permission own = org->own }}
             definition doc {{ relation folder: folder relation author: user {members} }}"
        ))
        .unwrap();
        let hierarchy = Hierarchy::new(&schema);
        let role = role.split(' ').map(|pattern| pattern.parse().unwrap()).collect();
        let gaps = hierarchy.missed(&role, &scope.parse().unwrap()).into_iter().flat_map(|(_, gaps)| gaps);
        gaps.map(|gap| hierarchy.remedy(&gap)).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn every_gap_on_the_way_has_a_remedy() {
        for (members, says) in [
            (
                "permission view = folder->view",
                "= org` to `folder` (`org#child` links back: declare only the one that points to the container); \
                 add `permission portcullis_parent = folder` to `doc`",
            ),
            ("permission view = folder->org->admin", "= folder` to `doc`"),
            ("relation org: org permission view = folder->view + org->admin", "any other container: `folder`"),
            ("relation team: org#admin permission view = team->admin", "`doc#team` allows usersets"),
        ] {
            let found = remedies(members, "doc#*", "org");
            assert!(found.contains(says), "{members}: {found}");
        }
    }

    #[test]
    fn other_arrows_are_not_gaps() {
        for (members, role, scope) in [
            ("permission view = author->boss", "doc#view", "user"),
            ("permission view = author - folder->view", "doc#view", "folder"),
            ("permission view = folder->view permission portcullis_parent = nil", "doc#view", "folder"),
            ("permission view = folder->view relation parent: folder", "doc#view", "folder"),
            ("permission view = folder->own", "doc#view org#own", "org"),
        ] {
            assert_eq!(remedies(members, role, scope), "", "{members}");
        }
    }

    #[test]
    fn only_a_declared_container_hides_the_link_back() {
        for (declaration, expected) in [("", 2), ("permission portcullis_parent = org", 0)] {
            let schema = compile(&format!(
            "definition org {{ relation project: project permission list = project->org permission view = project->org }}
                 definition project {{ relation org: org permission view = org->view {declaration} }}"
)).unwrap();
            assert_eq!(Hierarchy::new(&schema).links().iter().filter(|link| link.is_gap).count(), expected);
        }
    }

    #[test]
    fn the_search_stops_in_a_long_chain() {
        let link = |n: usize| {
            format!("definition type{n} {{ relation above: type{} permission view = above->view }}", (n + 1) % 50)
        };
        let schema = compile(&(0..50).map(link).collect::<Vec<_>>().join(" ")).unwrap();
        assert_eq!(Hierarchy::new(&schema).below(&"type0".parse().unwrap()).len(), super::GAPS_MAX + 1);
    }
}
