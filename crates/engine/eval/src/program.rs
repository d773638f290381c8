//! A schema compiled for evaluation, with numeric keys in place of names.

use std::collections::HashMap;

use foldhash::fast::FixedState;
use portcullis_model::{CaveatName, Permission, SUBJECT_RISK, TypeName};
use portcullis_schema::{Expression, Member, Mode, Schema, SubjectKind};

use crate::containers::Containers;
use crate::key::{RelationKey, TypeKey};
use crate::model_filter::ModelFilter;
use crate::way::Ways;

/// Interns names as numeric keys. A name keeps its key as long as any snapshot refers to it.
pub trait Keys {
    fn type_key(&mut self, name: &TypeName) -> TypeKey;
    /// Returns the key of a relation or permission.
    fn relation_key(&mut self, name: &str) -> RelationKey;
}

/// A schema, ready to be evaluated.
#[derive(Clone, Debug)]
pub struct Program {
    schema: Schema,
    items: Vec<Item>,
    types: HashMap<TypeName, TypeKey, FixedState>,
    names: HashMap<Box<str>, RelationKey, FixedState>,
    /// The items of each type, indexed by type key and sorted by name key.
    by_type: Vec<Vec<(RelationKey, ItemKey)>>,
    groups: Vec<RelationKey>,
    /// For each item, the usersets that its relationships may lead to.
    leads_to: Vec<Vec<ItemKey>>,
    /// For each item, the types and relations of the subjects that it allows, sorted.
    subjects: Vec<Vec<(TypeKey, RelationKey)>>,
    has_exclusions: bool,
    caveats: HashMap<CaveatName, portcullis_caveat::Program, FixedState>,
    model_filter: Option<Box<ModelFilter>>,
    containers: Containers,
    /// The types of people, sorted.
    people: Vec<TypeKey>,
}

/// The index of a relation or permission in the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ItemKey(pub(crate) u32);

/// A relation or permission of a definition.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub(crate) object_type: TypeKey,
    pub(crate) name: RelationKey,
    pub(crate) kind: Kind,
    /// Whether its result can depend on the evaluation path and so must not be cached. See `members`.
    pub(crate) wavers: bool,
    /// Whether its expression has the term `granted`, so that grants count only there.
    pub(crate) names_granted: bool,
    /// The ways to a permission, if the schema bans the holders of any grant.
    pub(crate) ways: Option<Box<Ways>>,
}

/// The kinds of userset that a relation allows as subjects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leads {
    Nowhere,
    /// Only usersets that are groups.
    ToGroups,
    ToUsersets,
}

#[derive(Clone, Debug)]
pub(crate) enum Kind {
    /// A relation that is used as a userset and whose membership comes, transitively, from relationships alone. A
    /// subject's groups can therefore be collected by walking upwards from the subject.
    Group,
    /// Any other relation, with the kinds of userset that it allows.
    Relation(Leads),
    Permission(Expr),
}

impl Kind {
    pub(crate) fn is_group(&self) -> bool {
        matches!(self, Self::Group)
    }
}

/// An expression with numeric keys in place of names.
#[derive(Clone, Debug)]
pub(crate) enum Expr {
    Nil,
    Itself,
    /// The holders of grants that give this permission.
    Granted(Box<Permission>),
    /// A relation or permission of the same object.
    Computed(ItemKey),
    Arrow(Arrow),
    Union(Vec<Expr>),
    Intersection(Vec<Expr>),
    Exclusion(Box<[Expr; 2]>),
}

/// An arrow: follows relations to other objects and evaluates `target` on them.
#[derive(Clone, Debug)]
pub(crate) struct Arrow {
    pub(crate) steps: Vec<(RelationKey, Mode)>,
    pub(crate) target: RelationKey,
}

impl Arrow {
    /// Identifies the arrow within its program.
    pub(crate) fn key(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }
}

