//! The methods of `portcullis.v1.Tenants` that treat a tenant's configuration as a whole.

mod dry_run;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use portcullis_machine::command::WriteSchema;
use portcullis_machine::configuration::{ApplyConfiguration, EntitlementSpec, RoleSpec, SeparationSpec};
use portcullis_model::{NameError, TenantId};
use portcullis_node::Right;
use portcullis_wire::{self as wire, FieldError, v1};

use crate::auth::custom_roles::{RoleChange, WRITES_ROLES};
use crate::call::{Call, position};
use crate::warnings::Change;
use crate::{Error, Request, Service, entitlements, error, routes};

/// The most entitlements of one change that are examined for warnings.
const EXAMINED_MAX: usize = 100;

impl Service {
    pub async fn get_configuration_digest(
        &self,
        request: Request<v1::GetConfigurationDigestRequest>,
    ) -> Result<v1::GetConfigurationDigestResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        let source = call.source(&tenant, None).await?;
        call.require_tenant(&source, &tenant).await?;
        Ok(v1::GetConfigurationDigestResponse {
            digest: wire::page_token(Some(&call.node.reads().configuration_digest(&tenant).await?)),
            can_apply: true,
        })
    }

    pub async fn apply_configuration(
        &self,
        request: Request<v1::ApplyConfigurationRequest>,
    ) -> Result<v1::ApplyConfigurationResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let role_change = role_change(&call.message);
        let has_other_parts = role_change.is_none();
        let (call, message) = match role_change {
            Some(change) => change.authorize(call, &tenant).await?.split(),
            None => call.needing(&[Right::Define], &tenant).await?.split(),
        };
        if tenant == TenantId::system() {
            return Err(error::invalid("tenant", "`system` holds the cluster's rights: use the single methods there"));
        }
        let command = configuration_command(&message)?;
        if has_other_parts && may_widen(&command) {
            call.require(&[Right::Escalate], &tenant).await?;
        }
        let put = command.entitlements.iter().filter(|(_, new)| new.is_some());
        let examined: Vec<_> = put.map(|(id, _)| id.clone()).take(EXAMINED_MAX).collect();
        let written = call.write(tenant.clone(), message.options.as_ref(), Box::new(command)).await?;
        let mut warnings = Vec::new();
        if call.may_read(&tenant).await {
            for id in &examined {
                warnings.extend(entitlements::examine(&call, &tenant, id, written.revision).await);
            }
        }
        warnings.extend(call.warnings(&tenant, Change::Schema(None)).await);
        Ok(v1::ApplyConfigurationResponse { position: Some(position(&call.node, &written)), warnings })
    }
}

/// Returns the change if it names roles and nothing else.
fn role_change(message: &v1::ApplyConfigurationRequest) -> Option<RoleChange> {
    let v1::ApplyConfigurationRequest {
        schema,
        roles,
        delete_roles,
        entitlements,
        delete_entitlements,
        separations,
        delete_separations,
        routes,
        delete_routes,
        tenant: _,
        expected_digest: _,
        options: _,
    } = message;
    let sets_others = schema.is_some() || !entitlements.is_empty() || !separations.is_empty() || !routes.is_empty();
    let deletes_others = !delete_entitlements.is_empty() || !delete_separations.is_empty() || !delete_routes.is_empty();
    if sets_others || deletes_others || (roles.is_empty() && delete_roles.is_empty()) {
        return None;
    }
    Some(RoleChange {
        ids: roles.iter().map(|role| &role.id).chain(delete_roles).cloned().collect(),
        sets_elevated_only: roles.iter().any(|role| role.elevated_only),
        rights: if roles.is_empty() { &[Right::Define] } else { WRITES_ROLES },
    })
}

/// Returns whether one of the single methods would need `escalate`. Only deleting roles and entitlements, and creating separations,
/// do not.
fn may_widen(command: &ApplyConfiguration) -> bool {
    let ApplyConfiguration { schema, roles, entitlements, deleted_separations, routes, expected: _, separations: _ } =
        command;
    schema.is_some()
        || roles.values().any(Option::is_some)
        || entitlements.values().any(Option::is_some)
        || !(deleted_separations.is_empty() && routes.put.is_empty() && routes.delete.is_empty())
}

/// Converts a request to the command that the cluster applies for it.
pub fn configuration_command(message: &v1::ApplyConfigurationRequest) -> Result<ApplyConfiguration, Error> {
    let role = |role: &v1::ConfiguredRole| {
        let permissions = wire::fields("permissions", &role.permissions)?;
        let inherits = wire::fields("inherits", &role.inherits)?;
        Ok((wire::field("id", &role.id)?, RoleSpec { permissions, inherits, elevated_only: role.elevated_only }))
    };
    let entitlement = |given: &v1::Entitlement| {
        let (id, policy) = wire::entitlement(Some(given))?;
        Ok((id, EntitlementSpec { policy, strict: given.strict() }))
    };
    let separation = |given: &v1::Separation| {
        let (id, roles, max, kind) = wire::separation(Some(given))?;
        Ok((id, SeparationSpec { roles, max, kind }))
    };
    message.entitlements.iter().try_for_each(|given| entitlements::check_size(Some(given)))?;
    let separations = items("separations", &message.separations, separation, &[])?;
    let command = ApplyConfiguration {
        expected: message.expected_digest.as_deref().map(digest).transpose()?.unwrap_or_default(),
        schema: message.schema.clone().map(|text| WriteSchema { text }),
        roles: items("roles", &message.roles, role, &message.delete_roles)?,
        entitlements: items("entitlements", &message.entitlements, entitlement, &message.delete_entitlements)?,
        separations: separations.into_iter().filter_map(|(id, new)| Some((id, new?))).collect(),
        deleted_separations: wire::fields("delete_separations", &message.delete_separations)?,
        routes: routes::command(message.routes.clone(), ("delete_routes", &message.delete_routes), false)?,
    };
    if (ApplyConfiguration { expected: command.expected.clone(), ..ApplyConfiguration::default() }) == command {
        return Err(error::invalid("roles", "there is nothing to change: give a schema, an item, or an ID to delete"));
    }
    Ok(command)
}

fn digest(text: &str) -> Result<Vec<u8>, FieldError> {
    let byte = |at: usize| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
    let is_hex = text.len() == 64 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
    let bytes = if is_hex { (0..64).step_by(2).map(byte).collect() } else { None };
    bytes.ok_or_else(|| {
        let problem = format!("`{text:.70}` is not a digest: give that of `GetConfigurationDigest`");
        FieldError::new("expected_digest", problem)
    })
}

/// Returns the items to set and to delete, of which none may be named twice.
fn items<M, K: Ord + Display + FromStr<Err = NameError>, V>(
    field: &str,
    given: &[M],
    parse: impl Fn(&M) -> Result<(K, V), FieldError>,
    deleted: &[String],
) -> Result<BTreeMap<K, Option<V>>, FieldError> {
    let mut items = BTreeMap::new();
    for (index, id) in deleted.iter().enumerate() {
        items.insert(wire::field(&format!("delete_{field}[{index}]"), id)?, None);
    }
    for (index, item) in given.iter().enumerate() {
        let within = |error: FieldError| error.within(&format!("{field}[{index}]"));
        let (id, item) = parse(item).map_err(within)?;
        if items.contains_key(&id) {
            return Err(within(FieldError::new("id", format!("`{id}` occurs twice: name each item once"))));
        }
        items.insert(id, Some(item));
    }
    Ok(items)
}
