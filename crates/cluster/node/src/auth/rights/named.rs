//! Rights whose names are made at run time, such as `assign_ROLE`.

use std::cell::Cell;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_eval::{self as eval, Bounds, Budget};
use portcullis_model::{Permission, PermissionName, Right, Subject, TenantId};
use tokio::time::Instant;

use super::{Admission, Authorizer, Credential, NEVER};
use crate::facets::Auth;
use crate::read::check::CheckError;
use crate::read::decide::{DecideError, Evaluated, ReadContext};
use crate::read::over::over;
use crate::read::view::Freshness;

impl<'n> Auth<'n> {
    /// Returns whether a caller, and its API key, have a permission over a tenant that is none of the fixed rights.
    pub fn holds_named(
        self,
        caller: &'n Admission,
        name: PermissionName,
        tenant: &'n TenantId,
        deadline: Instant,
    ) -> BoxFuture<'n, Result<bool, DecideError>> {
        let purpose = Permission { object_type: Right::object_type(), name };
        let evaluate = move |read_context: &ReadContext<'_>| {
            let Subject::Object(who) = caller.actor.person() else {
                return Ok(Evaluated { value: false, allows: false });
            };
            let groups = if caller.actor.on_behalf_of.is_none() { caller.groups() } else { &[] };
            let system = TenantId::system();
            let (stored, overlay) = read_context.tenant(&system)?;
            let is_late = || Instant::now() >= deadline;
            let (budget, until, clock) = (&Budget::new(&is_late), &Cell::new(NEVER), read_context.now(self.node));
            let holds = over!(stored, overlay, |snapshot| {
                let serves = match caller.claim() {
                    Some(Credential::Key(_, key)) => {
                        eval::key_binding(snapshot, key, &purpose, clock).map_or(Bounds::NO, |binding| binding.serves)
                    }
                    Some(Credential::Proven { .. }) | None => Bounds::YES,
                };
                let authorizer = Authorizer { snapshot, clock, budget, until };
                authorizer.holds_named(who, groups, &purpose.name, tenant).map(|holds| holds.and(serves))
            })?;
            let value = holds.decided().ok_or(CheckError::Undecided)?;
            Ok(Evaluated { value, allows: value })
        };
        async move {
            Ok(self.node.checks().decide(Freshness::Linearizable, &TenantId::system(), deadline, evaluate).await?.0)
        }
        .boxed()
    }
}
