//! The term `granted`, which places grants inside the expression of a permission.
//!
//! INVARIANT: no exclusion depends on `granted`, so a grant can only add access. Early acknowledgement, the response guard
//! and the early end of grants all rely on that.

use std::collections::BTreeSet;

use portcullis_model::TypeName;

use crate::excerpt::Diagnostics;
use crate::expression::Expression;
use crate::graph::{EdgeKind, Graph};
use crate::problem::ProblemKind;
use crate::schema::{Directive, Item, Schema};

impl Schema {
    /// Returns whether the subjects of a relation or permission can depend on grants. False if there is no such member.
    pub fn depends_on_grants(&self, object_type: &TypeName, name: &str) -> bool {
        self.graph().id(object_type, name).is_some_and(|id| self.granting().contains(&id))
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
    fn restricting_grants_takes_access_away() {
        let before = compile(&text("permission view = viewer")).unwrap();
        for (expression, takes_access) in [("viewer + granted", false), ("viewer + (granted - banned)", true)] {
            let after = compile(&text(&format!("permission view = {expression}"))).unwrap();
            assert_eq!(diff(&before, &after)[0].takes_access, takes_access, "{expression}");
        }
    }
}
