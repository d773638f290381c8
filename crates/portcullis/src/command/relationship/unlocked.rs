//! Warns when a deletion has taken something out of a lock. It compares the revisions around the write, so it delays no removal.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use portcullis_cli::{Global, output, values};
use portcullis_client::{Client, v1};
use portcullis_machine::command::Update;
use portcullis_machine::membership::{Graph, GraphSource, LockReach};
use portcullis_model::{Clock, ConsistencyToken, Relationship, Revision, TenantId, TupleFilter};
use portcullis_sync::remote::{self, Remote};
use tokio::time::timeout_at;

use crate::command::schema;

/// How long the comparison may take.
const TIMEOUT: Duration = Duration::from_secs(5);

/// What a write may have deleted.
pub(super) enum Deleted {
    Named(Vec<Relationship>),
    Matching(TupleFilter),
}

/// Prints a warning for each lock, about a change that began with the write at `position`.
pub(super) async fn warn(client: &Client, global: &Global, position: Option<&v1::Position>, deleted: Deleted) {
    let Some(token) = position.and_then(|position| position.token.parse().ok()) else { return };
    if let Err(why) = Box::pin(find(client, global, token, deleted)).await {
        output::warnings(&[format!("cannot tell what the deletion took out of a lock: {why:#}")]);
    }
}

async fn find(client: &Client, global: &Global, written: ConsistencyToken, deleted: Deleted) -> anyhow::Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    let prepare = async {
        // A refused call would be recorded against the caller.
        let caller = client.who_am_i(v1::WhoAmIRequest::default()).await?;
        let locks =
            if caller.rights.iter().any(|right| right == "read") { remote::locks(client).await? } else { Vec::new() };
        let schemas = if locks.is_empty() { Vec::new() } else { schema::all_stored(client, global).await? };
        anyhow::Ok((locks, schemas))
    };
    let (locks, schemas) = timeout_at(deadline.into(), prepare).await.context("the search took too long")??;
    if locks.is_empty() {
        return Ok(());
    }
    let earlier = ConsistencyToken { revision: Revision(written.revision.0.saturating_sub(1)), ..written };
    let before = Remote::new(client.clone(), schemas.clone(), Some(&earlier.to_string()), deadline);
    let after = Remote::new(client.clone(), schemas, None, deadline);
    let search = move || {
        let tenant = TenantId::default_tenant();
        let links = match deleted {
            Deleted::Named(links) => links,
            Deleted::Matching(filter) => before.links_of(&tenant, &filter, usize::MAX, &|_| true)?,
        };
        let locks = before.without_empty(locks, links.len())?;
        let mut silent: BTreeSet<_> = locks.iter().map(|lock| lock.id.clone()).collect();
        let reach = LockReach::new(&before, &tenant, Arc::new(locks.into_iter().collect()), &[])?;
        let graph = Graph::new(&after, &tenant, Clock { reading: values::now(), error_ms: 0 })?;
        for link in links {
            if !silent.is_empty()
                && let Some((lock, left)) = reach.left_by(&before, &Update::Delete(link.clone()), &graph)?
                && after.qualifier_of(&tenant, &link)?.is_none()
                && silent.remove(&lock.id)
            {
                output::warnings(&[format!(
                    "lock `{}` may no longer cover `{left}`, because `{link}` is deleted, and others may have left it too: to hold \
                     something wherever it goes, lock it by name",
                    lock.id
                )]);
            }
        }
        Ok(())
    };
    // Its reads fail at the deadline. An abandoned search would panic when the runtime stops.
    tokio::task::spawn_blocking(search).await?
}
