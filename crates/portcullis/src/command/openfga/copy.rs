//! Makes a store here equal to its source.
//!
//! The tuples are read in pages while the source changes, and then the changes since before the first page are replayed. Both
//! steps only state what a tuple should be, so repeating either is harmless.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail, ensure};
use portcullis_cli::Global;
use portcullis_client::{Client, Error};
use portcullis_machine::command::{Update, check_tuple};
use portcullis_model::{Qualifier, Relationship, Timestamp, Tuple, Ulid};
use portcullis_openfga::{model, tuple};
use portcullis_schema::Schema;
use portcullis_sync::order::{BATCH, wire_update};
use portcullis_sync::step::Step;
use portcullis_wire::openfga::v1;
use portcullis_wire::v1::WriteRelationshipsRequest;

use super::source::{PAGE_SIZE, Source};
use crate::command::update_plan::{is_out_of_room, select, steps_apart, write_removals};

/// How long before its newest tuple the changes of the source are replayed from. Its nodes' clocks may differ by this much.
const OVERLAP_MS: i64 = 60_000;
const TUPLES_PER_WRITE: usize = 100;
const WRITE_BYTES_MAX: usize = 2 * 1_024 * 1_024;

type Tuples = BTreeMap<Relationship, Qualifier>;

pub(super) struct Copy<'a> {
    pub(super) client: &'a Client,
    pub(super) source: &'a Source,
    /// The options, with the store as their tenant.
    global: Global,
    /// The models that are here, oldest first.
    pub(super) models: Vec<(Ulid, Schema)>,
    /// The tuples that are here.
    pub(super) tuples: Tuples,
    /// The number of tuples that changed after the first copy, which may be that of an earlier import.
    pub(super) changes: usize,
    /// Where the changes of the source continue: after a token, or else from a time.
    token: String,
    start_time: String,
    skipped: Skipped,
}

/// What is left out of the copy.
struct Skipped {
    /// Whether tuples may be.
    allows_tuples: bool,
    /// The warnings that were printed.
    named: RefCell<BTreeSet<String>>,
}

impl Skipped {
    fn name(&self, error: &anyhow::Error) {
        let warning = format!("{error:#}; it is skipped");
        if self.named.borrow_mut().insert(warning.clone()) {
            portcullis_cli::output::warnings(&[warning]);
        }
    }

    /// Returns `None` for a tuple that cannot be copied, or fails unless the operator accepts that.
    fn tuple<T>(&self, copied: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
        match copied {
            Err(error) if self.allows_tuples => {
                self.name(&error);
                Ok(None)
            }
            Err(error) => bail!("{error:#}; or leave such tuples out with `--overwrite --skip-tuples`"),
            Ok(copied) => Ok(Some(copied)),
        }
    }
}

impl<'a> Copy<'a> {
    /// Copies the store as it is. Nothing is created unless its newest model can be translated.
    pub(super) async fn begin(
        client: &'a Client,
        global: &Global,
        source: &'a Source,
        flags: &super::Import,
    ) -> anyhow::Result<Self> {
        let skipped = Skipped { allows_tuples: flags.skip_tuples, named: RefCell::default() };
        let mut global = global.clone();
        global.tenant.clone_from(&source.store.id);
        let mut copy = Self {
            client,
            source,
            global,
            models: <_>::default(),
            tuples: Tuples::new(),
            changes: 0,
            token: <_>::default(),
            start_time: <_>::default(),
            skipped,
        };
        copy.new_models().await?.last().map(translated).transpose()?;
        let v1::GetStoreResponse { id, name, .. } = &source.store;
        let existing = client.openfga().get_store(v1::GetStoreRequest { store_id: id.clone() }).await;
        let is_new = existing.is_err();
        match existing {
            Ok(_) => ensure!(
                flags.overwrite,
                "the store {id} exists here: pass --overwrite to replace its tuples with the source's"
            ),
            Err(error) if has_reason(&error, "STORE_ID_NOT_FOUND") => {
                client
                    .openfga()
                    .with_id(id.parse()?)
                    .create_store(v1::CreateStoreRequest { name: name.clone() })
                    .await?;
            }
            Err(error) => return Err(error.into()),
        }
        copy.reconcile().await?;
        if is_new {
            copy.changes = 0;
        }
        Ok(copy)
    }

