//! Generates random schemas. Most are valid. Errors such as arrows over wildcards are kept, because both
//! implementations should reject them.

use std::collections::BTreeSet;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use crate::condition::Condition;
use crate::fixture::{Allowed, Caveat, Definition, Expression, Mode, Permission, Relation, Schema, Which};

const TYPES: &[&str] = &["team", "group", "acme/folder", "document"];
const RELATIONS: &[&str] = &["owner", "viewer", "parent", "member", "banned"];
const PERMISSIONS: &[&str] = &["view", "edit", "manage", "access"];
/// The maximum nesting depth of an expression.
const DEPTH: u32 = 3;

/// The share of schemas in which a relation may allow `user with x` and `user#y`, which SpiceDB confuses.
const CONFUSED_SHARE: f64 = 0.02;
/// The operators, repeated to weight the choice.
const OPERATORS: &[char] = &['+', '+', '+', '&', '-'];

/// A schema before its expressions are generated.
struct Outline {
    uses: BTreeSet<&'static str>,
    caveats: Vec<Caveat>,
    /// Each type with its relations and permissions.
    members: Vec<(String, Vec<String>, Vec<String>)>,
    may_confuse: bool,
}

pub(crate) fn random(rng: &mut StdRng) -> Schema {
    let outline = Outline::random(rng);
    let definitions = (0..outline.members.len()).map(|at| outline.definition(rng, at)).collect();
    let is_reprinted = rng.random_bool(0.2);
    Schema { uses: outline.uses, caveats: outline.caveats, definitions, is_reprinted }
}

impl Outline {
    fn random(rng: &mut StdRng) -> Self {
        let mut uses = BTreeSet::new();
        for (name, share) in [("self", 0.4), ("expiration", 0.4), ("typechecking", 0.04)] {
            if rng.random_bool(share) {
                uses.insert(name);
            }
        }
        let caveats = (0..rng.random_range(0..3)).map(|nth| {
            let condition = Condition::random(rng, 2);
            Caveat { name: format!("when{nth}"), condition }
        });
        let caveats = caveats.collect();
        let mut names: Vec<&str> = TYPES.to_vec();
        names.shuffle(rng);
        names.truncate(rng.random_range(2..=TYPES.len()));
        names.insert(0, "user");
        let members = names.into_iter().map(|name| {
            let count = if name == "user" { rng.random_range(0..3) / 2 } else { rng.random_range(2..=4) };
            let relations = some(rng, RELATIONS, count);
            let count = if name == "user" { rng.random_range(0..2) } else { rng.random_range(1..=4) };
            (name.to_owned(), relations, some(rng, PERMISSIONS, count))
        });
        Self { uses, caveats, members: members.collect(), may_confuse: rng.random_bool(CONFUSED_SHARE) }
    }

    fn definition(&self, rng: &mut StdRng, at: usize) -> Definition {
        let (name, relations, permissions) = &self.members[at];
        let made = relations.iter().map(|name| Relation { name: name.clone(), subjects: self.subjects(rng) });
        let relations_made: Vec<Relation> = made.collect();
        let made = permissions.iter().enumerate().map(|(nth, name)| {
            // Only earlier permissions are used, so that there are no cycles.
            let names = [&relations[..], &permissions[..nth]].concat();
            let types = if rng.random_bool(0.03) { some(rng, &["user", "team"], 1) } else { Vec::new() };
            Permission { name: name.clone(), types, expression: self.expression(rng, &names, relations, DEPTH) }
        });
        let mut permissions: Vec<Permission> = made.collect();
        permissions.extend(containers(rng, &relations_made));
        Definition { name: name.clone(), permissions, relations: relations_made }
    }

    fn subjects(&self, rng: &mut StdRng) -> Vec<Allowed> {
        let mut subjects: Vec<Allowed> = Vec::new();
        for _ in 0..rng.random_range(1..=4) {
            let subject = self.subject(rng);
            if !self.may_confuse && subjects.iter().any(|other| are_confused(other, &subject)) {
                continue;
            }
            if rng.random_bool(0.01) || !subjects.contains(&subject) {
                subjects.push(subject);
            }
        }
        subjects
    }

