//! Checks that permissions can hold only for the subject types that they declare.

use std::collections::BTreeSet;

use portcullis_model::TypeName;

use super::SymbolTable;
use crate::excerpt::Diagnostics;
use crate::limit;
use crate::problem::ProblemKind;
use crate::schema::Permission;

pub(super) fn check(symbols: &SymbolTable<'_>, found: &mut Diagnostics) {
    let mut left = limit::TYPE_STEPS_MAX;
    for definition in symbols.definitions.values() {
        for permission in definition.permissions().iter().filter(|permission| !permission.types.is_empty()) {
            for unknown in permission.types.iter().filter(|name| !symbols.definitions.contains_key(name)) {
                found.add(permission.location, symbols.unknown_type(unknown));
            }
            let Some(id) = symbols.graph.id(definition.name(), permission.name.as_str()) else { continue };
            let reached = symbols.graph.reach(symbols.graph.nodes[id].edges.iter().copied());
            let walked = reached.walked.iter().chain([&id]).map(|id| &symbols.graph.nodes[*id]);
            let steps = walked.clone().map(|node| 1 + node.edges.len() + node.subjects.len()).sum();
            let Some(rest) = left.checked_sub(steps) else {
                found.add(permission.location, ProblemKind::TypesTooLarge { max: limit::TYPE_STEPS_MAX });
                return;
            };
            left = rest;
            undeclared(permission, walked.flat_map(|node| &node.subjects).collect(), found);
        }
    }
}

fn undeclared(permission: &Permission, mut types: BTreeSet<&TypeName>, found: &mut Diagnostics) {
    types.retain(|name| !permission.types.contains(name));
    if !types.is_empty() {
        let name = permission.name.to_string();
        let types = types.into_iter().map(ToString::to_string).collect();
        found.add(permission.location, ProblemKind::UndeclaredTypes { name, types });
    }
}
