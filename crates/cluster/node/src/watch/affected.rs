//! Finds the checks that changes may affect, without evaluating any.
//!
//! A change that names a single subject affects only that subject's checks. One that links objects, such as a parent or a
//! nested group, affects the checks of every resource that refers to the changed object, directly or not.

use std::collections::BTreeSet;

use portcullis_eval::Snapshot;
use portcullis_machine::{Effect, Item};
use portcullis_model::{
    Object, RelationName, Relationship, Subject, SubjectFilter, SubjectIdSelector, TenantId, TupleFilter,
};
use portcullis_schema::{Definition, Expression, Member, Schema, is_container_link};
use portcullis_storage::resident::TenantIndex;
use tokio::time::Instant;

use crate::facets::Watches;
use crate::read::list::Source;
use crate::read::past::blocking;
use crate::read::view::Freshness;

/// The most objects to find for one batch of changes. Beyond it, every check counts as affected.
const RESOURCES_MAX: usize = 1_000;

/// The checks that changes may affect.
#[derive(Default)]
pub(super) struct Affected {
    pub(super) subjects: BTreeSet<Object>,
    pub(super) resources: BTreeSet<Object>,
    pub(super) is_all: bool,
}

/// A changed object, and the changed relation if there is one.
type Link = (Object, Option<RelationName>);

impl Affected {
    pub(super) fn all() -> Self {
        Self { is_all: true, ..Self::default() }
    }

    fn add(&mut self, item: Item<'_>, schema: Option<&Schema>, links: &mut Vec<Link>) {
        match item {
            Item::Relationship(relationship, _) => self.add_relationship(relationship, schema, links),
            Item::Grant(grant) => match &grant.subject {
                Subject::Object(subject) => self.add_subject(subject),
                Subject::Userset { .. } | Subject::Wildcard(_) => links.push((grant.scope.clone(), None)),
            },
            Item::Lock(_, target, _) => self.add_lock(target.as_subject(), links),
            Item::Deactivation(subject, _) | Item::Contract(subject, _) | Item::Risk(subject, _) => {
                self.add_subject(subject);
            }
            Item::Role(..) | Item::Schema(_) | Item::Import(_) | Item::TenantDeleted | Item::Moved => {
                self.is_all = true;
            }
            Item::Request(_) | Item::ElevatedOnly | Item::Alert(_) => {}
        }
    }

    fn add_subject(&mut self, subject: &Object) {
        self.subjects.insert(subject.clone());
    }

    fn add_relationship(&mut self, relationship: &Relationship, schema: Option<&Schema>, links: &mut Vec<Link>) {
        let Relationship { resource, relation, subject } = relationship;
        if let Subject::Object(subject) = subject {
            self.add_subject(subject);
            if !is_container_link(schema, relationship) && !is_followed(schema, relation) {
                return;
            }
        }
        links.push((resource.clone(), Some(relation.clone())));
    }

    /// A lock on an object applies to it as a subject and as a resource.
    fn add_lock(&mut self, target: &Subject, links: &mut Vec<Link>) {
        match target {
            Subject::Object(object) => {
                self.add_subject(object);
                links.push((object.clone(), None));
            }
            Subject::Userset { .. } | Subject::Wildcard(_) => self.is_all = true,
        }
    }
}

impl Watches<'_> {
    /// Returns the checks of a tenant that published effects may affect.
    pub(super) async fn affected<'a>(self, tenant: &TenantId, effects: impl Iterator<Item = &'a Effect>) -> Affected {
        let mut affected = Affected::default();
        let mut links = Vec::new();
        let schema = self.node.published_schema(tenant);
        // A lock applies under every model of a store, and only the newest is followed here.
        let is_opaque = self
            .node
            .reader
            .view()
            .resident
            .tenant(tenant)
            .is_some_and(|index| index.has_locks() && index.schemas().nth(2).is_some());
        for effect in effects {
            affected.is_all |= effect.changes_rules();
            if let Some((_, item)) = effect.item().filter(|(of, _)| *of == tenant) {
                affected.is_all |= is_opaque;
                affected.add(item, schema.as_ref(), &mut links);
            }
        }
        if !links.is_empty() && !affected.is_all {
            let source = self.node.reads().source(Freshness::MinimizeLatency, Instant::now()).await.ok();
            let node = self.node.shared();
            let tenant = tenant.clone();
            let scan = move || {
                Ok(source.and_then(|source| node.watches().referrers(&source, &tenant, schema.as_ref(), links)))
            };
            let resources = blocking(scan).await.ok().flatten();
            affected.is_all = resources.is_none();
            affected.resources = resources.unwrap_or_default();
        }
        affected
    }

    /// Returns the linked objects and all that refer to them. Returns `None` if there are too many, or if one is a group
    /// with a grant or a lock, which may concern any resource. Blocks on disk I/O.
    fn referrers(
        self,
        source: &Source,
        tenant: &TenantId,
        schema: Option<&Schema>,
        mut waiting: Vec<Link>,
    ) -> Option<BTreeSet<Object>> {
        let index = self.node.reader.view().resident.tenant(tenant)?.clone();
        let mut found = BTreeSet::new();
        while let Some((object, relation)) = waiting.pop() {
            let definition = schema.and_then(|schema| schema.definition(&object.object_type));
            let defined = definition.into_iter().flat_map(|definition| definition.members().map(Member::name));
            let mut relations = defined.chain(relation.as_ref().map(RelationName::as_str));
            if found.len() + waiting.len() > RESOURCES_MAX || relations.any(|name| is_holder(&index, &object, name)) {
                return None;
            }
            let which = Some(SubjectIdSelector::One(object.key.clone()));
            let subject = Some(SubjectFilter { object_type: object.object_type.clone(), which, relation: None });
            if found.insert(object) {
                let filter = TupleFilter { subject, ..TupleFilter::default() };
                let page = self.node.reads().relationships(source, tenant, &filter, None, RESOURCES_MAX).ok()?.found;
                if page.next.is_some() {
                    return None;
                }
                let referrers = page.items.into_iter().map(|tuple| tuple.relationship);
                waiting.extend(referrers.map(|referrer| (referrer.resource, Some(referrer.relation))));
            }
        }
        Some(found)
    }
}