    /// Reads all tuples on both sides, and writes the difference.
    pub(super) async fn reconcile(&mut self) -> anyhow::Result<()> {
        let store_id = &self.source.store.id;
        let first = v1::ReadRequest {
            store_id: store_id.clone(),
            page_size: Some(PAGE_SIZE),
            consistency: v1::ConsistencyPreference::HigherConsistency.into(),
            ..Default::default()
        };
        let began = std::time::Instant::now();
        let (wanted, newest) =
            read_all(&first, &self.skipped, async |request| self.source.post("/read", &request).await).await?;
        if self.token.is_empty() {
            // The source's own times are used, because this machine's clock may be ahead of it.
            let start = newest.saturating_sub(i64::try_from(began.elapsed().as_millis())? + OVERLAP_MS);
            self.start_time = if start > 0 { Timestamp(start).to_string() } else { String::new() };
        }
        self.tuples =
            read_all(&first, &self.skipped, async |request| Ok(self.client.openfga().read(request).await?)).await?.0;
        self.copy_models().await?;
        // What an offboarding kept is no drift.
        let unmarked = self.tuples.iter().filter(|(_, qualifier)| !qualifier.is_kept());
        let mut changes: BTreeMap<_, _> = unmarked.map(|(relationship, _)| (relationship.clone(), None)).collect();
        changes.extend(wanted.into_iter().map(|(relationship, qualifier)| (relationship, Some(qualifier))));
        self.apply(changes).await?;
        self.copy_assertions().await
    }

    /// Copies the changes that the source has listed so far.
    pub(super) async fn catch_up(&mut self) -> anyhow::Result<()> {
        let mut changes = BTreeMap::new();
        let mut unparsed = BTreeMap::new();
        let mut token = self.token.clone();
        loop {
            let start_time = if token.is_empty() { self.start_time.as_str() } else { "" };
            let query = [("page_size", "100"), ("continuation_token", &token), ("start_time", start_time)];
            let page: v1::ReadChangesResponse = self.source.get("/changes", &query).await?;
            if page.changes.is_empty() || page.continuation_token == token {
                break;
            }
            for change in &page.changes {
                let key = change.tuple_key.as_ref();
                let is_write = change.operation() == v1::TupleOperation::Write;
                let name = key.map_or_default(text);
                unparsed.remove(&name);
                match parsed(key) {
                    Ok(tuple) => drop(changes.insert(tuple.relationship, is_write.then_some(tuple.qualifier))),
                    // It matters only if no later change deletes it.
                    Err(error) if is_write => drop(unparsed.insert(name, error)),
                    Err(_) => {}
                }
            }
            ensure!(!page.continuation_token.is_empty(), "the source lists changes without a continuation token");
            token = page.continuation_token;
        }
        for error in unparsed.into_values() {
            self.skipped.tuple::<()>(Err(error))?;
        }
        self.copy_models().await?;
        self.apply(changes).await?;
        self.token = token;
        Ok(())
    }

    /// Returns the models that have not been copied, oldest first.
    async fn new_models(&self) -> anyhow::Result<Vec<v1::AuthorizationModel>> {
        let mut new = Vec::new();
        let mut token = String::new();
        let is_known =
            |model: &v1::AuthorizationModel| self.models.last().is_some_and(|(id, _)| id.as_str() == model.id);
        loop {
            let size = if new.is_empty() { "1" } else { "50" };
            let query = [("page_size", size), ("continuation_token", &token)];
            let page: v1::ReadAuthorizationModelsResponse = self.source.get("/authorization-models", &query).await?;
            let is_last = page.continuation_token.is_empty() || page.authorization_models.iter().any(is_known);
            new.extend(page.authorization_models.into_iter().take_while(|model| !is_known(model)));
            if is_last {
                new.reverse();
                return Ok(new);
            }
            token = page.continuation_token;
        }
    }

