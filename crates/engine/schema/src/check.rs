//! Semantic checks, which turn a syntax tree into a schema.
//!
//! They reject what SpiceDB's type system and compiler reject, with one addition: a permission must not be computed
//! from itself on the same object in any way. SpiceDB detects only cycles of aliases, and fails on the others at query
//! time. As in SpiceDB, an arrow with a target that exists on no type is only a `lint` warning.

mod caveats;
mod cycles;
mod expand;
mod expressions;
mod similar;
mod subjects;
mod types;

use std::collections::{BTreeMap, BTreeSet};

use portcullis_caveat::Edition;
use portcullis_model::TypeName;

use crate::caveat::Caveat;
use crate::excerpt::Diagnostics;
use crate::graph::{Graph, TooMany};
use crate::limit;
use crate::location::Location;
use crate::name::CaveatName;
use crate::problem::ProblemKind;
use crate::schema::{Definition, Directive, Item, Member, Schema};
use crate::syntax;

/// Builds a schema from a parsed file. The schema is valid only if `found` has no problems, from here or from the
/// parser.
pub(crate) fn check(edition: Edition, mut file: syntax::File, found: &mut Diagnostics) -> Option<Schema> {
    names(&mut file, found);
    let items = expand::expand(file.items, found)?;
    let Ok(graph) = Graph::of(&items) else {
        let TooMany = TooMany;
        let what = "references between relations and permissions";
        found.add(Location::default(), ProblemKind::TooLarge { what, max: limit::REFERENCES_MAX });
        return None;
    };
    let symbols = SymbolTable::new(edition, &items, &graph, file.features);
    for item in &items {
        match item {
            Item::Definition(definition) => {
                subjects::check(&symbols, definition, found);
                expressions::check(&symbols, definition, found);
            }
            Item::Caveat(caveat) => caveats::check(caveat, symbols.is_model(), found),
        }
        if found.is_full() {
            return None;
        }
    }
    expressions::check_cycles(&symbols, found);
    if symbols.features.contains("typechecking") {
        types::check(&symbols, found);
    }
    let directives =
        [Directive::Expiration, Directive::Grants, Directive::OpenFga, Directive::SelfObject, Directive::Typechecking];
    let directives = directives.into_iter().filter(|directive| symbols.features.contains(directive.word())).collect();
    let schema = Schema::new(directives, items, graph);
    crate::granted::check(&schema, found);
    Some(schema)
}

/// Rejects duplicate names. Definitions, partials and caveats share one namespace, and the first use of a name is kept.
fn names(file: &mut syntax::File, found: &mut Diagnostics) {
    let mut taken = BTreeSet::new();
    // OpenFGA has a separate one for conditions.
    let is_model = file.features.contains("openfga");
    file.items.retain(|item| {
        let (name, location) = match item {
            syntax::Item::Definition(block) | syntax::Item::Partial(block) => (block.name.as_str(), block.location),
            syntax::Item::Caveat(caveat) => (caveat.name.as_str(), caveat.location),
        };
        let free = taken.insert((name.to_owned(), is_model && matches!(item, syntax::Item::Caveat(_))));
        if !free {
            found.add(location, ProblemKind::DuplicateName { name: name.to_owned() });
        }
        free
    });
}

/// The symbol table: everything that a definition can refer to.
struct SymbolTable<'a> {
    edition: Edition,
    definitions: BTreeMap<&'a TypeName, &'a Definition>,
    caveats: BTreeMap<&'a CaveatName, &'a Caveat>,
    graph: &'a Graph,
    /// For each graph node, the relation that it gets a wildcard from, if any.
    wildcards: Vec<Option<usize>>,
    features: BTreeSet<&'static str>,
}

impl<'a> SymbolTable<'a> {
    fn new(edition: Edition, items: &'a [Item], graph: &'a Graph, features: BTreeSet<&'static str>) -> Self {
        let definitions = items.iter().filter_map(Item::as_definition);
        let caveats = items.iter().filter_map(Item::as_caveat);
        Self {
            edition,
            definitions: definitions.map(|definition| (definition.name(), definition)).collect(),
            caveats: caveats.map(|caveat| (&caveat.name, caveat)).collect(),
            graph,
            wildcards: subjects::wildcards(graph),
            features,
        }
    }

    /// Returns the wildcard type that a relation allows and, if it is allowed indirectly, the relation that it comes
    /// from.
    fn wildcard(&self, object_type: &TypeName, relation: &str) -> Option<(String, Option<String>)> {
        let id = self.graph.id(object_type, relation)?;
        let source = self.wildcards[id]?;
        let node = &self.graph.nodes[source];
        let wildcard = node.wildcard.as_ref()?.to_string();
        Some((wildcard, (source != id).then(|| format!("{}#{}", node.object_type, node.name))))
    }

    fn is_model(&self) -> bool {
        self.features.contains("openfga")
    }

    fn unknown_type(&self, name: &TypeName) -> ProblemKind {
        let similar = similar::to(name.as_str(), self.definitions.keys().map(|name| name.as_str()));
        ProblemKind::UnknownType { name: name.to_string(), similar }
    }
}

fn unknown_member(definition: &Definition, name: &str) -> ProblemKind {
    let similar = similar::to(name, definition.members().map(Member::name));
    ProblemKind::UnknownMember { object_type: definition.name().to_string(), name: name.to_owned(), similar }
}
