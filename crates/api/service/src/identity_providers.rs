//! `portcullis.v1.IdentityProviders`.

use portcullis_machine::Fact;
use portcullis_machine::idp::{ConfigureScim, ConfigureTransmitter, Kind, Refusal, ScimSettings, Transmitter};
use portcullis_model::{Revision, TenantId};
use portcullis_node::{LatestReader, Right, StoreError, ViewError};
use portcullis_wire::{self as wire, v1};

use crate::call::{Call, CallContext, position};
use crate::signals::receiver::Receiver;
use crate::signals::rules;
use crate::{Error, Request, Service, error, scim};

impl Service {
    pub async fn set_scim(&self, request: Request<v1::SetScimRequest>) -> Result<v1::SetScimResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        call.replanning(|call| set_scim(call, &message)).await
    }

    pub async fn get_scim(&self, request: Request<v1::GetScimRequest>) -> Result<v1::GetScimResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        let group = call.node.group_id();
        read(&call, &tenant, move |rows, tenant| {
            Ok(v1::GetScimResponse {
                settings: rows.scim_settings(tenant)?.map(wire_settings),
                users: rows.scim_count(tenant, Kind::User)?,
                groups: rows.scim_count(tenant, Kind::Group)?,
                position: Some(wire::position(group, rows.revision())),
            })
        })
        .await
    }

    pub async fn set_transmitter(
        &self,
        request: Request<v1::SetTransmitterRequest>,
    ) -> Result<v1::SetTransmitterResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        let transmitter = transmitter(message.transmitter.unwrap_or_default())?;
        if let Some(why) = Receiver::new(&transmitter)?.needs_system()
            && !call.has(&[Right::Administer], &TenantId::system()).await?
        {
            return Err(call.denied(format!("this transmitter needs `administer` over `system`, because {why}")));
        }
        let step = ConfigureTransmitter::Put(transmitter.clone());
        let written = call.write(tenant, message.options.as_ref(), step).await?;
        let position = Some(position(&self.node, &written));
        Ok(v1::SetTransmitterResponse { transmitter: Some(wire_transmitter(transmitter)), position })
    }

    pub async fn delete_transmitter(
        &self,
        request: Request<v1::DeleteTransmitterRequest>,
    ) -> Result<v1::DeleteTransmitterResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        let delete = ConfigureTransmitter::Delete(wire::field("id", &message.id)?);
        let written = call.write(tenant, message.options.as_ref(), delete).await?;
        Ok(v1::DeleteTransmitterResponse { position: Some(position(&self.node, &written)) })
    }

    pub async fn list_transmitters(
        &self,
        request: Request<v1::ListTransmittersRequest>,
    ) -> Result<v1::ListTransmittersResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        let group = call.node.group_id();
        read(&call, &tenant, move |rows, tenant| {
            let transmitters = rows.transmitters(tenant)?.into_iter().map(wire_transmitter).collect();
            Ok(v1::ListTransmittersResponse { transmitters, position: Some(wire::position(group, rows.revision())) })
        })
        .await
    }
}

async fn set_scim(call: CallContext, message: &v1::SetScimRequest) -> Result<v1::SetScimResponse, Error> {
    let tenant = wire::tenant(&message.tenant)?;
    let given = message.settings.clone().unwrap_or_default();
    let settings = if message.enabled {
        let current = read(&call, &tenant, |rows, tenant| Ok(rows.scim_settings(tenant)?)).await?;
        call.rely_on(&tenant, Fact::ScimSettings(current.clone()));
        Some(changed(current, given)?)
    } else if given == v1::ScimSettings::default() {
        None
    } else {
        return Err(error::invalid("settings", "SCIM has no settings while it is disabled: set `enabled`"));
    };
    let step = ConfigureScim { settings: settings.clone() };
    let written = call.write(tenant, message.options.as_ref(), step).await?;
    Ok(v1::SetScimResponse { settings: settings.map(wire_settings), position: Some(position(&call.node, &written)) })
}

/// Reads the latest rows of a tenant, which must exist.
pub(crate) async fn read<T: Send + 'static>(
    call: &CallContext,
    tenant: &TenantId,
    read: impl FnOnce(&LatestReader, &TenantId) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let source = call.latest(tenant).await.map_err(|problem| call.record_failure(error::view(&problem)))?;
    let tenant = tenant.clone();
    let in_tenant = move |rows: &LatestReader| match rows.tenant(&tenant)? {
        Some(_) => read(rows, &tenant),
        None => Err(error::refused(&portcullis_machine::Refusal::TenantMissing(tenant))),
    };
    source.read_blocking(in_tenant).await?
}

pub(crate) fn refused(refusal: Refusal) -> Error {
    error::refused(&refusal.into())
}

/// Returns whether a write was refused because what it was computed from has changed.
pub(crate) fn is_outdated(error: &Error) -> bool {
    matches!(error.details().cause, Some(error::Cause::Refused(portcullis_machine::Refusal::Idp(Refusal::Outdated))))
}

impl From<StoreError> for Error {
    fn from(problem: StoreError) -> Self {
        tracing::error!(%problem, "cannot read the state");
        error::view(&ViewError::Failed)
    }
}

fn changed(current: Option<ScimSettings>, given: v1::ScimSettings) -> Result<ScimSettings, Error> {
    let initial = |user: &str, group: &str| v1::ScimSettings {
        user: user.to_owned(),
        group: group.to_owned(),
        relation: "member".to_owned(),
    };
    let current = current.map_or_else(|| initial("user:{userName}", "group:{displayName}"), wire_settings);
    let either = |new: String, old| if new.is_empty() { old } else { new };
    let settings = ScimSettings {
        users: either(given.user, current.user),
        groups: either(given.group, current.group),
        relation: wire::field("settings.relation", &either(given.relation, current.relation))?,
    };
    scim::naming::check(&settings)?;
    Ok(settings)
}

fn wire_settings(settings: ScimSettings) -> v1::ScimSettings {
    v1::ScimSettings { user: settings.users, group: settings.groups, relation: settings.relation.to_string() }
}

fn transmitter(given: v1::Transmitter) -> Result<Transmitter, Error> {
    let v1::Transmitter { id, issuer, audiences, jwks_url, jwks, subject, rules, signature_only } = given;
    let optional = |text: String| Some(text).filter(|text| !text.is_empty());
    Ok(Transmitter {
        id: wire::field("transmitter.id", &id)?,
        issuer,
        audiences,
        jwks_url: optional(jwks_url),
        jwks: optional(jwks),
        subject: optional(subject).unwrap_or_else(|| "user:{sub}".to_owned()),
        rules: if rules.is_empty() { rules::DEFAULT.map(str::to_owned).into() } else { rules },
        signature_only,
        modified: Revision(0),
    })
}

fn wire_transmitter(transmitter: Transmitter) -> v1::Transmitter {
    let Transmitter { id, issuer, audiences, jwks_url, jwks, subject, rules, signature_only, .. } = transmitter;
    let jwks_url = jwks_url.unwrap_or_default();
    let jwks = jwks.unwrap_or_default();
    v1::Transmitter { id: id.to_string(), issuer, audiences, jwks_url, jwks, subject, rules, signature_only }
}
