//! `portcullis.v1.Targets`.

use std::collections::BTreeMap;

use portcullis_machine::Operation;
use portcullis_machine::elevation::{DeleteTarget, Progress, ReportTarget, Target};
use portcullis_model::{GrantId, Label, TenantId, limit};
use portcullis_wire::v1::grant_report::Progress as WireProgress;
use portcullis_wire::{self as wire, FieldError, v1};

use crate::call::{Call, CallContext, position};
use crate::grants::{self, Derived, delegation};
use crate::{Error, Request, Service, error, paging, reason};

const TARGETS_MAX: usize = 100;
const ERROR_BYTES_MAX: usize = 1_024;

impl Service {
    pub async fn report_target(
        &self,
        request: Request<v1::ReportTargetRequest>,
    ) -> Result<v1::ReportTargetResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        for (what, given) in [("selectors", message.selectors.len()), ("reports", message.reports.len())] {
            if given > limit::UPDATES_MAX {
                return Err(error::too_many(what, given, limit::UPDATES_MAX));
            }
        }
        let report = report(&message)?;
        let source = call.source(&tenant, None).await?;
        let targets = call.node.reads().targets(&source, &tenant)?;
        if targets.len() >= TARGETS_MAX && targets.iter().all(|target| target.id != report.id) {
            return Err(error::too_many("targets", targets.len() + 1, TARGETS_MAX));
        }
        let step = Box::new(report);
        let (recorded, position) = write(&call, tenant, message.options.as_ref(), step).await?;
        let recorded = recorded.iter().map(ToString::to_string).collect();
        Ok(v1::ReportTargetResponse { recorded, position: Some(position) })
    }

    pub async fn list_targets(
        &self,
        request: Request<v1::ListTargetsRequest>,
    ) -> Result<v1::ListTargetsResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        let source = call.source(&tenant, None).await?;
        call.require_tenant(&source, &tenant).await?;
        let targets = call.node.reads().targets(&source, &tenant)?;
        Ok(v1::ListTargetsResponse {
            targets: targets.into_iter().map(wire_target).collect(),
            position: Some(wire::position(call.node.group_id(), source.revision())),
        })
    }

    pub async fn delete_target(
        &self,
        request: Request<v1::DeleteTargetRequest>,
    ) -> Result<v1::DeleteTargetResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        let step = DeleteTarget { id: wire::field("id", &message.id)? };
        let (left, position) = write(&call, tenant, message.options.as_ref(), step).await?;
        Ok(v1::DeleteTargetResponse { grants_left: left.len() as u64, position: Some(position) })
    }

    pub async fn list_target_grants(
        &self,
        request: Request<v1::ListTargetGrantsRequest>,
    ) -> Result<v1::ListTargetGrantsResponse, Error> {
        if !request.message.grant_id.is_empty() {
            return Box::pin(self.targets_of_grant(request)).await;
        }
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        if message.id.is_empty() {
            return Err(error::invalid("id", "give either `id` or `grant_id`"));
        }
        let id: Label = wire::field("id", &message.id)?;
        let (max, after) = paging::parse("target-grants", message.page_size, &message.page_token)?;
        let source = call.source(&tenant, None).await?;
        call.require_tenant(&source, &tenant).await?;
        if call.node.reads().targets(&source, &tenant)?.iter().all(|target| target.id != id) {
            let problem = format!("target `{id}` does not exist: see `target list`");
            return Err(reason::TARGET_NOT_FOUND.error(problem));
        }
        let page = call.node.reads().mirrored_grants(&source, &tenant, &id, after.as_deref(), max)?;
        let derived = Derived::read(&call.node, &source, &tenant, &page.items, call.deadline).await;
        let derived = derived.map_err(|problem| call.record_failure(error::decide(&problem)))?;
        let mut grants = Vec::new();
        for grant in &page.items {
            let terms = call.node.reads().terms(&source, &tenant, &grant.id)?.found;
            let mirror = call.node.reads().mirror(&source, &tenant, &id, &grant.id)?;
            grants.push(v1::TargetGrant {
                grant: Some(derived.add_to(grant, wire::wire_grant_under(grant, terms.as_ref()))),
                status: derived.targets(&grant.id).iter().find(|status| status.target == id.as_str()).cloned(),
                report: mirror.map(|mirror| wire_report(&mirror.grant, mirror.progress)),
            });
        }
        Ok(v1::ListTargetGrantsResponse {
            grants,
            next_page_token: paging::token("target-grants", page.next.as_deref()),
            position: Some(wire::position(call.node.group_id(), source.revision())),
        })
    }

    async fn targets_of_grant(
        &self,
        request: Request<v1::ListTargetGrantsRequest>,
    ) -> Result<v1::ListTargetGrantsResponse, Error> {
        let about = delegation::About::Grant(request.message.grant_id.clone());
        let (call, message) = delegation::admit(self, request, about).await?;
        let tenant = wire::tenant(&message.tenant)?;
        let (call, reader) = delegation::may_get(call, &tenant, &message.grant_id).await?;
        if !message.id.is_empty() {
            return Err(error::invalid("id", "give a target or a grant, but not both"));
        }
        let id: GrantId = wire::field("grant_id", &message.grant_id)?;
        let list = paging::list("grant-targets", &[tenant.as_str(), id.as_str()]);
        let (max, after) = paging::parse(&list, message.page_size, &message.page_token)?;
        let source = call.source(&tenant, None).await?;
        let grant = call.node.reads().grant(&source, &tenant, &id)?.found.ok_or_else(|| grants::missing(&id))?;
        let derived = Derived::read(&call.node, &source, &tenant, std::slice::from_ref(&grant), call.deadline).await;
        let derived = derived.map_err(|problem| call.record_failure(error::decide(&problem)))?;
        let terms = call.node.reads().terms(&source, &tenant, &id)?.found;
        let shown = reader.restrict(vec![derived.add_to(&grant, wire::wire_grant_under(&grant, terms.as_ref()))]).pop();
        let statuses = derived.targets(&id);
        let start = statuses.partition_point(|status| Some(status.target.as_bytes()) <= after.as_deref());
        let (page, rest) = statuses[start..].split_at(max.min(statuses.len() - start));
        let mut grants = Vec::new();
        for status in page {
            let mirror = call.node.reads().mirror(&source, &tenant, &wire::field("target", &status.target)?, &id)?;
            let mirror = mirror.filter(|_| matches!(reader, delegation::Reader::Tenant));
            grants.push(v1::TargetGrant {
                grant: shown.clone(),
                status: Some(status.clone()),
                report: mirror.map(|mirror| wire_report(&mirror.grant, mirror.progress)),
            });
        }
        let next = page.last().filter(|_| !rest.is_empty()).map(|last| last.target.as_bytes());
        let position = Some(wire::position(call.node.group_id(), source.revision()));
        Ok(v1::ListTargetGrantsResponse { grants, next_page_token: paging::token(&list, next), position })
    }
}