    async fn copy_models(&mut self) -> anyhow::Result<()> {
        let store_id = &self.source.store.id;
        let new = self.new_models().await?;
        let Some(newest) = new.last().map(|model| model.id.clone()) else { return Ok(()) };
        for model in new {
            // OpenFGA can neither change nor delete a model. A call that names a skipped one fails here.
            let (id, schema) = match translated(&model) {
                Err(error) if model.id != newest => {
                    self.skipped.name(&error);
                    continue;
                }
                translated => translated?,
            };
            let v1::AuthorizationModel { schema_version, type_definitions, conditions, .. } = model;
            let request = v1::WriteAuthorizationModelRequest {
                store_id: store_id.clone(),
                type_definitions,
                schema_version,
                conditions,
            };
            match self.client.openfga().with_id(id.clone()).write_authorization_model(request).await {
                // It takes effect at once, and the tuples that only it allows cannot be written earlier.
                Ok(_) if !self.tuples.is_empty() => portcullis_cli::output::warnings(&[format!(
                    "the model {id} applies before its tuples are copied: send no checks to the copy until the import ends"
                )]),
                Ok(_) => {}
                Err(error) if has_reason(&error, "MODEL_EXISTS") => self.require_same_model(&id, &schema).await?,
                Err(error) => return Err(error).context(format!("cannot copy the model {id}")),
            }
            self.models.push((id, schema));
        }
        let request =
            v1::ReadAuthorizationModelsRequest { store_id: store_id.clone(), page_size: Some(1), ..Default::default() };
        let here = self.client.openfga().read_authorization_models(request).await?.authorization_models;
        ensure!(
            here.first().is_some_and(|model| model.id == newest),
            "the newest model here is not the source's, {newest}: delete the store here with `tenant delete {store_id}`, and import it again"
        );
        Ok(())
    }

    /// A caller can choose a model's ID, so the same ID does not prove that an earlier import wrote it.
    async fn require_same_model(&self, id: &Ulid, wanted: &Schema) -> anyhow::Result<()> {
        let store_id = &self.source.store.id;
        let request = v1::ReadAuthorizationModelRequest { store_id: store_id.clone(), id: id.to_string() };
        let here = self.client.openfga().read_authorization_model(request).await?.authorization_model;
        ensure!(
            translated(&here.unwrap_or_default())?.1 == *wanted,
            "the model {id} here differs from the source's: delete the store here with `tenant delete {store_id}`, and import it again"
        );
        Ok(())
    }

    async fn copy_assertions(&self) -> anyhow::Result<()> {
        for (id, _) in &self.models {
            let v1::ReadAssertionsResponse { assertions, .. } =
                self.source.get(&format!("/assertions/{id}"), &[]).await?;
            if !assertions.is_empty() {
                let store_id = self.source.store.id.clone();
                let request =
                    v1::WriteAssertionsRequest { store_id, authorization_model_id: id.to_string(), assertions };
                let Err(error) = self.client.openfga().write_assertions(request).await else { continue };
                let is_replaced = self.models.last().is_some_and(|(newest, _)| newest != id);
                let is_skipped = is_replaced && error.kind() == portcullis_client::Kind::Invalid;
                let error = anyhow::Error::new(error).context(format!("cannot copy the assertions of {id}"));
                if !is_skipped {
                    return Err(error);
                }
                self.skipped.name(&error);
            }
        }
        Ok(())
    }

