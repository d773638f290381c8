//! Bans that stop applying because a name no longer resolves. Such schemas are legal, so they get warnings.

use std::collections::BTreeSet;

use portcullis_model::{Permission, TypeName};

use crate::expression::{Arrow, Expression};
use crate::schema::{self, Definition, Schema};

impl Schema {
    /// Describes each subtracted arrow that leads to nothing, or that misses a type which it did not miss in the `old` schema.
    pub fn ineffective_bans(&self, old: Option<&Self>) -> Vec<String> {
        let mut found = Vec::new();
        for (of, permission) in self.definitions().flat_map(|it| it.permissions().iter().map(|one| (it.name(), one))) {
            for (leaf, is_subtracted) in permission.expression.leaves() {
                let Expression::Arrow(arrow) = leaf else { continue };
                if !is_subtracted && !self.takes_away(of, permission.name.as_str()) {
                    continue;
                }
                let (with, without) = self.targets(of, arrow);
                let (had, lacked) = old.map_or_default(|old| old.targets(of, arrow));
                let place = format!("`{of}#{}`: the ban `{arrow}`", permission.name);
                let target = &arrow.target;
                if with.is_empty() {
                    found.push(format!(
                        "{place} subtracts nobody, because no type that it reaches has `{target}`: correct the name"
                    ));
                } else if let Some(lost) = without.intersection(&had).next() {
                    found.push(format!(
                        "{place} no longer applies through `{lost}`, which has lost `{target}`: restore it"
                    ));
                } else if let Some(added) = without.difference(&lacked).next().filter(|_| !had.is_empty()) {
                    found.push(format!(
                        "{place} does not apply through `{added}`, which has no `{target}`: define it there, to pass the ban on"
                    ));
                }
            }
        }
        found
    }

    /// Returns the permissions that restrict grants here and that `new` lacks, each with that restriction. A role that still lists
    /// one gives it to every holder.
    pub fn dropped_restrictions(&self, new: &Self) -> Vec<(Permission, String)> {
        let mut found = Vec::new();
        for definition in self.definitions() {
            let after = new.definition(definition.name());
            for permission in definition.permissions() {
                if after.is_none_or(|after| after.permission(permission.name.as_str()).is_none())
                    && let Some(restriction) = permission.restriction_of_grants()
                {
                    let name = Permission { object_type: definition.name().clone(), name: permission.name.clone() };
                    found.push((name, restriction.to_string()));
                }
            }
        }
        found
    }

    /// Returns the types at the end of an arrow: those that have its target, and those that lack it.
    fn targets<'a>(&'a self, from: &'a TypeName, arrow: &Arrow) -> (BTreeSet<&'a TypeName>, BTreeSet<&'a TypeName>) {
        self.reached_by(from, arrow).into_iter().partition(|name| {
            self.definition(name).is_some_and(|definition| definition.member(arrow.target.as_str()).is_some())
        })
    }

    pub(crate) fn reached_by<'a>(&'a self, from: &'a TypeName, arrow: &Arrow) -> BTreeSet<&'a TypeName> {
        arrow.steps.iter().fold(BTreeSet::from([from]), |types, step| {
            types.into_iter().flat_map(|it| self.related(it, &step.relation)).map(Definition::name).collect()
        })
    }
}

impl schema::Permission {
    /// Returns the outermost `-` or `&` that applies to `granted`.
    pub(crate) fn restriction_of_grants(&self) -> Option<&Expression> {
        crate::bypass::restrictions(&self.expression).into_iter().find(|operator| operator.names_granted())
    }
}

#[cfg(test)]
mod tests {
    use crate::{Schema, compile};

    fn schema(clinic: &str, patient: &str, record: &str) -> Schema {
        compile(&format!(
            "use grants definition user {{}} definition clinic {{ relation {clinic}: user }}
             definition patient {{ relation {patient}: user }}
             definition record {{ relation parent: clinic | patient relation viewer: user {record} }}"
        ))
        .unwrap()
    }

    #[test]
    fn a_subtracted_arrow_is_reported_once_a_type_lacks_its_target() {
        for record in [
            "permission view = viewer - parent->blocked",
            "permission ban = parent->blocked permission view = viewer - ban",
        ] {
            let old = schema("blocked", "blocked", record);
            assert_eq!(old.ineffective_bans(Some(&old)), [""; 0]);
            assert!(schema("barred", "barred", record).ineffective_bans(None)[0].contains("subtracts nobody"));
            let partly = schema("blocked", "barred", record);
            assert!(partly.ineffective_bans(Some(&old))[0].contains("through `patient`"));
            assert_eq!(partly.ineffective_bans(Some(&partly)), [""; 0]);
        }
        assert_eq!(schema("a", "a", "permission view = viewer + parent->b").ineffective_bans(None), [""; 0]);
    }

    #[test]
    fn a_new_level_must_pass_a_ban_on() {
        let with = |parents: &str| {
            let rest = format!("relation home: {parents} permission view = viewer - home->blocked");
            schema("blocked", "other", &rest)
        };
        let found = with("clinic | patient").ineffective_bans(Some(&with("clinic")));
        assert!(found[0].contains("does not apply through `patient`"), "{found:?}");
    }

    #[test]
    fn only_a_permission_that_restricted_grants_is_missed() {
        let old =
            schema("a", "a", "permission edit = viewer + (granted - parent->a) permission view = granted + viewer");
        let dropped = old.dropped_restrictions(&schema("a", "a", ""));
        let dropped: Vec<String> = dropped.iter().map(|(name, expression)| format!("{name} = {expression}")).collect();
        assert_eq!(dropped, ["record#edit = granted - parent->a"]);
    }
}
