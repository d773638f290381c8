//! `portcullis.v1.Grants`.

pub(crate) mod delegation;
mod derived;
mod grant_holder;

use portcullis_machine::command::{CreateGrant, End, RevokeByFilter, RevokeGrants};
use portcullis_machine::elevation::{Ending, Extension, GrantLabelled, Group, RevokeLabelled};
use portcullis_machine::{Fact, Observed, Operation, Proposal, is_custom_role, placeholder};
use portcullis_model::{Grant, GrantId, Label, RoleId, Subject, TenantId, Timestamp, limit};
use portcullis_node::{GrantSelection, Right, Source, ViewError};
use portcullis_wire::v1::create_grant_request::Until;
use portcullis_wire::{self as wire, FieldError, v1};
use std::collections::BTreeSet;

use crate::auth::RequestedGrant;
use crate::auth::required_permissions::RequiresPermissions;
use crate::call::{Call, CallContext, Premise, position};
use crate::warnings;
use crate::{Error, Request, Service, credentials, error, paging, reason, size};
use delegation::About;
pub(crate) use derived::Derived;
use grant_holder::{Change, Changed};

/// The end of the year 9999, which stands for the end of a permanent grant.
const END_OF_TIME: Timestamp = Timestamp(253_402_300_800_000);

impl Service {
    pub async fn create_grant(
        &self,
        request: Request<v1::CreateGrantRequest>,
    ) -> Result<v1::CreateGrantResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let command = create(&call.message)?;
        let generates_id = call.message.id.is_empty();
        credentials::check_is_no_key(&tenant, (!generates_id).then_some(&command.id), "subject", &command.subject)?;
        let labels = labels(&call.message)?;
        let call = may_give(call, &tenant, &command).await?;
        let written = call
            .write(tenant.clone(), call.message.options.as_ref(), labels.labelled(command).generating_id(generates_id))
            .await?;
        let position = Some(position(&self.node, &written));
        let grant = written.outcome;
        // Tags are a set, and are returned in the order in which they are stored.
        let tags = call.message.tags.iter().cloned().collect::<BTreeSet<_>>().into_iter().collect();
        let session = call.message.session.clone();
        let usable_for = call.node.usable_ms(&grant, None).map(wire::wire_duration);
        let derived = Derived::of_write(&call.node, &tenant, &grant, call.deadline).await;
        let grant = derived.add_to(&grant, v1::Grant { session, tags, ..wire::wire_grant(&grant) });
        let warnings = call.warnings(&tenant, warnings::Change::Grants(&[grant.clone().into()])).await;
        Ok(v1::CreateGrantResponse {
            grant: Some(readable(&call, &tenant, grant).await),
            position,
            usable_for,
            warnings,
        })
    }

    pub async fn get_grant(&self, request: Request<v1::GetGrantRequest>) -> Result<v1::GetGrantResponse, Error> {
        let about = About::Grant(request.message.id.clone());
        let (call, message) = delegation::admit(self, request, about).await?;
        let tenant = wire::tenant(&message.tenant)?;
        let (call, reader) = delegation::may_get(call, &tenant, &message.id).await?;
        let id: GrantId = wire::field("id", &message.id)?;
        let source = call.source(&tenant, message.consistency.as_ref()).await?;
        let read = call.node.reads().grant(&source, &tenant, &id)?;
        let grant = read.found.filter(|grant| reader.sees(grant, read.revision)).ok_or_else(|| missing(&id))?;
        let position = Some(wire::position(call.node.group_id(), read.revision));
        let grant = reader.restrict(shown(&call, &source, &tenant, &[grant]).await?).pop();
        Ok(v1::GetGrantResponse { grant, position })
    }

    pub async fn list_grants(&self, request: Request<v1::ListGrantsRequest>) -> Result<v1::ListGrantsResponse, Error> {
        let scope = request.message.filter.as_ref().map_or_default(|filter| filter.scope.clone());
        let (call, message) = delegation::admit(self, request, About::Scope(scope)).await?;
        let tenant = wire::tenant(&message.tenant)?;
        let about = message.filter.as_ref().map(|filter| (filter.subject.parse().ok(), filter.scope.parse().ok()));
        let (call, reader) = delegation::may_list(call, &tenant, about.unwrap_or_default()).await?;
        let filter = wire::grant_filter(message.filter.as_ref())?;
        let labels = LabelFilter::parse(message.filter.as_ref())?;
        let v1::ListGrantsRequest { standing_only, requested_only, permanent_only, .. } = message;
        if standing_only && requested_only {
            return Err(error::invalid(
                "requested_only",
                "no standing grant came from a request: omit one of the fields",
            ));
        }
        let live_only = message.active_only || requested_only;
        let v1::GrantFilter { subject, role, scope, session, tag } = message.filter.unwrap_or_default();
        let live = live_only.to_string();
        let standing = standing_only.to_string();
        let mut query = vec![tenant.as_str(), &subject, &role, &scope, &session, &tag, &live, &standing];
        query.extend(requested_only.then_some("requested").into_iter().chain(permanent_only.then_some("permanent")));
        let list = paging::list("grants", &query);
        let (max, after) = paging::parse(&list, message.page_size, &message.page_token)?;
        let source = call.source(&tenant, message.consistency.as_ref()).await?;
        call.require_tenant(&source, &tenant).await?;
        let labels: Vec<Group> =
            labels.session.map(Group::Session).into_iter().chain(labels.tag.map(Group::Tag)).collect();
        let selection = GrantSelection { filter: &filter, labels: &labels, live_only, standing_only };
        let mut grants = Vec::new();
        let mut next = after;
        // A page token names the last grant that was read, so a page must not end with one that the caller may not see.
        loop {
            let read =
                call.node.reads().select_grants(&source, &tenant, selection, next.as_deref(), max - grants.len());
            let page = read?.found;
            let ends_hidden = page.items.last().is_some_and(|last| !reader.sees(last, source.revision()));
            grants.extend(page.items.into_iter().filter(|grant| reader.sees(grant, source.revision())));
            next = page.next;
            if !ends_hidden || next.is_none() {
                break;
            }
        }
        let mut grants = reader.restrict(shown(&call, &source, &tenant, &grants).await?);
        if requested_only {
            grants.retain(|grant| !grant.entitlement.is_empty());
        }
        if permanent_only {
            grants.retain(|grant| grant.end.is_none());
        }
        Ok(v1::ListGrantsResponse {
            grants,
            next_page_token: paging::token(&list, next.as_deref()),
            position: Some(wire::position(call.node.group_id(), source.revision())),
        })
    }

    pub async fn revoke_grants(
        &self,
        request: Request<v1::RevokeGrantsRequest>,
    ) -> Result<v1::RevokeGrantsResponse, Error> {
        let about = About::Grant(request.message.ids.first().cloned().unwrap_or_default());
        let (call, message) = delegation::admit(self, request, about).await?;
        let tenant = wire::tenant(&message.tenant)?;
        let given = &message.ids;
        let call = delegation::may_revoke(call, &tenant, given).await?;
        if given.is_empty() {
            return Err(error::invalid("ids", "at least one grant id is required"));
        }
        if given.len() > limit::UPDATES_MAX {
            return Err(error::too_many("grant ids", given.len(), limit::UPDATES_MAX));
        }
        let ids: BTreeSet<GrantId> = wire::fields("ids", given)?;
        let written = call.write(tenant, message.options.as_ref(), RevokeGrants { ids }).await?;
        let position = Some(position(&self.node, &written));
        Ok(v1::RevokeGrantsResponse { ids: written.outcome.iter().map(ToString::to_string).collect(), position })
    }

    pub async fn revoke_grants_by_filter(
        &self,
        request: Request<v1::RevokeGrantsByFilterRequest>,
    ) -> Result<v1::RevokeGrantsByFilterResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let command = revoke(call.message.filter.as_ref())?;
        let (call, v1::RevokeGrantsByFilterRequest { options, .. }) = call.split();
        let call = delegation::may_revoke_by_filter(call, &tenant).await?;
        let written = call.write(tenant, options.as_ref(), command).await?;
        let position = Some(position(&self.node, &written));
        let mut response = v1::RevokeGrantsByFilterResponse {
            ids: written.outcome.iter().map(ToString::to_string).collect(),
            position,
            ids_omitted: 0,
        };
        if !size::fits(&response) {
            let room = limit::MESSAGE_BYTES_MAX - size::ENVELOPE_BYTES_MAX;
            response.ids_omitted = size::truncate(&mut response.ids, room) as u64;
        }
        Ok(response)
    }

    pub async fn renew_grant(&self, request: Request<v1::RenewGrantRequest>) -> Result<v1::RenewGrantResponse, Error> {
        let call = Call::new(self, request).await?;
        let requested_ms = wire::optional_ms("duration", call.message.duration.as_ref())?;
        let message = &call.message;
        let how = Change::Extend(Extension::Renew(requested_ms));
        let Changed { grant, position, request } =
            grant_holder::change(&call, &message.tenant, &message.id, message.options.as_ref(), how).await?;
        Ok(v1::RenewGrantResponse { grant, position, request })
    }

    pub async fn keep_grant_alive(
        &self,
        request: Request<v1::KeepGrantAliveRequest>,
    ) -> Result<v1::KeepGrantAliveResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let how = Change::Extend(Extension::KeepAlive);
        let Changed { grant, position, .. } =
            grant_holder::change(&call, &message.tenant, &message.id, message.options.as_ref(), how).await?;
        Ok(v1::KeepGrantAliveResponse { grant, position })
    }

    pub async fn relinquish_grant(
        &self,
        request: Request<v1::RelinquishGrantRequest>,
    ) -> Result<v1::RelinquishGrantResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let how = Change::End(Ending::Relinquish);
        let Changed { grant, position, .. } =
            grant_holder::change(&call, &message.tenant, &message.id, message.options.as_ref(), how).await?;
        Ok(v1::RelinquishGrantResponse { grant, position })
    }

    pub async fn consume_grant(
        &self,
        request: Request<v1::ConsumeGrantRequest>,
    ) -> Result<v1::ConsumeGrantResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let how = Change::End(Ending::Consume);
        let Changed { grant, position, .. } =
            grant_holder::change(&call, &message.tenant, &message.id, message.options.as_ref(), how).await?;
        Ok(v1::ConsumeGrantResponse { grant, position })
    }
}

