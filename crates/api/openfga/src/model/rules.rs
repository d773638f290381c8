//! What OpenFGA requires of a model beyond what the schema compiler does.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_wire::openfga::v1::relation_reference::RelationOrWildcard;
use portcullis_wire::openfga::v1::userset::Userset;
use portcullis_wire::openfga::v1::{self, AuthorizationModel, TypeDefinition};

use super::{ends, invalid, operands, restrictions};
use crate::Error;

const INLINE_EXPRESSION: &str = "$expression";

/// A type and one of its relations.
type Relation<'a> = (&'a str, &'a str);

struct Types<'a>(BTreeMap<&'a str, &'a TypeDefinition>);

pub(super) fn check(model: &AuthorizationModel) -> Result<(), Error> {
    if model.schema_version == "1.0" {
        return Err(invalid("schema version 1.0 is not supported: add type restrictions, and give 1.1"));
    }
    let mut types = Types(BTreeMap::new());
    for definition in &model.type_definitions {
        if types.0.insert(&definition.r#type, definition).is_some() {
            return Err(invalid(format!("the type `{}` is defined twice: remove one", definition.r#type)));
        }
        let mut names = definition.relations.keys().chain([&definition.r#type]);
        if let Some(reserved) = names.find(|name| ["self", "this"].contains(&name.as_str())) {
            return Err(invalid(format!("`{reserved}` is a reserved word: choose another name")));
        }
    }
    for (definition, name, rewrite) in types.relations() {
        let checked =
            types.check_rewrite(definition, rewrite).and_then(|()| check_restrictions(definition, name, rewrite));
        checked.map_err(|problem| invalid(format!("in `{}#{name}`: {problem}", definition.r#type)))?;
    }
    match types.unsatisfiable() {
        Some((object_type, name)) => {
            Err(invalid(format!("no user can have `{object_type}#{name}`: let it lead to a type of user")))
        }
        None => Ok(()),
    }
}

fn check_restrictions(definition: &TypeDefinition, name: &str, rewrite: &v1::Userset) -> Result<(), String> {
    let allowed = restrictions(definition, name);
    if allowed.iter().any(|allowed| allowed.condition == INLINE_EXPRESSION) {
        return Err(format!("inline expressions (`{INLINE_EXPRESSION}`) are not supported: define a named condition"));
    }
    match (has_tuples(rewrite), allowed.is_empty()) {
        (true, true) => Err("it has tuples, but allows no type of user: list some in its metadata".to_owned()),
        (false, false) => Err("it has no tuples, but lists types of user: remove them from its metadata".to_owned()),
        (true, false) | (false, true) => Ok(()),
    }
}

fn has_tuples(rewrite: &v1::Userset) -> bool {
    matches!(rewrite.userset, Some(Userset::This(_))) || operands(rewrite).into_iter().any(has_tuples)
}

impl<'a> Types<'a> {
    fn relations(&self) -> impl Iterator<Item = (&'a TypeDefinition, &'a str, &'a v1::Userset)> {
        self.0
            .values()
            .flat_map(|&definition| definition.relations.iter().map(move |(name, it)| (definition, name.as_str(), it)))
    }

    fn check_rewrite(&self, definition: &TypeDefinition, rewrite: &v1::Userset) -> Result<(), String> {
        match &rewrite.userset {
            None => return Err("a rewrite is empty: give `this`, a relation or an operator".to_owned()),
            Some(Userset::Union(all) | Userset::Intersection(all)) if all.child.len() < 2 => {
                return Err("a union or an intersection has fewer than two operands: remove the operator".to_owned());
            }
            Some(Userset::ComputedUserset(it)) if !definition.relations.contains_key(&it.relation) => {
                return Err(format!("the relation `{}` is not defined: add it", it.relation));
            }
            Some(Userset::TupleToUserset(arrow)) => {
                let (tupleset, target) = ends(arrow);
                let allowed = restrictions(definition, tupleset);
                let is_direct =
                    definition.relations.get(tupleset).is_some_and(|it| matches!(it.userset, Some(Userset::This(_))));
                if !is_direct || allowed.iter().any(|allowed| allowed.relation_or_wildcard.is_some()) {
                    return Err(format!(
                        "`from {tupleset}` needs a relation that only has tuples, without usersets and wildcards"
                    ));
                }
                let has_target =
                    |name: &str| self.0.get(name).is_some_and(|other| other.relations.contains_key(target));
                if !allowed.iter().any(|allowed| has_target(&allowed.r#type)) {
                    return Err(format!("no type of `{tupleset}` has the relation `{target}`: add it"));
                }
            }
            Some(_) => {}
        }
        operands(rewrite).into_iter().try_for_each(|operand| self.check_rewrite(definition, operand))
    }

    /// Returns a relation that no tuples can give to a user.
    fn unsatisfiable(&self) -> Option<Relation<'a>> {
        let mut satisfiable = BTreeSet::new();
        let all: Vec<_> = self.relations().collect();
        let mut referrers: BTreeMap<&str, BTreeSet<usize>> = BTreeMap::new();
        for (position, &(definition, name, rewrite)) in all.iter().enumerate() {
            for referred in referred_names(definition, name, rewrite) {
                referrers.entry(referred).or_default().insert(position);
            }
        }
        let mut open: BTreeSet<usize> = (0..all.len()).collect();
        while let Some(position) = open.pop_first() {
            let (definition, name, rewrite) = all[position];
            if leads_to_user(&satisfiable, definition, name, rewrite) && satisfiable.insert((&definition.r#type, name))
            {
                // Those that are satisfiable by now need no further look.
                let waiting = referrers.entry(name).or_default();
                waiting.retain(|&other| !satisfiable.contains(&(&all[other].0.r#type, all[other].1)));
                open.extend(waiting.iter());
            }
        }
        let mut relations = all.iter().map(|&(definition, name, _)| (definition.r#type.as_str(), name));
        relations.find(|relation| !satisfiable.contains(relation))
    }
}

/// Returns the names of the relations, of any type, that a rewrite depends on.
fn referred_names<'a>(definition: &'a TypeDefinition, name: &str, rewrite: &'a v1::Userset) -> Vec<&'a str> {
    match &rewrite.userset {
        Some(Userset::This(_)) => {
            let usersets = restrictions(definition, name).iter().filter_map(|it| match &it.relation_or_wildcard {
                Some(RelationOrWildcard::Relation(relation)) => Some(relation.as_str()),
                Some(RelationOrWildcard::Wildcard(_)) | None => None,
            });
            usersets.collect()
        }
        Some(Userset::ComputedUserset(computed)) => vec![&computed.relation],
        Some(Userset::TupleToUserset(arrow)) => vec![ends(arrow).1],
        _ => operands(rewrite).into_iter().flat_map(|operand| referred_names(definition, name, operand)).collect(),
    }
}

fn leads_to_user<'a>(
    known: &BTreeSet<Relation<'a>>,
    definition: &'a TypeDefinition,
    name: &str,
    rewrite: &'a v1::Userset,
) -> bool {
    let leads = |operand| leads_to_user(known, definition, name, operand);
    match &rewrite.userset {
        Some(Userset::This(_)) => {
            restrictions(definition, name).iter().any(|allowed| match &allowed.relation_or_wildcard {
                Some(RelationOrWildcard::Relation(relation)) => known.contains(&(&allowed.r#type, relation)),
                Some(RelationOrWildcard::Wildcard(_)) | None => true,
            })
        }
        Some(Userset::ComputedUserset(computed)) => known.contains(&(&definition.r#type, &computed.relation)),
        Some(Userset::TupleToUserset(arrow)) => {
            let (tupleset, target) = ends(arrow);
            restrictions(definition, tupleset).iter().any(|allowed| known.contains(&(&allowed.r#type, target)))
        }
        Some(Userset::Union(_)) => operands(rewrite).into_iter().any(leads),
        Some(Userset::Intersection(_) | Userset::Difference(_)) => operands(rewrite).into_iter().all(leads),
        None => false,
    }
}
