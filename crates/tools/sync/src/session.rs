//! A session: the time from taking the lease until the first error.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use portcullis_client::v1;
use portcullis_machine::Impact;
use portcullis_model::ConsistencyToken;
use serde::Deserialize;
use tokio::time::{sleep, timeout};

use crate::database::{Connection, literal};
use crate::history::History;
use crate::links::Entering;
use crate::queue::Retry;
use crate::relations::{OwnedRelation, Relations};
use crate::{SQL_VERSION, Synchronizer};

pub(crate) const LEASE: Duration = Duration::from_secs(5);
const RENEW_EVERY: Duration = Duration::from_secs(1);
const STANDBY_POLL: Duration = Duration::from_millis(250);
/// Longer than [`STANDBY_POLL`], so that a healthy process takes over from a failing one.
pub(crate) const RESTART_DELAY: Duration = Duration::from_millis(500);
/// The queue is polled, because `NOTIFY` serializes the application's commits. The interval grows with the idle time, up to this.
const POLL_MAX: Duration = Duration::from_millis(20);

pub(crate) struct Session<'a> {
    pub(crate) sync: &'a Synchronizer,
    pub(crate) database: &'a Connection,
    pub(crate) state: Stored,
    pub(crate) relations: Relations,
    pub(crate) history: History,
    pub(crate) retry: Retry,
    pub(crate) fence: v1::Precondition,
    pub(crate) entering: Entering,
}

/// The row of `portcullis.sync_state`, which describes the fields.
#[derive(Deserialize)]
pub(crate) struct Stored {
    pub(crate) installation: String,
    pub(crate) holder: String,
    pub(crate) step: u64,
    pub(crate) writer: Option<String>,
    pub(crate) writer_step: u64,
    pub(crate) watched: Option<String>,
    pub(crate) fence_created: Option<u64>,
    pub(crate) new_relations: Vec<OwnedRelation>,
    relations: Vec<OwnedRelation>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Work,
    /// Takes the lease at once, and ends when the tenant's history is accounted for.
    CatchUp,
}

impl Synchronizer {
    /// Works or stands by until `stop` completes, and retries after every error.
    pub async fn run<T>(&self, stop: impl Future<Output = T>) -> T {
        let mut stop = Box::pin(stop);
        let mut logged = String::new();
        loop {
            let mut holder = None;
            let (stopped, result) = tokio::select! {
                stopped = &mut stop => (Some(stopped), Ok(())),
                result = Box::pin(self.session(Purpose::Work, &mut holder)) => (None, result),
            };
            let was_active = self.activity.is_active.swap(false, Relaxed);
            self.activity.is_ready.store(false, Relaxed);
            self.release(holder).await;
            if let Some(stopped) = stopped {
                return stopped;
            }
            if let Err(error) = result {
                self.activity.errors.fetch_add(1, Relaxed);
                let error = format!("{error:#}");
                if was_active || error != logged {
                    tracing::warn!(%error, "sync was interrupted, and starts again");
                }
                logged = error;
            }
            sleep(RESTART_DELAY).await;
        }
    }

    /// Records whatever the tenant's history shows by now, unless the active process does so in time.
    pub(crate) async fn catch_up(&self) -> anyhow::Result<()> {
        if timeout(LEASE / 2, self.await_process()).await.unwrap_or(Ok(false))? {
            return Ok(());
        }
        let mut holder = None;
        let result = Box::pin(self.session(Purpose::CatchUp, &mut holder)).await;
        self.release(holder).await;
        result
    }

    /// Returns true once the active process has read the history up to now, and false if there is none.
    async fn await_process(&self) -> anyhow::Result<bool> {
        let database = self.database.connect().await?;
        let begin =
            format!("SELECT portcullis.require_tenant({}); SELECT to_json(now())", literal(self.tenant.as_str()));
        let sql = format!(
            "SELECT json_build_array(watched, cluster, watched_at > {}) FROM portcullis.state() s \
             WHERE portcullis.is_active(s)",
            literal(&database.query::<String>(&begin).await?)
        );
        let revision = self.position().await?.revision;
        let own = self.client.cluster_id().await?;
        while let Some((watched, cluster, is_fresh)) = database.query::<Option<(String, String, bool)>>(&sql).await? {
            ensure!(
                !is_fresh || cluster == own,
                "the running process writes to cluster {cluster}, but `--endpoint` leads to cluster {own}: give the endpoint \
                 that `portcullis sync run` has"
            );
            if is_fresh && watched.parse::<ConsistencyToken>()?.revision.0 >= revision {
                return Ok(true);
            }
            sleep(STANDBY_POLL).await;
        }
        Ok(false)
    }

    pub(crate) async fn position(&self) -> anyhow::Result<v1::Position> {
        let request = v1::ListDeactivationsRequest { page_size: 1, ..Default::default() };
        self.client.list_deactivations(request).await?.position.context("the node sent no position")
    }

    async fn session(&self, purpose: Purpose, holder: &mut Option<String>) -> anyhow::Result<()> {
        let database = self.database.connect().await?;
        let preempt = purpose == Purpose::CatchUp;
        let begin = format!(
            "SELECT portcullis.require_version({SQL_VERSION}); SELECT portcullis.begin_session({}, {preempt})",
            literal(self.tenant.as_str())
        );
        let state = loop {
            if let Some(state) = database.query::<Option<Stored>>(&begin).await? {
                break state;
            }
            // A standby is ready only if it could take over.
            let rights = self.client.who_am_i(v1::WhoAmIRequest::default()).await?.rights;
            ensure!(
                rights.iter().any(|right| right == "write"),
                "the caller may not `write` in tenant `{}`: grant it the role `writer`",
                self.tenant
            );
            self.activity.is_ready.store(true, Relaxed);
            sleep(STANDBY_POLL).await;
        };
        let holder = holder.insert(state.holder.clone());
        let work = async {
            let relations = Relations::read(self, state.relations.clone(), &state.new_relations, None).await?;
            let mut session = Session {
                sync: self,
                database: &database,
                state,
                history: History::new(relations.read_at.group),
                relations,
                retry: Retry::new(),
                fence: v1::Precondition::default(),
                entering: Entering::default(),
            };
            session.resume().await?;
            match purpose {
                Purpose::Work => session.work().await,
                Purpose::CatchUp => session.history.require_watch(),
            }
        };
        tokio::select! {
            result = Box::pin(work) => result,
            result = self.renew(holder) => result,
        }
    }

