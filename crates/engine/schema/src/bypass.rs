//! Finds the restrictions in a schema that do not apply to the holders of grants.
//!
//! Holders ignore a `&` or `.all` on the same object or across containers. Across other arrows, `&` is how schemas model role
//! bindings, which restrict nothing. They miss a `-` if another [way](crate::ways) avoids it, or if it is inherited by a permission
//! that names `granted`.

use std::collections::BTreeSet;
use std::fmt;

use portcullis_model::{PermissionPattern, RelationName, TypeName};

use crate::expression::{Arrow, ArrowHop, Expression, Mode};
use crate::limit;
use crate::schema::{Definition, Directive, Permission, Schema};

/// The search for the sources of one permission ends once it has found this many.
const SOURCES_MAX: usize = 200;
/// With more restrictions or bans than this, no line is suggested.
const RESTRICTIONS_MAX: usize = 32;

/// A permission whose restrictions do not apply to the holders of grants.
#[derive(Debug)]
pub struct Bypass<'a> {
    schema: &'a Schema,
    object_type: &'a TypeName,
    permission: &'a Permission,
    /// The restricting operators, nearest first. There is at least one.
    restrictions: Vec<(Source<'a>, &'a Expression)>,
}

/// A permission that another gets subjects from.
#[derive(Clone, Debug)]
pub(crate) struct Source<'a> {
    pub(crate) object_type: &'a TypeName,
    pub(crate) permission: &'a Permission,
    /// The relations that lead to its object.
    path: Vec<&'a RelationName>,
    /// Whether all of them are containers.
    is_contained: bool,
}

impl Schema {
    /// Returns the permissions that an entry of a role gives regardless of their restrictions.
    pub fn bypassed_by<'a>(&'a self, pattern: &'a PermissionPattern) -> impl Iterator<Item = Bypass<'a>> {
        let object_type = pattern.object_type();
        self.listed_by(pattern).iter().filter_map(move |permission| {
            if self.restricts_grants_by_arrow(object_type, permission) {
                return None;
            }
            let mut sources = self.sources(object_type, permission);
            // The author has placed grants beside this object's restrictions, but may not have thought of inherited ones.
            let places_grants = permission.expression.names_granted();
            if places_grants {
                sources.retain(|source| !source.path.is_empty());
            }
            let mut found = Vec::new();
            for source in sources {
                let operators = restrictions(&source.permission.expression).into_iter();
                let operators = operators.take(SOURCES_MAX).filter(|operator| {
                    let Expression::Exclusion(base, ban) = operator else { return source.is_contained };
                    let is_beside_holders = source.path.is_empty() && self.is_local(object_type, base);
                    places_grants || (is_beside_holders && self.holders_miss(object_type, permission, ban))
                });
                found.extend(operators.take(RESTRICTIONS_MAX + 1).map(|operator| (source.clone(), operator)));
                if found.len() > RESTRICTIONS_MAX {
                    break;
                }
            }
            (!found.is_empty()).then_some(Bypass { schema: self, object_type, permission, restrictions: found })
        })
    }

    /// Returns whether a way that starts at the object avoids a ban, which the permission does not subtract itself.
    fn holders_miss(&self, object_type: &TypeName, permission: &Permission, ban: &Expression) -> bool {
        let is_it = |operator: &Expression| matches!(operator, Expression::Exclusion(_, taken) if **taken == *ban);
        if restrictions(&permission.expression).into_iter().any(is_it) {
            return false;
        }
        let mut seen = BTreeSet::new();
        let mut waiting = vec![&permission.expression];
        while let Some(expression) = waiting.pop() {
            match expression {
                Expression::SelfObject | Expression::Granted => return true,
                Expression::Computed(name) if seen.insert(name) => {
                    let used = self.definition(object_type).and_then(|it| it.permission(name.as_str()));
                    let Some(used) = used else { return true };
                    waiting.push(&used.expression);
                }
                Expression::Union(operands) => waiting.extend(operands),
                Expression::Exclusion(base, _) if !is_it(expression) => waiting.push(base),
                // An intersection has a warning of its own.
                Expression::Nil
                | Expression::Computed(_)
                | Expression::Arrow(_)
                | Expression::Intersection(_)
                | Expression::Exclusion(..) => {}
            }
        }
        false
    }

