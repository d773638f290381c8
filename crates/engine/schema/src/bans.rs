//! Bans that do not apply because a name does not resolve.
//!
//! INVARIANT: `apply` refuses writes by [`Schema::broken_ban`] and [`Schema::dropped_restrictions`], so a change to what they find needs a
//! new cluster version.

use std::collections::BTreeSet;
use std::fmt;

use portcullis_model::{Permission, TypeName};

use crate::expression::{Arrow, Expression};
use crate::schema::{self, Definition, Schema};

/// An arrow that takes access away.
struct Ban<'a> {
    of: &'a TypeName,
    permission: &'a schema::Permission,
    arrow: &'a Arrow,
}

impl Schema {
    /// Describes the first ban that replacing `old` with this schema breaks. A flaw that `old` has too is not reported.
    pub fn broken_ban(&self, old: Option<&Self>) -> Option<String> {
        let older_flaws: Vec<Ban<'_>> =
            old.map_or_default(|old| old.bans().filter(|ban| old.is_dangling(ban)).collect());
        for ban in self.bans() {
            let (with, without) = self.targets(ban.of, ban.arrow);
            let (had, _) = old.map_or_default(|old| old.targets(ban.of, ban.arrow));
            let target = &ban.arrow.target;
            if let Some(lost) = without.intersection(&had).next() {
                return Some(format!(
                    "{ban} would no longer apply through `{lost}`, which loses `{target}`: change the ban too, or keep `{target}`"
                ));
            }
            // A type that is new may be a renamed one.
            let is_new_type = old.is_none_or(|old| old.definition(ban.of).is_none());
            let is_same = |older: &Ban<'_>| {
                older.arrow.to_string() == ban.arrow.to_string() && (is_new_type || older.of == ban.of)
            };
            if with.is_empty() && !older_flaws.iter().any(is_same) {
                return Some(ban.subtracts_nobody());
            }
        }
        None
    }

    /// Describes the flaws of bans that no write is refused for: older ones, and a new type that does not pass a ban on.
    pub fn ineffective_bans(&self, old: Option<&Self>) -> Vec<String> {
        let mut found = Vec::new();
        let Some(old) = old else { return found };
        for ban in self.bans() {
            let (_, without) = self.targets(ban.of, ban.arrow);
            let (had, lacked) = old.targets(ban.of, ban.arrow);
            if self.is_dangling(&ban) && had.is_empty() && !lacked.is_empty() {
                found.push(ban.subtracts_nobody());
            } else if !had.is_empty()
                && let Some(added) = without.iter().find(|of| !had.contains(*of) && !lacked.contains(*of))
            {
                let target = &ban.arrow.target;
                found.push(format!(
                    "{ban} does not apply through `{added}`, which has no `{target}`: define it there, to pass the ban on"
                ));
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
                    && let Some(restriction) = self.restriction_of_holders(definition.name(), permission)
                {
                    let name = Permission { object_type: definition.name().clone(), name: permission.name.clone() };
                    found.push((name, restriction.to_string()));
                }
            }
        }
        found
    }

    /// Returns the part of a permission that can deny the holder of a grant.
    pub(crate) fn restriction_of_holders<'a>(
        &self,
        of: &TypeName,
        permission: &'a schema::Permission,
    ) -> Option<&'a Expression> {
        let whole = &permission.expression;
        if whole.names_granted() {
            crate::bypass::restrictions(whole).into_iter().find(|operator| operator.names_granted())
        } else {
            self.has_bans(of, permission.name.as_str()).then_some(whole)
        }
    }

    fn bans(&self) -> impl Iterator<Item = Ban<'_>> {
        let mut found = Vec::new();
        for (of, permission) in self.definitions().flat_map(|it| it.permissions().iter().map(|one| (it.name(), one))) {
            for (leaf, is_subtracted) in permission.expression.leaves() {
                if let Expression::Arrow(arrow) = leaf
                    && (is_subtracted || self.takes_away(of, permission.name.as_str()))
                {
                    found.push(Ban { of, permission, arrow });
                }
            }
        }
        found.into_iter()
    }

    fn is_dangling(&self, ban: &Ban<'_>) -> bool {
        self.targets(ban.of, ban.arrow).0.is_empty()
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

impl Ban<'_> {
    fn subtracts_nobody(&self) -> String {
        format!(
            "{self} subtracts nobody, because no type that it reaches has `{}`: correct the name",
            self.arrow.target
        )
    }
}

impl fmt::Display for Ban<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}#{}`: the ban `{}`", self.of, self.permission.name, self.arrow)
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
            assert_eq!(old.broken_ban(Some(&old)), None);
            let dangling = schema("barred", "barred", record);
            assert!(dangling.broken_ban(None).unwrap().contains("subtracts nobody"));
            assert!(dangling.broken_ban(Some(&old)).unwrap().contains("loses `blocked`"));
            let partly = schema("blocked", "barred", record);
            assert!(partly.broken_ban(Some(&old)).unwrap().contains("through `patient`"));
            assert_eq!(partly.broken_ban(Some(&partly)), None);
            assert_eq!(partly.ineffective_bans(Some(&partly)), [""; 0]);
        }
        assert_eq!(schema("a", "a", "permission view = viewer + parent->b").broken_ban(None), None);
    }

    #[test]
    fn an_older_flaw_is_only_a_warning() {
        let old = schema("a", "a", "permission view = viewer - parent->b");
        let new = schema("a", "c", "permission read = viewer - parent->b");
        assert_eq!(new.broken_ban(Some(&old)), None);
        assert!(new.ineffective_bans(Some(&old))[0].contains("subtracts nobody"));
        let another = schema("a", "a", "permission view = viewer - parent->b - parent->d");
        assert!(another.broken_ban(Some(&old)).unwrap().contains("`parent->d`"));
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
        let old = schema(
            "a",
            "a",
            "permission edit = viewer + (granted - parent->a) permission view = granted + viewer
                permission read = viewer - parent->a permission list = viewer",
        );
        let dropped = old.dropped_restrictions(&schema("a", "a", ""));
        let dropped: Vec<String> = dropped.iter().map(|(name, expression)| format!("{name} = {expression}")).collect();
        assert_eq!(dropped, ["record#edit = granted - parent->a", "record#read = viewer - parent->a"]);
    }
}
