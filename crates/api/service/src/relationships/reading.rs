//! Paged reads of relationships at a single revision, however long the read takes.

use futures::stream::{self, StreamExt, TryStreamExt};
use portcullis_model::{ConsistencyToken, TenantId, Tuple, TupleFilter};
use portcullis_node::facets::Reads;
use portcullis_node::{ChangeKind, Freshness, Position, Residence, ViewError, WatchFilter};
use portcullis_wire::{page, page_token};

use crate::call::CallContext;
use crate::{Error, Stream, error, paging};

pub enum ReadStart {
    First(Freshness),
    /// After a given relationship, at a given revision.
    After(ConsistencyToken, Vec<u8>),
}

impl ReadStart {
    /// Parses a cursor produced by [`Cursors::after`] for the same read, or returns an error message.
    pub fn parse(list: &str, tenant: &TenantId, filter: &TupleFilter, text: &str) -> Result<Self, String> {
        let parsed = paging::position(&list_name(list, tenant, filter), text).and_then(|position| {
            let (token, after) = position.split_once('.')?;
            let (_, after) = page(0, after).ok()?;
            Some(Self::After(token.parse().ok()?, after?))
        });
        parsed.ok_or_else(|| {
            format!("`{text}` is not a valid cursor: pass the cursor from an earlier response unchanged, with the same tenant and filter")
        })
    }
}

#[derive(Clone)]
pub struct Cursors {
    pub token: ConsistencyToken,
    /// The list that the cursors name.
    list: String,
}

impl Cursors {
    pub fn after(&self, tuple: &Tuple) -> String {
        let token = self.token;
        let after = page_token(Some(&Reads::behind(&tuple.relationship)));
        format!("{}:{token}.{after}", self.list)
    }
}

pub struct Reading {
    call: CallContext,
    tenant: TenantId,
    residence: Residence,
    filter: TupleFilter,
    cursors: Cursors,
    after: Option<Vec<u8>>,
    /// Number of relationships that may still be returned.
    left: usize,
    page_size: usize,
    is_done: bool,
}

impl Reading {
    /// Starts a read of at most `max` relationships, in pages of `page_size`. Its cursors name `list`.
    pub async fn begin(
        call: &CallContext,
        list: &str,
        tenant: TenantId,
        filter: TupleFilter,
        from: ReadStart,
        max: usize,
        page_size: usize,
    ) -> Result<Self, Error> {
        let (token, after) = match from {
            ReadStart::First(freshness) => (call.snapshot_token(&tenant, freshness).await?, None),
            ReadStart::After(token, after) => {
                let kinds = [ChangeKind::Relationship].into();
                let relationships = vec![filter.clone()];
                let read = WatchFilter { kinds, relationships, ..WatchFilter::default() };
                let resumed = call.node.shards().resume(&tenant, Position::Token(token), Some(&read), call.deadline);
                (resumed.await?.unwrap_or(token), Some(after))
            }
        };
        // The tenant is looked up in the current state, once the node has reached the token's revision.
        let source = call.node.reads().source(Freshness::AtLeast(token), call.deadline).await;
        call.require_tenant(&source.map_err(|problem| call.record_failure(error::view(&problem)))?, &tenant).await?;
        let cursors = Cursors { token, list: list_name(list, &tenant, &filter) };
        let residence = call.node.shards().residence(&tenant);
        Ok(Self {
            call: call.context(),
            tenant,
            residence,
            filter,
            cursors,
            after,
            left: max,
            page_size,
            is_done: false,
        })
    }

    /// Streams one message per page. No page is empty.
    pub fn pages<M: Send + 'static>(self, message: impl Fn(&Cursors, &[Tuple]) -> M + Send + 'static) -> Stream<M> {
        let caller = self.call.context();
        let cursors = self.cursors.clone();
        caller.while_admitted(self.tuples().map_ok(move |page| message(&cursors, &page)).boxed())
    }

    /// Streams one message per relationship.
    pub fn each<M: Send + 'static>(self, message: impl Fn(&Cursors, &Tuple) -> M + Send + 'static) -> Stream<M> {
        let caller = self.call.context();
        let cursors = self.cursors.clone();
        let tuples = self.tuples().map_ok(|page| stream::iter(page).map(Ok::<_, Error>)).try_flatten();
        caller.while_admitted(tuples.map_ok(move |tuple| message(&cursors, &tuple)).boxed())
    }

    fn tuples(self) -> Stream<Vec<Tuple>> {
        let next = async |mut reading: Self| Ok(reading.page().await?.map(|page| (page, reading)));
        stream::try_unfold(self, next).boxed()
    }

    async fn page(&mut self) -> Result<Option<Vec<Tuple>>, Error> {
        if self.is_done || self.left == 0 {
            return Ok(None);
        }
        let source = self.call.node.reads().source(Freshness::Exactly(self.cursors.token), self.call.deadline).await;
        let source = source.map_err(|problem| self.call.record_failure(error::view(&problem)))?;
        let max = self.left.min(self.page_size);
        let read =
            self.call.node.reads().relationships(&source, &self.tenant, &self.filter, self.after.as_deref(), max);
        let mut found = read?.found;
        // The tenant's rows are deleted with their history, which would look like the end of the list.
        let shards = self.call.node.shards();
        if self.residence.is_some() && shards.residence(&self.tenant) != self.residence {
            let gone = if shards.has_left(&self.tenant) { ViewError::Moving } else { ViewError::TenantDeleted };
            return Err(gone(self.tenant.clone()).into());
        }
        fit_message(&mut found.items, &mut found.next);
        self.is_done = found.next.is_none();
        self.left -= found.items.len();
        self.after = found.next;
        Ok((!found.items.is_empty()).then_some(found.items))
    }
}

fn list_name(list: &str, tenant: &TenantId, filter: &TupleFilter) -> String {
    paging::list(list, &[tenant.as_str(), &filter.to_string()])
}

/// Ends a page before it would outgrow the 4 MiB that a stock client accepts, and moves its cursor accordingly.
pub(super) fn fit_message(tuples: &mut Vec<Tuple>, next: &mut Option<Vec<u8>>) {
    // A context can be six times larger as a protobuf `Struct` than as JSON.
    const TEXT_BYTES_MAX: usize = 512 * 1_024;
    let mut bytes = 0;
    let fitting = tuples.iter().take_while(|tuple| {
        let fits = bytes < TEXT_BYTES_MAX;
        bytes += tuple.to_string().len();
        fits
    });
    let count = fitting.count();
    if count < tuples.len() {
        tuples.truncate(count);
        *next = tuples.last().map(|last| Reads::behind(&last.relationship));
    }
}