    /// Gives each tuple a condition, or deletes it.
    async fn apply(&mut self, mut changes: BTreeMap<Relationship, Option<Qualifier>>) -> anyhow::Result<()> {
        changes.retain(|relationship, wanted| self.tuples.get(relationship) != wanted.as_ref());
        // A userset always contains itself, and `Write` refuses to say so.
        changes.retain(|it, _| {
            !matches!(&it.subject, portcullis_model::Subject::Userset { object, relation } if (object, relation) == (&it.resource, &it.relation))
        });
        let mut updates = Vec::new();
        for (relationship, wanted) in changes {
            if let Some(qualifier) = wanted {
                let wanted = Tuple { relationship: relationship.clone(), qualifier };
                if self.skipped.tuple(self.model_of(&wanted))?.is_some() {
                    updates.push(Update::touch(wanted));
                    continue;
                }
            }
            if self.tuples.contains_key(&relationship) {
                updates.push(Update::Delete(relationship));
            }
        }
        self.changes += updates.len();
        let native = self.client.for_tenant(&self.source.store.id);
        let global = self.global.clone();
        let result = Box::pin(self.write_in_order(&native, &updates)).await;
        if result.as_ref().is_err_and(is_out_of_room) {
            let send = async |updates: &[Update]| self.write_together(&native, updates).await;
            Box::pin(write_removals(&native, &global, &updates, BATCH, send)).await?;
        }
        result
    }

    /// Writes so that no revision allows what neither end state allows. If that is impossible it warns, because a migration must finish.
    async fn write_in_order(&mut self, native: &Client, updates: &[Update]) -> anyhow::Result<()> {
        if self.is_one_write(updates) {
            return self.send(updates).await;
        }
        for step in steps_apart(native, updates).await? {
            let own = select(updates, &step.positions());
            let Step::Middle(writes) = step else {
                self.write(&own).await?;
                continue;
            };
            if self.is_one_write(&own) || (writes.len() == 1 && self.is_native(&own)) {
                self.write_together(native, &own).await?;
            } else {
                portcullis_cli::output::warnings(&[format!(
                    "{} changes may both give and take access, and need several writes: send no checks to the copy until the import ends",
                    own.len()
                )]);
                self.write(&own).await?;
            }
        }
        Ok(())
    }

    /// Only the native API replaces a tuple or takes more than 100, and only OpenFGA's writes under an older model.
    async fn write_together(&mut self, native: &Client, updates: &[Update]) -> anyhow::Result<()> {
        if self.is_one_write(updates) || !self.is_native(updates) {
            return self.write(updates).await;
        }
        let request =
            WriteRelationshipsRequest { updates: updates.iter().map(wire_update).collect(), ..Default::default() };
        native.write_relationships(request).await?;
        self.record(updates);
        Ok(())
    }

    fn is_native(&self, updates: &[Update]) -> bool {
        self.models.last().is_some_and(|(_, newest)| allows_all(newest, updates))
    }

    /// The newest model may ignore a tuple, but the one that it was written under allows it.
    fn model_of(&self, wanted: &Tuple) -> anyhow::Result<Ulid> {
        let found = self.models.iter().rev().find(|(_, model)| check_tuple(model, wanted).is_ok());
        found.map(|(id, _)| id.clone()).with_context(|| {
            format!("no copied model allows its tuple `{}`: delete the tuple there", text(&tuple::key(wanted)))
        })
    }

    fn is_one_write(&self, updates: &[Update]) -> bool {
        updates.len() <= batch_size(updates)
            && updates.iter().filter_map(written).all(|one| !self.tuples.contains_key(&one.relationship))
            && (updates.is_empty() || self.models.iter().any(|(_, model)| allows_all(model, updates)))
    }

    /// Writes through OpenFGA's API, in one request if possible.
    async fn write(&mut self, updates: &[Update]) -> anyhow::Result<()> {
        if self.is_one_write(updates) {
            return self.send(updates).await;
        }
        let stale = updates.iter().map(Update::relationship).filter(|it| self.tuples.contains_key(it));
        let stale: Vec<Update> = stale.cloned().map(Update::Delete).collect();
        self.send(&stale).await?;
        let mut by_model = BTreeMap::<Ulid, Vec<Update>>::new();
        for wanted in updates.iter().filter_map(written) {
            by_model.entry(self.model_of(&wanted)?).or_default().push(Update::touch(wanted));
        }
        for updates in by_model.into_values() {
            self.send(&updates).await?;
        }
        Ok(())
    }

