//! Checks the allowed subjects of relations.

use std::collections::BTreeSet;

use super::{SymbolTable, similar, unknown_member};
use crate::excerpt::Diagnostics;
use crate::graph::{EdgeKind, Graph};
use crate::problem::ProblemKind;
use crate::schema::{AllowedSubject, Definition, SubjectKind};

pub(super) fn check(symbols: &SymbolTable<'_>, definition: &Definition, found: &mut Diagnostics) {
    for relation in definition.relations() {
        let mut seen = BTreeSet::new();
        for subject in &relation.subjects {
            let key = (&subject.object_type, &subject.kind, &subject.caveat, subject.expiration);
            if !seen.insert(key) {
                let relation = relation.name.to_string();
                let subject_text = subject.to_string();
                found.add(subject.location, ProblemKind::DuplicateSubject { relation, subject: subject_text });
            }
            subject_type(symbols, definition, subject, found);
            condition(symbols, subject, found);
        }
    }
}

fn subject_type(symbols: &SymbolTable<'_>, definition: &Definition, subject: &AllowedSubject, found: &mut Diagnostics) {
    let Some(other) = symbols.definitions.get(&subject.object_type) else {
        found.add(subject.location, symbols.unknown_type(&subject.object_type));
        return;
    };
    let SubjectKind::Userset(name) = &subject.kind else { return };
    if other.member(name.as_str()).is_none() {
        found.add(subject.location, unknown_member(other, name.as_str()));
        return;
    }
    // As in SpiceDB, a definition may refer to its own usersets that have wildcards: `relation member: user:* |
    // group#member`. OpenFGA allows any.
    if other.name() == definition.name() || symbols.is_model() {
        return;
    }
    if let Some((wildcard, via)) = symbols.wildcard(other.name(), name.as_str()) {
        let userset = format!("{}#{name}", other.name());
        found.add(subject.location, ProblemKind::UsersetOfWildcard { userset, wildcard, via });
    }
}

fn condition(symbols: &SymbolTable<'_>, subject: &AllowedSubject, found: &mut Diagnostics) {
    let Some(caveat) = &subject.caveat else { return };
    if symbols.caveats.contains_key(caveat) {
        return;
    }
    let kind = if caveat.as_str() == "expiration" {
        // Without the `use`, this parses as a caveat name, but the author means the feature.
        ProblemKind::NotInUse { what: "`with expiration`", feature: "expiration" }
    } else {
        let similar = similar::to(caveat.as_str(), symbols.caveats.keys().map(|name| name.as_str()));
        ProblemKind::UnknownCaveat { name: caveat.to_string(), similar }
    };
    found.add(subject.location, kind);
}

/// Returns, for each relation, the source of its wildcard: itself, or a relation that it reaches through usersets.
pub(super) fn wildcards(graph: &Graph) -> Vec<Option<usize>> {
    let reversed = graph.reversed();
    let mut sources: Vec<Option<usize>> = vec![None; graph.nodes.len()];
    let mut waiting = Vec::new();
    for (id, node) in graph.nodes.iter().enumerate() {
        if node.wildcard.is_some() {
            sources[id] = Some(id);
            waiting.push(id);
        }
    }
    while let Some(id) = waiting.pop() {
        for edge in reversed[id].iter().filter(|edge| edge.way == EdgeKind::Userset) {
            if sources[edge.to].is_none() {
                sources[edge.to] = sources[id];
                waiting.push(edge.to);
            }
        }
    }
    sources
}