impl Program {
    /// Compiles a schema. This runs while a command is applied, so it is linear in the expanded size of the schema.
    pub fn new(schema: &Schema, keys: &mut impl Keys) -> Self {
        let mut program = Self {
            schema: schema.clone(),
            items: Vec::new(),
            types: HashMap::default(),
            names: HashMap::default(),
            by_type: Vec::new(),
            groups: Vec::new(),
            leads_to: Vec::new(),
            subjects: Vec::new(),
            has_exclusions: false,
            caveats: HashMap::default(),
            model_filter: schema.is_model().then(|| Box::new(ModelFilter::new(schema, keys))),
            containers: Containers::new(schema, keys),
            people: Vec::new(),
        };
        for definition in schema.definitions() {
            let object_type = keys.type_key(definition.name());
            program.types.insert(definition.name().clone(), object_type);
            program.people.extend(definition.is_person().then_some(object_type));
            let mut of_type = Vec::new();
            for member in definition.members() {
                let item = ItemKey(u32::try_from(program.items.len()).expect("INVARIANT: a schema has a limit"));
                let name = program.name_key(member.name(), keys);
                let wavers = schema.wavers(definition.name(), member.name());
                let names_granted = matches!(member, Member::Permission(one) if one.expression.names_granted());
                program.items.push(Item {
                    object_type,
                    name,
                    kind: Kind::Relation(Leads::Nowhere),
                    wavers,
                    names_granted,
                    ways: None,
                });
                of_type.push((name, item));
            }
            of_type.sort_unstable();
            let index = object_type.0 as usize;
            program.by_type.resize(program.by_type.len().max(index + 1), Vec::new());
            program.by_type[index] = of_type;
        }
        let mut next = 0;
        for definition in schema.definitions() {
            let object_type = program.types[definition.name()];
            for member in definition.members() {
                let kind = program.kind(definition.name(), object_type, member, keys);
                program.items[next].kind = kind;
                next += 1;
            }
        }
        for caveat in schema.caveats() {
            program.caveats.insert(caveat.name.clone(), caveat.program().clone());
        }
        program.people.sort_unstable();
        if !schema.banning_holders().is_empty() {
            program.add_ways();
        }
        program.find_groups();
        program
    }

    pub fn schema(&self) -> &Schema {
        &self.schema
    }

    /// Returns the filter that a snapshot must apply, if the schema is an OpenFGA model.
    #[inline]
    pub fn model_filter(&self) -> Option<&ModelFilter> {
        self.model_filter.as_deref()
    }

    #[inline]
    pub(crate) fn containers(&self) -> &Containers {
        &self.containers
    }

    /// Returns whether OpenFGA's rules apply to missing parameters, depth and cycles.
    #[inline]
    pub(crate) fn is_model(&self) -> bool {
        self.model_filter.is_some()
    }

    #[inline]
    pub(crate) fn item(&self, key: ItemKey) -> &Item {
        &self.items[key.0 as usize]
    }

    /// Looks up a relation or permission of a type by key.
    #[inline]
    pub(crate) fn item_of(&self, object_type: TypeKey, name: RelationKey) -> Option<ItemKey> {
        let items = self.by_type.get(object_type.0 as usize)?;
        items.binary_search_by_key(&name, |(known, _)| *known).ok().map(|index| items[index].1)
    }

    /// Looks up a relation or permission of a type by name.
    pub(crate) fn item_named(&self, object_type: &TypeName, name: &str) -> Option<ItemKey> {
        self.item_of(*self.types.get(object_type)?, *self.names.get(name)?)
    }

    /// Returns the name keys of a type's relations and permissions.
    pub(crate) fn names_of(&self, object_type: TypeKey) -> impl Iterator<Item = RelationKey> {
        let items = self.by_type.get(object_type.0 as usize);
        items.into_iter().flatten().map(|(name, _)| *name)
    }

    /// Returns the types and relations of the subjects that a relation allows. Empty for a permission.
    pub(crate) fn subjects(&self, relation: ItemKey) -> &[(TypeKey, RelationKey)] {
        &self.subjects[relation.0 as usize]
    }

    /// Returns whether a relation allows objects of a type, or their wildcard.
    pub(crate) fn allows_objects(&self, relation: ItemKey, object_type: &TypeName) -> bool {
        self.types.get(object_type).is_some_and(|key| self.subjects(relation).contains(&(*key, RelationKey::NONE)))
    }

