//! Expands partials.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::TypeName;

use super::{cycles, similar};
use crate::excerpt::Diagnostics;
use crate::limit;
use crate::location::Location;
use crate::problem::ProblemKind;
use crate::schema::{Definition, Item};
use crate::syntax::{self, Block, BlockMember};

/// Returns the definitions and caveats with all partials expanded, or `None` if the result is too large.
pub(super) fn expand(items: Vec<syntax::Item>, found: &mut Diagnostics) -> Option<Vec<Item>> {
    let mut partials = Vec::new();
    let mut others = Vec::new();
    for item in items {
        match item {
            syntax::Item::Partial(block) => partials.push(block),
            other => others.push(other),
        }
    }
    let mut expansion = Expansion::of(&partials, found)?;
    let mut expanded = Vec::new();
    for item in others {
        match item {
            syntax::Item::Definition(block) => {
                let members = expansion.members(&block, found)?;
                let mut definition = Definition::new(block.name, block.doc, block.location);
                for member in members {
                    // INVARIANT: duplicate names were removed when the members were collected.
                    let free = match member {
                        BlockMember::Relation(relation) => definition.add_relation(relation),
                        BlockMember::Permission(permission) => definition.add_permission(permission),
                        BlockMember::Spread(..) => true,
                    };
                    assert!(free, "members of {} are unique", definition.name());
                }
                expanded.push(Item::Definition(definition));
            }
            syntax::Item::Caveat(caveat) => expanded.push(Item::Caveat(caveat)),
            syntax::Item::Partial(_) => {}
        }
    }
    Some(expanded)
}

struct Expansion {
    names: BTreeMap<TypeName, usize>,
    /// The expanded members of each partial, filled in as they are computed.
    members: Vec<Vec<BlockMember>>,
    /// The remaining budget of mentions.
    left: usize,
}

impl Expansion {
    fn of(partials: &[Block], found: &mut Diagnostics) -> Option<Self> {
        let names: BTreeMap<TypeName, usize> =
            partials.iter().enumerate().map(|(index, partial)| (partial.name.clone(), index)).collect();
        let spreads = |partial: usize| {
            let spread = partials[partial].members.iter().filter_map(spread);
            spread.filter_map(|(name, _)| names.get(name).copied())
        };
        let walk = cycles::walk(partials.len(), spreads, limit::PROBLEMS_MAX);
        for cycle_nodes in &walk.circles {
            let cycle = cycles::named(cycle_nodes, |partial| partials[partial].name.to_string());
            found.add(partials[cycle_nodes[0]].location, ProblemKind::CyclicPartial { cycle });
        }
        let members = vec![Vec::new(); partials.len()];
        let mut expansion = Self { names, members, left: limit::MENTIONS_MAX };
        for partial in walk.order {
            expansion.members[partial] = expansion.members(&partials[partial], found)?;
        }
        Some(expansion)
    }

    /// Returns the members of a block, including those of the partials that it spreads.
    fn members(&mut self, block: &Block, found: &mut Diagnostics) -> Option<Vec<BlockMember>> {
        let mut members = Vec::new();
        let mut taken = BTreeSet::new();
        for member in &block.members {
            let (several, location) = if let BlockMember::Spread(name, location) = member {
                let Some(partial) = self.names.get(name) else {
                    found.add(*location, self.unknown(name));
                    continue;
                };
                (self.members[*partial].as_slice(), Some(*location))
            } else {
                (std::slice::from_ref(member), None)
            };
            for member in several {
                let Some((name, own_location, mentions)) = named(member) else { continue };
                if !taken.insert(name.to_owned()) {
                    let object_type = block.name.to_string();
                    let kind = ProblemKind::DuplicateMember { object_type, name: name.to_owned() };
                    found.add(location.unwrap_or(own_location), kind);
                    continue;
                }
                let Some(left) = self.left.checked_sub(mentions) else {
                    let what = "names after partials are expanded";
                    let max = limit::MENTIONS_MAX;
                    found.add(location.unwrap_or(own_location), ProblemKind::TooLarge { what, max });
                    return None;
                };
                self.left = left;
                members.push(member.clone());
            }
        }
        Some(members)
    }

    fn unknown(&self, name: &TypeName) -> ProblemKind {
        let similar = similar::to(name.as_str(), self.names.keys().map(TypeName::as_str));
        ProblemKind::UnknownPartial { name: name.to_string(), similar }
    }
}

fn spread(member: &BlockMember) -> Option<(&TypeName, Location)> {
    match member {
        BlockMember::Spread(name, location) => Some((name, *location)),
        BlockMember::Relation(_) | BlockMember::Permission(_) => None,
    }
}

/// Returns the name of a member, its location, and the number of names that it mentions, including its own.
fn named(member: &BlockMember) -> Option<(&str, Location, usize)> {
    match member {
        BlockMember::Relation(relation) => {
            Some((relation.name.as_str(), relation.location, 1 + relation.subjects.len()))
        }
        BlockMember::Permission(permission) => {
            Some((permission.name.as_str(), permission.location, 1 + permission.types.len() + permission.leaves.len()))
        }
        BlockMember::Spread(..) => None,
    }
}
