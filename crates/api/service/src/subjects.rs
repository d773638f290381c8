//! What there is to know about one subject: its name, its groups and its access.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use portcullis_model::{GrantFilter, Object, Permission, Subject, TenantId, escape_id, limit};
use portcullis_node::{FoundNames, HeldAccess, TOKEN_GROUPS};
use portcullis_wire::{self as wire, v1};

use crate::authorization::step_texts;
use crate::explanations::use_stored_names;
use crate::reports::access::{permissions, shown};
use crate::reports::in_parts;
use crate::reports::token_groups::ANY;
use crate::{Call, CallContext, Error, Request, Service, Stream, error, grants, reason};

/// The maximum number of entries in a report of held access, which is kept in memory.
const HELD_MAX: usize = 50_000;

/// The groups of a subject, and the grants that it has through them.
pub struct Groups {
    /// The wildcard of its type, and the usersets through which a grant or a lock may apply to it.
    pub names: Vec<String>,
    /// Their live grants, up to the page size.
    pub grants: Vec<v1::Grant>,
    pub has_more_grants: bool,
    /// The objects that may be above it as a resource.
    pub ancestors: Vec<String>,
}

impl Service {
    /// Returns up to `page_size` names in the tenant that contain `part`. It needs the rights to list roles.
    pub async fn find_names(&self, request: Request<v1::ListRolesRequest>, part: &str) -> Result<FoundNames, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        // IDs are stored escaped, and `part` may be either.
        let part = if part.contains('%') { part.to_owned() } else { escape_id(part).into_owned() };
        let found = call.node.checks().find_names(&tenant, &part, call.message.page_size as usize, call.deadline).await;
        found.map_err(|problem| call.record_failure(error::decide(&problem)))
    }

    /// Returns the groups of a subject. It needs the rights to list roles.
    pub async fn groups_of(&self, request: Request<v1::ListRolesRequest>, who: &Object) -> Result<Groups, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        let source = call.source(&tenant, message.consistency.as_ref()).await?;
        let reads = call.node.reads();
        let memberships = reads.memberships(&tenant, who)?;
        // The evaluator adds the memberships that the schema computes, but knows only active grants. The page that locks a
        // subject must not depend on it.
        let in_use =
            call.node.checks().groups_in_use(&source, &tenant, who.clone(), call.deadline).await.unwrap_or_default();
        let groups: BTreeSet<&Subject> =
            memberships.iter().chain(&in_use).filter(|group| !matches!(group, Subject::Object(_))).collect();
        let max = (message.page_size as usize).min(limit::PAGE_MAX);
        let mut found = Vec::new();
        for group in &groups {
            if found.len() > max {
                break;
            }
            let filter = GrantFilter { subject: Some((*group).clone()), ..GrantFilter::default() };
            found.extend(reads.grants(&source, &tenant, &filter, true, None, max + 1 - found.len())?.found.items);
        }
        let has_more_grants = found.len() > max;
        found.truncate(max);
        let names = groups.iter().map(ToString::to_string).collect();
        let ancestors = reads.ancestors(&tenant, who)?.iter().map(ToString::to_string).collect();
        Ok(Groups { names, ancestors, grants: grants::shown(&call, &source, &tenant, &found).await?, has_more_grants })
    }

    /// Lists a range of what [`Service::report_access`] reports for a subject now, and of what it would report without locks and
    /// deactivations. Each entry comes with its permission's name as the report shows it.
    pub async fn held_access(
        &self,
        request: Request<v1::ReportAccessRequest>,
        range: Range<usize>,
    ) -> Result<Vec<(String, HeldAccess)>, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        held(&call, &wire::tenant(&message.tenant)?, held_subject(&message)?, range).await
    }

    /// Answers `ReportAccess` with `include_held_back`.
    pub(crate) async fn report_held_access(
        &self,
        request: Request<v1::ReportAccessRequest>,
    ) -> Result<Stream<v1::ReportAccessResponse>, Error> {
        let (call, message) = Call::streamed(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        let subject = held_subject(&message)?;
        let caller = call.context();
        let service = self.clone();
        let report = async move {
            let found = held(&call, &tenant, subject.clone(), 0..HELD_MAX + 1).await?;
            if found.len() > HELD_MAX {
                let message = format!(
                    "`{subject}` has more than {HELD_MAX} permissions: list those in force with `report access`"
                );
                return Err(reason::TOO_MANY.error(message));
            }
            let subject_type = match &subject {
                Subject::Object(object) | Subject::Userset { object, .. } => &object.object_type,
                Subject::Wildcard(subject_type) => subject_type,
            };
            // A grant may go to a type that the schema lacks, so only an empty result is suspect.
            let schema = call.published_schema(&tenant);
            if found.is_empty() && schema.is_some_and(|schema| schema.definition(subject_type).is_none()) {
                return Err(error::type_unknown(subject_type));
            }
            let types = permissions_in(&call, &tenant).await?.into_keys();
            let unknown = service.has_token_groups(&tenant, &subject, types).then(|| v1::HeldAccess {
                resource: ANY.to_owned(),
                permission: ANY.to_owned(),
                missing: vec![TOKEN_GROUPS.to_owned()],
                ..v1::HeldAccess::default()
            });
            Ok(found.into_iter().map(|(permission, access)| wire_held(permission, &access)).chain(unknown).collect())
        };
        Ok(in_parts(&caller, report, |held| v1::ReportAccessResponse { held, ..Default::default() }))
    }
}

