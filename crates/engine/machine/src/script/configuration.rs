//! Script syntax for a change of the whole configuration.

use super::LineError;
use crate::Command;
use crate::command::{CreateRole, UpdateRole};
use crate::configuration::{ApplyConfiguration, EntitlementSpec, RoleSpec, SeparationSpec};
use crate::elevation::{CreateSeparation, Elevation, PutEntitlement, RoleContents, WriteRole};

pub(super) fn command(parts: &str) -> Result<Command, LineError> {
    let mut change = ApplyConfiguration::default();
    for part in parts.split(" && ") {
        if part.trim() == "stale" {
            change.expected = vec![0; 32];
        } else {
            add(&mut change, super::request::command(part)?)?;
        }
    }
    Ok(Command::ApplyConfiguration(Box::new(change)))
}

#[expect(clippy::wildcard_enum_match_arm, reason = "other commands are not about the configuration")]
fn add(change: &mut ApplyConfiguration, part: Command) -> Result<(), LineError> {
    let mut put_role = |role, elevated_only| {
        let (RoleContents::New(CreateRole { id, permissions, inherits })
        | RoleContents::Changed(UpdateRole { id, permissions, inherits })) = role;
        change.roles.insert(id, Some(RoleSpec { permissions, inherits, elevated_only }));
    };
    let mut put_entitlement = |PutEntitlement { id, policy, .. }, strict| {
        change.entitlements.insert(id, Some(EntitlementSpec { policy, strict }));
    };
    match part {
        Command::WriteSchema(schema) => change.schema = Some(schema),
        Command::WriteRoutes(routes) => change.routes = routes,
        Command::CreateRole(role) => put_role(RoleContents::New(role), false),
        Command::UpdateRole(role) => put_role(RoleContents::Changed(role), false),
        Command::DeleteRole(role) => drop(change.roles.insert(role.id, None)),
        Command::Elevate(Elevation::WriteRole(WriteRole { role, elevated_only })) => put_role(role, elevated_only),
        Command::Elevate(Elevation::PutEntitlement(put)) => put_entitlement(*put, false),
        Command::Elevate(Elevation::WriteEntitlement(write)) => put_entitlement(write.put, write.strict),
        Command::Elevate(Elevation::DeleteEntitlement(delete)) => drop(change.entitlements.insert(delete.id, None)),
        Command::Elevate(Elevation::Separate(CreateSeparation { id, roles, max, kind })) => {
            change.separations.insert(id, SeparationSpec { roles, max, kind });
        }
        Command::Elevate(Elevation::Join(delete)) => drop(change.deleted_separations.insert(delete.id)),
        _ => return Err(LineError::Unclear),
    }
    Ok(())
}