async fn write(
    call: &CallContext,
    tenant: TenantId,
    options: Option<&v1::WriteOptions>,
    step: impl Operation<Output = Vec<GrantId>>,
) -> Result<(Vec<GrantId>, v1::Position), Error> {
    let written = call.write(tenant, options, step).await?;
    let position = position(&call.node, &written);
    Ok((written.outcome, position))
}

fn report(message: &v1::ReportTargetRequest) -> Result<ReportTarget, FieldError> {
    let selector = |selector: &v1::TargetSelector| {
        Ok((wire::field("selectors.role", &selector.role)?, wire::field("selectors.scope", &selector.scope)?))
    };
    let mut grants = BTreeMap::new();
    for report in &message.reports {
        let progress = match (report.progress(), cause("reports.error", &report.error)?) {
            (WireProgress::Failed, cause) => Some(Progress::Failed(cause.unwrap_or_default())),
            (_, Some(_)) => {
                return Err(FieldError::new("reports.error", "only `PROGRESS_FAILED` has an error: omit it"));
            }
            (WireProgress::Adding, None) => Some(Progress::Adding),
            (WireProgress::Added, None) => Some(Progress::Added),
            (WireProgress::Removed, None) => None,
            (WireProgress::Unspecified, None) => {
                let problem = format!("`{}` is not a valid value: see `GrantReport.Progress`", report.progress);
                return Err(FieldError::new("reports.progress", problem));
            }
        };
        if grants.insert(wire::field("reports.grant_id", &report.grant_id)?, progress).is_some() {
            let problem = format!("grant `{}` is reported twice: keep one report", report.grant_id);
            return Err(FieldError::new("reports", problem));
        }
    }
    Ok(ReportTarget {
        id: wire::field("id", &message.id)?,
        selectors: message.selectors.iter().map(selector).collect::<Result<_, FieldError>>()?,
        error: cause("error", &message.error)?,
        grants,
    })
}

fn cause(field: &str, text: &str) -> Result<Option<String>, FieldError> {
    if text.len() > ERROR_BYTES_MAX || text.contains(char::is_control) {
        return Err(FieldError::new(field, format!("give one line of at most {ERROR_BYTES_MAX} bytes")));
    }
    Ok((!text.is_empty()).then(|| text.to_owned()))
}

fn wire_target(target: Target) -> v1::Target {
    let selectors = target.selectors.iter();
    v1::Target {
        id: target.id.to_string(),
        selectors: selectors
            .map(|(role, scope)| v1::TargetSelector { role: role.to_string(), scope: scope.to_string() })
            .collect(),
        error: target.error.unwrap_or_default(),
        changed_at: Some(wire::wire_timestamp(target.changed_at)),
    }
}

fn wire_report(grant: &GrantId, progress: Progress) -> v1::GrantReport {
    let (progress, error) = match progress {
        Progress::Adding => (WireProgress::Adding, String::new()),
        Progress::Added => (WireProgress::Added, String::new()),
        Progress::Failed(error) => (WireProgress::Failed, error),
    };
    v1::GrantReport { grant_id: grant.to_string(), progress: progress.into(), error }
}