    /// Returns whether the objects of a type are people, whose lock does not stop an arrow such as `owner->manager`.
    pub(crate) fn is_person(&self, object_type: TypeKey) -> bool {
        self.people.binary_search(&object_type).is_ok()
    }

    /// Returns whether any permission has an exclusion.
    pub(crate) fn has_exclusions(&self) -> bool {
        self.has_exclusions
    }

    /// Returns whether any relationship can have a caveat.
    pub(crate) fn has_caveats(&self) -> bool {
        !self.caveats.is_empty()
    }

    /// Returns whether any caveat has the subject's risk score as a parameter.
    pub(crate) fn reads_risk(&self) -> bool {
        self.caveats.values().any(reads_risk)
    }

    /// Returns the usersets that a relation's relationships may lead to. Empty for a permission.
    pub(crate) fn leads_to(&self, relation: ItemKey) -> &[ItemKey] {
        &self.leads_to[relation.0 as usize]
    }

    /// Returns the relations over which subjects are followed upwards.
    pub(crate) fn groups(&self) -> &[RelationKey] {
        &self.groups
    }

    pub(crate) fn caveat(&self, name: &CaveatName) -> Option<&portcullis_caveat::Program> {
        self.caveats.get(name)
    }

    /// Interns a name once, however often partials repeat it.
    fn name_key(&mut self, name: &str, keys: &mut impl Keys) -> RelationKey {
        if let Some(key) = self.names.get(name) {
            return *key;
        }
        let key = keys.relation_key(name);
        self.names.insert(name.into(), key);
        key
    }

    fn kind(&mut self, type_name: &TypeName, object_type: TypeKey, member: Member<'_>, keys: &mut impl Keys) -> Kind {
        match member {
            Member::Relation(relation) => {
                let usersets = relation.subjects.iter().any(|subject| matches!(subject.kind, SubjectKind::Userset(_)));
                Kind::Relation(if usersets { Leads::ToUsersets } else { Leads::Nowhere })
            }
            Member::Permission(permission) => {
                let named = Permission { object_type: type_name.clone(), name: permission.name.clone() };
                Kind::Permission(self.expr((&named, object_type), &permission.expression, keys))
            }
        }
    }

    fn expr(&mut self, owner: (&Permission, TypeKey), expression: &Expression, keys: &mut impl Keys) -> Expr {
        let mut all = |operands: &[Expression]| -> Vec<Expr> {
            operands.iter().map(|operand| self.expr(owner, operand, keys)).collect()
        };
        match expression {
            Expression::Nil => Expr::Nil,
            Expression::SelfObject => Expr::Itself,
            Expression::Granted => Expr::Granted(Box::new(owner.0.clone())),
            Expression::Computed(name) => Expr::Computed(self.index(owner.1, name.as_str())),
            Expression::Arrow(arrow) => Expr::Arrow(Arrow {
                steps: arrow
                    .steps
                    .iter()
                    .map(|step| (self.name_key(step.relation.as_str(), keys), step.mode))
                    .collect(),
                target: self.name_key(arrow.target.as_str(), keys),
            }),
            Expression::Union(operands) => Expr::Union(all(operands)),
            Expression::Intersection(operands) => Expr::Intersection(all(operands)),
            Expression::Exclusion(base, taken) => {
                self.has_exclusions = true;
                let base = self.expr(owner, base, keys);
                Expr::Exclusion(Box::new([base, self.expr(owner, taken, keys)]))
            }
        }
    }

    fn add_ways(&mut self) {
        let schema = self.schema.clone();
        for definition in schema.definitions() {
            for permission in definition.permissions() {
                let key = self.index(self.types[definition.name()], permission.name.as_str());
                let owner = self.item(key).clone();
                let Kind::Permission(expr) = &owner.kind else { continue };
                // No name leads to such an item, and as an item it is cached and searched like any other.
                let mut as_item = |ban: &Expr| {
                    let kind = Kind::Permission(ban.clone());
                    let (name, names_granted) = (RelationKey::UNNAMED, false);
                    self.items.push(Item { name, kind, names_granted, ways: None, ..owner });
                    ItemKey(u32::try_from(self.items.len() - 1).expect("INVARIANT: a schema has a limit"))
                };
                let ways = Ways::new(&schema, (definition.name(), permission), (key, expr), &mut as_item);
                self.items[key.0 as usize].ways = Some(Box::new(ways));
            }
        }
    }

