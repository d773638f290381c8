//! `portcullis.v1.Credentials`.
//!
//! Each secret of an API key is a grant in the `system` tenant. The grant's subject is the object that represents the
//! key, its scope is the subject that the key acts for, and its role limits the key's permissions. Secrets are
//! therefore listed, expired and revoked like any other grant, on all nodes at once.

pub(crate) mod secrets;

use portcullis_identity::api_key::{ApiKey, OBJECT_TYPE, RANDOM_BYTES};
use portcullis_machine::command::{CreateGrant, End, RevokeGrants, SetNotBefore};
use portcullis_machine::elevation::GrantLabelled;
use portcullis_machine::{Fact, Operation};
use portcullis_model::{BuiltInRole, Grant, GrantFilter, GrantId, KeyId, Object, RoleId, Subject, TenantId};
use portcullis_node::{Credential, Right, WriteError, Written};
use portcullis_wire::{self as wire, v1};
use tokio::time::Instant;
use v1::create_api_key_request::Until;

use crate::auth::default_tenant;
use crate::call::{Call, CallContext, position};
use crate::{Error, Request, Service, error, paging, reason};
use secrets::{Secrets, grant_id, key_of, number};

/// Maximum number of valid secrets per key.
const SECRETS_MAX: usize = 2;
/// Permissions required to rotate or revoke another subject's keys.
const OVER_OTHERS: &[Right] = &[Right::Administer, Right::Escalate];

impl Service {
    pub async fn create_api_key(
        &self,
        request: Request<v1::CreateApiKeyRequest>,
    ) -> Result<v1::CreateApiKeyResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let default_tenant: Option<TenantId> = wire::optional("default_tenant", &message.default_tenant)?;
        if let Some(tenant) = &default_tenant {
            let source = call.source(tenant, None).await?;
            if call.node.shards().placement(tenant)?.is_none() {
                call.require_tenant(&source, tenant).await?;
            }
        }
        create(&call, &message, default_tenant).await
    }

    pub async fn list_api_keys(
        &self,
        request: Request<v1::ListApiKeysRequest>,
    ) -> Result<v1::ListApiKeysResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let scope: Option<Object> = wire::optional("subject", &message.subject)?;
        let list = paging::list("api-keys", &[&message.subject]);
        let (max, after) = paging::parse(&list, message.page_size, &message.page_token)?;
        let source = call.source(&TenantId::system(), None).await?;
        let filter = GrantFilter { scope, ..GrantFilter::default() };
        let read = call.node.reads().grants(&source, &TenantId::system(), &filter, true, after.as_deref(), max)?;
        let uses = call.node.auth().key_uses().await;
        let mut api_keys: Vec<v1::ApiKey> = read.found.items.iter().filter_map(to_message).collect();
        for key in &mut api_keys {
            let Ok(id) = key.id.parse::<KeyId>() else { continue };
            key.last_used_at = uses.get(&id).copied().map(wire::wire_timestamp);
            key.default_tenant = default_tenant::of_key(&call.node, &source, id)?.map_or_default(String::from);
        }
        Ok(v1::ListApiKeysResponse {
            api_keys,
            next_page_token: paging::token(&list, read.found.next.as_deref()),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        })
    }

    pub async fn rotate_api_key(
        &self,
        request: Request<v1::RotateApiKeyRequest>,
    ) -> Result<v1::RotateApiKeyResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        call.replanning(|call| rotate(call, &message)).await
    }

    pub async fn revoke_api_key(
        &self,
        request: Request<v1::RevokeApiKeyRequest>,
    ) -> Result<v1::RevokeApiKeyResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        if let Some(early) = call.if_held_up(&TenantId::system()).await? {
            // The write is refused if the key has got another secret since, so only a missing one needs the latest rows.
            let secrets = Secrets::read(&early, wire::field("id", &message.id)?).await?;
            if secrets.is_some_and(|secrets| (message.secret as usize) < secrets.next) {
                return early.replanning(|call| revoke(call, &message)).await;
            }
        }
        call.replanning(|call| revoke(call, &message)).await
    }

    pub async fn set_not_before(
        &self,
        request: Request<v1::SetNotBeforeRequest>,
    ) -> Result<v1::SetNotBeforeResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let subject: Object = wire::field("subject", &message.subject)?;
        let time = message.time.as_ref().map(|time| wire::timestamp("time", time)).transpose()?;
        let command = SetNotBefore { subject, time };
        let written = call.write(TenantId::system(), message.options.as_ref(), command).await?;
        Ok(v1::SetNotBeforeResponse { position: Some(position(&call.node, &written)) })
    }

    pub async fn who_am_i(&self, request: Request<v1::WhoAmIRequest>) -> Result<v1::WhoAmIResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let mut rights = Vec::new();
        for right in Right::ALL {
            if call.has(std::slice::from_ref(right), &tenant).await? {
                rights.push(right.as_str().to_owned());
            }
        }
        let groups = match call.admission.claim() {
            Some(Credential::Proven { groups, .. }) => groups.iter().map(ToString::to_string).collect(),
            Some(Credential::Key(..)) | None => Vec::new(),
        };
        Ok(v1::WhoAmIResponse { actor: Some(wire::wire_actor(&call.admission.actor)), groups, rights })
    }

    pub async fn get_current_api_key(
        &self,
        request: Request<v1::GetCurrentApiKeyRequest>,
    ) -> Result<v1::GetCurrentApiKeyResponse, Error> {
        let (call, _) = Call::new(self, request).await?.split();
        let Some(Credential::Key(id, presented)) = call.admission.claim() else {
            return Ok(v1::GetCurrentApiKeyResponse { api_key: None });
        };
        let presented = Subject::Object(presented.clone());
        let found = Secrets::read(&call, *id).await?.and_then(|secrets| {
            let key = secrets.live.iter().filter(|secret| secret.subject == presented).find_map(to_message)?;
            Some((key, secrets.source))
        });
        let Some((key, source)) = found else {
            let message = format!("API key `{id}` was not created by `key create`: create another one");
            return Err(reason::API_KEY_NOT_FOUND.error(message));
        };
        let tenant = default_tenant::of_key(&call.node, &source, *id)?;
        let api_key = Some(v1::ApiKey { default_tenant: tenant.map_or_default(String::from), ..key });
        Ok(v1::GetCurrentApiKeyResponse { api_key })
    }
}

