//! Compares the whole table with the tenant, and queues the keys that differ.
//!
//! The comparison happens in the database, so it needs no memory here. The active process keeps removing access meanwhile, and then
//! writes the queued keys like any others.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::{bail, ensure};
use futures::TryStreamExt;
use portcullis_client::v1;
use portcullis_model::Tuple;
use serde::{Deserialize, Serialize};

use crate::database::{Connection, literal, nullable};
use crate::relations::{OwnedRelation, Relations, written_by_scim};
use crate::session::{LEASE, RESTART_DELAY};
use crate::{Status, Synchronizer};

const STATEMENT_TIMEOUT: Duration = Duration::from_hours(1);
const PROGRESS_EVERY: Duration = Duration::from_millis(200);
/// The failed sessions after which a repair stops waiting for its changes.
const ERRORS_MAX: u64 = 10;

#[derive(Clone, Copy)]
pub struct Repair {
    /// Whether suppressed rows are written again.
    pub revive: bool,
    /// Whether changes that both give and take access may be split over several writes.
    pub allow_split: bool,
}

/// What a repair does to the tenant.
#[derive(Deserialize, Serialize)]
pub struct Difference {
    pub add: u64,
    pub change: u64,
    pub delete: u64,
    /// The rows that stay absent.
    pub suppressed: u64,
    /// The suppressed rows through which a ban may miss somebody. They stay absent too, and `wait` fails.
    pub undecided: u64,
    /// The relationships without a row that stay, because SCIM writes their relation.
    #[serde(default)]
    pub provisioned: u64,
    /// Every difference that may lift a ban, and the first 100 others of each action.
    pub examples: Vec<Example>,
}

#[derive(Deserialize, Serialize)]
pub struct Example {
    pub action: String,
    pub relationship: String,
}

impl Synchronizer {
    /// Compares everything, and queues the difference if `confirm` returns true.
    pub async fn repair(
        &self,
        Repair { revive, allow_split }: Repair,
        confirm: impl FnOnce(&Difference) -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        self.catch_up().await?;
        let mut database = self.database.connect().await?;
        database.timeout = STATEMENT_TIMEOUT;
        let begin = "DELETE FROM portcullis.compared; \
            UPDATE portcullis.sync_state SET comparison = gen_random_uuid() \
            RETURNING json_build_array(comparison, portcullis.server_started())";
        let [id, server] = database.query::<[String; 2]>(begin).await?.map(|text| literal(&text));
        let result = async {
            let names = "SELECT to_json(ARRAY(SELECT name FROM portcullis.relations";
            let new: Vec<OwnedRelation> = database.query(&format!("{names} WHERE is_new))")).await?;
            let relations = Relations::read(self, database.query(&format!("{names}))")).await?, &new, None).await?;
            let unownable = relations.unownable(&self.client, &new).await?;
            if let Some(why) = relations.first_conflict(&database, &unownable).await? {
                bail!("{why}; to drop it with its rows, run `CALL portcullis.drop_relation('TYPE#RELATION')`");
            }
            self.copy_tenant(&database, &relations, &id).await?;
            let provisioned = self.leave_out_provisioned(&database, &id).await?;
            let summary = format!("SELECT portcullis.summary({id}, {revive}, {})", relations.taking());
            if confirm(&Difference { provisioned, ..database.query(&summary).await? })? {
                database.execute(&format!("SELECT portcullis.repair({id}, {server}, {revive}, {allow_split})")).await?;
            }
            anyhow::Ok(())
        }
        .await;
        let cleaned = database.execute(&format!("DELETE FROM portcullis.compared WHERE comparison = {id}")).await;
        result.and(cleaned.map(drop))
    }

    /// Returns once all that is now queued is written or held. Does the work itself unless another process does.
    pub async fn drain(&self, has_process: bool, mut progress: impl FnMut(&Status)) -> anyhow::Result<Status> {
        let database = self.database.connect().await?;
        let upto: i64 = database.query("SELECT last_value FROM portcullis.change_ids").await?;
        let is_done = format!("SELECT to_json(code IS DISTINCT FROM 'PC001') FROM portcullis.progress(NULL, {upto})");
        let mut drained = Box::pin(async {
            while !database.query::<bool>(&is_done).await? {
                ensure!(
                    self.activity.errors.load(Relaxed) < ERRORS_MAX,
                    "the changes stay queued: remove the cause of the warnings, and start `portcullis sync run`"
                );
                database.report_status(PROGRESS_EVERY, |status| progress(&status)).await?;
            }
            database.status().await
        });
        // The repair has interrupted that process. Taking its lease would interrupt it again at the end.
        // A process that restarts after an error looks absent for a moment, so even then there is a short wait.
        let patience = if has_process { LEASE } else { RESTART_DELAY * 2 };
        if let Ok(status) = tokio::time::timeout(patience, &mut drained).await {
            return status;
        }
        self.run(drained).await
    }

    /// Takes the relationships that only SCIM can have written out of the comparison, and returns their number.
    async fn leave_out_provisioned(&self, database: &Connection, id: &str) -> anyhow::Result<u64> {
        let Some(relation) = written_by_scim(&self.client).await? else { return Ok(0) };
        let sql = format!(
            "WITH kept AS (DELETE FROM portcullis.compared c WHERE comparison = {id} AND {} AND NOT EXISTS (\
               SELECT FROM portcullis.desired r WHERE (r.resource, r.relation, r.subject) = (c.resource, c.relation, c.subject)\
             ) RETURNING 1) SELECT count(*) FROM kept",
            relation.condition()
        );
        database.query(&sql).await
    }

    async fn copy_tenant(&self, database: &Connection, relations: &Relations, id: &str) -> anyhow::Result<()> {
        for filter in relations.impacts.keys().filter_map(|relation| relations.filter(relation)) {
            let request = v1::ExportRelationshipsRequest { filter: Some(filter), ..Default::default() };
            let mut pages = self.client.export_relationships(request).await?;
            while let Some(page) = pages.try_next().await? {
                let tuples = page.relationships.iter().map(|text| text.parse()).collect::<Result<Vec<Tuple>, _>>()?;
                // What an offboarding kept counts as absent, so it is never deleted as drift.
                let rows: Vec<_> =
                    tuples.into_iter().filter(|it| !it.qualifier.is_kept()).map(|it| values(id, it)).collect();
                if !rows.is_empty() {
                    database.execute(&format!("INSERT INTO portcullis.compared VALUES {}", rows.join(","))).await?;
                }
            }
        }
        Ok(())
    }
}

fn values(id: &str, Tuple { relationship, qualifier }: Tuple) -> String {
    let caveat = qualifier.caveat.as_ref();
    let context = caveat.map(|caveat| &caveat.context).filter(|context| !context.is_empty());
    let columns = [
        Some(relationship.resource.to_string()),
        Some(relationship.relation.to_string()),
        Some(relationship.subject.to_string()),
        caveat.map(|caveat| caveat.name.to_string()),
        // `jsonb` refuses this escape. No row has `null` as its context, so the key is queued.
        context.map(ToString::to_string).map(|json| if json.contains("\\u0000") { "null".to_owned() } else { json }),
        qualifier.expires.map(|expires| expires.0.to_string()),
    ];
    format!("({id},{})", columns.map(|column| nullable(column.as_deref())).join(","))
}
