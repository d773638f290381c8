//! `portcullis.v1.Offboarding/OffboardSubject`.
//!
//! Offboarding takes several commits, because a command changes only one tenant and a bounded number of items. The first
//! deactivates the subject, the next end its rights and credentials, and the rest remove further items. Each acts on whatever is
//! left, so an interrupted offboarding is completed by repeating it. The call waits for other shards only after its last commit, so
//! that one which is unreachable keeps no step from being written.

use std::collections::BTreeSet;

use portcullis_machine::command::{Links, OffboardKeepingLinks, OffboardSubject, RevokeByFilter, SetNotBefore};
use portcullis_machine::{Command, Operation, Outcome, Proposal};
use portcullis_model::{GrantFilter, Object, Subject, TenantId, limit};
use portcullis_node::{Freshness, Right};
use portcullis_wire::v1::OffboardedKind as Kind;
use portcullis_wire::{self as wire, v1};
use tokio::time::Instant;

use crate::call::tenant_reads::with_next_if_late;
use crate::call::{Call, CallContext, check_dry_run, position};
use crate::scim::restrictions;
use crate::{Error, Request, Service, error};

/// The number of items that one commit ends.
const BATCH_ITEMS: usize = limit::UPDATES_MAX;
/// The size of the reported items after which a call begins no further commit, in bytes. One more batch must fit in the response.
const REPORT_BYTES_MAX: usize = limit::MESSAGE_BYTES_MAX / 4;
/// An upper bound on the encoded size of an item without its strings, in bytes.
const ITEM_BYTES: usize = 12;

/// The rights needed to offboard from `system`, where relationships give rights.
const IN_SYSTEM: &[Right] = &[Right::Read, Right::Revoke, Right::Write, Right::Administer, Right::Escalate];
/// The rights over `system` needed to end another subject's credentials.
const OVER_CREDENTIALS: &[Right] = &[Right::Administer, Right::Escalate];

struct PlannedWrite {
    /// The call, authorized for this write.
    call: CallContext,
    tenant: TenantId,
    proposal: Proposal,
    /// How the grants that a revocation ends are reported.
    kind: Kind,
}

/// The response so far.
#[derive(Default)]
struct Report {
    response: v1::OffboardSubjectResponse,
    bytes: usize,
}

impl Service {
    pub async fn offboard_subject(
        &self,
        request: Request<v1::OffboardSubjectRequest>,
    ) -> Result<v1::OffboardSubjectResponse, Error> {
        Box::pin(self.offboard(request)).await
    }

