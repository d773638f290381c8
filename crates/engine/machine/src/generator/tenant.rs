//! Draws the commands about a tenant's data.

use std::collections::BTreeSet;
use std::num::NonZeroU64;

use portcullis_model::{Alert, AlertRule, PermissionPattern, Relationship, RoleId, RouteSpec};

use super::{
    Commands, GRANTS, LOCKS, ROLES, SCHEMAS, SCOPES, SCORED, SUBJECTS, grant_filters, relationship_filters,
    relationships,
};
use crate::Command;
use crate::command::{
    CreateGrant, CreateLock, CreateRole, DeactivateSubject, DeleteLock, DeleteObject, DeleteRelationships, DeleteRole,
    DeleteTuples, End, ExpireGrants, ExpireLocks, ExpireRelationships, OffboardKeepingLinks, OffboardSubject,
    RaiseAlert, ReactivateSubject, ReplaceSubjects, RevokeByFilter, RevokeGrants, SetRisk, StartGrants, Update,
    UpdateRole, WriteRelationships, WriteRoutes, WriteSchema,
};
use crate::elevation::{Elevation, RoleContents, WriteRole};

/// An invalid schema, one that forbids many generated relationships, and one with an exclusion.
const RARE_SCHEMAS: [&str; 3] = [
    "definition user {} definition group { relation member: nobody }",
    "definition user {} definition group { relation member: user }
     definition folder { permission view = nil permission edit = nil permission burn = nil }
     definition document { relation parent: folder permission view = nil permission edit = nil permission burn = nil }",
    "use expiration caveat c(k int) { k == 1 } caveat safe(subject_risk int) { subject_risk < 50 } definition user {}
     definition group { relation member: user | user with c | user with safe | user with expiration | user:* | group#member
       relation banned: user permission staff = member - banned }
     definition folder { relation parent: folder permission view = nil permission edit = nil permission burn = nil }
     definition document { relation parent: folder permission view = nil permission edit = nil permission burn = nil }",
];
/// Hardly any schema allows these.
const FORBIDDEN: [&str; 3] = ["group:g#member@group:g1#manager", "document:a#parent@folder:*", "group:g#banned@user:a"];

impl Commands {
    pub(super) fn create_role(&mut self) -> Command {
        let (permissions, inherits) = self.role_contents();
        let role = CreateRole { id: self.name(&ROLES), permissions, inherits };
        if self.one_in(8) { self.write_role(RoleContents::New(role)) } else { Command::CreateRole(role) }
    }

    pub(super) fn update_role(&mut self) -> Command {
        let (permissions, inherits) = self.role_contents();
        let role = UpdateRole { id: self.name(&ROLES), permissions, inherits };
        if self.one_in(4) { self.write_role(RoleContents::Changed(role)) } else { Command::UpdateRole(role) }
    }

    fn write_role(&mut self, role: RoleContents) -> Command {
        Command::Elevate(Elevation::WriteRole(WriteRole { role, elevated_only: self.one_in(2) }))
    }

    fn role_contents(&mut self) -> (BTreeSet<PermissionPattern>, BTreeSet<RoleId>) {
        let patterns = ["document#view", "document#edit", "folder#*", "document#*"];
        let permissions = (0..self.rng.one_of(&[0, 1, 1, 2, 2])).map(|_| self.name(&patterns)).collect();
        let inherits = (0..self.rng.one_of(&[0, 0, 1, 1, 1, 2])).map(|_| self.name(&ROLES)).collect();
        (permissions, inherits)
    }

    pub(super) fn delete_role(&mut self) -> Command {
        Command::DeleteRole(DeleteRole { id: self.name(&ROLES) })
    }

    pub(super) fn create_grant(&mut self) -> Command {
        let ms = self.number(20_000);
        // Some windows have begun, are over, or end before they start.
        let from = if self.one_in(8) { self.now.minus_ms(self.number(40_000)) } else { self.now };
        let start = self.rng.one_of(&[None, None, Some(from.plus_ms(ms))]);
        let at = End::At(from.plus_ms(if self.one_in(8) { ms / 2 } else { ms + 7_000 }));
        let after = End::After(NonZeroU64::new(ms + 1).unwrap());
        Command::CreateGrant(Box::new(CreateGrant {
            id: self.name(&GRANTS),
            subject: self.name(&SUBJECTS),
            role: self.name(&ROLES),
            scope: self.name(&SCOPES),
            start,
            end: self.rng.one_of(&[End::Never, at, after, after]),
        }))
    }

    pub(super) fn revoke_grants(&mut self) -> Command {
        let count = self.rng.one_of(&[0, 1, 1, 1, 1, 2, 2]);
        Command::RevokeGrants(RevokeGrants { ids: (0..count).map(|_| self.name(&GRANTS)).collect() })
    }

    pub(super) fn revoke_by_filter(&mut self) -> Command {
        Command::RevokeByFilter(RevokeByFilter { filter: self.rng.one_of(&grant_filters()) })
    }

    pub(super) fn start_grants(&mut self) -> Command {
        let mut due = self.due.starts.clone();
        for one in &mut due {
            one.version.0 += u64::from(self.one_in(9));
            if self.one_in(10) {
                one.scope = "document:elsewhere".parse().unwrap();
            }
        }
        Command::StartGrants(StartGrants { due })
    }

    pub(super) fn expire_grants(&mut self) -> Command {
        let mut due = self.due.ends.clone();
        for one in &mut due {
            one.version.0 += u64::from(self.one_in(9));
        }
        Command::ExpireGrants(ExpireGrants { due })
    }

