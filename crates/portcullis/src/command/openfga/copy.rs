//! Makes a store here equal to its source.
//!
//! The tuples are read in pages while the source changes, and then the changes since before the first page are replayed. Both
//! steps only state what a tuple should be, so repeating either is harmless.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail, ensure};
use portcullis_client::{Client, Error};
use portcullis_model::{Qualifier, Relationship, Timestamp, Tuple, Ulid};
use portcullis_openfga::{model, tuple};
use portcullis_schema::Schema;
use portcullis_wire::openfga::v1;

use super::source::{PAGE_SIZE, Source};

/// How long before its newest tuple the changes of the source are replayed from. Its nodes' clocks may differ by this much.
const OVERLAP_MS: i64 = 60_000;
const TUPLES_PER_WRITE: usize = 100;
const WRITE_BYTES_MAX: usize = 2 * 1_024 * 1_024;

type Tuples = BTreeMap<Relationship, Qualifier>;

pub(super) struct Copy<'a> {
    pub(super) client: &'a Client,
    pub(super) source: &'a Source,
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
    pub(super) async fn begin(client: &'a Client, source: &'a Source, flags: &super::Import) -> anyhow::Result<Self> {
        let (models, tuples, token, start_time) = Default::default();
        let skipped = Skipped { allows_tuples: flags.skip_tuples, named: RefCell::default() };
        let mut copy = Self { client, source, models, tuples, changes: 0, token, start_time, skipped };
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
        let mut changes: BTreeMap<_, _> = self.tuples.keys().map(|relationship| (relationship.clone(), None)).collect();
        changes.extend(wanted.into_iter().map(|(relationship, qualifier)| (relationship, Some(qualifier))));
        self.apply(changes).await?;
        self.copy_assertions().await
    }

    /// Copies the changes that the source has listed so far.
    pub(super) async fn catch_up(&mut self) -> anyhow::Result<()> {
        let (mut changes, mut unparsed) = (BTreeMap::new(), BTreeMap::new());
        let mut token = self.token.clone();
        loop {
            let start_time = if token.is_empty() { self.start_time.as_str() } else { "" };
            let query = [("page_size", "100"), ("continuation_token", &token), ("start_time", start_time)];
            let page: v1::ReadChangesResponse = self.source.get("/changes", &query).await?;
            if page.changes.is_empty() || page.continuation_token == token {
                break;
            }
            for change in &page.changes {
                let (key, is_write) = (change.tuple_key.as_ref(), change.operation() == v1::TupleOperation::Write);
                let name = key.map(text).unwrap_or_default();
                unparsed.remove(&name);
                match parsed(key) {
                    Ok(tuple) => drop(changes.insert(tuple.relationship, is_write.then_some(tuple.qualifier))),
                    // It matters only if no later change deletes it.
                    Err(error) => unparsed.extend(is_write.then_some((name, error))),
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
        let (mut by_model, mut left_out): (BTreeMap<Ulid, Vec<Tuple>>, _) = (BTreeMap::new(), 0);
        for (relationship, qualifier) in changes.iter().filter_map(|(key, wanted)| Some((key, wanted.clone()?))) {
            let wanted = Tuple { relationship: relationship.clone(), qualifier };
            // The newest model may ignore the tuple, but the one that it was written under allows it.
            let allows =
                |(_, model): &&(Ulid, Schema)| portcullis_machine::command::check_tuple(model, &wanted).is_ok();
            let model = self.models.iter().rev().find(allows).with_context(|| {
                format!("no copied model allows its tuple `{}`: delete the tuple there", text(&tuple::key(&wanted)))
            });
            match self.skipped.tuple(model)? {
                Some((id, _)) => by_model.entry(id.clone()).or_default().push(wanted),
                None => left_out += usize::from(!self.tuples.contains_key(relationship)),
            }
        }
        self.changes += changes.len() - left_out;
        let store_id = &self.source.store.id;
        let stale: Vec<&Relationship> = changes.keys().filter(|key| self.tuples.contains_key(key)).collect();
        for batch in stale.chunks(TUPLES_PER_WRITE) {
            let keys = batch.iter().map(|relationship| tuple::key(&(*relationship).clone().into()));
            let tuple_keys =
                keys.map(|it| v1::TupleKeyWithoutCondition { user: it.user, relation: it.relation, object: it.object });
            let deletes =
                Some(v1::WriteRequestDeletes { tuple_keys: tuple_keys.collect(), on_missing: "ignore".to_owned() });
            self.client
                .openfga()
                .write(v1::WriteRequest { store_id: store_id.clone(), deletes, ..Default::default() })
                .await?;
            for relationship in batch {
                self.tuples.remove(relationship);
            }
        }
        for (id, tuples) in by_model {
            let largest = tuples.iter().map(|one| one.qualifier.to_string().len()).max().unwrap_or(0);
            for batch in tuples.chunks((WRITE_BYTES_MAX / (4 * largest + 1)).clamp(1, TUPLES_PER_WRITE)) {
                let tuple_keys = batch.iter().map(tuple::key).collect();
                let writes = Some(v1::WriteRequestWrites { tuple_keys, on_duplicate: "ignore".to_owned() });
                let request = v1::WriteRequest {
                    store_id: store_id.clone(),
                    writes,
                    deletes: None,
                    authorization_model_id: id.to_string(),
                };
                self.client.openfga().write(request).await?;
                self.tuples.extend(batch.iter().map(|one| (one.relationship.clone(), one.qualifier.clone())));
            }
        }
        Ok(())
    }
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
