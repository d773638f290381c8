//! Checks the expressions of permissions.

use std::collections::BTreeSet;

use portcullis_caveat::Edition;
use portcullis_model::TypeName;

use super::{SymbolTable, cycles, unknown_member};
use crate::excerpt::Diagnostics;
use crate::expression::{Arrow, Expression};
use crate::graph::EdgeKind;
use crate::limit;
use crate::location::Location;
use crate::problem::ProblemKind;
use crate::schema::{Definition, Member, Relation};

pub(super) fn check(symbols: &SymbolTable<'_>, definition: &Definition, found: &mut Diagnostics) {
    for permission in definition.permissions() {
        for ((leaf, _), location) in permission.expression.leaves().into_iter().zip(&permission.leaves) {
            match leaf {
                Expression::Computed(name) => computed(symbols, definition, name.as_str(), *location, found),
                Expression::Arrow(arrow) => follow(symbols, definition, arrow, *location, found),
                // Operators are not leaves.
                Expression::Nil
                | Expression::SelfObject
                | Expression::Granted
                | Expression::Union(_)
                | Expression::Intersection(_)
                | Expression::Exclusion(..) => {}
            }
        }
    }
}

fn computed(
    symbols: &SymbolTable<'_>,
    definition: &Definition,
    name: &str,
    location: Location,
    found: &mut Diagnostics,
) {
    if definition.member(name).is_some() {
        return;
    }
    let kind = if name == "self" && !symbols.features.contains("self") {
        ProblemKind::NotInUse { what: "`self`", feature: "self" }
    } else if name == "granted" && symbols.edition >= Edition::V9 && !symbols.features.contains("grants") {
        ProblemKind::NotInUse { what: "`granted`", feature: "grants" }
    } else {
        unknown_member(definition, name)
    };
    found.add(location, kind);
}

/// Checks that each step of an arrow is a relation without wildcards on every type that has it. A missing first step is
/// an error, since it has only one type to be on; a missing later step is left to `lint`.
fn follow(
    symbols: &SymbolTable<'_>,
    definition: &Definition,
    arrow: &Arrow,
    location: Location,
    found: &mut Diagnostics,
) {
    let mut types: BTreeSet<&TypeName> = [definition.name()].into();
    for (index, step) in arrow.steps.iter().enumerate() {
        let name = step.relation.as_str();
        let mut next = BTreeSet::new();
        for object_type in types {
            let Some(other) = symbols.definitions.get(object_type) else { continue };
            match other.member(name) {
                None if index > 0 => {}
                None => drop(found.add(location, unknown_member(other, name))),
                Some(Member::Permission(_)) => {
                    let object_type = object_type.to_string();
                    let name = name.to_owned();
                    found.add(location, ProblemKind::ArrowOverPermission { object_type, name });
                }
                Some(Member::Relation(relation)) => {
                    no_wildcard(symbols, other, relation, location, found);
                    next.extend(relation.subjects.iter().map(|subject| &subject.object_type));
                }
            }
        }
        // The last step leads to the types of the target, which is not checked here.
        types = if index + 1 < arrow.steps.len() { next } else { BTreeSet::new() };
    }
}

fn no_wildcard(
    symbols: &SymbolTable<'_>,
    definition: &Definition,
    relation: &Relation,
    location: Location,
    found: &mut Diagnostics,
) {
    if let Some((wildcard, via)) = symbols.wildcard(definition.name(), relation.name.as_str()) {
        let relation = relation.name.to_string();
        found.add(location, ProblemKind::ArrowOverWildcard { relation, wildcard, via });
    }
}

/// Checks that no permission is computed from itself on the same object.
pub(super) fn check_cycles(symbols: &SymbolTable<'_>, found: &mut Diagnostics) {
    let nodes = &symbols.graph.nodes;
    let computed = |id: usize| nodes[id].edges.iter().filter(|edge| edge.way == EdgeKind::Computed).map(|edge| edge.to);
    for cycle_nodes in cycles::walk(nodes.len(), computed, limit::PROBLEMS_MAX).circles {
        let first = &nodes[cycle_nodes[0]];
        let member = symbols.definitions.get(&first.object_type).and_then(|found| found.member(first.name.as_str()));
        let location = member.map_or_else(Location::default, Member::location);
        let cycle = cycles::named(&cycle_nodes, |id| nodes[id].name.to_string());
        found.add(location, ProblemKind::CyclicPermission { cycle });
    }
}