    pub(super) fn write_relationships(&mut self) -> Command {
        let count = if self.one_in(30) { 0 } else { 1 + self.rng.below(5) };
        Command::WriteRelationships(WriteRelationships { updates: (0..count).map(|_| self.update()).collect() })
    }

    fn update(&mut self) -> Update {
        let relationship: Relationship =
            if self.one_in(60) { self.name(&FORBIDDEN) } else { self.rng.one_of(&relationships()) };
        let qualifier = match self.rng.below(10) {
            0 => "[c]".to_owned(),
            1 => r#"[c:{"k":1}]"#.to_owned(),
            2 => format!("[expiration:{}]", self.now.plus_ms(self.number(20_000))),
            3 => "[safe]".to_owned(),
            _ => String::new(),
        };
        let tuple = format!("{relationship}{qualifier}").parse().unwrap();
        match self.rng.below(8) {
            0 => Update::create(tuple),
            1..5 => Update::touch(tuple),
            _ => Update::Delete(relationship),
        }
    }

    pub(super) fn delete_relationships(&mut self) -> Command {
        match self.rng.below(6) {
            0 => Command::DeleteObject(DeleteObject {
                object: self.name(&["user:a", "group:g", "document:a", "folder:f"]),
            }),
            1 => {
                let kept = self.rng.one_of(&relationships());
                let (resource, relation) = (kept.resource.clone(), kept.relation.clone());
                // An update of another resource is refused.
                let update = if self.one_in(4) { self.update() } else { Update::Touch(kept) };
                let kept = WriteRelationships { updates: vec![update] };
                Command::ReplaceSubjects(ReplaceSubjects { resource, relation, kept })
            }
            2 | 3 => {
                Command::DeleteRelationships(DeleteRelationships { filter: self.rng.one_of(&relationship_filters()) })
            }
            _ => {
                // A partial deletion has no subject filter, because its first matches would depend on the index that is scanned.
                let (max, partly) = (self.number(4), self.one_in(2));
                let filters = ["*", "group", "group:g…", "document:a…", "*@user:…", "*#member@group:…#…"];
                let filter = self.name(if partly { &filters[..4] } else { &filters[..] });
                Command::DeleteTuples(DeleteTuples { filter, max, partly })
            }
        }
    }

    pub(super) fn expire_relationships(&mut self) -> Command {
        Command::ExpireRelationships(ExpireRelationships { due: self.due.relationships.clone() })
    }

    pub(super) fn write_schema(&mut self) -> Command {
        let text = if self.one_in(3) { self.rng.one_of(&RARE_SCHEMAS).to_owned() } else { self.name(&SCHEMAS) };
        Command::WriteSchema(WriteSchema { text })
    }

    pub(super) fn lock(&mut self) -> Command {
        match self.rng.below(7) {
            0..3 => {
                let ms = self.number(20_000);
                let targets = [
                    "user:a",
                    "user:ab",
                    "group:g#member",
                    "group:g1#member",
                    "document:a",
                    "folder:f1",
                    "group:g#manager",
                ];
                let ends = [End::At(self.now.plus_ms(ms + 5_000)), End::After(NonZeroU64::new(ms + 1).unwrap())];
                // A lasting lock denies most later checks, which then test little.
                let end = if self.one_in(8) { End::Never } else { self.rng.one_of(&ends) };
                Command::CreateLock(CreateLock { id: self.name(&LOCKS), target: self.name(&targets), end })
            }
            3 | 4 => Command::DeleteLock(DeleteLock { id: self.name(&LOCKS) }),
            _ => {
                let mut due = self.due.locks.clone();
                for one in &mut due {
                    one.version.0 += u64::from(self.one_in(9));
                }
                Command::ExpireLocks(ExpireLocks { due })
            }
        }
    }

    pub(super) fn offboarding(&mut self) -> Command {
        let (subject, max) = (self.name(&SCORED), self.rng.one_of(&[1, 100]));
        match self.rng.below(9) {
            0 | 1 => Command::DeactivateSubject(DeactivateSubject { subject }),
            2 => Command::OffboardSubject(OffboardSubject { subject, max }),
            3 => Command::OffboardKeepingLinks(OffboardKeepingLinks { offboarding: OffboardSubject { subject, max } }),
            _ => Command::ReactivateSubject(ReactivateSubject { subject }),
        }
    }

    /// Route rules use the same IDs as roles.
    pub(super) fn write_routes(&mut self) -> Command {
        let (id, path) = (self.name(&ROLES), self.name(&["/a", "/{a}", "/{*a}"]));
        let (permission, resource) = ("view".to_owned(), "document:a".to_owned());
        let put = vec![RouteSpec { id, path, permission, resource, ..Default::default() }.try_into().unwrap()];
        Command::WriteRoutes(WriteRoutes { put, delete: [].into(), replaces_all: self.one_in(3) })
    }

    pub(super) fn set_risk(&mut self) -> Command {
        let score = self.rng.one_of(&[None, Some(10), Some(90)]).map(|score| score.try_into().unwrap());
        Command::SetRisk(SetRisk { subject: self.name(&SCORED), score })
    }

    pub(super) fn raise_alert(&mut self) -> Command {
        let alert = Alert { rule: AlertRule::DenialBurst, subject: self.name(&SUBJECTS), with: None, times: 50 };
        Command::RaiseAlert(RaiseAlert { alert })
    }
}