struct Labels {
    session: Option<Label>,
    tags: BTreeSet<Label>,
}

fn labels(message: &v1::CreateGrantRequest) -> Result<Labels, FieldError> {
    Ok(Labels { session: wire::optional("session", &message.session)?, tags: wire::fields("tags", &message.tags)? })
}

impl Labels {
    fn labelled(self, grant: CreateGrant) -> Proposal<Box<Grant>> {
        let Self { session, tags } = self;
        if session.is_none() && tags.is_empty() {
            Box::new(grant).proposal()
        } else {
            Box::new(GrantLabelled { grant, session, tags }).proposal()
        }
    }
}

/// The parts of a `GrantFilter` that select by session and tag.
struct LabelFilter {
    session: Option<Label>,
    tag: Option<Label>,
}

impl LabelFilter {
    fn parse(given: Option<&v1::GrantFilter>) -> Result<Self, FieldError> {
        let label = |name, text: fn(&v1::GrantFilter) -> &str| wire::optional(name, given.map_or("", text));
        Ok(Self {
            session: label("filter.session", |filter| &filter.session)?,
            tag: label("filter.tag", |filter| &filter.tag)?,
        })
    }
}

fn revoke(given: Option<&v1::GrantFilter>) -> Result<Proposal<Vec<GrantId>>, Error> {
    let filter = wire::grant_filter(given)?;
    let LabelFilter { session, tag } = LabelFilter::parse(given)?;
    if session.is_some() || tag.is_some() {
        let step = RevokeLabelled { filter, session, tag };
        return Ok(step.proposal());
    }
    if filter.is_everything() {
        let problem = "the filter matches every grant: specify a subject, a role, a scope, a session or a tag";
        return Err(error::invalid("filter", problem));
    }
    Ok(RevokeByFilter { filter }.proposal())
}

