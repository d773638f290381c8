//! `portcullis.v1.Locks/GetCoverage`: what a restriction on a name covers, and which other name may have been meant.
//!
//! It counts the grants and relationships that have the name, and evaluates nothing. Every read is a seek with a limit, and every
//! search has a time limit, so the size of the tenant does not matter.

mod near_misses;

use std::time::Duration;

use portcullis_identity::api_key;
use portcullis_model::{
    GrantFilter, KeyId, LockTarget, Object, RelationName, Right, Subject, SubjectFilter, SubjectIdSelector, TenantId,
    Tuple, TupleFilter,
};
use portcullis_node::Source;
use portcullis_wire::{self as wire, v1};
use tokio::time::Instant;

use crate::identity_providers::read;
use crate::scim::names_beside;
use crate::{Call, CallContext, Error, Home, Request, Service, error};

/// The number at which a count stops.
const COUNTED_MAX: usize = 100;
/// The time that one search may take.
const SEARCH_TIME_MAX: Duration = Duration::from_millis(500);
/// The most names that a search returns.
const NAMES_MAX: usize = 1_000;

/// One kind of restriction in one tenant.
#[derive(Clone, Copy)]
struct Reach<'a> {
    call: &'a CallContext,
    source: &'a Source,
    tenant: &'a TenantId,
    /// Whether it denies only access by its target.
    subject_only: bool,
}

pub(crate) fn home(message: &v1::GetCoverageRequest) -> Home<'_> {
    if message.shard.is_empty() { Home::OfRights } else { Home::Named(&message.shard) }
}

impl Service {
    pub async fn get_coverage(
        &self,
        request: Request<v1::GetCoverageRequest>,
    ) -> Result<v1::GetCoverageResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        let target = Subject::from(wire::field::<LockTarget>("target", &message.target)?);
        if !message.shard.is_empty() {
            if tenant != TenantId::system() {
                return Err(error::invalid("shard", "a block is in the tenant `system`: give that, or omit the shard"));
            }
            call.require_named(&message.shard)?;
        }
        let source = call.source(&tenant, None).await?;
        call.require_tenant(&source, &tenant).await?;
        let reach = Reach { call: &call, source: &source, tenant: &tenant, subject_only: message.subject_only };
        let covered = Box::pin(reach.covered(&target)).await?;
        if let Some(answer) = Box::pin(reach.api_key(&target, &covered)).await? {
            return Ok(answer);
        }
        let covers_nothing = covered.is_empty();
        let mut near_misses = reach.members_missed(&target)?;
        if covers_nothing {
            near_misses.extend(Box::pin(reach.other_names(&target)).await?);
            if !message.skip_other_tenants {
                near_misses.extend(Box::pin(reach.other_tenants(&target)).await);
            }
        }
        let summary = if covers_nothing {
            let role = if message.subject_only { " as a subject" } else { "" };
            format!("nothing in tenant `{tenant}` names `{target}`{role}, so no grant or relationship is covered")
        } else {
            format!("it covers `{target}` in tenant `{tenant}`: {}", covered.join(", "))
        };
        Ok(v1::GetCoverageResponse { covers_nothing, summary, near_misses })
    }
}