    /// Uses a connection of its own, so that a long statement does not lose the lease.
    async fn renew(&self, holder: &str) -> anyhow::Result<()> {
        let mut database = self.database.connect().await?;
        database.timeout = LEASE;
        let renew = format!(
            "UPDATE portcullis.lease SET until = clock_timestamp() + '{LEASE:?}' \
             WHERE holder = {} AND until > '-infinity' RETURNING 1",
            literal(holder)
        );
        loop {
            sleep(RENEW_EVERY).await;
            ensure!(database.query::<Option<u8>>(&renew).await?.is_some(), "another process has taken over");
        }
    }

    async fn release(&self, holder: Option<String>) {
        let Some(holder) = holder.as_deref().map(literal) else { return };
        let sql = format!(
            "UPDATE portcullis.lease SET until = '-infinity' WHERE holder = {holder}; \
             UPDATE portcullis.sync_state SET holder = NULL, watched_at = NULL WHERE holder = {holder}"
        );
        // If this fails, the lease expires.
        let _ = timeout(LEASE, async { self.database.connect().await?.execute(&sql).await }).await;
    }
}

impl Session<'_> {
    async fn work(&mut self) -> anyhow::Result<()> {
        tracing::info!(tenant = %self.sync.tenant, "this process is active");
        self.sync.activity.is_active.store(true, Relaxed);
        self.sync.activity.is_ready.store(true, Relaxed);
        let mut worked = Instant::now();
        loop {
            self.follow().await?;
            if self.write_batch().await? {
                worked = Instant::now();
            } else {
                // The timer rounds up to its next millisecond.
                sleep((worked.elapsed() / 50).min(POLL_MAX)).await;
            }
        }
    }

    /// Invalidates every write that has been sent and not yet applied.
    pub(crate) async fn acquire_fence(&mut self) -> anyhow::Result<v1::Position> {
        let request = v1::AcquireFencingTokenRequest { name: self.fence_name(), ..Default::default() };
        let acquired = self.sync.client.acquire_fencing_token(request).await?;
        self.fence = acquired.precondition.context("the node sent no fencing token")?;
        acquired.position.context("the node sent no position")
    }

    pub(crate) fn fence_name(&self) -> String {
        format!("sync-{}", self.state.installation)
    }

    /// Returns the statement that changes the state. It names the row, because the table may be full of dead versions.
    pub(crate) fn update_sql(&self, assignments: &str) -> String {
        format!(
            "UPDATE portcullis.sync_state SET {assignments} WHERE installation = {};",
            literal(&self.state.installation)
        )
    }

    /// Runs statements durably, unless the session has been replaced or the database has lost an earlier step.
    pub(crate) async fn commit(&mut self, statements: &str) -> anyhow::Result<()> {
        // The application may have made asynchronous commits the default.
        let durable =
            "SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off';";
        self.advance(self.state.step + 1, &format!("{durable} {statements}")).await
    }

    /// Like [`Self::commit`], for statements whose loss only repeats work.
    pub(crate) async fn commit_lazily(&mut self, statements: &str) -> anyhow::Result<()> {
        self.advance(self.state.step, &format!("SET LOCAL synchronous_commit = off; {statements}")).await
    }

    async fn advance(&mut self, to: u64, statements: &str) -> anyhow::Result<()> {
        let holder = literal(&self.state.holder);
        self.database
            .execute(&format!("SELECT portcullis.advance({holder}, {}, {to}); {statements}", self.state.step))
            .await?;
        self.state.step = to;
        Ok(())
    }

    /// Reads the schema and the relations' impacts again, and returns whether they have changed.
    pub(crate) async fn refresh_relations(&mut self) -> anyhow::Result<bool> {
        let new =
            Relations::read(self.sync, self.state.relations.clone(), &self.state.new_relations, Some(&self.relations))
                .await?;
        let is_changed = new.version != self.relations.version || new.impacts != self.relations.impacts;
        self.relations = new;
        if is_changed {
            self.history.affected = None;
            self.store_relations().await?;
        }
        Ok(is_changed)
    }

    /// Precedes every decision on whether a row is a ban, which is restored, or gives access, which is suppressed.
    pub(crate) async fn refresh_relations_to(&mut self, revision: u64) -> anyhow::Result<()> {
        if self.relations.read_at.revision.0 < revision {
            self.refresh_relations().await?;
        }
        Ok(())
    }

    pub(crate) async fn store_relations(&mut self) -> anyhow::Result<()> {
        self.store_findings().await?;
        self.retry = Retry::new();
        let impacts = [Impact::Gives, Impact::Takes].map(|of| self.relations.array(|impact| impact == of)).concat();
        let sql = format!(
            "{} SELECT portcullis.reclassify({}); SELECT portcullis.recheck_limited({})",
            self.relations.schema_sql(),
            // A new schema may change which links a lock follows.
            literal(&format!("{impacts}{}", self.relations.version)),
            self.relations.banning(),
        );
        self.commit(&sql).await
    }
}