async fn rotate(call: CallContext, message: &v1::RotateApiKeyRequest) -> Result<v1::RotateApiKeyResponse, Error> {
    let (id, secrets) = authorize(&call, &message.id).await?;
    // A shard that has yet to report may know that the key was revoked, and a new secret would outlast that.
    if call.node.shards().root_recovery()?.is_pending() {
        call.require(OVER_OTHERS, &TenantId::system()).await?;
    }
    let Some(last) = secrets.live.last() else {
        let message = format!("API key `{id}` was revoked or has expired: create another with `key create`");
        return Err(reason::API_KEY_NOT_FOUND.error(message));
    };
    if secrets.live.len() >= SECRETS_MAX {
        let message = format!(
            "API key `{id}` already has {SECRETS_MAX} valid secrets: revoke the older one first with `key \
             revoke {id} --secret {}`",
            number(secrets.live.first()).unwrap_or(1)
        );
        return Err(reason::TOO_MANY_SECRETS.error(message));
    }
    // A key that is revoked meanwhile must not get a new secret.
    call.rely_on(&TenantId::system(), Fact::Grant(last.id.clone(), Some(last.modified)));
    secrets.rely_on_no_rotation(&call);
    let key = ApiKey::new(id, call.node.process().secret());
    let end = last.window.end.map_or(End::Never, End::At);
    let bounds = (last.role.clone(), end, default_tenant::of_key(&call.node, &secrets.source, id)?);
    let made = make(&call, &key, secrets.next, last.scope.clone(), bounds, message.options.as_ref()).await?;
    Ok(v1::RotateApiKeyResponse { key: key.reveal(), api_key: Some(made.0), position: Some(made.1) })
}

