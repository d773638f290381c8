//! A schema compiled for evaluation, with numeric keys in place of names.

use std::collections::HashMap;

use foldhash::fast::FixedState;
use portcullis_model::{CaveatName, TypeName};
use portcullis_schema::{Expression, Member, Mode, Schema, SubjectKind};

use crate::snapshot::{RelationKey, TypeKey};

/// Interns names as numeric keys. A name keeps its key as long as any snapshot refers to it.
pub trait Keys {
    /// Returns the key of a type.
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
    /// The items of each type, indexed by type key.
    by_type: Vec<Vec<(RelationKey, ItemKey)>>,
    groups: Vec<RelationKey>,
    /// For each item, the usersets that its relationships may lead to.
    leads_to: Vec<Vec<ItemKey>>,
    caveats: HashMap<CaveatName, portcullis_caveat::Program, FixedState>,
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

impl Program {
    /// Compiles a schema.
    pub fn new(schema: &Schema, keys: &mut impl Keys) -> Self {
        let mut program = Self {
            schema: schema.clone(),
            items: Vec::new(),
            types: HashMap::default(),
            names: HashMap::default(),
            by_type: Vec::new(),
            groups: Vec::new(),
            leads_to: Vec::new(),
            caveats: HashMap::default(),
        };
        for definition in schema.definitions() {
            let object_type = keys.type_key(definition.name());
            program.types.insert(definition.name().clone(), object_type);
            let mut of_type = Vec::new();
            for member in definition.members() {
                let item = ItemKey(u32::try_from(program.items.len()).expect("INVARIANT: a schema has a limit"));
                let name = keys.relation_key(member.name());
                let wavers = schema.wavers(definition.name(), member.name());
                program.items.push(Item { object_type, name, kind: Kind::Relation(Leads::Nowhere), wavers });
                program.names.insert(member.name().into(), name);
                of_type.push((name, item));
            }
            let place = object_type.0 as usize;
            program.by_type.resize(program.by_type.len().max(place + 1), Vec::new());
            program.by_type[place] = of_type;
        }
        let mut next = 0;
        for definition in schema.definitions() {
            let object_type = keys.type_key(definition.name());
            for member in definition.members() {
                program.items[next].kind = program.kind(object_type, member, keys);
                next += 1;
            }
        }
        for caveat in schema.caveats() {
            program.caveats.insert(caveat.name.clone(), caveat.program().clone());
        }
        program.find_groups(keys);
        program
    }

    /// Returns the source schema.
    pub fn schema(&self) -> &Schema {
        &self.schema
    }

    pub(crate) fn item(&self, key: ItemKey) -> &Item {
        &self.items[key.0 as usize]
    }

    /// Looks up a relation or permission of a type by key.
    pub(crate) fn item_of(&self, object_type: TypeKey, name: RelationKey) -> Option<ItemKey> {
        let items = self.by_type.get(object_type.0 as usize)?;
        items.iter().find(|(known, _)| *known == name).map(|(_, item)| *item)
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

    /// Returns all relations and permissions.
    pub(crate) fn items(&self) -> impl Iterator<Item = (ItemKey, &Item)> {
        (0..).map(ItemKey).zip(&self.items)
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

    fn kind(&self, object_type: TypeKey, member: Member<'_>, keys: &mut impl Keys) -> Kind {
        match member {
            Member::Relation(relation) => {
                let usersets = relation.subjects.iter().any(|subject| matches!(subject.kind, SubjectKind::Userset(_)));
                Kind::Relation(if usersets { Leads::ToUsersets } else { Leads::Nowhere })
            }
            Member::Permission(permission) => Kind::Permission(self.expr(object_type, &permission.expression, keys)),
        }
    }

    fn expr(&self, object_type: TypeKey, expression: &Expression, keys: &mut impl Keys) -> Expr {
        let mut all = |operands: &[Expression]| -> Vec<Expr> {
            operands.iter().map(|operand| self.expr(object_type, operand, keys)).collect()
        };
        match expression {
            Expression::Nil => Expr::Nil,
            Expression::SelfObject => Expr::Itself,
            Expression::Computed(name) => {
                let item = self.item_of(object_type, keys.relation_key(name.as_str()));
                Expr::Computed(item.expect("INVARIANT: a schema names only what it defines"))
            }
            Expression::Arrow(arrow) => Expr::Arrow(Arrow {
                steps: arrow.steps.iter().map(|step| (keys.relation_key(step.relation.as_str()), step.mode)).collect(),
                target: keys.relation_key(arrow.target.as_str()),
            }),
            Expression::Union(operands) => Expr::Union(all(operands)),
            Expression::Intersection(operands) => Expr::Intersection(all(operands)),
            Expression::Exclusion(base, taken) => {
                let base = self.expr(object_type, base, keys);
                Expr::Exclusion(Box::new([base, self.expr(object_type, taken, keys)]))
            }
        }
    }

    /// Finds the groups: relations that are used as usersets and whose membership comes from relationships alone.
    fn find_groups(&mut self, keys: &mut impl Keys) {
        // For each relation, the usersets that its relationships may lead to, and the reverse edges.
        let mut leads_to: Vec<Vec<ItemKey>> = vec![Vec::new(); self.items.len()];
        let mut led_from: Vec<Vec<usize>> = vec![Vec::new(); self.items.len()];
        for definition in self.schema.definitions() {
            let object_type = keys.type_key(definition.name());
            for relation in definition.relations() {
                let from = self.place(object_type, keys.relation_key(relation.name.as_str())).0 as usize;
                for subject in &relation.subjects {
                    if let SubjectKind::Userset(name) = &subject.kind {
                        let to = self.place(keys.type_key(&subject.object_type), keys.relation_key(name.as_str()));
                        leads_to[from].push(to);
                        led_from[to.0 as usize].push(from);
                    }
                }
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

    /// Returns the key of a relation or permission that a valid schema refers to.
    fn place(&self, object_type: TypeKey, name: RelationKey) -> ItemKey {
        self.item_of(object_type, name).expect("INVARIANT: a schema names only what it defines")
    }
}
