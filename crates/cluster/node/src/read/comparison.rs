//! Who would gain or lose access through a change of a tenant's configuration.
//!
//! The change is applied to a private version of the index, which shares all relationships with the real one. Resources are compared
//! in a scattered order, so that those compared at any moment are a sample of all.
//!
//! INVARIANT: these results describe access and never decide it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use portcullis_consensus::Part;
use portcullis_eval::compare::{Access, COMBINATIONS_MAX, Comparison, Questions, Version};
use portcullis_eval::{self as eval, NodeKey, Snapshot, SubjectQuery};
use portcullis_machine::{Effect, Refusal, VERSION_SUPPORTED};
use portcullis_model::{Clock, Object, ObjectKey, Revision, Subject, TenantId, TupleFilter};
use portcullis_schema::{Definition, SubjectKind};
use portcullis_storage::resident::TenantIndex;
use portcullis_storage::state::{LatestReader, StoreError, Stored, View};
use tokio::time::Instant;

use crate::facets::Checks;
use crate::quotas::quota::Load;
use crate::read::check::CheckError;
use crate::read::decide::DecideError;
use crate::read::over::over;
use crate::read::past::blocking;
use crate::read::view::ViewError;
use crate::write::write_request::WriteRequest;

/// How long one page may occupy a worker. Lookups take their turns in between.
const PAGE_TIME: Duration = Duration::from_millis(20);
/// The relationships and grants up to which a comparison is complete however long it takes, within [`COMBINATIONS_MAX`].
const SMALL_ROWS_MAX: usize = 200_000;
/// The differences after which the comparison of a larger tenant ends.
const CHANGES_MAX: usize = 100_000;
/// A prime above any number of objects, so that its multiples visit each of them once.
const STRIDE: u128 = 6_948_403_481;

/// A comparison in progress.
pub struct AccessChanges {
    tenant: TenantId,
    versions: [Arc<View>; 2],
    clock: Clock,
    questions: Questions,
    /// The resources that are not in memory, followed by the keys of the others.
    resources: (Vec<Object>, Vec<eval::ObjectKey>),
    /// Whether a spilled tenant has further resources.
    has_unread: bool,
    is_small: bool,
    ends_at: Instant,
    compared: usize,
    combinations: usize,
    changes: usize,
}

pub struct ComparedPage {
    pub comparison: Comparison,
    /// The resources that have been compared so far, and all that the change may affect.
    pub coverage: (usize, usize),
    pub has_older_models: bool,
    pub is_last: bool,
}

impl Checks<'_> {
    /// Begins to compare access before and after a write, unless that would be refused. A large tenant is compared until `ends_at`.
    pub async fn access_changes(
        self,
        write: WriteRequest,
        ends_at: Instant,
        deadline: Instant,
    ) -> Result<Result<AccessChanges, Refusal>, DecideError> {
        let node = self.node;
        let tenant = write.tenant.clone();
        node.metering().charge(&tenant, Load::Checks(1))?;
        node.reads().prove_applied(Part::Tenant(&tenant), deadline).await?;
        let before = Arc::clone(&node.reader.view());
        let version = node.active_version().unwrap_or(VERSION_SUPPORTED);
        let clock = node.wall();
        let envelope = write.stamp(version, clock, [0; 16], [0; 16]);
        let reader = node.reader.clone();
        let begin = move || {
            let rows = reader.present()?;
            let effects = match reader.rehearse(Revision(rows.revision().0 + 1), &envelope) {
                Ok(Ok(effects)) => effects,
                Ok(Err(refusal)) => return Ok(Ok(Err(refusal))),
                Err(error) => return Ok(Err(DecideError::from(ViewError::failed(&error)))),
            };
            let after = Arc::new(before.with_configuration(&tenant, &effects));
            Ok(AccessChanges::new(tenant, [before, after], &rows, &effects, (clock, ends_at)).map(Ok))
        };
        blocking(begin).await?
    }

    /// Compares the next resources.
    pub async fn compare_page(
        self,
        mut changes: AccessChanges,
        deadline: Instant,
    ) -> Result<(AccessChanges, ComparedPage), DecideError> {
        let tenant = changes.tenant.clone();
        let work = async move { changes.page().map(|page| (changes, page)) };
        Ok(self.node.process.pool.run(&tenant, deadline, work).await??)
    }
}