    /// Returns whether `granted` is restricted by something that reaches another object, as an inherited restriction does.
    fn restricts_grants_by_arrow(&self, object_type: &TypeName, permission: &Permission) -> bool {
        let mut waiting: Vec<&Expression> = Vec::new();
        for operator in restrictions(&permission.expression).into_iter().filter(|it| it.names_granted()) {
            if let Expression::Exclusion(_, taken) = operator {
                waiting.push(taken);
            } else if let Expression::Intersection(sides) = operator {
                waiting.extend(sides.iter().filter(|side| !side.names_granted()));
            }
        }
        let mut seen = BTreeSet::new();
        while let Some(side) = waiting.pop() {
            for (leaf, _) in side.leaves() {
                if matches!(leaf, Expression::Arrow(_)) {
                    return true;
                }
                if let Expression::Computed(name) = leaf
                    && seen.insert(name)
                {
                    let used = self.definition(object_type).and_then(|it| it.permission(name.as_str()));
                    waiting.extend(used.map(|it| &it.expression));
                }
            }
        }
        false
    }

    /// Returns the permissions that an entry of a role names.
    pub(crate) fn listed_by(&self, pattern: &PermissionPattern) -> &[Permission] {
        let Some(definition) = self.definition(pattern.object_type()) else { return &[] };
        match pattern {
            PermissionPattern::One(one) => definition.permission(one.name.as_str()).map_or(&[], std::slice::from_ref),
            PermissionPattern::All(_) => definition.permissions(),
        }
    }

    /// Returns the types that a relation leads to.
    pub(crate) fn related(&self, from: &TypeName, name: &RelationName) -> impl Iterator<Item = &Definition> + use<'_> {
        let relation = self.definition(from).and_then(|definition| definition.relation(name.as_str()));
        relation.into_iter().flat_map(|it| &it.subjects).filter_map(|subject| self.definition(&subject.object_type))
    }

    /// Returns a permission and those that it gets subjects from, nearest first.
    pub(crate) fn sources<'a>(&'a self, object_type: &'a TypeName, permission: &'a Permission) -> Vec<Source<'a>> {
        let mut sources = vec![Source { object_type, permission, path: Vec::new(), is_contained: true }];
        let mut seen = BTreeSet::new();
        let mut next = 0;
        while next < sources.len() && sources.len() < SOURCES_MAX {
            let source = sources[next].clone();
            next += 1;
            for leaf in source.permission.expression.leaves() {
                let (steps, target) = match leaf {
                    (Expression::Computed(name), false) => (&[][..], name),
                    (Expression::Arrow(arrow), false) => (arrow.steps.as_slice(), &arrow.target),
                    _ => continue,
                };
                let mut path = source.path.clone();
                let mut reached = BTreeSet::from([(source.object_type, source.is_contained)]);
                for ArrowHop { relation, .. } in steps {
                    path.push(relation);
                    for (from, is_contained) in std::mem::take(&mut reached) {
                        let is_contained = is_contained && self.is_container(from, self.stored_name(relation.as_str()));
                        reached.extend(self.related(from, relation).map(|to| (to.name(), is_contained)));
                    }
                }
                for (object_type, is_contained) in reached {
                    // Two relations can lead to one type, and each has its own bans.
                    if let Some(permission) = self.definition(object_type).and_then(|it| it.permission(target.as_str()))
                        && seen.insert((object_type, target, path.first().copied(), is_contained))
                    {
                        sources.push(Source { object_type, permission, path: path.clone(), is_contained });
                    }
                }
            }
        }
        sources
    }
}

/// Returns the exclusions, intersections and `.all` arrows of an expression, except those on the right of a `-`.
pub(crate) fn restrictions(expression: &Expression) -> Vec<&Expression> {
    let (is_one, operands) = match expression {
        Expression::Nil | Expression::SelfObject | Expression::Granted | Expression::Computed(_) => (false, &[][..]),
        Expression::Arrow(arrow) => (arrow.steps.iter().any(|step| step.mode == Mode::All), &[][..]),
        Expression::Union(operands) => (false, operands.as_slice()),
        Expression::Intersection(operands) => (true, operands.as_slice()),
        Expression::Exclusion(base, _) => (true, std::slice::from_ref(&**base)),
    };
    is_one.then_some(expression).into_iter().chain(operands.iter().flat_map(restrictions)).collect()
}

