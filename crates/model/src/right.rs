//! Permissions of API callers. A right on the tenant `docs` is a permission on the object `tenant:docs` in the tenant
//! `system`, so it is granted, checked and revoked like any other permission.

use std::collections::BTreeSet;

use crate::{Object, Permission, PermissionName, PermissionPattern, RoleId, TenantId, TypeName};

/// A permission that an API call may require.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum Right {
    /// Run checks and lookups.
    Check,
    /// Read and watch roles, grants, relationships and the schema, and explain decisions.
    Read,
    /// Write relationships.
    Write,
    /// Change roles and the schema. Also requires [`Right::Escalate`], because either change can give any subject any
    /// permission.
    Define,
    /// Grant roles.
    Grant,
    /// Revoke grants.
    Revoke,
    /// Review access requests.
    Review,
    /// Read audit data, such as state hashes.
    Audit,
    /// Manage the cluster, its tenants and its callers.
    Administer,
    /// Act on behalf of another subject, with that subject's rights.
    Impersonate,
    /// Grant permissions that the caller does not hold.
    Escalate,
    /// Submit heads of other audit logs to be witnessed, and nothing else.
    Witness,
    /// Set the risk scores of subjects, and nothing else.
    Score,
    /// Manage users and groups through SCIM.
    Provision,
    /// Deliver Shared Signals events.
    Signal,
    /// Supply relationships that are valid for one check or lookup.
    Contextualize,
    /// Report the progress of grants in the targets of a broker.
    Mirror,
    /// Write the roles whose ids begin with `custom/` and, with `grant`, grant them.
    DefineRoles,
}

/// A role that every cluster has, in the tenant `system`. It cannot be changed or deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuiltInRole {
    /// Has every right.
    Admin,
    /// Can read, grant and revoke.
    Granter,
    /// Can read, and review access requests.
    Reviewer,
    /// Can read, including audit data.
    Auditor,
    /// Can check and read, as a typical service needs.
    Reader,
    /// Can grant permissions that the caller does not hold. Useful only together with another role.
    Escalate,
}

impl Right {
    /// All rights.
    pub const ALL: &[Self] = <Self as strum::VariantArray>::VARIANTS;

    /// Returns the name of the corresponding permission on the type `tenant`.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Returns the corresponding permission name.
    pub fn permission(self) -> PermissionName {
        PermissionName::new(self.as_str()).expect("INVARIANT: rights are named by the grammar")
    }

    /// Returns the object type that rights apply to, which is `tenant`.
    pub fn object_type() -> TypeName {
        TypeName::new("tenant").expect("INVARIANT: the name matches the grammar")
    }

    /// Returns the object that represents a tenant.
    pub fn scope(tenant: &TenantId) -> Object {
        format!("tenant:{tenant}").parse().expect("INVARIANT: a tenant's id is the key of an object")
    }
}

impl BuiltInRole {
    /// All built-in roles.
    pub const ALL: [Self; 6] =
        [Self::Admin, Self::Granter, Self::Reviewer, Self::Auditor, Self::Reader, Self::Escalate];

    /// Returns the role ID.
    pub fn id(self) -> RoleId {
        let id = match self {
            Self::Admin => "admin",
            Self::Granter => "granter",
            Self::Reviewer => "reviewer",
            Self::Auditor => "auditor",
            Self::Reader => "reader",
            Self::Escalate => "escalate",
        };
        RoleId::new(id).expect("INVARIANT: built-in roles are named by the grammar")
    }

    /// Returns the built-in role with this ID, if there is one.
    pub fn named(id: &RoleId) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.id() == *id)
    }

    /// Returns the rights that the role includes.
    pub fn rights(self) -> &'static [Right] {
        match self {
            Self::Admin => Right::ALL,
            Self::Granter => &[Right::Check, Right::Read, Right::Grant, Right::Revoke],
            Self::Reviewer => &[Right::Check, Right::Read, Right::Review],
            Self::Auditor => &[Right::Check, Right::Read, Right::Audit],
            Self::Reader => &[Right::Check, Right::Read],
            Self::Escalate => &[Right::Escalate],
        }
    }

    /// Returns the permission patterns that the role is created with. `Admin` uses a wildcard, so it also includes
    /// rights added later.
    pub fn permissions(self) -> BTreeSet<PermissionPattern> {
        if self == Self::Admin {
            return [PermissionPattern::All(Right::object_type())].into();
        }
        let one = |right: &Right| {
            PermissionPattern::One(Permission { object_type: Right::object_type(), name: right.permission() })
        };
        self.rights().iter().map(one).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_their_grammar_and_are_found() {
        for right in Right::ALL {
            assert_eq!(right.permission().as_str(), right.as_str());
        }
        for role in BuiltInRole::ALL {
            assert_eq!(BuiltInRole::named(&role.id()), Some(role));
            assert!(!role.permissions().is_empty());
        }
        assert_eq!(Right::scope(&TenantId::system()).to_string(), "tenant:system");
    }
}
