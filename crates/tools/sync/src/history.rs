//! Accounts for every change that the tenant's owned relations have had.
//!
//! A batch is announced in the database after it is read and before it is sent, and its writes carry that announcement as metadata.
//! A session catches up before it announces anything. So a write that the last announcement does not cover was read from another
//! history of the database: one that a restore or failover lost, or a clone's.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::FutureExt;
use portcullis_client::{Watch, v1};
use portcullis_machine::Impact;
use portcullis_machine::fencing::ROLE_PREFIX;
use portcullis_model::{ConsistencyToken, GroupId, Relationship, Tuple};
use serde::{Deserialize, Serialize};
use v1::change::Change;

use crate::database::{array, literal, nullable};
use crate::session::Session;

const CHECKPOINT_EVERY: Duration = Duration::from_millis(100);
/// After this silence, nothing is written until the watch has answered.
const SILENCE_MAX: Duration = Duration::from_millis(500);
const STALL_MAX: Duration = Duration::from_secs(15);
const STORE_EVERY: Duration = Duration::from_secs(1);
/// The most statements in a transaction. Their answers fit a socket's buffer, so a frozen process does not hold it open.
const STATEMENTS_MAX: usize = 500;
const AFFECTED_MAX: usize = 10_000;
const HISTORY_GONE: [&str; 4] = ["REVISION_LOST", "REVISION_NOT_RETAINED", "TOKEN_OF_OTHER_GROUP", "TENANT_NOT_FOUND"];
const DEACTIVATION: &str = "deactivation:";

pub(crate) struct History {
    /// Absent if a quota refused it, which must not stop removals.
    watch: Option<Watch>,
    /// The shard of every revision that the session compares.
    group: GroupId,
    revision: u64,
    heard: Instant,
    stored: Instant,
    /// Statements that must be committed before the position is.
    findings: Vec<String>,
    /// As of `revision`, so that an event is judged alike whenever it is read.
    pub(crate) deactivated: HashSet<String>,
    /// The keys that have drifted since the batch was read, or `None` if all of it is outdated.
    pub(crate) affected: Option<HashSet<[String; 3]>>,
}

/// The metadata of a write.
#[derive(Deserialize, Serialize)]
pub(crate) struct Announcement {
    pub(crate) portcullis_sync: String,
    pub(crate) step: u64,
}

impl History {
    pub(crate) fn new(group: GroupId) -> Self {
        let now = Instant::now();
        Self {
            watch: None,
            group,
            revision: 0,
            heard: now,
            stored: now,
            findings: Vec::new(),
            deactivated: HashSet::new(),
            affected: None,
        }
    }

    pub(crate) fn require_watch(&self) -> anyhow::Result<()> {
        ensure!(self.watch.is_some(), "the tenant's quota of watchers is exhausted: raise it with `tenant quota`");
        Ok(())
    }

    pub(crate) fn is_affected(&self, key: [&str; 3]) -> bool {
        self.affected.as_ref().is_none_or(|keys| !keys.is_empty() && keys.contains(&key.map(str::to_owned)))
    }

    pub(crate) fn set_deactivated(&mut self, subject: String, is_deactivated: bool) {
        let name = literal(&subject);
        self.findings
            .push(format!("UPDATE portcullis.drift SET is_deactivated = {is_deactivated} WHERE subject = {name};"));
        if is_deactivated {
            self.deactivated.insert(subject);
        } else {
            self.deactivated.remove(&subject);
        }
    }

    fn affect(&mut self, key: [String; 3]) {
        self.affected.take_if(|affected| affected.len() >= AFFECTED_MAX);
        if let Some(affected) = &mut self.affected {
            affected.insert(key);
        }
    }

    fn require_repair(&mut self, reason: &str) {
        self.affected = None;
        self.findings.push(format!("SELECT portcullis.require_repair({});", literal(reason)));
    }
}