impl Bypass<'_> {
    /// Returns another permission that gets subjects directly from this one.
    fn dependent(&self) -> Option<String> {
        let is_use = |from: &TypeName, leaf: (&Expression, bool)| match leaf {
            (Expression::Computed(name), false) => {
                from == self.object_type && name.as_str() == self.permission.name.as_str()
            }
            (Expression::Arrow(arrow), false) if arrow.target.as_str() == self.permission.name.as_str() => {
                self.schema.reached_by(from, arrow).contains(self.object_type)
            }
            _ => false,
        };
        self.schema.definitions().find_map(|definition| {
            let mut others = definition.permissions().iter().filter(|it| !std::ptr::eq(*it, self.permission));
            let found =
                others.find(|it| it.expression.leaves().into_iter().any(|leaf| is_use(definition.name(), leaf)))?;
            Some(format!("{}#{}", definition.name(), found.name))
        })
    }

    /// Returns whether a restricting permission inherits from itself, so that no chain of arrows reaches all of its bans.
    fn is_nested(&self) -> bool {
        let mut seen = BTreeSet::new();
        self.restrictions.iter().any(|(source, _)| {
            if !seen.insert((source.object_type, &source.permission.name)) {
                return false;
            }
            let mut others = self.schema.sources(source.object_type, source.permission).into_iter().skip(1);
            others.any(|other| std::ptr::eq(other.permission, source.permission))
        })
    }

    /// Returns the expression with the bans applied to grants, and with the same result for other subjects. There is none for an
    /// intersection, where only the author knows which operand a grant replaces.
    fn corrected(&self) -> Option<Expression> {
        let mut bans = Vec::new();
        for (source, operator) in &self.restrictions {
            let Expression::Exclusion(_, taken) = operator else { return None };
            for ban in operands(taken) {
                let ban = through(&source.path, ban)?;
                if !bans.contains(&ban) {
                    bans.push(ban);
                }
                if bans.len().max(self.restrictions.len()) > RESTRICTIONS_MAX {
                    return None;
                }
            }
        }
        let bans = Box::new(union(bans));
        Some(match &self.permission.expression {
            whole if restrictions(whole).into_iter().any(Expression::names_granted) => {
                replace_granted(whole, &Expression::Exclusion(Box::new(Expression::Granted), bans))
            }
            whole => {
                let others = operands(whole).iter().filter(|operand| **operand != Expression::Granted).cloned();
                union(others.chain([Expression::Exclusion(Box::new(Expression::Granted), bans)]).collect())
            }
        })
    }
}

fn replace_granted(expression: &Expression, with: &Expression) -> Expression {
    let replace = |operand: &Expression| replace_granted(operand, with);
    match expression {
        Expression::Granted => with.clone(),
        Expression::Nil | Expression::SelfObject | Expression::Computed(_) | Expression::Arrow(_) => expression.clone(),
        Expression::Union(operands) => Expression::Union(operands.iter().map(replace).collect()),
        Expression::Intersection(operands) => Expression::Intersection(operands.iter().map(replace).collect()),
        Expression::Exclusion(base, taken) => Expression::Exclusion(Box::new(replace(base)), taken.clone()),
    }
}

fn operands(expression: &Expression) -> &[Expression] {
    if let Expression::Union(operands) = expression { operands } else { std::slice::from_ref(expression) }
}

fn union(mut operands: Vec<Expression>) -> Expression {
    if operands.len() == 1 { operands.remove(0) } else { Expression::Union(operands) }
}

/// Returns the expression that evaluates `ban` on the objects at the end of a path, if the language has one.
fn through(path: &[&RelationName], ban: &Expression) -> Option<Expression> {
    let (rest, target) = match ban {
        _ if path.is_empty() => return Some(ban.clone()),
        Expression::Computed(name) => (&[][..], name),
        Expression::Arrow(arrow) => (arrow.steps.as_slice(), &arrow.target),
        _ => return None,
    };
    let steps = path.iter().map(|relation| ArrowHop { relation: (*relation).clone(), mode: Mode::Any });
    let steps: Vec<ArrowHop> = steps.chain(rest.iter().cloned()).collect();
    (steps.len() <= limit::ARROWS_MAX).then(|| Expression::Arrow(Arrow { steps, target: target.clone() }))
}