    async fn offboard(
        &self,
        request: Request<v1::OffboardSubjectRequest>,
    ) -> Result<v1::OffboardSubjectResponse, Error> {
        let (mut call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        let subject: Object = wire::field("subject", &message.subject)?;
        if tenant == TenantId::system() {
            call = call.needing(IN_SYSTEM, &tenant).await?;
        } else {
            restrictions::assume_right(&call, &tenant, &Subject::Object(subject.clone())).await?;
        }
        let options = message.options.unwrap_or_default();
        let later = v1::WriteOptions { idempotency_key: String::new(), preconditions: Vec::new(), ..options.clone() };
        let credentials = if message.keep_credentials { Vec::new() } else { credentials(&call, &subject).await? };
        let credentials_ended = !credentials.is_empty();
        // The subject is deactivated without waiting. A repetition of the call then finds its other names.
        let is_held_up = !message.dry_run && call.if_held_up(&tenant).await?.is_some();
        // The other names keep their credentials: those are valid in every tenant, and this tenant's provider chose the names.
        let others = if is_held_up {
            BTreeSet::new()
        } else {
            restrictions::offboarded_with(&call, &tenant, subject.clone()).await?
        };
        let names: Vec<&Object> = [&subject].into_iter().chain(&others).collect();
        let in_system: Vec<PlannedWrite> =
            names.iter().filter_map(|name| rights(&call, &tenant, name)).chain(credentials).collect();

        // Decided first, so that an offboarding that would leave the cluster without an administrator changes nothing.
        let mut plan = Report::default();
        for step in &in_system {
            // Only a refusal has to wait for delayed entries, because the write itself is decided again.
            if message.dry_run || step.dry_run(Freshness::MinimizeLatency, &later).await.is_err() {
                plan.add(step, step.dry_run(Freshness::Linearizable, &later).await?);
            }
        }
        names.iter().try_for_each(|name| refuse_own(&call, name))?;

        let links = if message.keep_links { Links::Keep } else { Links::Delete };
        let max = if message.dry_run { limit::ENDED_BY_FILTER_MAX } else { BATCH_ITEMS };
        let batches: Vec<PlannedWrite> =
            names.iter().map(|name| PlannedWrite::batch(&call, &tenant, name, max, links)).collect();
        let mut response = if message.dry_run {
            check_dry_run(Some(&options))?;
            for batch in &batches {
                if !plan.response.more {
                    plan.add(batch, batch.dry_run(Freshness::Linearizable, &later).await?);
                }
            }
            plan.truncated()
        } else {
            execute(&subject, &batches, &in_system, &options, &later, is_held_up).await?
        };
        response.more |=
            is_held_up && !restrictions::offboarded_with(&call, &tenant, subject.clone()).await?.is_empty();
        Ok(v1::OffboardSubjectResponse { credentials_ended, tenant: tenant.to_string(), ..response })
    }
}

/// Writes the first batch, the steps in `system`, and as many further batches as the deadline and the response allow.
/// `batches` has a step for each name, beginning with `subject`.
async fn execute(
    subject: &Object,
    batches: &[PlannedWrite],
    in_system: &[PlannedWrite],
    first: &v1::WriteOptions,
    later: &v1::WriteOptions,
    is_held_up: bool,
) -> Result<v1::OffboardSubjectResponse, Error> {
    let mut report = Report::default();
    let now = Instant::now();
    let own = &batches[0];
    let last_start = now + own.call.deadline.saturating_duration_since(now) / 3;
    // The reason and the metadata stay in the tenant's shard.
    let bare = v1::WriteOptions { reason: String::new(), metadata: String::new(), ..later.clone() };
    let in_root = if own.call.node.is_root() { later } else { &bare };
    // A deactivation suspends the rights over its tenant, but credentials are valid in others too. They do not wait for this
    // tenant's long command, unless the caller's precondition may yet refuse the offboarding.
    let is_urgent = |step: &PlannedWrite| is_held_up && first.preconditions.is_empty() && step.kind != Kind::Grant;
    let urgent_steps = async {
        let mut ended = Report::default();
        for step in in_system {
            if is_urgent(step) {
                step.write(in_root, &mut ended).await?;
            }
        }
        Ok::<_, Error>(ended.response)
    };
    let (deactivated, ended) = with_next_if_late(own.write(first, &mut report), urgent_steps).await;
    let has_ended = matches!(&ended, Some(Ok(ended)) if !ended.items.is_empty());
    let done = if has_ended { "; the subject's credentials have been ended nevertheless" } else { "" };
    deactivated.map_err(|error| error.with(|details| details.message.push_str(done)))?;
    restrictions::copy(&own.call, &own.tenant, subject).await?;
    let ended = ended.transpose()?;
    report.response.items.extend(ended.unwrap_or_default().items);
    for step in in_system {
        if !(has_ended && is_urgent(step)) && step.is_needed().await? {
            step.write(in_root, &mut report).await?;
        }
    }
    for (position, batch) in batches.iter().enumerate() {
        report.response.more |= position > 0;
        // A call that has ended nothing goes on, or its repetitions might never reach the last name.
        while report.response.more
            && report.bytes < REPORT_BYTES_MAX
            && (report.bytes == 0 || Instant::now() < last_start)
        {
            batch.write(later, &mut report).await?;
        }
    }
    // Rights over one tenant matter only in its shard, and in those of its children.
    let confirmed = if own.tenant == TenantId::system() || in_system.iter().any(|step| step.kind != Kind::Grant) {
        own.call.node.shards().await_all(own.call.deadline).await.map_err(Error::from)
    } else {
        own.call.await_child_tenants(&own.tenant).await
    };
    let rest = if report.response.more { "; more items remain, which a repetition ends" } else { "" };
    confirmed.map_err(|error| own.call.record_failure(error.with(|details| details.message.push_str(rest))))?;
    Ok(report.response)
}

/// Returns the step that revokes the subject's rights over the tenant. In `system`, they are among its grants.
fn rights(call: &CallContext, tenant: &TenantId, subject: &Object) -> Option<PlannedWrite> {
    let filter =
        GrantFilter { subject: Some(Subject::Object(subject.clone())), role: None, scope: Some(Right::scope(tenant)) };
    (*tenant != TenantId::system()).then(|| PlannedWrite::in_system(call, RevokeByFilter { filter }, Kind::Grant))
}

/// Returns the steps that end the subject's credentials, or none if the caller lacks the rights for that.
async fn credentials(call: &CallContext, subject: &Object) -> Result<Vec<PlannedWrite>, Error> {
    let system = TenantId::system();
    // A key is a grant on its owner, but the grants on a tenant are rights over it.
    if subject.object_type == Right::object_type() || !call.has(OVER_CREDENTIALS, &system).await? {
        return Ok(Vec::new());
    }
    let call = call.context().needing(OVER_CREDENTIALS, &system).await?;
    let keys = GrantFilter { scope: Some(subject.clone()), ..GrantFilter::default() };
    let keys = RevokeByFilter { filter: keys };
    // Without authentication there are no tokens, and a not-before time would only block an erasure.
    if !call.admission.is_proven() {
        return Ok(vec![PlannedWrite::in_system(&call, keys, Kind::ApiKey)]);
    }
    let tokens = SetNotBefore { subject: subject.clone(), time: None };
    Ok(vec![PlannedWrite::in_system(&call, keys, Kind::ApiKey), PlannedWrite::in_system(&call, tokens, Kind::Tokens)])
}

fn refuse_own(call: &CallContext, subject: &Object) -> Result<(), Error> {
    let actor = &call.admission.actor;
    let is_user = call.admission.other_party().is_some_and(|user| user.subject == *subject);
    let subject = Subject::Object(subject.clone());
    if call.admission.is_proven() && (is_user || actor.caller == subject || *actor.person() == subject) {
        return Err(error::denied(format!(
            "`{subject}` cannot offboard itself, because it would lose the rights to finish: ask another administrator"
        )));
    }
    Ok(())
}

impl PlannedWrite {
    fn batch(call: &CallContext, tenant: &TenantId, subject: &Object, max: usize, links: Links) -> Self {
        let offboarding = OffboardSubject { subject: subject.clone(), max: max as u64 };
        let proposal = match links {
            Links::Delete => offboarding.proposal(),
            Links::Keep => OffboardKeepingLinks { offboarding }.proposal(),
        };
        Self { call: call.in_force_here(), tenant: tenant.clone(), proposal: proposal.untyped(), kind: Kind::Grant }
    }

