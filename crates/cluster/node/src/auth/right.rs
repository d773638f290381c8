//! The rights that API calls require.
//!
//! [`portcullis_model::Right`] is a released, exhaustive enum and cannot gain variants, so this one extends it.

use portcullis_model::{self as model, Object, PermissionName, TenantId, TypeName};

macro_rules! rights {
    (released: $($old:ident),+; $($(#[$doc:meta])+ $new:ident = $name:literal,)+) => {
        /// A permission on the type `tenant` that an API call may require.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Right {
            $(#[doc = concat!("See [`model::Right::", stringify!($old), "`].")] $old,)+
            $($(#[$doc])+ $new,)+
        }

        impl Right {
            pub const ALL: &[Self] = &[$(Self::$old,)+ $(Self::$new,)+];

            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$old => model::Right::$old.as_str(),)+
                    $(Self::$new => $name,)+
                }
            }
        }
    };
}

rights! {
    released: Check, Read, Write, Define, Grant, Revoke, Review, Audit, Administer, Impersonate, Escalate, Witness, Score;
    /// Manage users and groups through SCIM.
    Provision = "provision",
    /// Deliver Shared Signals events.
    Signal = "signal",
    /// Supply relationships that are valid for one check or lookup.
    Contextualize = "contextualize",
    /// Report the progress of grants in the targets of a broker.
    Mirror = "mirror",
    /// Write the roles whose ids begin with `custom/` and, with `grant`, grant them.
    DefineRoles = "define_roles",
}

impl Right {
    pub fn permission(self) -> PermissionName {
        PermissionName::new(self.as_str()).expect("INVARIANT: the names of rights match the grammar")
    }

    /// Returns the object type that rights apply to, which is `tenant`.
    pub fn object_type() -> TypeName {
        model::Right::object_type()
    }

    /// Returns the object that represents a tenant.
    pub fn scope(tenant: &TenantId) -> Object {
        model::Right::scope(tenant)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_released_right_is_included() {
        let names: Vec<_> = Right::ALL.iter().map(|right| right.permission().as_str().to_owned()).collect();
        assert_eq!(names[..model::Right::ALL.len()], model::Right::ALL.map(model::Right::as_str));
    }
}
