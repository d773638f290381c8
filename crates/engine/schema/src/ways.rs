//! The ways to a permission, and the bans on them that the holders of grants meet.
//!
//! A *way* leads from a relation, through permissions and arrows, to a permission, and never through the right side of a `-`. It
//! *starts* at the object of that relation. Each `-` that it passes is a *ban* on it.

use std::collections::BTreeSet;

use portcullis_model::{Permission, TypeName};

use crate::expression::{Arrow, Expression};
use crate::graph::{Edge, EdgeKind, Graph};
use crate::schema::{Item, Schema};

/// What is known about the ways to the nodes of a [`Graph`].
#[derive(Debug, Default)]
pub(crate) struct Ways {
    /// The permissions to which some way has a ban.
    banned: BTreeSet<usize>,
    /// The members to which some way starts at the same object.
    local: BTreeSet<usize>,
    /// Those of `banned` that do not place grants with `granted`.
    banning_holders: Vec<Permission>,
    /// The relations that arrows follow on the ways to those.
    links: BTreeSet<usize>,
}

impl Schema {
    /// Returns whether some way to a member has a ban.
    pub fn has_bans(&self, of: &TypeName, name: &str) -> bool {
        self.graph().id(of, name).is_some_and(|id| self.ways().banned.contains(&id))
    }

    /// Returns whether some way to the target of an arrow has a ban.
    pub fn leads_to_bans(&self, from: &TypeName, arrow: &Arrow) -> bool {
        self.reached_by(from, arrow).into_iter().any(|of| self.has_bans(of, arrow.target.as_str()))
    }

    /// Returns whether some way through an expression starts at its own object, and so needs no arrow.
    pub fn is_local(&self, of: &TypeName, expression: &Expression) -> bool {
        giving(expression).any(|leaf| {
            if let Expression::Computed(name) = leaf {
                self.graph().id(of, name.as_str()).is_some_and(|id| self.ways().local.contains(&id))
            } else {
                is_start(leaf)
            }
        })
    }

    /// Returns the permissions whose bans apply to the holders of grants although they do not name `granted`.
    pub fn banning_holders(&self) -> &[Permission] {
        &self.ways().banning_holders
    }

    /// Returns whether the relationships that are stored under a name can decide which bans the holder of a grant meets.
    pub fn links_holders_to_bans(&self, of: &TypeName, stored_relation: &str) -> bool {
        let links = &self.ways().links;
        !links.is_empty() && self.node_storing(of, stored_relation).is_some_and(|id| links.contains(&id))
    }
}

impl Ways {
    pub(crate) fn of(items: &[Item], graph: &Graph) -> Self {
        let mut permissions = Vec::new();
        for definition in items.iter().filter_map(Item::as_definition) {
            for permission in definition.permissions() {
                let id = graph.id(definition.name(), permission.name.as_str());
                permissions.extend(id.map(|id| (id, definition.name(), permission)));
            }
        }
        let having = |is_so: fn(&Expression) -> bool| {
            permissions.iter().filter(move |(.., permission)| is_so(&permission.expression)).map(|(id, ..)| *id)
        };
        let reversed = graph.reversed();
        let subtracting = having(|expression| expression.leaves().iter().any(|(_, is_subtracted)| *is_subtracted));
        let banned = closure(subtracting, |id| reversed[id].iter().filter(|edge| is_on_way(edge)));
        let relations = (0..graph.nodes.len()).filter(|id| !graph.nodes[*id].is_permission);
        let starts = relations.chain(having(|expression| giving(expression).any(is_start)));
        let local = closure(starts, |id| reversed[id].iter().filter(|it| it.way == EdgeKind::Computed && !it.takes));

        permissions.retain(|(id, _, permission)| banned.contains(id) && !permission.expression.names_granted());
        let tops = permissions.iter().map(|(id, ..)| *id);
        let on_ways = closure(tops, |id| graph.nodes[id].edges.iter().filter(|edge| is_on_way(edge)));
        let edges = on_ways.into_iter().flat_map(|id| &graph.nodes[id].edges);
        let links = edges.filter(|edge| edge.way == EdgeKind::Followed).map(|edge| edge.to).collect();
        let named =
            permissions.iter().map(|(_, of, it)| Permission { object_type: (*of).clone(), name: it.name.clone() });
        Self { banned, local, banning_holders: named.collect(), links }
    }
}

fn is_on_way(edge: &Edge) -> bool {
    matches!(edge.way, EdgeKind::Computed | EdgeKind::Target) && !edge.takes
}

fn is_start(leaf: &Expression) -> bool {
    matches!(leaf, Expression::SelfObject | Expression::Granted)
}

/// Returns the leaves that are not on the right of a `-`.
fn giving(expression: &Expression) -> impl Iterator<Item = &Expression> {
    expression.leaves().into_iter().filter(|(_, is_subtracted)| !is_subtracted).map(|(leaf, _)| leaf)
}

/// Returns the nodes that are reached from `starts`, which are among them.
pub(crate) fn closure<'a, I: Iterator<Item = &'a Edge>>(
    starts: impl Iterator<Item = usize>,
    next: impl Fn(usize) -> I,
) -> BTreeSet<usize> {
    let mut waiting: Vec<usize> = starts.collect();
    let mut reached = BTreeSet::new();
    while let Some(id) = waiting.pop() {
        if reached.insert(id) {
            waiting.extend(next(id).map(|edge| edge.to));
        }
    }
    reached
}

#[cfg(test)]
mod tests {
    use crate::compile;

    #[test]
    fn only_links_on_the_way_to_a_ban_count() {
        let schema = compile(
            "use grants definition user {}
             definition folder { relation viewer: user relation banned: user permission view = viewer - banned }
             definition doc { relation folder: folder relation home: folder relation source: folder
                 permission view = folder->view permission list = home->viewer permission copy = granted + source->view }",
        )
        .unwrap();
        let names: Vec<String> = schema.banning_holders().iter().map(ToString::to_string).collect();
        assert_eq!(names, ["folder#view", "doc#view"]);
        let links =
            ["folder", "home", "source"].map(|name| schema.links_holders_to_bans(&"doc".parse().unwrap(), name));
        assert_eq!(links, [true, false, false]);
    }
}
