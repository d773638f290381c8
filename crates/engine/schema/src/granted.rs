//! The term `granted`, which places grants inside the expression of a permission.
//!
//! INVARIANT: no exclusion depends on `granted`, so a grant can only add access. Early acknowledgement, the response guard
//! and the early end of grants all rely on that.

use std::collections::BTreeSet;
use std::fmt;

use portcullis_model::{PermissionPattern, TypeName};

use crate::excerpt::Diagnostics;
use crate::expression::Expression;
use crate::graph::{EdgeKind, Graph};
use crate::problem::ProblemKind;
use crate::schema::{Definition, Directive, Item, Permission, Schema};

/// A permission whose `-` or `&` does not apply to the holders of grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bypass<'a> {
    object_type: &'a TypeName,
    permission: &'a Permission,
}

impl Schema {
    /// Returns whether the subjects of a relation or permission can depend on grants. False if there is no such member.
    pub fn depends_on_grants(&self, object_type: &TypeName, name: &str) -> bool {
        self.graph().id(object_type, name).is_some_and(|id| self.granting().contains(&id))
    }

    /// Returns the permissions that an entry of a role gives regardless of their `-` or `&`.
    pub fn bypassed_by(&self, pattern: &PermissionPattern) -> Vec<Bypass<'_>> {
        let Some(definition) = self.definition(pattern.object_type()) else { return Vec::new() };
        let named: Vec<&Permission> = match pattern {
            PermissionPattern::One(one) => definition.permission(one.name.as_str()).into_iter().collect(),
            PermissionPattern::All(_) => definition.permissions().iter().collect(),
        };
        let bypassed =
            named.into_iter().filter(|one| !one.expression.names_granted() && is_restricted(definition, one));
        bypassed.map(|permission| Bypass { object_type: definition.name(), permission }).collect()
    }
}

/// Returns whether a permission, or one that it is computed from on the same object, has a `-` or `&`.
fn is_restricted(definition: &Definition, permission: &Permission) -> bool {
    let mut waiting = vec![&permission.expression];
    let mut seen = BTreeSet::new();
    while let Some(expression) = waiting.pop() {
        match expression {
            Expression::Intersection(_) | Expression::Exclusion(..) => return true,
            Expression::Union(operands) => waiting.extend(operands),
            Expression::Computed(name) if seen.insert(name) => {
                waiting.extend(definition.permission(name.as_str()).map(|other| &other.expression));
            }
            Expression::Nil
            | Expression::SelfObject
            | Expression::Granted
            | Expression::Computed(_)
            | Expression::Arrow(_) => {}
        }
    }
    false
}

impl fmt::Display for Bypass<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "a grant of `{}#{}` ignores the `-` and `&` in the schema: add `use grants` and name `granted` in that \
             permission, as in `(viewer + granted) - banned`",
            self.object_type, self.permission.name
        )
    }
}

/// Reports each `granted` that an exclusion depends on.
pub(crate) fn check(schema: &Schema, found: &mut Diagnostics) {
    if !schema.directives().contains(&Directive::Grants) {
        return;
    }
    for definition in schema.definitions() {
        for permission in definition.permissions().iter().filter(|one| one.expression.names_granted()) {
            let is_excluded = schema.takes_away(definition.name(), permission.name.as_str());
            for ((leaf, is_subtracted), location) in permission.expression.leaves().into_iter().zip(&permission.leaves)
            {
                if *leaf == Expression::Granted && (is_excluded || is_subtracted) {
                    found.add(
                        *location,
                        ProblemKind::GrantedExcluded { name: format!("{}#{}", definition.name(), permission.name) },
                    );
                }
            }
        }
    }
}

/// Returns the nodes that name `granted`, and those that depend on one that does.
pub(crate) fn dependents(items: &[Item], graph: &Graph) -> BTreeSet<usize> {
    let mut waiting = Vec::new();
    for definition in items.iter().filter_map(Item::as_definition) {
        let naming = definition.permissions().iter().filter(|one| one.expression.names_granted());
        waiting.extend(naming.filter_map(|one| graph.id(definition.name(), one.name.as_str())));
    }
    let reversed = if waiting.is_empty() { Vec::new() } else { graph.reversed() };
    let mut reached = BTreeSet::new();
    while let Some(id) = waiting.pop() {
        if reached.insert(id) {
            waiting.extend(reversed[id].iter().filter(|edge| edge.way != EdgeKind::Followed).map(|edge| edge.to));
        }
    }
    reached
}

#[cfg(test)]
mod tests {
    use crate::{Edition, compile, compile_in, diff, print};

    fn text(members: &str) -> String {
        format!(
            "use grants definition user {{}}
             definition doc {{ relation parent: doc relation viewer: user relation banned: user {members} }}"
        )
    }

    #[test]
    fn granted_needs_its_directive_and_version_9() {
        let source = text("permission view = (viewer + granted) - banned relation grants: user");
        let schema = compile_in(Edition::V9, &source).unwrap();
        assert!(print(&schema).starts_with("use grants\n"));
        assert_eq!(compile(&print(&schema)).unwrap(), schema);
        assert!(compile_in(Edition::V8, &source).unwrap_err().message(Edition::V8).contains("`use grants` is unknown"));
        assert!(compile(&source.replace("use grants", "")).unwrap_err().to_string().contains("add `use grants`"));
    }

    #[test]
    fn a_relation_named_granted_keeps_its_meaning() {
        let source = text("relation granted: user permission view = viewer - granted");
        let schema = compile(&source.replace("use grants", "")).unwrap();
        assert!(!schema.depends_on_grants(&"doc".parse().unwrap(), "view"));
        assert!(compile(&source).unwrap_err().to_string().contains("`granted` is a reserved word"));
    }

    #[test]
    fn grants_cannot_be_excluded() {
        for members in [
            "permission view = viewer - granted",
            "permission audit = granted permission view = viewer - audit",
            "permission view = granted - parent->view",
            "permission audit = granted relation barred: doc#audit permission view = viewer - barred",
        ] {
            assert!(
                compile(&text(members)).unwrap_err().to_string().contains("a grant could remove access"),
                "{members}"
            );
        }
    }

    #[test]
    fn dependence_on_grants_is_transitive() {
        let schema =
            compile(&text("permission edit = granted relation peer: doc#edit permission view = parent->peer")).unwrap();
        let depends =
            ["edit", "peer", "view", "parent"].map(|name| schema.depends_on_grants(&"doc".parse().unwrap(), name));
        assert_eq!(depends, [true, true, true, false]);
    }

    #[test]
    fn restricted_permissions_without_granted_are_bypassed() {
        let members = "permission open = viewer permission safe = (viewer + granted) - banned
            permission view = viewer - banned permission both = viewer & banned permission alias = open + view";
        let schema = compile(&text(members)).unwrap();
        let names = |pattern: &str| -> Vec<String> {
            schema.bypassed_by(&pattern.parse().unwrap()).iter().map(|one| one.permission.name.to_string()).collect()
        };
        assert_eq!(names("doc#*"), ["view", "both", "alias"]);
        assert_eq!(names("doc#view"), ["view"]);
        assert!(names("doc#safe").is_empty() && names("doc#other").is_empty() && names("other#view").is_empty());
    }

    #[test]
    fn restricting_grants_takes_access_away() {
        let before = compile(&text("permission view = viewer")).unwrap();
        for (expression, takes_access) in [("viewer + granted", false), ("viewer + (granted - banned)", true)] {
            let after = compile(&text(&format!("permission view = {expression}"))).unwrap();
            assert_eq!(diff(&before, &after)[0].takes_access, takes_access, "{expression}");
        }
    }
}