impl fmt::Display for Bypass<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { schema, object_type, permission: Permission { name, .. }, restrictions } = self;
        let (source, operator) = &restrictions[0];
        let sign = match (operator, schema.is_model()) {
            (Expression::Exclusion(..), false) => "-",
            (Expression::Exclusion(..), true) => "but not",
            (Expression::Intersection(_), false) => "&",
            (Expression::Intersection(_), true) => "and",
            _ => ".all",
        };
        let place = format!("{}#{}", source.object_type, source.permission.name);
        write!(f, "a grant of `{object_type}#{name}` ignores the `{sign}` in `{place}`: ")?;
        if matches!(operator, Expression::Exclusion(..)) && !self.permission.expression.names_granted() {
            return write!(
                f,
                "another way to `{name}` avoids that ban, so repeat it in `{name}` if holders must meet it"
            );
        }
        if schema.is_model() {
            return f.write_str("an OpenFGA model cannot restrict grants, so give this access with tuples instead");
        }
        if schema.takes_away(object_type, name.as_str()) {
            return f.write_str("an excluded permission cannot name `granted`, so give this access with relationships");
        }
        if !schema.directives().contains(&Directive::Grants) {
            f.write_str("add `use grants`, and ")?;
        }
        match self.corrected() {
            Some(corrected) => {
                write!(f, "write `permission {name} = {corrected}` in `{object_type}`")?;
                f.write_str(if self.is_nested() { ", and subtract the bans of higher ancestors too" } else { "" })
            }
            None => write!(f, "restrict `granted` in `{object_type}#{name}` too, as in `(viewer + granted) & member`"),
        }?;
        if !self.permission.expression.names_granted()
            && let Some(dependent) = self.dependent()
        {
            write!(f, "; the grant then also gives the permissions that use `{name}`, such as `{dependent}`")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::compile;

    fn warning(view: &str) -> Option<String> {
        let schema = compile(&format!(
            "use grants definition user {{}}
             definition org {{ relation viewer: user relation banned: user
                 permission view = (viewer + granted) - banned permission both = viewer & banned }}
             definition doc {{ relation parent: org relation role: org relation viewer: user relation banned: user
                 permission edit = viewer - banned permission view = {view} }}"
        ))
        .unwrap();
        schema.bypassed_by(&"doc#view".parse().unwrap()).next().map(|bypass| bypass.to_string())
    }

    #[test]
    fn the_suggested_line_compiles_and_ends_the_warning() {
        for (view, corrected) in [
            ("(parent->view + granted) - banned", "(parent->view + (granted - parent->banned)) - banned"),
            ("granted + parent->view", "parent->view + (granted - parent->banned)"),
            (
                "granted + parent->view + role->view",
                "parent->view + role->view + (granted - (parent->banned + role->banned))",
            ),
        ] {
            let found = warning(view).unwrap();
            assert!(found.contains(&format!("`permission view = {corrected}`")), "{found}");
            assert_eq!(warning(corrected), None);
        }
    }

    #[test]
    fn only_a_ban_that_holders_miss_has_a_warning() {
        for view in ["viewer - banned", "edit", "viewer + parent->view", "viewer + (edit - banned)", "role->view"] {
            assert_eq!(warning(view), None, "{view}");
        }
        assert!(warning("viewer + edit").unwrap().contains("ignores the `-` in `doc#edit`: another way"));
    }

    #[test]
    fn intersections_restrict_only_on_the_object_and_its_containers() {
        for view in ["viewer & banned", "role.all(viewer)", "parent->both", "granted + parent->both"] {
            assert!(warning(view).is_some(), "{view}");
        }
        for view in ["viewer", "role->both", "granted + edit", "granted & parent->both"] {
            assert_eq!(warning(view), None, "{view}");
        }
    }

    #[test]
    fn the_warning_names_a_permission_that_the_line_also_gives() {
        assert!(warning("viewer & banned permission delete = view").unwrap().ends_with("such as `doc#delete`"));
        assert!(!warning("viewer & banned").unwrap().contains("also gives"));
    }

    #[test]
    fn a_wide_permission_gets_a_short_warning() {
        assert!(warning(&vec!["(viewer & banned)"; 3_000].join(" + ")).unwrap().len() < 200);
    }
}
