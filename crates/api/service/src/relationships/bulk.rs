//! Bulk import and export of relationships, shared by both APIs.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use data_encoding::HEXLOWER;
use futures::stream::{self, StreamExt, TryStreamExt};
use portcullis_consensus::Ack;
use portcullis_machine::Operation;
use portcullis_machine::command::{Update, WriteRelationships, check_storable};
use portcullis_machine::outcome::Counts;
use portcullis_model::{Context, IdempotencyKey, Reason, Revision, TenantId, Tuple, limit};
use portcullis_node::{Part, Right, WriteError, WriteRequest, Written};
use portcullis_wire::v1::OnConflict;
use portcullis_wire::{self as wire, FieldError, v1};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use crate::auth::required_permissions;
use crate::call::{Call, CallContext, Caller, freshness, position};
use crate::relationships::reading::{ReadStart, Reading};
use crate::{Error, Stream, error};

/// Maximum number of concurrent writes per import.
const UNDER_WAY_MAX: usize = 32;
/// An import fails when none of its writes has succeeded for this long.
const PROGRESS_TIMEOUT: Duration = Duration::from_mins(1);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The name of the list in its cursors.
const LIST: &str = "export";
/// Number of relationships per export message.
const EXPORTED: usize = 1_000;

/// Options shared by all writes of an import.
#[derive(Clone)]
struct Import {
    tenant: TenantId,
    reason: Option<Reason>,
    metadata: Context,
    /// Prefix of the writes' idempotency keys. If it is absent, each write gets a generated key.
    key: Option<IdempotencyKey>,
    ack: Ack,
    deadline: Option<Instant>,
    /// The revision of the first write. The others must not go to a later tenant of the same name.
    first: Arc<OnceLock<Revision>>,
}

impl Import {
    fn new(
        tenant: TenantId,
        options: Option<&v1::WriteOptions>,
        deadline: Option<Instant>,
    ) -> Result<Self, FieldError> {
        if options.is_some_and(|options| !options.preconditions.is_empty()) {
            let problem =
                "an import consists of many writes and does not support preconditions: use `WriteRelationships`";
            return Err(FieldError::new("options.preconditions", problem));
        }
        Ok(Self {
            tenant,
            reason: wire::reason(options)?,
            metadata: wire::metadata(options)?,
            key: wire::idempotency_key(options)?,
            ack: crate::call::ack(options)?,
            deadline,
            first: Arc::default(),
        })
    }

    /// Executes the writes concurrently and yields each result.
    fn execute<S>(
        self,
        call: CallContext,
        writes: S,
    ) -> impl futures::Stream<Item = Result<(usize, Written<Counts>), Error>> + Send
    where
        S: futures::Stream<Item = Result<Vec<Update>, Error>> + Send + 'static,
    {
        let numbered = stream::iter(0_u64..).map(Ok::<u64, Error>);
        let written = writes.zip(numbered).map(|(updates, sequence)| Ok::<_, Error>((updates?, sequence?)));
        let progressed_at = Arc::new(Mutex::new(Instant::now()));
        let written = written.map_ok(move |(updates, sequence)| {
            let import = self.clone();
            let call = call.context();
            let progressed_at = Arc::clone(&progressed_at);
            async move {
                let count = updates.len();
                let metadata = call.metadata(import.metadata.clone(), &[])?;
                let written = import.one(call.context(), updates, sequence, metadata, &progressed_at).await;
                Ok((count, written.map_err(|problem| call.record_failure(error::write(&problem)))?))
            }
        });
        written.try_buffer_unordered(UNDER_WAY_MAX)
    }