async fn revoke(call: CallContext, message: &v1::RevokeApiKeyRequest) -> Result<v1::RevokeApiKeyResponse, Error> {
    let (id, secrets) = authorize(&call, &message.id).await?;
    // A lost shard may know a later secret, which the write then reports.
    if message.secret as usize >= secrets.next && call.node.shards().lost()?.is_none() {
        let problem = format!("API key `{id}` has no secret {}: see `key list`", message.secret);
        return Err(reason::API_KEY_NOT_FOUND.error(problem));
    }
    let ids = secrets.to_revoke(&call.node, message.secret as usize)?;
    // A secret that is created meanwhile would stay valid.
    secrets.rely_on_no_rotation(&call);
    let written = write(&call, RevokeGrants { ids }, message.options.as_ref()).await?;
    let number = |id: &GrantId| id.as_str().rsplit('.').next().and_then(|suffix| suffix.parse().ok());
    Ok(v1::RevokeApiKeyResponse {
        secrets: written.outcome.iter().filter_map(number).collect(),
        position: Some(position(&call.node, &written)),
    })
}

/// Authorizes a call on an existing key. Callers may rotate and revoke their own keys, and administrators any key.
async fn authorize(call: &CallContext, id: &str) -> Result<(KeyId, Secrets), Error> {
    // The error does not echo the input, which may be the whole key.
    let id: KeyId = wire::field("id", id)?;
    let secrets = Secrets::read(call, id).await?;
    let is_own = match &secrets {
        Some(secrets) => is_own(call, id, &secrets.first).await?,
        None => false,
    };
    // Unauthorized callers must not learn whether the key exists.
    if !is_own {
        call.require(OVER_OTHERS, &TenantId::system()).await?;
    }
    if secrets.is_none()
        && let Some(mut lost) = call.node.shards().lost()?
    {
        lost.refusal = Some(format!("the recovered root does not have API key `{id}` yet"));
        return Err(error::write(&WriteError::Unconfirmed(lost)));
    }
    let missing = || reason::API_KEY_NOT_FOUND.error(format!("API key `{id}` does not exist: see `key list`"));
    Ok((id, secrets.ok_or_else(missing)?))
}

/// Returns whether a key belongs to the caller. One key may rotate or revoke another of the same owner only if it has
/// all of that key's permissions.
async fn is_own(call: &CallContext, id: KeyId, secret: &Grant) -> Result<bool, Error> {
    let (None, Subject::Object(caller)) = (&call.admission.actor.on_behalf_of, &call.admission.actor.caller) else {
        return Ok(false);
    };
    // With a new secret for its key, an agent would escape the restrictions on its user.
    if secret.scope != *caller || call.admission.other_party().is_some() {
        return Ok(false);
    }
    match call.admission.claim() {
        Some(Credential::Key(with, _)) if *with == id => Ok(true),
        _ => call.key_covers(&secret.role).await,
    }
}

/// Rejects a grant, or a request for one, that would act as an API key or take the id of a secret. Keys are grants in `system`, but
/// creating them needs its own permissions. `field` is the name of the subject's field.
pub(crate) fn check_is_no_key(
    tenant: &TenantId,
    id: Option<&GrantId>,
    field: &str,
    subject: &Subject,
) -> Result<(), Error> {
    let is_key = |text: &str, ending: char| text.strip_prefix(OBJECT_TYPE).is_some_and(|rest| rest.starts_with(ending));
    if *tenant != TenantId::system() {
        return Ok(());
    }
    if let Some(id) = id.filter(|id| is_key(id.as_str(), '.')) {
        return Err(error::invalid(
            "id",
            &format!("`{id}` is reserved for API keys: choose another id, or use `key create`"),
        ));
    }
    if is_key(&subject.to_string(), ':') {
        return Err(error::invalid(field, "an API key gets its permissions from its owner: use `key create`"));
    }
    Ok(())
}