impl Reach<'_> {
    /// Describes what is covered, also under the other names of a SCIM user and among the rights over the tenant.
    async fn covered(self, target: &Subject) -> Result<Vec<String>, Error> {
        let mut covered = self.named(target)?;
        if let Subject::Object(object) = target {
            let object = object.clone();
            let others = read(self.call, self.tenant, move |rows, tenant| names_beside(rows, tenant, &object)).await?;
            covered.extend(counted(others.len(), "other name", "of its SCIM user"));
        }
        let system = TenantId::system();
        if *self.tenant == system {
            let calls = self.calls(target, !covered.is_empty())?;
            covered = calls.into_iter().chain(covered).collect();
        } else if self.call.may_read(&system).await {
            let scope = Some(wire::field("tenant", &format!("tenant:{}", self.tenant))?);
            let rights = GrantFilter { subject: Some(target.clone()), role: None, scope };
            covered.extend(counted(Reach { tenant: &system, ..self }.grants(&rights)?, "role", "over the tenant"));
        }
        Ok(covered)
    }

    /// Describes the calls that a restriction in `system` blocks. A caller may have no grant but its keys.
    fn calls(self, target: &Subject, is_named: bool) -> Result<Option<String>, Error> {
        let Subject::Object(object) = target else {
            return Ok(is_named.then(|| "all calls by its members".to_owned()));
        };
        if object.object_type == Right::object_type() {
            if self.subject_only {
                return Ok(None);
            }
            let Ok(tenant) = object.key.as_str().parse() else { return Ok(None) };
            let exists = self.call.node.reads().tenant(self.source, &tenant)?.found.is_some()
                || self.call.node.shards().placement(&tenant)?.is_some();
            return Ok(exists.then(|| "all calls to that tenant".to_owned()));
        }
        let keys = self.grants(&GrantFilter { scope: Some(object.clone()), ..GrantFilter::default() })?;
        Ok((is_named || keys > 0).then(|| "all calls by it".to_owned()))
    }

    /// Describes the live grants and the relationships that have exactly this name.
    fn named(self, target: &Subject) -> Result<Vec<String>, Error> {
        let Some((object, relation)) = parts(target) else { return Ok(Vec::new()) };
        let held = self.grants(&GrantFilter { subject: Some(target.clone()), ..GrantFilter::default() })?;
        let mut named = Vec::from_iter(counted(held, "grant", "to it"));
        let as_subject = self.relationships(&with_subject(object, Some(relation.cloned())))?;
        named.extend(counted(as_subject.len(), "relationship", "with it as the subject"));
        if relation.is_some_and(|relation| !self.is_permission(object, relation)) {
            named.extend(counted(
                self.relationships(&with_resource(object, relation))?.len(),
                "direct member",
                "in it",
            ));
        } else if !self.subject_only {
            let on = self.grants(&GrantFilter { scope: Some(object.clone()), ..GrantFilter::default() })?;
            named.extend(counted(on, "grant", "on it"));
            let as_resource = self.relationships(&with_resource(object, None))?;
            named.extend(counted(as_resource.len(), "relationship", "with it as the resource"));
        }
        Ok(named)
    }

    /// Answers for `api_key:ID`, unless the tenant has an object of its own by that name.
    async fn api_key(self, target: &Subject, covered: &[String]) -> Result<Option<v1::GetCoverageResponse>, Error> {
        let Subject::Object(key) = target else { return Ok(None) };
        if key.object_type.as_str() != api_key::OBJECT_TYPE || !covered.is_empty() {
            return Ok(None);
        }
        let answer = |covers_nothing: bool, summary| {
            let kept = if self.subject_only { "" } else { " the rights `check` and `read`," };
            let warning = format!(
                "did you mean tenant `system`? Only there is a key stopped. It keeps its rights over other tenants,{kept} \
                 and those granted on `tenant:system`"
            );
            let near_misses =
                Vec::from_iter((!covers_nothing && *self.tenant != TenantId::system()).then_some(warning));
            Ok(Some(v1::GetCoverageResponse { covers_nothing, summary, near_misses }))
        };
        let unknown = "nothing is covered, because no valid API key has this id: see `key list`".to_owned();
        if !key.key.as_str().parse().is_ok_and(|id: KeyId| api_key::object_of_id(id) == *key) {
            return answer(true, unknown);
        }
        let tenant = self.tenant;
        let system = TenantId::system();
        let place = if *tenant == system { "all calls".to_owned() } else { format!("rights over `{tenant}`") };
        let covers = format!("it covers {place} of the API key `{}`", key.key);
        let keys = Reach { tenant: &system, ..self };
        let secrets = if self.call.may_read(&system).await { keys.search(&format!("{key}.")).await } else { None };
        let Some(secrets) = secrets else { return answer(false, format!("{covers}, if it exists: see `key list`")) };
        for secret in secrets {
            if keys.grants(&GrantFilter { subject: Some(Subject::Object(secret)), ..GrantFilter::default() })? > 0 {
                return answer(false, covers);
            }
        }
        answer(true, unknown)
    }

    /// Returns the objects whose name contains `part` in any case, or `None` if the search fails or takes too long.
    async fn search(self, part: &str) -> Option<Vec<Object>> {
        let deadline = self.call.deadline.min(Instant::now() + SEARCH_TIME_MAX);
        let found = self.call.node.checks().find_names(self.tenant, part, NAMES_MAX, deadline).await.ok()?;
        Some(found.names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    fn is_permission(self, object: &Object, name: &RelationName) -> bool {
        self.call.published_schema(self.tenant).is_some_and(|schema| {
            schema.definition(&object.object_type).is_some_and(|it| it.permission(name.as_str()).is_some())
        })
    }

    fn grants(self, filter: &GrantFilter) -> Result<usize, Error> {
        Ok(self.call.node.reads().grants(self.source, self.tenant, filter, true, None, COUNTED_MAX)?.found.items.len())
    }

    fn relationships(self, filter: &TupleFilter) -> Result<Vec<Tuple>, Error> {
        Ok(self.call.node.reads().relationships(self.source, self.tenant, filter, None, COUNTED_MAX)?.found.items)
    }
}

fn parts(subject: &Subject) -> Option<(&Object, Option<&RelationName>)> {
    match subject {
        Subject::Object(object) => Some((object, None)),
        Subject::Userset { object, relation } => Some((object, Some(relation))),
        Subject::Wildcard(_) => None,
    }
}

#[expect(clippy::option_option, reason = "it is the field of `SubjectFilter`")]
fn with_subject(object: &Object, relation: Option<Option<RelationName>>) -> TupleFilter {
    let which = Some(SubjectIdSelector::One(object.key.clone()));
    let subject = Some(SubjectFilter { object_type: object.object_type.clone(), which, relation });
    TupleFilter { subject, ..TupleFilter::default() }
}

fn with_resource(object: &Object, relation: Option<&RelationName>) -> TupleFilter {
    TupleFilter {
        resource_type: Some(object.object_type.clone()),
        resource_key: Some(object.key.clone()),
        relation: relation.cloned(),
        ..TupleFilter::default()
    }
}

fn counted(count: usize, noun: &str, rest: &str) -> Option<String> {
    match count {
        0 => None,
        1 => Some(format!("1 {noun} {rest}")),
        COUNTED_MAX.. => Some(format!("at least {count} {noun}s {rest}")),
        _ => Some(format!("{count} {noun}s {rest}")),
    }
}