/// Converts grants read from `source` to their wire form. Grants covered by a lock are shown as suspended.
pub(crate) async fn shown(
    call: &CallContext,
    source: &Source,
    tenant: &TenantId,
    grants: &[Grant],
) -> Result<Vec<v1::Grant>, Error> {
    let derived = Derived::read(&call.node, source, tenant, grants, call.deadline).await;
    let derived = derived.map_err(|problem| call.record_failure(error::decide(&problem)))?;
    let show = |grant: &Grant| {
        let terms = call.node.reads().terms(source, tenant, &grant.id)?.found;
        Ok(derived.add_to(grant, wire::wire_grant_under(grant, terms.as_ref())))
    };
    Ok(grants.iter().map(show).collect::<Result<_, ViewError>>()?)
}

/// Removes the state of the tenant's webhooks from a grant that the caller wrote, unless the caller may read them.
async fn readable(call: &CallContext, tenant: &TenantId, mut grant: v1::Grant) -> v1::Grant {
    if !grant.confirmations.is_empty() && !call.may_read(tenant).await {
        grant.confirmations.clear();
    }
    grant
}

/// Enables the privilege-escalation check for the call, unless the caller has `escalate`, or `define_roles` for a custom role.
async fn may_give<T: RequiresPermissions>(
    call: Call<T>,
    tenant: &TenantId,
    command: &CreateGrant,
) -> Result<Call<T>, Error> {
    let CreateGrant { role, scope, start, end, .. } = command;
    if !call.admission.is_proven() {
        return Ok(call);
    }
    let over = call.admission.tenant().unwrap_or(tenant).clone();
    if call.has(&[Right::Grant, Right::Escalate], &over).await? {
        return call.needing(&[Right::Grant, Right::Escalate], &over).await;
    }
    let now = call.node.wall().latest();
    let end = match end {
        End::Never => END_OF_TIME,
        End::At(end) => *end,
        End::After(ms) => start.unwrap_or(now).plus_ms(ms.get()),
    };
    // `escalate` would also let a backend make itself the tenant's administrator.
    let grants_custom = &[Right::Grant, Right::DefineRoles];
    if is_custom_role(tenant, role.as_str())
        && call.has(grants_custom, tenant).await?
        && Box::pin(controls_role(&call, tenant, role, end.min(END_OF_TIME))).await?
    {
        return call.needing(grants_custom, tenant).await;
    }
    call.assume(Premise::Gives(RequestedGrant {
        tenant: tenant.clone(),
        role: role.clone(),
        scope: scope.clone(),
        end: end.min(END_OF_TIME),
    }));
    Ok(call)
}