    /// Retries a write while the cluster is busy or electing, as long as the import as a whole makes progress.
    async fn one(
        self,
        mut call: CallContext,
        updates: Vec<Update>,
        sequence: u64,
        metadata: Option<Context>,
        progressed_at: &Mutex<Instant>,
    ) -> Result<Written<Counts>, WriteError> {
        let key = self.key.map(|key| key_of_write(&key, sequence));
        let write_request = WriteRequest {
            tenant: self.tenant,
            actor: call.admission.actor.clone(),
            reason: self.reason,
            idempotency_key: Some(key.unwrap_or_else(|| call.node.process().new_key())),
            preconditions: Vec::from_iter(
                self.first.get().copied().map(portcullis_machine::Precondition::TenantCreatedBy),
            ),
            ack: self.ack,
            metadata,
            proposal: WriteRelationships { updates }.proposal(),
        };
        let progressed_at = || progressed_at.lock().expect("INVARIANT: nothing panics while holding the time");
        let begun = Instant::now();
        let deadline = || {
            let stalled = begun.max(*progressed_at()) + PROGRESS_TIMEOUT;
            self.deadline.map_or(stalled, |deadline| deadline.min(stalled))
        };
        loop {
            call.deadline = deadline();
            let written = call.reauthorize_and_execute(write_request.clone()).await;
            let is_transient = matches!(
                written,
                Err(WriteError::Crowded(_)
                    | WriteError::TooManyPending(_)
                    | WriteError::NoLeader
                    | WriteError::Unknown(_))
            );
            if let Ok(written) = &written {
                self.first.get_or_init(|| written.revision);
                *progressed_at() = Instant::now();
            }
            if !is_transient || Instant::now() + RETRY_PAUSE >= deadline() {
                return written;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

impl CallContext {
    /// Applies a stream of updates in atomic writes, and yields the number of updates in each completed write.
    pub fn import(self, tenant: TenantId, updates: Stream<Vec<Update>>, deadline: Instant) -> Stream<usize> {
        let metadata = Context::default();
        let deadline = Some(deadline);
        let import =
            Import { tenant, reason: None, metadata, key: None, ack: Ack::Everywhere, deadline, first: Arc::default() };
        let writes = updates.map_ok(split_updates).try_flatten();
        import.execute(self, writes).map_ok(|(count, _)| count).boxed()
    }
}

/// The idempotency key of an import's `sequence` write. A key that leaves no room for the number is replaced by its digest.
fn key_of_write(key: &IdempotencyKey, sequence: u64) -> IdempotencyKey {
    IdempotencyKey::new(&format!("{key}-{sequence}")).unwrap_or_else(|_| {
        let hashed = format!("sha256-{}-{sequence}", HEXLOWER.encode(&Sha256::digest(key.to_string())));
        IdempotencyKey::new(&hashed).expect("INVARIANT: a digest and a number match the grammar")
    })
}

fn split_updates(
    updates: impl IntoIterator<Item = Update>,
) -> stream::Iter<std::vec::IntoIter<Result<Vec<Update>, Error>>> {
    let mut updates = updates.into_iter().peekable();
    let mut batches = Vec::new();
    while updates.peek().is_some() {
        batches.push(Ok(updates.by_ref().take(limit::UPDATES_MAX).collect()));
    }
    stream::iter(batches)
}

/// Writes, or only validates, all relationships of a stream.
pub(crate) async fn load(
    caller: Caller,
    mut messages: Stream<v1::LoadRelationshipsRequest>,
    default_tenant: String,
    deadline: Option<Instant>,
) -> Result<Stream<v1::ImportRelationshipsResponse>, Error> {
    let Some(mut first) = messages.try_next().await? else {
        return Err(error::invalid("relationships", "at least one relationship is required"));
    };
    if first.tenant.is_empty() {
        first.tenant = default_tenant;
    }
    let tenant = wire::tenant(&first.tenant)?;
    let call = caller.needing(required_permissions::over(&[Right::Write], &tenant), &tenant).await?;
    let import = Import::new(tenant, first.options.as_ref(), deadline)?;
    let update: fn(Tuple) -> Update = match OnConflict::try_from(first.on_conflict) {
        Ok(OnConflict::Unspecified | OnConflict::Skip) => |tuple| Update::CreateIfAbsent(Box::new(tuple)),
        Ok(OnConflict::Touch) => Update::touch,
        Ok(OnConflict::Fail) => Update::create,
        Err(_) => {
            return Err(error::invalid(
                "on_conflict",
                &format!("unknown value `{}`: see `OnConflict`", first.on_conflict),
            ));
        }
    };
    let skips = matches!(first.on_conflict(), OnConflict::Unspecified | OnConflict::Skip);
    let validate_only = first.validate_only;
    let opening = std::mem::take(&mut first.relationships);
    let later = messages.map(move |message| relationships_of(&first, message?).map_err(Error::from));
    let batches = stream::iter([Ok(opening)]).chain(later).map(|texts| tuples(&texts?).map_err(Error::from));
    if validate_only {
        return validate(call, import.tenant, batches.boxed(), skips).await;
    }
    let node = Arc::clone(&call.node);
    let writes = batches.map_ok(move |tuples| split_updates(tuples.into_iter().map(update)));
    let written = import.execute(call, writes.try_flatten());
    let progress = written.scan(v1::ImportRelationshipsResponse::default(), move |sum, written| {
        let progress = written.map(|(count, written)| {
            sum.written += count as u64;
            sum.created += written.outcome.created;
            // Writes finish in any order, and the token must cover all of them.
            if sum.position.as_ref().is_none_or(|latest| latest.revision < written.revision.0) {
                sum.position = Some(position(&node, &written));
            }
            sum.clone()
        });
        std::future::ready(Some(progress))
    });
    Ok(progress.boxed())
}

/// Checks tuples against the current schema. The message before an error counts the valid tuples, which locates the invalid one.
async fn validate(
    call: CallContext,
    tenant: TenantId,
    batches: Stream<Vec<Tuple>>,
    takes_older_models: bool,
) -> Result<Stream<v1::ImportRelationshipsResponse>, Error> {
    let source = call.applied_source(Part::Schema(&tenant)).await?;
    call.require_tenant(&source, &tenant).await?;
    let schema = call.node.published_schema(&tenant);
    let mut models = call.node.published_schemas(&tenant);
    models.retain(|schema| takes_older_models && schema.is_model());
    let check = move |tuple: &Tuple| {
        let is_allowed = || models.iter().any(|model| check_storable(Some(model), tuple).is_ok());
        check_storable(schema.as_ref(), tuple).or_else(|refusal| if is_allowed() { Ok(()) } else { Err(refusal) })
    };
    let revision = source.revision();
    let position = Some(wire::position(call.node.group_id(), revision));
    let mut progress = v1::ImportRelationshipsResponse { position, ..Default::default() };
    let results = batches.map_ok(move |tuples| {
        let checked = tuples.iter().try_for_each(|tuple| check(tuple).inspect(|()| progress.written += 1));
        let refused = checked.err().map(|refusal| error::write(&WriteError::Refused { revision, refusal }));
        stream::iter(std::iter::once(Ok(progress.clone())).chain(refused.map(Err)))
    });
    Ok(call.while_admitted(results.try_flatten().boxed()))
}

/// Returns the relationships of a later message, whose other fields must be unset or equal to those of the first.
fn relationships_of(
    first: &v1::LoadRelationshipsRequest,
    later: v1::LoadRelationshipsRequest,
) -> Result<Vec<String>, FieldError> {
    let v1::LoadRelationshipsRequest { tenant, options, relationships, on_conflict, validate_only } = later;
    let differences = [
        ("tenant", !tenant.is_empty() && wire::tenant(&tenant)? != wire::tenant(&first.tenant)?),
        (
            "options",
            options.is_some_and(|options| options != v1::WriteOptions::default() && Some(options) != first.options),
        ),
        ("on_conflict", on_conflict != 0 && on_conflict != first.on_conflict),
        ("validate_only", validate_only && !first.validate_only),
    ];
    match differences.into_iter().find(|(_, differs)| *differs) {
        Some((field, _)) => Err(FieldError::new(field, "the value differs from that in the first message: omit it")),
        None => Ok(relationships),
    }
}

fn tuples(texts: &[String]) -> Result<Vec<Tuple>, FieldError> {
    // Only an error needs the name of its field.
    let parse = |(index, text): (usize, &String)| {
        text.parse().or_else(|_| wire::field(&format!("relationships[{index}]"), text))
    };
    texts.iter().enumerate().map(parse).collect()
}

pub(crate) async fn export(
    call: Call<v1::ExportRelationshipsRequest>,
) -> Result<Stream<v1::ExportRelationshipsResponse>, Error> {
    let message = &call.message;
    let tenant = wire::tenant(&message.tenant)?;
    let filter = wire::relationship_filter(message.filter.as_ref())?;
    let from = if message.page_token.is_empty() {
        ReadStart::First(freshness(message.consistency.as_ref())?)
    } else if message.consistency.as_ref().is_some_and(|consistency| consistency.mode.is_some()) {
        return Err(error::invalid(
            "consistency",
            "a page token already fixes the revision: omit one of the two fields",
        ));
    } else {
        ReadStart::parse(LIST, &tenant, &filter, &message.page_token)
            .map_err(|problem| error::invalid("page_token", &problem))?
    };
    let reading = Reading::begin(&call, LIST, tenant, filter, from, usize::MAX, EXPORTED).await?;
    Ok(reading.pages(|cursors, tuples| v1::ExportRelationshipsResponse {
        next_page_token: tuples.last().map_or_default(|last| cursors.after(last)),
        relationships: tuples.iter().map(ToString::to_string).collect(),
        position: Some(wire::position(cursors.token.group, cursors.token.revision)),
    }))
}