impl AccessChanges {
    fn new(
        tenant: TenantId,
        versions: [Arc<View>; 2],
        rows: &LatestReader,
        effects: &[Effect],
        (clock, ends_at): (Clock, Instant),
    ) -> Result<Self, DecideError> {
        let failed = |error: StoreError| ViewError::failed(&error);
        let [before, after] = stored(&versions, &tenant)?.map(|version| version.0.index());
        let mut questions = Questions::default();
        for role in rows.roles(&tenant, None, usize::MAX).map_err(failed)?.items {
            questions.add_patterns(&role.permissions);
        }
        let mut changes_grants = false;
        for effect in effects {
            changes_grants |=
                matches!(effect, Effect::PutRole { .. } | Effect::DeleteRole { .. } | Effect::PutGrant { .. });
            if let Effect::PutRole { role, .. } = effect {
                questions.add_patterns(&role.permissions);
            }
        }
        let schemas = [before, after].map(|index| index.program().map(eval::Program::schema));
        schemas.into_iter().flatten().for_each(|schema| questions.add_schema(schema));
        match schemas {
            [Some(old), Some(new)] if !changes_grants => {
                let granted = before.granted_usersets().into_iter().map(|(_, relation)| relation);
                let locked = before.locked_usersets().flatten().map(|userset| userset.relation);
                let held: Vec<_> = granted.chain(locked).map(|relation| before.relation_name(relation)).collect();
                questions.keep_affected(old, new, &held.iter().map(|name| &**name).collect());
            }
            [None, None] if !changes_grants => questions.permissions.clear(),
            _ => {}
        }
        add_subjects(&mut questions, before);

        let wanted: Vec<_> = questions.permissions.keys().cloned().collect();
        let is_wanted = |of: &str| wanted.iter().any(|wanted| wanted.as_str() == of);
        let mut named: BTreeSet<Object> = questions.unnamed_objects().collect();
        let mut has_unread = false;
        if before.is_spilled() {
            let page = rows.relationships(&tenant, &TupleFilter::default(), None, SMALL_ROWS_MAX).map_err(failed)?;
            has_unread = page.next.is_some();
            for tuple in page.items {
                // The index knows only the names that it has met since the node started.
                questions.add_subject(&tuple.relationship.subject);
                if let Subject::Object(object) | Subject::Userset { object, .. } = tuple.relationship.subject {
                    named.insert(object);
                }
                named.insert(tuple.relationship.resource);
            }
            named.retain(|object| is_wanted(object.object_type.as_str()) && before.object(object).is_none());
        }
        let resources = (named.into_iter().collect(), before.objects_of(is_wanted));
        let is_small = before.usage().relationships + before.usage().grants <= SMALL_ROWS_MAX as u64;
        let [compared, combinations, changes] = [0; 3];
        Ok(Self {
            tenant,
            versions,
            clock,
            questions,
            resources,
            has_unread,
            is_small,
            ends_at,
            compared,
            combinations,
            changes,
        })
    }

    fn page(&mut self) -> Result<ComparedPage, CheckError> {
        let [before, after] = stored(&self.versions, &self.tenant)?;
        let (named, keys) = &self.resources;
        let count = named.len() + keys.len();
        let page_ends_at = Instant::now() + PAGE_TIME;
        let mut comparison = Comparison::default();
        while self.compared < count && Instant::now() < page_ends_at && comparison.changes.len() < CHANGES_MAX {
            let at = usize::try_from(self.compared as u128 * STRIDE % count as u128).unwrap_or_default();
            let in_memory = || before.0.index().name(NodeKey::object(keys[at - named.len()])).parse().ok();
            if let Some(resource) = named.get(at).cloned().or_else(in_memory) {
                self.questions.compare([&before, &after], &resource, self.clock, &mut comparison);
            }
            self.compared += 1;
        }
        self.combinations += comparison.combinations;
        self.changes += comparison.changes.len();
        let must_finish = self.is_small && self.combinations <= COMBINATIONS_MAX;
        let is_cut_short = !must_finish && (Instant::now() >= self.ends_at || self.changes >= CHANGES_MAX);
        let is_last = self.compared == count || is_cut_short;
        if is_last && self.has_unread {
            let reason =
                format!("the tenant is not in memory, so only its first {SMALL_ROWS_MAX} relationships were searched");
            comparison.incomplete.get_or_insert(reason);
        }
        if is_last && !self.questions.permissions.is_empty() {
            comparison.not_compared = before.0.index().latent_access();
        }
        let has_older_models = before.0.index().schemas().count() > 2;
        Ok(ComparedPage { comparison, coverage: (self.compared, count), has_older_models, is_last })
    }
}

/// Adds every kind of subject that the tenant may have stored.
fn add_subjects(questions: &mut Questions, index: &TenantIndex) {
    questions.subject_types.extend(index.type_names().filter_map(|name| name.parse().ok()));
    let Some(program) = index.program() else {
        for of in &questions.subject_types {
            questions.usersets.extend(index.relation_names().filter_map(|name| Some((of.clone(), name.parse().ok()?))));
        }
        return;
    };
    let relations = program.schema().definitions().flat_map(Definition::relations);
    for subject in relations.flat_map(|relation| &relation.subjects) {
        if let SubjectKind::Userset(relation) = &subject.kind {
            questions.usersets.insert((subject.object_type.clone(), relation.clone()));
        }
    }
    let types: Vec<&str> = index.type_names().collect();
    for (of, relation) in index.granted_usersets() {
        let of = types.get(of.0 as usize).and_then(|name| name.parse().ok());
        questions.usersets.extend(of.zip(index.relation_name(relation).parse().ok()));
    }
}

struct Compared<'a>(Stored<'a>);

fn stored<'a>([before, after]: &'a [Arc<View>; 2], tenant: &'a TenantId) -> Result<[Compared<'a>; 2], CheckError> {
    let of = |view: &'a View| view.tenant(tenant).map(Compared).ok_or_else(|| CheckError::unusable(view, tenant));
    Ok([of(before)?, of(after)?])
}

impl Version for Compared<'_> {
    fn candidates(&self, query: SubjectQuery<'_>, clock: Clock) -> Result<(Vec<ObjectKey>, bool), String> {
        let found = over!(self.0, None, |snapshot| Ok::<_, eval::Error>(Version::candidates(snapshot, query, clock)));
        found.map_err(|error| error.to_string())?
    }

    fn access(&self, query: SubjectQuery<'_>, id: Option<&ObjectKey>, clock: Clock) -> Access {
        let found = over!(self.0, None, |snapshot| Ok::<_, eval::Error>(Version::access(snapshot, query, id, clock)));
        found.unwrap_or(Access::Error)
    }
}

#[cfg(test)]
mod tests {
    use super::STRIDE;

    #[test]
    fn the_stride_is_a_prime() {
        assert_eq!((2..=STRIDE.isqrt()).find(|divisor| STRIDE.is_multiple_of(*divisor)), None);
    }
}