    fn subject(&self, rng: &mut StdRng) -> Allowed {
        let (object_type, relations, permissions) = self.members.choose(rng).expect("there are types");
        let members = [&relations[..], &permissions[..]].concat();
        let (object_type, which) = match (rng.random_range(0..20), members.choose(rng)) {
            (0..=7, _) => ("user", Which::One),
            (8 | 9, _) => ("user", Which::Everyone),
            (10..=13, Some(member)) => (object_type.as_str(), Which::Userset(member.clone())),
            (19, _) if rng.random_bool(0.3) => (object_type.as_str(), Which::Everyone),
            _ => (object_type.as_str(), Which::One),
        };
        let caveat = match self.caveats.choose(rng) {
            Some(caveat) if rng.random_bool(0.35) => Some(caveat.name.clone()),
            _ => None,
        };
        let expires = self.uses.contains("expiration") && rng.random_bool(0.25);
        Allowed { object_type: object_type.to_owned(), which, caveat, expires }
    }

    /// Generates an expression from these names and from arrows over these relations.
    fn expression(&self, rng: &mut StdRng, names: &[String], relations: &[String], depth: u32) -> Expression {
        if depth == 0 || rng.random_bool(0.35) {
            return self.leaf(rng, names, relations);
        }
        let first = self.operand(rng, names, relations, depth);
        // Operators are sometimes mixed, to test precedence.
        let operator = *OPERATORS.choose(rng).expect("there are operators");
        let rest = (0..rng.random_range(1..=2)).map(|_| {
            let other = *OPERATORS.choose(rng).expect("there are operators");
            (if rng.random_bool(0.15) { other } else { operator }, self.operand(rng, names, relations, depth))
        });
        Expression::Row(Box::new(first), rest.collect())
    }

    fn operand(&self, rng: &mut StdRng, names: &[String], relations: &[String], depth: u32) -> Expression {
        match self.expression(rng, names, relations, depth - 1) {
            row @ Expression::Row(..) => Expression::Group(Box::new(row)),
            leaf if rng.random_bool(0.03) => Expression::Group(Box::new(leaf)),
            leaf => leaf,
        }
    }

    fn leaf(&self, rng: &mut StdRng, names: &[String], relations: &[String]) -> Expression {
        match rng.random_range(0..30) {
            0 => Expression::Nil,
            1 | 2 if self.uses.contains("self") => Expression::Itself,
            3..=12 => match relations.choose(rng) {
                None => Expression::Nil,
                Some(relation) => {
                    let targets: Vec<&str> = [RELATIONS, PERMISSIONS, PERMISSIONS].concat();
                    Expression::Arrow {
                        relation: relation.clone(),
                        mode: *[Mode::Arrow, Mode::Arrow, Mode::Any, Mode::All].choose(rng).expect("there are modes"),
                        target: (*targets.choose(rng).expect("there are targets")).to_owned(),
                    }
                }
            },
            _ => names.choose(rng).map_or(Expression::Nil, |name| Expression::Name(name.clone())),
        }
    }
}

/// Declares some of the relations that allow only objects as containers. For SpiceDB, that is an ordinary permission.
fn containers(rng: &mut StdRng, relations: &[Relation]) -> Option<Permission> {
    let plain = relations.iter().filter(|relation| relation.subjects.iter().all(|one| one.which == Which::One));
    let mut names = plain.filter(|_| rng.random_bool(0.6)).map(|relation| Expression::Name(relation.name.clone()));
    let first = names.next()?;
    let rest: Vec<_> = names.map(|name| ('+', name)).collect();
    let expression = if rest.is_empty() { first } else { Expression::Row(Box::new(first), rest) };
    Some(Permission { name: portcullis_schema::CONTAINERS.to_owned(), types: Vec::new(), expression })
}

/// Returns whether SpiceDB confuses the two subject types.
pub(crate) fn are_confused(one: &Allowed, other: &Allowed) -> bool {
    fn relation(allowed: &Allowed) -> Option<&str> {
        match &allowed.which {
            Which::Userset(relation) => Some(relation),
            Which::One | Which::Everyone => None,
        }
    }
    one.object_type == other.object_type
        && relation(one) != relation(other)
        && (&one.caveat, one.expires) != (&other.caveat, other.expires)
}

fn some(rng: &mut StdRng, names: &[&str], count: usize) -> Vec<String> {
    let mut names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    names.shuffle(rng);
    names.truncate(count);
    names
}
