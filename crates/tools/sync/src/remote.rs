//! Lets the state machine's searches read a tenant through the API.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Instant;

use portcullis_client::{Client, v1};
use portcullis_machine::command::of_resource;
use portcullis_machine::membership::GraphSource;
use portcullis_machine::{Read, Unreadable};
use portcullis_model::{
    Actor, Lock, LockTarget, Qualifier, Relationship, Revision, Subject, SubjectFilter, TenantId, Timestamp, Tuple,
    TupleFilter, Verified,
};
use portcullis_schema::{Schema, is_container_link};
use portcullis_wire::wire_tuple_filter;
use tokio::time::timeout_at;

const PAGE_SIZE: u16 = 1_000;

/// The client's tenant. Its reads block, so they must not run on a thread of the runtime. Each is made once.
pub struct Remote {
    client: Client,
    /// The newest first.
    schemas: Vec<Schema>,
    consistency: Option<v1::Consistency>,
    deadline: Instant,
    known: RefCell<BTreeMap<(TupleFilter, usize), Vec<Tuple>>>,
}

impl Remote {
    /// Reads the state at a consistency token, or else the present one.
    pub fn new(client: Client, schemas: Vec<Schema>, at: Option<&str>, deadline: Instant) -> Self {
        Self { client, schemas, consistency: at.map(at_exact), deadline, known: RefCell::default() }
    }

    /// Leaves out the locks on objects that contain nothing, such as users, if that takes fewer reads than there are `links` to judge.
    /// With any lock on an object, each link costs a search of its ancestors.
    pub fn without_empty(&self, locks: Vec<Lock>, links: usize) -> Read<Vec<Lock>> {
        if locks.len() >= links {
            return Ok(locks);
        }
        let mut kept = Vec::new();
        for lock in locks {
            let target = lock.target.as_subject();
            let subject = Some(SubjectFilter { relation: None, ..target.into() });
            let filter = TupleFilter { subject, ..TupleFilter::default() };
            let contains = |named: Vec<Tuple>| {
                named.len() == usize::from(PAGE_SIZE)
                    || named.iter().any(|it| is_container_link(&self.schemas, &it.relationship))
            };
            if !matches!(target, Subject::Object(_))
                || contains(self.tuples_of(&TenantId::default_tenant(), &filter, PAGE_SIZE.into())?)
            {
                kept.push(lock);
            }
        }
        Ok(kept)
    }

    async fn read(&self, filter: &TupleFilter, max: usize) -> anyhow::Result<Vec<Tuple>> {
        let mut request = v1::ReadRelationshipsRequest {
            filter: Some(wire_tuple_filter(filter)),
            consistency: self.consistency.clone(),
            page_size: PAGE_SIZE.into(),
            ..Default::default()
        };
        let mut tuples = Vec::new();
        loop {
            let page = match timeout_at(self.deadline.into(), self.client.read_relationships(request.clone())).await? {
                // A search also asks for a type or a relation that the schema lacks.
                Err(error) if ["TYPE_NOT_FOUND", "RELATION_NOT_FOUND"].contains(&error.reason()) => return Ok(tuples),
                page => page?,
            };
            for text in &page.relationships {
                tuples.push(text.parse()?);
            }
            if tuples.len() >= max || page.next_page_token.is_empty() {
                tuples.truncate(max);
                return Ok(tuples);
            }
            request.page_token = page.next_page_token;
        }
    }
}

impl GraphSource for Remote {
    fn schema_of(&self, _: &TenantId) -> Read<Option<Schema>> {
        Ok(self.schemas.first().cloned())
    }

    fn older_models_of(&self, _: &TenantId) -> Read<Vec<Schema>> {
        Ok(self.schemas.iter().skip(1).cloned().collect())
    }

    fn qualifier_of(&self, tenant: &TenantId, relationship: &Relationship) -> Read<Option<Qualifier>> {
        let Relationship { resource, relation, subject } = relationship;
        let filter =
            TupleFilter { relation: Some(relation.clone()), subject: Some(subject.into()), ..of_resource(resource) };
        Ok(self.tuples_of(tenant, &filter, 1)?.pop().map(|tuple| tuple.qualifier))
    }

    fn tuples_of(&self, _: &TenantId, filter: &TupleFilter, max: usize) -> Read<Vec<Tuple>> {
        // A search lowers its limit as it goes, and the rounding lets it share results.
        let question = (filter.clone(), max.checked_next_power_of_two().unwrap_or(max));
        let mut known = self.known.borrow_mut();
        if !known.contains_key(&question) {
            let read = tokio::runtime::Handle::current().block_on(self.read(filter, question.1));
            known.insert(question.clone(), read.map_err(|error| Unreadable(error.into()))?);
        }
        Ok(known[&question].iter().take(max).cloned().collect())
    }
}

/// Returns the tenant's schema, followed by a store's older models.
pub async fn schemas(client: &Client, tenant: &str, newest: Schema) -> anyhow::Result<Vec<Schema>> {
    let mut request = portcullis_wire::openfga::v1::ReadAuthorizationModelsRequest {
        store_id: tenant.to_owned(),
        page_size: Some(50),
        ..Default::default()
    };
    let mut schemas = vec![newest];
    while schemas[0].is_model() {
        let page = client.openfga().read_authorization_models(request.clone()).await?;
        for model in &page.authorization_models {
            let schema = portcullis_openfga::model::translate(model)?.schema;
            if !schemas.contains(&schema) {
                schemas.push(schema);
            }
        }
        if page.continuation_token.is_empty() {
            break;
        }
        request.continuation_token = page.continuation_token;
    }
    Ok(schemas)
}

/// Returns the tenant's locks, with only their ids and targets.
pub async fn locks(client: &Client) -> anyhow::Result<Vec<Lock>> {
    let mut request = v1::ListLocksRequest::default();
    let mut locks = Vec::new();
    loop {
        let page = client.list_locks(request.clone()).await?;
        for lock in page.locks {
            locks.push(bare_lock(&lock.id, lock.target.parse()?)?);
        }
        if page.next_page_token.is_empty() {
            return Ok(locks);
        }
        request.page_token = page.next_page_token;
    }
}

pub(crate) fn bare_lock(id: &str, target: LockTarget) -> anyhow::Result<Lock> {
    let locked_by = Actor { caller: target.as_subject().clone(), on_behalf_of: None, verified: Verified::Assumed };
    Ok(Lock {
        id: id.parse()?,
        target,
        end: None,
        reason: None,
        locked_by,
        locked_at: Timestamp(0),
        created: Revision(0),
    })
}

pub(crate) fn at_exact(token: &str) -> v1::Consistency {
    v1::Consistency { mode: Some(v1::consistency::Mode::AtExact(token.to_owned())) }
}