/// Returns whether a userset has a grant or a lock.
fn is_holder(index: &TenantIndex, object: &Object, relation: &str) -> bool {
    let Some(object) = index.object(object) else { return false };
    let Some(relation) = index.relation(relation) else { return false };
    let userset = portcullis_eval::NodeKey { relation, object };
    index.grants_of_count(userset) > 0 || index.locks([userset, userset]).next().is_some()
}

/// Returns whether an arrow may continue at the subjects of a relation with this name.
fn is_followed(schema: Option<&Schema>, relation: &RelationName) -> bool {
    fn follows(expression: &Expression, relation: &RelationName) -> bool {
        match expression {
            Expression::Arrow(arrow) => arrow.steps.iter().any(|step| step.relation == *relation),
            Expression::Union(operands) | Expression::Intersection(operands) => {
                operands.iter().any(|operand| follows(operand, relation))
            }
            Expression::Exclusion(base, taken) => follows(base, relation) || follows(taken, relation),
            Expression::Nil | Expression::SelfObject | Expression::Granted | Expression::Computed(_) => false,
        }
    }
    let mut permissions = schema.into_iter().flat_map(Schema::definitions).flat_map(Definition::permissions);
    permissions.any(|permission| follows(&permission.expression, relation))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use futures::future::BoxFuture;
    use portcullis_consensus::{Timing, Traffic, Transport, TransportError};
    use portcullis_model::NodeId;
    use tokio::runtime::Builder;

    use super::*;
    use crate::{ClockSync, Config, Databases, Dependencies, Node};

    type Reply = BoxFuture<'static, Result<Vec<u8>, TransportError>>;

    struct NoPeers;

    impl Transport for NoPeers {
        fn send(&self, _: NodeId, _: &str, _: Vec<u8>) {}

        fn call(&self, _: NodeId, _: &str, _: Vec<u8>, _: Duration) -> Reply {
            Box::pin(std::future::pending())
        }

        fn enqueue(&self, _: NodeId, _: &str, _: Traffic, _: Vec<u8>) -> Reply {
            Box::pin(std::future::pending())
        }
    }

    #[test]
    fn only_a_link_is_followed_on_a_blocking_thread() {
        let folder = tempfile::tempdir().unwrap();
        let config = Config {
            id: NodeId(1),
            data_dir: folder.path().to_owned(),
            region: None,
            peer: "peer:1".to_owned(),
            client: "client:1".to_owned(),
            max_clock_error_ms: 250,
            clock_sync: ClockSync::Ignore,
            history_retention: Duration::MAX,
            is_history_retention_set: false,
            active_version_max: None,
            disk_reserve_bytes: 0,
            memory_budget_bytes: u64::MAX,
            watchers_max: 1,
            watcher_patience: Duration::from_mins(1),
            timing: Timing::LAN,
            snapshot_every: u64::MAX,
            log_retention: std::time::Duration::ZERO,
            databases: Databases::default(),
        };
        let serving = Builder::new_current_thread().enable_all().build().unwrap();
        let node = serving.block_on(Node::start(config, Dependencies::system(Arc::new(NoPeers)))).unwrap();
        serving.block_on(node.admin().initialise(None, None, Instant::now() + Duration::from_mins(1))).unwrap();

        let threads = Arc::new(AtomicUsize::new(0));
        let started = Arc::clone(&threads);
        let name = move || started.fetch_add(1, Ordering::Relaxed).to_string();
        let watching = Builder::new_multi_thread().worker_threads(1).thread_name_fn(name).build().unwrap();
        let tenant = TenantId::default_tenant();
        for (relationship, scans) in [("folder:f#viewer@user:a", 0), ("folder:f#parent@folder:g", 1)] {
            let effects = [Effect::put(tenant.clone(), relationship.parse().unwrap())];
            let affected = watching.block_on(node.watches().affected(&tenant, effects.iter()));
            assert_eq!(affected.resources.len(), scans, "{relationship}");
            assert_eq!(threads.load(Ordering::Relaxed), 1 + scans, "{relationship}");
        }
        serving.block_on(node.stop());
    }
}