/// Returns whether the caller could edit a custom role, has `define_roles` without end, and has `grant` until `end`.
async fn controls_role(call: &CallContext, tenant: &TenantId, role: &RoleId, end: Timestamp) -> Result<bool, Error> {
    let Subject::Object(who) = call.admission.actor.person() else { return Ok(false) };
    for (right, until) in [(Right::DefineRoles, END_OF_TIME), (Right::Grant, end)] {
        let holder = (who, call.admission.groups());
        let lasts = call.node.auth().holds_right(holder, right, tenant, Some(until), call.deadline).await;
        if !lasts.map_err(|problem| call.record_failure(error::decide(&problem)))? {
            return Ok(false);
        }
    }
    // The fact is read from the present state, which must not be stale.
    call.source(tenant, None).await?;
    let observed = Observed { tenant: tenant.clone(), fact: Fact::CustomRoles([role.clone()].into()) };
    let is_independent = call.node.reads().is_true(&observed)?;
    if is_independent {
        call.rely_on(tenant, observed.fact);
    }
    Ok(is_independent)
}

fn create(message: &v1::CreateGrantRequest) -> Result<CreateGrant, FieldError> {
    Ok(CreateGrant {
        id: wire::optional("id", &message.id)?.unwrap_or_else(placeholder),
        subject: wire::field("subject", &message.subject)?,
        role: wire::field("role", &message.role)?,
        scope: wire::field("scope", &message.scope)?,
        start: message.start.as_ref().map(|start| wire::timestamp("start", start)).transpose()?,
        end: match &message.until {
            None => End::Never,
            Some(Until::End(end)) => End::At(wire::timestamp("end", end)?),
            Some(Until::Duration(duration)) => End::After(wire::duration_ms("duration", duration)?),
        },
    })
}

pub(crate) fn missing(id: &GrantId) -> Error {
    reason::GRANT_NOT_FOUND.error(format!("grant `{id}` does not exist: see `grants list`"))
}