impl Session<'_> {
    /// Acquires the fencing token, and accounts for all that came before it.
    pub(crate) async fn resume(&mut self) -> anyhow::Result<()> {
        if self.state.watched.is_none() {
            if self.fence_created().await?.is_some() {
                self.history.require_repair("the database was restored to a time before its first load");
            }
            let token = self.sync.position().await?.token;
            self.store_findings().await?;
            // The tenant has answered, so its name is right.
            let bound = format!("tenant = {}, watched = {}", literal(self.sync.tenant.as_str()), literal(&token));
            self.commit(&self.update_sql(&bound)).await?;
            self.state.watched = Some(token);
        }
        let fenced = self.acquire_fence().await?;
        let created = self.fence_created().await?.context("the fencing token was deleted")?;
        let watched: ConsistencyToken = self.state.watched.as_deref().unwrap_or_default().parse()?;
        let is_same = self.state.fence_created.is_none_or(|known| known == created)
            && watched.group == self.history.group
            && watched.revision.0 < fenced.revision;
        if !(is_same && self.watch_until(fenced.revision).await?) {
            self.history
                .require_repair("the tenant was restored, recreated or moved, or its history is no longer retained");
            self.state.watched = Some(fenced.token);
            ensure!(self.watch_until(fenced.revision).await?, "the tenant's history has changed again");
        }
        // `init --print` cannot test this. Ending the session would also stop the removals in other relations.
        let unownable = self.relations.unownable(&self.sync.client, &self.state.new_relations).await?;
        if let Some(why) = self.relations.first_conflict(self.database, &unownable).await? {
            self.history.require_repair(why);
        }
        for relation in self.state.new_relations.clone() {
            let Some(filter) = self.relations.filter(&relation) else { continue };
            let request = v1::ReadRelationshipsRequest { filter: Some(filter), page_size: 1, ..Default::default() };
            if !self.sync.client.read_relationships(request).await?.relationships.is_empty() {
                self.history.require_repair(&format!("the tenant already has relationships in `{relation}`"));
            }
        }
        self.store_findings().await?;
        self.store_relations().await?;
        let cluster = literal(&self.sync.client.cluster_id().await?);
        let sql = format!(
            "UPDATE portcullis.relations SET is_new = (name = ANY ({})) WHERE is_new; \
             UPDATE portcullis.drift SET is_deactivated = NOT is_deactivated \
             WHERE is_deactivated <> (subject = ANY ({})); {}",
            array(unownable.keys()),
            array(&self.history.deactivated),
            self.update_sql(&format!("cluster = {cluster}, fence_created = {created}, {}", self.watched_sql()))
        );
        self.state.new_relations = unownable.into_keys().collect();
        self.commit(&sql).await
    }

    /// Takes in what has arrived.
    pub(crate) async fn follow(&mut self) -> anyhow::Result<()> {
        let began = Instant::now();
        while let Some(watch) = self.history.watch.as_mut().filter(|_| began.elapsed() < STORE_EVERY) {
            let is_silent = self.history.heard.elapsed() > SILENCE_MAX;
            let message = if is_silent { Some(watch.message().await) } else { watch.message().now_or_never() };
            let Some(message) = message else { break };
            self.observe(message?).await?;
        }
        self.store_findings().await?;
        if self.history.stored.elapsed() > STORE_EVERY {
            self.history.stored = Instant::now();
            self.commit_lazily(&self.update_sql(&self.watched_sql())).await?;
        }
        Ok(())
    }

    pub(crate) async fn follow_until(&mut self, revision: u64) -> anyhow::Result<()> {
        let mut advanced = Instant::now();
        while self.history.revision < revision {
            let Some(watch) = &mut self.history.watch else { break };
            let before = self.history.revision;
            let message = watch.message().await?;
            self.observe(message).await?;
            if self.history.revision > before {
                advanced = Instant::now();
            }
            ensure!(advanced.elapsed() < STALL_MAX, "the watch does not reach revision {revision}");
        }
        self.store_findings().await
    }

    /// Returns the assignments that store the position. The findings up to it must have been stored.
    pub(crate) fn watched_sql(&self) -> String {
        format!("watched = {}, watched_at = clock_timestamp()", nullable(self.state.watched.as_deref()))
    }

    pub(crate) fn record_drift(&mut self, relationship: &Relationship, action: &str, reason: &str) {
        let Relationship { resource, relation, subject } = relationship;
        let gives = self.relations.impact(relationship) != Some(Impact::Takes);
        let columns = [resource.to_string(), relation.to_string(), subject.to_string()];
        let is_deactivated = self.history.deactivated.contains(&columns[2]);
        let key = array(&columns);
        self.history.affect(columns);
        let reason = literal(reason);
        let note = format!("SELECT portcullis.note_drift({key}, '{action}', {reason}, {gives}, {is_deactivated});");
        self.history.findings.push(note);
    }

    pub(crate) async fn store_findings(&mut self) -> anyhow::Result<()> {
        for statements in std::mem::take(&mut self.history.findings).chunks(STATEMENTS_MAX) {
            self.commit(&statements.concat()).await?;
        }
        Ok(())
    }

    /// Starts the watch at the stored position, and returns false if the history since then is gone.
    async fn watch_until(&mut self, revision: u64) -> anyhow::Result<bool> {
        let kinds = [v1::ChangeKind::Relationship, v1::ChangeKind::Schema, v1::ChangeKind::Lock];
        let since = self.state.watched.clone().unwrap_or_default();
        self.history.deactivated = match self.sync.deactivated(Some(&since)).await {
            Err(error) if HISTORY_GONE.contains(&error.reason()) => return Ok(false),
            subjects => subjects?,
        };
        self.history.revision = 0;
        self.history.watch = Some(self.sync.client.watch(v1::WatchRequest {
            since,
            kinds: kinds.map(i32::from).to_vec(),
            checkpoint_every: CHECKPOINT_EVERY.try_into().ok(),
            ..Default::default()
        }));
        let Err(error) = self.follow_until(revision).await else { return Ok(true) };
        let reason = error.downcast_ref::<portcullis_client::Error>().map_or("", portcullis_client::Error::reason);
        if reason == "QUOTA_EXCEEDED" {
            self.history.watch = None;
            self.history.require_repair("the tenant's quota of watchers was exhausted");
            return Ok(true);
        }
        if HISTORY_GONE.contains(&reason) { Ok(false) } else { Err(error) }
    }

    async fn observe(&mut self, message: v1::WatchResponse) -> anyhow::Result<()> {
        let position = message.position.context("the node sent no position")?;
        ensure!(
            position.token.parse::<ConsistencyToken>()?.group == self.history.group,
            "the tenant has moved to another shard"
        );
        let at = message.committed_at.unwrap_or_default();
        let actor = message.actor.unwrap_or_default();
        let announcement = serde_json::from_str::<Announcement>(&message.metadata).ok();
        let is_own = announcement.as_ref().is_some_and(|it| {
            Some(&it.portcullis_sync) == self.state.writer.as_ref() && it.step <= self.state.writer_step
        });
        let mut is_forgotten = announcement.is_some();
        let mut leaving = HashSet::new();
        let mut changes: Vec<Change> =
            message.changes.into_iter().filter_map(|change| change.change).filter(|_| !is_own).collect();
        // An offboarding deactivates and deletes in one commit.
        changes.sort_by_key(|change| !matches!(change, Change::Lock(_)));
        for change in changes {
            let is_removed = matches!(change, Change::RelationshipDeleted(_));
            match change {
                // A node deletes only what has expired.
                Change::RelationshipTouched(text) | Change::RelationshipDeleted(text)
                    if actor.verified != "internal" =>
                {
                    let Tuple { relationship, qualifier } = text.parse::<Tuple>()?;
                    let is_removed = is_removed || qualifier.is_kept();
                    if self.relations.impact(&relationship).is_none() {
                        continue;
                    }
                    self.refresh_relations_to(position.revision).await?;
                    if std::mem::take(&mut is_forgotten) {
                        self.history
                            .require_repair("the database was restored, or another one writes the same relations");
                    }
                    let action = if is_removed {
                        "deleted"
                    } else if qualifier.is_none() {
                        "written"
                    } else {
                        "limited"
                    };
                    let reason = format!("it was {action} by `{}` at revision {}", actor.caller, position.revision);
                    let subject = relationship.subject.to_string();
                    if is_removed && self.history.deactivated.contains(&subject) {
                        self.record_drift(&relationship, action, "its subject was offboarded");
                        leaving.insert(subject);
                    } else {
                        self.record_drift(&relationship, action, &reason);
                    }
                }
                Change::Lock(lock) if lock.id.starts_with(DEACTIVATION) => {
                    leaving.insert(lock.target.clone());
                    self.history.set_deactivated(lock.target, true);
                }
                Change::LockDeleted(id) if id.starts_with(DEACTIVATION) => {
                    self.reactivated(&id[DEACTIVATION.len()..], &at.to_string(), &position.token).await?;
                }
                Change::Lock(lock) => {
                    // It may pass through rows that were taken only to give access.
                    if lock.target.parse().is_ok_and(|target| self.relations.may_cover_links(&target)) {
                        self.history.affected = None;
                        self.history.findings.push(self.reexamine_links_sql());
                    }
                    self.refresh_relations().await?;
                }
                Change::Schema(_) | Change::LockDeleted(_) => {
                    self.refresh_relations().await?;
                }
                _ => {}
            }
            if self.history.findings.len() >= STATEMENTS_MAX {
                self.store_findings().await?;
            }
        }
        for subject in leaving {
            // If the subject has been reactivated since, that event covers the later rows, up to its own time.
            let before = if self.is_deactivated(&subject).await? { "infinity".to_owned() } else { at.to_string() };
            self.suppress_queued(&subject, &before, &position.token).await?;
        }
        self.history.heard = Instant::now();
        self.history.revision = position.revision;
        self.state.watched = Some(position.token);
        Ok(())
    }

    async fn fence_created(&self) -> anyhow::Result<Option<u64>> {
        let request = v1::GetRoleRequest { id: format!("{ROLE_PREFIX}{}", self.fence_name()), ..Default::default() };
        match self.sync.client.get_role(request).await {
            Err(error) if error.reason() == "ROLE_NOT_FOUND" => Ok(None),
            found => Ok(found?.role.map(|role| role.created_revision)),
        }
    }
}