    /// Sends updates that one model allows, and that replace no tuple.
    async fn send(&mut self, updates: &[Update]) -> anyhow::Result<()> {
        for batch in updates.chunks(batch_size(updates)) {
            let mut writes = v1::WriteRequestWrites { tuple_keys: Vec::new(), on_duplicate: "ignore".to_owned() };
            let mut deletes = v1::WriteRequestDeletes { tuple_keys: Vec::new(), on_missing: "ignore".to_owned() };
            for update in batch {
                if let Some(wanted) = written(update) {
                    writes.tuple_keys.push(tuple::key(&wanted));
                } else {
                    let v1::TupleKey { user, relation, object, .. } = tuple::key(&update.relationship().clone().into());
                    deletes.tuple_keys.push(v1::TupleKeyWithoutCondition { user, relation, object });
                }
            }
            let model = self.models.iter().rev().find(|(_, model)| allows_all(model, batch));
            let request = v1::WriteRequest {
                store_id: self.source.store.id.clone(),
                writes: (!writes.tuple_keys.is_empty()).then_some(writes),
                deletes: (!deletes.tuple_keys.is_empty()).then_some(deletes),
                authorization_model_id: model.map_or_default(|(id, _)| id.to_string()),
            };
            self.client.openfga().write(request).await?;
            self.record(batch);
        }
        Ok(())
    }

    fn record(&mut self, updates: &[Update]) {
        for update in updates {
            self.tuples.remove(update.relationship());
            self.tuples.extend(written(update).map(|one| (one.relationship, one.qualifier)));
        }
    }
}

fn written(update: &Update) -> Option<Tuple> {
    Some(Tuple { qualifier: update.qualifier_after()?, relationship: update.relationship().clone() })
}

fn allows_all(model: &Schema, updates: &[Update]) -> bool {
    updates.iter().filter_map(written).all(|one| check_tuple(model, &one).is_ok())
}

fn batch_size(updates: &[Update]) -> usize {
    let largest =
        updates.iter().filter_map(Update::qualifier_after).map(|one| one.to_string().len()).max().unwrap_or(0);
    (WRITE_BYTES_MAX / (4 * largest + 1)).clamp(1, TUPLES_PER_WRITE)
}

/// Returns all tuples of one side, and the latest of their times in milliseconds.
async fn read_all(
    first: &v1::ReadRequest,
    skipped: &Skipped,
    read: impl AsyncFn(v1::ReadRequest) -> anyhow::Result<v1::ReadResponse>,
) -> anyhow::Result<(Tuples, i64)> {
    let mut tuples = Tuples::new();
    let mut newest = 0;
    let mut continuation_token = String::new();
    loop {
        let page = read(v1::ReadRequest { continuation_token, ..first.clone() }).await?;
        for stored in &page.tuples {
            tuples.extend(skipped.tuple(parsed(stored.key.as_ref()))?.map(|it| (it.relationship, it.qualifier)));
            newest = newest.max(stored.timestamp.map_or(0, |time| time.seconds.saturating_mul(1_000)));
        }
        if page.continuation_token.is_empty() {
            return Ok((tuples, newest));
        }
        continuation_token = page.continuation_token;
    }
}

fn translated(model: &v1::AuthorizationModel) -> anyhow::Result<(Ulid, Schema)> {
    let translation = model::check_fields(model).and_then(|()| model::translate(model));
    Ok((model.id.parse()?, translation.with_context(|| format!("cannot copy the model {}", model.id))?.schema))
}

fn parsed(key: Option<&v1::TupleKey>) -> anyhow::Result<Tuple> {
    let key = key.context("the source lists a tuple without a key")?;
    let parse = || {
        Ok(Tuple {
            relationship: tuple::relationship(&key.user, &key.relation, &key.object)?,
            qualifier: tuple::qualifier(key)?,
        })
    };
    parse()
        .map_err(|error: portcullis_openfga::Error| anyhow::anyhow!("cannot copy the tuple `{}`: {error}", text(key)))
}

pub(super) fn text(key: &v1::TupleKey) -> String {
    format!("{}#{}@{}", key.object, key.relation, key.user)
}

fn has_reason(error: &Error, expected: &str) -> bool {
    matches!(error, Error::Answered { reason, .. } if reason == expected)
}