/// Returns the subject of a report that includes what is held back, which exists only for a subject and for the present.
fn held_subject(message: &v1::ReportAccessRequest) -> Result<Subject, Error> {
    if !matches!(wire::freshness(message.consistency.as_ref())?, wire::Freshness::Linearizable) {
        return Err(error::invalid("consistency", "`include_held_back` always reports the present: omit the field"));
    }
    let Some(v1::report_access_request::About::Subject(subject)) = &message.about else {
        return Err(error::invalid("subject", "`include_held_back` reports on a subject: specify one"));
    };
    Ok(wire::field("subject", subject)?)
}

fn wire_held(permission: String, access: &HeldAccess) -> v1::HeldAccess {
    let (steps, is_cut) = step_texts(&access.steps);
    v1::HeldAccess {
        resource: access.resource.to_string(),
        permission,
        held_back: access.is_locked,
        lock_targets: access.locks.iter().map(ToString::to_string).collect(),
        missing: access.missing.iter().map(ToString::to_string).collect(),
        steps,
        truncated: access.truncated || is_cut,
    }
}

async fn held(
    call: &CallContext,
    tenant: &TenantId,
    subject: Subject,
    range: Range<usize>,
) -> Result<Vec<(String, HeldAccess)>, Error> {
    let mut sought = Vec::new();
    for (object_type, names) in permissions_in(call, tenant).await? {
        for name in names {
            sought.push(Permission {
                object_type: wire::field("type", &object_type)?,
                name: wire::field("permission", &name)?,
            });
        }
    }
    let found = call.node.checks().held_access(tenant, subject, sought, range, call.deadline).await;
    let mut found = found.map_err(|problem| call.record_failure(error::decide(&problem)))?;
    let schema = call.published_schema(tenant);
    for access in &mut found {
        use_stored_names(schema.as_ref(), &mut access.steps);
    }
    Ok(found.into_iter().map(|access| (shown(access.permission.name.as_str()), access)).collect())
}

/// Returns the permissions that each type has now.
async fn permissions_in(call: &CallContext, tenant: &TenantId) -> Result<BTreeMap<String, BTreeSet<String>>, Error> {
    call.prove_schema_fresh(tenant).await?;
    let source = call.source(tenant, None).await?;
    let roles = call.node.reads().roles(&source, tenant, None, usize::MAX)?.found.items;
    let roles: Vec<v1::Role> = roles.iter().map(|role| wire::wire_role(role, false)).collect();
    Ok(permissions(call.published_schema(tenant).as_ref(), &roles))
}