    /// Finds the groups: relations that are used as usersets and whose membership comes from relationships alone.
    fn find_groups(&mut self) {
        // For each relation, the usersets that its relationships may lead to, and the reverse edges.
        let mut leads_to: Vec<Vec<ItemKey>> = vec![Vec::new(); self.items.len()];
        let mut led_from: Vec<Vec<usize>> = vec![Vec::new(); self.items.len()];
        self.subjects = self.allowed_subjects();
        for (from, subjects) in self.subjects.iter().enumerate() {
            for to in subjects.iter().filter_map(|(object_type, relation)| self.item_of(*object_type, *relation)) {
                leads_to[from].push(to);
                led_from[to.0 as usize].push(from);
            }
        }
        let mut is_plain: Vec<bool> = self.items.iter().map(|item| matches!(item.kind, Kind::Relation(_))).collect();
        let mut spoilt: Vec<usize> = (0..is_plain.len()).filter(|item| !is_plain[*item]).collect();
        while let Some(item) = spoilt.pop() {
            for from in &led_from[item] {
                if std::mem::take(&mut is_plain[*from]) {
                    spoilt.push(*from);
                }
            }
        }
        for userset in leads_to.iter().flatten().filter(|userset| is_plain[userset.0 as usize]) {
            let item = &mut self.items[userset.0 as usize];
            item.kind = Kind::Group;
            self.groups.push(item.name);
        }
        for (item, usersets) in self.items.iter_mut().zip(&leads_to) {
            let all_plain = usersets.iter().all(|to| is_plain[to.0 as usize]);
            if matches!(item.kind, Kind::Relation(Leads::ToUsersets)) && all_plain {
                item.kind = Kind::Relation(Leads::ToGroups);
            }
        }
        self.leads_to = leads_to;
        self.groups.sort_unstable();
        self.groups.dedup();
    }

    fn allowed_subjects(&self) -> Vec<Vec<(TypeKey, RelationKey)>> {
        let mut all = vec![Vec::new(); self.items.len()];
        for definition in self.schema.definitions() {
            let object_type = self.types[definition.name()];
            for relation in definition.relations() {
                let subjects = &mut all[self.index(object_type, relation.name.as_str()).0 as usize];
                for subject in &relation.subjects {
                    let end = match &subject.kind {
                        SubjectKind::Userset(name) => self.names[name.as_str()],
                        SubjectKind::Direct | SubjectKind::Wildcard => RelationKey::NONE,
                    };
                    subjects.extend(self.types.get(&subject.object_type).map(|subject_type| (*subject_type, end)));
                }
                subjects.sort_unstable();
                subjects.dedup();
            }
        }
        all
    }

    /// Returns the key of a relation or permission that a valid schema refers to.
    fn index(&self, object_type: TypeKey, name: &str) -> ItemKey {
        self.item_of(object_type, self.names[name]).expect("INVARIANT: a schema names only what it defines")
    }
}

pub(crate) fn reads_risk(caveat: &portcullis_caveat::Program) -> bool {
    caveat.parameters().iter().any(|(name, _)| **name == *SUBJECT_RISK)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives every call a new key.
    struct Counter(u32);

    impl Keys for Counter {
        fn type_key(&mut self, _: &TypeName) -> TypeKey {
            self.0 += 1;
            TypeKey(self.0)
        }

        fn relation_key(&mut self, _: &str) -> RelationKey {
            self.0 += 1;
            RelationKey(self.0)
        }
    }

    #[test]
    fn each_name_is_interned_once() {
        let mut text = "use partial partial common { relation link: d0 | d0#link ".to_owned();
        text.extend((0..50).map(|n| format!("permission p{n} = link + link->p0 ")));
        text.push('}');
        text.extend((0..40).map(|n| format!(" definition d{n} {{ ...common }}")));
        let mut keys = Counter(0);
        let program = Program::new(&portcullis_schema::compile(&text).unwrap(), &mut keys);
        assert_eq!((program.items.len(), keys.0), (40 * 51, 40 + 51));
    }
}
