//! Warns when a deletion has taken something out of a lock. It compares the revisions around the write, so it delays no removal.

use std::sync::Arc;
use std::time::Duration;

use portcullis_cli::output;
use portcullis_client::{Client, v1};
use portcullis_machine::command::{Update, of_resource};
use portcullis_machine::membership::{Graph, GraphSource, LockReach};
use portcullis_machine::{LockSet, Read, Unreadable};
use portcullis_model::{
    Actor, Clock, Lock, Qualifier, Relationship, Revision, TenantId, Timestamp, Token, Tuple, TupleFilter, Verified,
};
use portcullis_schema::{Schema, compile};
use portcullis_wire::wire_tuple_filter;
use tokio::time::{Instant, timeout_at};

/// How long the comparison may take.
const TIMEOUT: Duration = Duration::from_secs(5);

/// What a write may have deleted.
pub(in crate::command) enum Deleted {
    Named(Vec<Relationship>),
    Matching(TupleFilter),
}

/// The client's tenant at one revision.
struct Remote<'a> {
    client: &'a Client,
    consistency: Option<v1::Consistency>,
    schema: Option<Schema>,
    deadline: Instant,
}

/// Prints the warning about a change that began with the write at `position`.
pub(in crate::command) async fn warn(client: &Client, position: Option<&v1::Position>, deleted: Deleted) {
    let Some(token) = position.and_then(|position| position.token.parse().ok()) else { return };
    let deadline = Instant::now() + TIMEOUT;
    let found = timeout_at(deadline, Box::pin(find(client, token, deleted, deadline))).await;
    match found.unwrap_or_else(|_| Err(anyhow::anyhow!("the search took too long"))) {
        Ok(warning) => output::warnings(warning.as_slice()),
        Err(why) => {
            output::warnings(&[format!("cannot tell whether the deletion took anything out of a lock: {why:#}")])
        }
    }
}

async fn find(client: &Client, written: Token, deleted: Deleted, deadline: Instant) -> anyhow::Result<Option<String>> {
    // A refused call would be recorded against the caller.
    if !client.who_am_i(v1::WhoAmIRequest::default()).await?.rights.iter().any(|right| right == "read") {
        return Ok(None);
    }
    // One page holds all locks.
    let locks = client.list_locks(v1::ListLocksRequest::default()).await?.locks;
    if locks.is_empty() {
        return Ok(None);
    }
    let locks: LockSet = locks.iter().map(lock).collect::<anyhow::Result<_>>()?;
    let schema = crate::command::schema::stored(client).await?.map(|text| compile(&text)).transpose()?;
    let earlier = Token { revision: Revision(written.revision.0.saturating_sub(1)), ..written };
    let consistency = Some(v1::Consistency { mode: Some(v1::consistency::Mode::AtExact(earlier.to_string())) });
    let before = Remote { client, consistency, schema: schema.clone(), deadline };
    let after = Remote { client, consistency: None, schema, deadline };
    // The state machine's searches are synchronous.
    tokio::task::block_in_place(|| {
        let tenant = TenantId::default_tenant();
        let reach = LockReach::new(&before, &tenant, Arc::new(locks), &[])?;
        let graph = Graph::new(&after, &tenant, Clock { reading: portcullis_cli::values::now(), error_ms: 0 })?;
        let links = match deleted {
            Deleted::Named(links) => links,
            Deleted::Matching(filter) => before.links_of(&tenant, &filter, usize::MAX, &|_| true)?,
        };
        for link in links {
            if let Some((lock, left)) = reach.left_by(&before, &Update::Delete(link.clone()), &graph)?
                && after.qualifier_of(&tenant, &link)?.is_none()
            {
                return Ok(Some(format!(
                    "lock `{}` may no longer cover `{left}`, because `{link}` is deleted, and others may have left a lock too: to hold \
                     something wherever it goes, lock it by name",
                    lock.id
                )));
            }
        }
        Ok(None)
    })
}

impl GraphSource for Remote<'_> {
    fn schema_of(&self, _: &TenantId) -> Read<Option<Schema>> {
        Ok(self.schema.clone())
    }

    fn qualifier_of(&self, tenant: &TenantId, relationship: &Relationship) -> Read<Option<Qualifier>> {
        let Relationship { resource, relation, subject } = relationship;
        let filter =
            TupleFilter { relation: Some(relation.clone()), subject: Some(subject.into()), ..of_resource(resource) };
        Ok(self.tuples_of(tenant, &filter, 1)?.pop().map(|tuple| tuple.qualifier))
    }

    fn tuples_of(&self, _: &TenantId, filter: &TupleFilter, max: usize) -> Read<Vec<Tuple>> {
        let mut request = v1::ReadRelationshipsRequest {
            filter: Some(wire_tuple_filter(filter)),
            consistency: self.consistency.clone(),
            page_size: 1_000,
            ..Default::default()
        };
        let read = async {
            let mut tuples = Vec::new();
            loop {
                let page = timeout_at(self.deadline, self.client.read_relationships(request.clone())).await??;
                for text in &page.relationships {
                    tuples.push(text.parse()?);
                }
                if tuples.len() >= max || page.next_page_token.is_empty() {
                    tuples.truncate(max);
                    return anyhow::Ok(tuples);
                }
                request.page_token = page.next_page_token;
            }
        };
        tokio::runtime::Handle::current().block_on(read).map_err(|error| Unreadable(error.into()))
    }
}

/// Only the id and the target matter here.
fn lock(lock: &v1::Lock) -> anyhow::Result<Lock> {
    Ok(Lock {
        id: lock.id.parse()?,
        target: lock.target.parse()?,
        end: None,
        reason: None,
        locked_by: Actor { caller: lock.target.parse()?, on_behalf_of: None, verified: Verified::Assumed },
        locked_at: Timestamp(0),
        created: Revision(lock.created_revision),
    })
}
