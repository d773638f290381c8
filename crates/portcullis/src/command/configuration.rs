//! Configuration as code: a tenant's schema, roles, entitlements, separations and route rules as YAML files.

pub(super) mod access;
pub(crate) mod apply;
pub(super) mod change;
mod dry_run;
pub(crate) mod export;
pub(super) mod format;
pub(super) mod load;
mod preview;
mod report;
mod rollout;
pub(super) mod sandbox;
mod unmanaged;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use portcullis_cli::Global;
use portcullis_client::{Client, v1};
pub(super) use portcullis_machine::configuration::{
    EntitlementSpec as Entitlement, RoleSpec as Role, SeparationSpec as Separation,
};
use portcullis_model::{EntitlementId, Revision, RoleId, Route, RouteId, SeparationId, TenantId};
use portcullis_schema::Schema;
use portcullis_wire as wire;

use super::pages::all_pages;
use super::warnings::Warnings;
pub(super) use portcullis_eval::compare::Comparison;
pub(super) use preview::Preview;
pub(super) use report::access_lines;

/// What files declare, or what a tenant has. Defaults are filled in, so equal values mean the same.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Configuration {
    pub(super) schema: Option<String>,
    pub(super) roles: BTreeMap<RoleId, Role>,
    pub(super) entitlements: BTreeMap<EntitlementId, Entitlement>,
    pub(super) separations: BTreeMap<SeparationId, Separation>,
    pub(super) routes: BTreeMap<RouteId, Route>,
    /// The prefixes of the ids that pruning spares. Only files have them.
    pub(super) unmanaged: BTreeSet<unmanaged::Prefix>,
}

/// A tenant's configuration, as it was read from the cluster.
struct Stored {
    tenant: TenantId,
    configuration: Configuration,
}

impl Configuration {
    /// Examines a schema, which replaces `old`, and the roles and entitlements under it.
    pub(super) fn warnings<'a>(&self, schema: &'a Schema, old: Option<&Schema>) -> Warnings<'a> {
        let mut warnings = Warnings::new(schema);
        warnings.add_schema(old);
        for (id, role) in &self.roles {
            let permissions = change::texts(&role.permissions);
            let inherits = change::texts(&role.inherits);
            warnings.add_role(v1::Role { id: id.to_string(), permissions, inherits, ..v1::Role::default() });
        }
        for (id, Entitlement { policy, .. }) in &self.entitlements {
            for name in policy.who.iter().map(ToString::to_string).chain([policy.scope.to_string()]) {
                warnings.add_name(&format!("entitlement `{id}`"), &name);
            }
            warnings.add_grant(policy.role.as_str(), &policy.scope);
        }
        warnings
    }

    fn compiled_schema(&self) -> Option<Schema> {
        portcullis_schema::compile(self.schema.as_ref()?).ok()
    }

    /// Returns the roles as the evaluator takes them.
    pub(super) fn model_roles(&self) -> impl Iterator<Item = portcullis_model::Role> {
        self.roles.clone().into_iter().map(|(id, Role { permissions, inherits, .. })| portcullis_model::Role {
            id,
            permissions,
            inherits,
            created: Revision(0),
            modified: Revision(0),
        })
    }
}

impl Stored {
    async fn read(client: &Client, global: &Global) -> anyhow::Result<Self> {
        let tenant = tenant(client, global).await?;
        ensure!(
            tenant != TenantId::system(),
            "`system` holds the cluster's rights, and is not configured by files: give another --tenant"
        );
        let mut configuration = Configuration::default();
        // This is first because it needs the right `read`, without which the entitlements would be listed only in part.
        for role in all_pages!(client.list_roles(v1::ListRolesRequest::default()).roles)? {
            let id: RoleId = role.id.parse()?;
            let permissions = wire::fields("permissions", &role.permissions)?;
            let inherits = wire::fields("inherits", &role.inherits)?;
            configuration.roles.insert(id, Role { permissions, inherits, elevated_only: role.elevated_only });
        }
        configuration.schema = super::schema::stored(client).await?;
        for entitlement in all_pages!(client.list_entitlements(v1::ListEntitlementsRequest::default()).entitlements)? {
            let (id, policy) = wire::entitlement(Some(&entitlement))?;
            configuration.entitlements.insert(id, Entitlement { policy, strict: entitlement.strict() });
        }
        for separation in client.list_separations(v1::ListSeparationsRequest::default()).await?.separations {
            let (id, roles, max, kind) = wire::separation(Some(&separation))?;
            configuration.separations.insert(id, Separation { roles, max, kind });
        }
        for route in client.list_routes(v1::ListRoutesRequest::default()).await?.routes {
            let route = wire::route(route)?;
            configuration.routes.insert(route.id().clone(), route);
        }
        Ok(Self { tenant, configuration })
    }
}

/// Returns the tenant of calls that name none.
pub(super) async fn tenant(client: &Client, global: &Global) -> anyhow::Result<TenantId> {
    let mut name = global.tenant.clone();
    if name.is_empty() {
        let current = client.get_current_api_key(v1::GetCurrentApiKeyRequest::default()).await?;
        name = current.api_key.map_or_default(|key| key.default_tenant);
    }
    Ok(wire::tenant(&name)?)
}