/// Creates a key with its first secret.
async fn create(
    call: &CallContext,
    message: &v1::CreateApiKeyRequest,
    default_tenant: Option<TenantId>,
) -> Result<v1::CreateApiKeyResponse, Error> {
    let subject: Object = wire::field("subject", &message.subject)?;
    let role: Option<RoleId> = wire::optional("role", &message.role)?;
    let end = match &message.until {
        None => End::Never,
        Some(Until::End(end)) => End::At(wire::timestamp("end", end)?),
        Some(Until::Duration(duration)) => End::After(wire::duration_ms("duration", duration)?),
    };
    let key = ApiKey::generate(call.node.process().secret::<RANDOM_BYTES>());
    let bounds = (role.unwrap_or_else(|| BuiltInRole::Admin.id()), end, default_tenant);
    let made = make(call, &key, 1, subject, bounds, message.options.as_ref()).await?;
    Ok(v1::CreateApiKeyResponse { key: key.reveal(), api_key: Some(made.0), position: Some(made.1) })
}

/// Creates the first administrator's API key and returns it, including the secret.
pub(crate) async fn first(call: &CallContext, admin: Object) -> Result<String, Error> {
    let key = ApiKey::generate(call.node.process().secret::<RANDOM_BYTES>());
    make(call, &key, 1, admin, (BuiltInRole::Admin.id(), End::Never, None), None).await?;
    Ok(key.reveal())
}

async fn make(
    call: &CallContext,
    key: &ApiKey,
    secret_number: usize,
    subject: Object,
    (role, end, default_tenant): (RoleId, End, Option<TenantId>),
    options: Option<&v1::WriteOptions>,
) -> Result<(v1::ApiKey, v1::Position), Error> {
    let id = grant_id(key.id(), secret_number);
    let scope = subject;
    let subject = Subject::Object(key.object());
    let command = match &default_tenant {
        None => Box::new(CreateGrant { id, subject, role, scope, start: None, end }).proposal(),
        Some(tenant) => {
            let grant = CreateGrant { id, subject, role, scope, start: None, end };
            let tagged = GrantLabelled { grant, session: None, tags: [default_tenant::tag(tenant)?].into() };
            Box::new(tagged).proposal()
        }
    };
    let written = write(&call.in_force_here(), command, options).await?;
    // A failure would lose the secret of a valid key. A shard that has not copied the key only refuses it.
    let halfway = Instant::now() + call.deadline.saturating_duration_since(Instant::now()) / 2;
    if let Err(problem) = call.node.shards().await_copies(written.revision, None, halfway).await {
        tracing::warn!(%problem, "a new API key is not yet accepted in every shard");
    }
    let message = to_message(&written.outcome).ok_or_else(|| error::write(&WriteError::UnexpectedOutcome))?;
    let message = v1::ApiKey { default_tenant: default_tenant.map_or_default(String::from), ..message };
    Ok((message, position(&call.node, &written)))
}

/// Writes with an idempotency key, so that a leader change does not leave the outcome unknown. If the caller repeats a
/// call that creates a secret, it is rejected as a reuse of the idempotency key, because the secret differs.
async fn write<C: Operation>(
    call: &CallContext,
    command: C,
    options: Option<&v1::WriteOptions>,
) -> Result<Written<C::Output>, Error> {
    let mut write_request = call.write_request(TenantId::system(), options, command).await?;
    write_request.idempotency_key.get_or_insert_with(|| call.node.process().new_key());
    call.execute(write_request).await.map_err(|problem| call.record_failure(error::write(&problem)))
}

/// Converts a grant to an `ApiKey` message, or returns `None` if it does not store a key's secret.
fn to_message(grant: &Grant) -> Option<v1::ApiKey> {
    Some(v1::ApiKey {
        id: key_of(grant)?.to_owned(),
        secret: number(Some(grant))?,
        subject: grant.scope.to_string(),
        role: grant.role.to_string(),
        expires: grant.window.end.map(wire::wire_timestamp),
        created_at: Some(wire::wire_timestamp(grant.granted_at)),
        created_by: Some(wire::wire_actor(&grant.granted_by)),
        reason: grant.reason.as_ref().map_or_default(ToString::to_string),
        last_used_at: None,
        default_tenant: String::new(),
    })
}