    fn in_system(call: &CallContext, command: impl Operation, kind: Kind) -> Self {
        Self { call: call.in_force_here(), tenant: TenantId::system(), proposal: command.proposal().untyped(), kind }
    }

    /// Returns `false` for a revocation of rights that would find none.
    async fn is_needed(&self) -> Result<bool, Error> {
        if let (Command::RevokeByFilter(revoke), Kind::Grant) = (self.proposal.command(), self.kind) {
            return self.call.may_have_rights(&revoke.filter).await;
        }
        Ok(true)
    }

    async fn dry_run(&self, freshness: Freshness, options: &v1::WriteOptions) -> Result<Outcome, Error> {
        let call = &self.call;
        let request = call.write_request(self.tenant.clone(), Some(options), self.proposal.clone()).await?;
        call.dry_run_at(freshness, request).await
    }

    async fn write(&self, options: &v1::WriteOptions, report: &mut Report) -> Result<(), Error> {
        let call = &self.call;
        let mut request = call.write_request(self.tenant.clone(), Some(options), self.proposal.clone()).await?;
        request.idempotency_key.get_or_insert_with(|| call.node.process().new_key());
        // Earlier steps reduced rights, so the call's first authorization is out of date.
        let written = call.reauthorize_and_execute(request).await;
        let written = written.map_err(|problem| call.record_failure(error::keyed_write(&problem)))?;
        report.response.position = Some(position(&call.node, &written));
        report.add(self, written.outcome);
        Ok(())
    }
}

impl Report {
    fn add(&mut self, step: &PlannedWrite, outcome: Outcome) {
        let tenant = &step.tenant;
        if let Some(ended) = outcome.offboarded() {
            self.list(tenant, Kind::Request, &ended.requests);
            self.list(tenant, Kind::Approval, &ended.approvals);
            self.list(tenant, Kind::Grant, &ended.grants);
            self.list(tenant, Kind::Relationship, &ended.relationships);
            if let Outcome::OffboardedKeeping { kept, .. } = &outcome {
                self.list(tenant, Kind::Kept, kept);
            }
            self.response.deactivation.get_or_insert_with(|| wire::wire_deactivation(&ended.deactivation));
            self.response.more = ended.more;
        } else if let Outcome::Grants(ids) = outcome {
            self.list(tenant, step.kind, &ids);
        } else if let Command::SetNotBefore(SetNotBefore { subject, .. }) = step.proposal.command() {
            self.list(tenant, step.kind, std::slice::from_ref(subject));
        }
    }

    fn list(&mut self, tenant: &TenantId, kind: Kind, ids: &[impl ToString]) {
        for id in ids {
            let item = v1::OffboardedItem { tenant: tenant.to_string(), kind: kind.into(), id: id.to_string() };
            self.bytes += size(&item);
            self.response.items.push(item);
        }
    }

    /// Returns the response with as many items as fit in a message.
    fn truncated(mut self) -> v1::OffboardSubjectResponse {
        while self.bytes > 3 * REPORT_BYTES_MAX
            && let Some(item) = self.response.items.pop()
        {
            self.bytes -= size(&item);
            self.response.more = true;
        }
        self.response
    }
}

fn size(item: &v1::OffboardedItem) -> usize {
    ITEM_BYTES + item.tenant.len() + item.id.len()
}
