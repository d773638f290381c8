//! Keeps relations of a tenant equal to a PostgreSQL table that an application changes in its own transactions.
//!
//! A trigger queues the keys that change. The active process reads entries with their current rows, writes those, and deletes
//! exactly those entries. It keeps nothing else, so after any error it starts a new session.
//!
//! INVARIANT (coverage): a key whose row differs from the tenant is in the queue or in `portcullis.drift`. Whenever that cannot be
//! shown from the tenant's history, the state is `needs_repair` until an operator has compared everything (`history`, `repair`).
//!
//! INVARIANT (order): what only takes access is written at any time. Anything else is written only with or after every change of
//! the same database snapshot that may take access. So a check allows at most what it did in a committed state, wherever a
//! process stops (`step`). In `needs_repair`, or while such a change is refused, only the first kind is left, and `wait` fails.
//!
//! INVARIANT (fencing): a session becomes the database's holder, acquires a fencing token, and only then reads. It changes the tenant
//! only with that token, and the database only as its holder. The lease merely keeps processes from competing (`session`).
//!
//! This crate is internal: its API may change in any release.

mod batch;
mod database;
mod deactivation;
mod history;
mod links;
mod monitor;
pub mod order;
mod queue;
mod relations;
pub mod remote;
mod repair;
mod session;
pub mod step;

use std::sync::Arc;

use portcullis_client::Client;
use portcullis_fault::Faults;
use portcullis_model::TenantId;

pub use crate::database::Database;
use crate::database::{array, literal};
pub use crate::monitor::{Activity, HeldRow, State, Status};
pub use crate::relations::OwnedRelation;
use crate::relations::Relations;
pub use crate::repair::{Difference, Example, Repair};

/// Increase it in each release that changes the files in `sql`.
const SQL_VERSION: u32 = 2;

/// A database and the tenant that follows it.
pub struct Synchronizer {
    pub database: Database,
    /// A client whose calls go to `tenant`.
    pub client: Client,
    pub tenant: TenantId,
    /// A smaller limit of updates in a write, for tests.
    pub step: Option<usize>,
    pub faults: Faults,
    pub activity: Arc<Activity>,
}

/// Returns the SQL that installs the tables and adds the relations. It should run as one transaction.
pub fn installation_sql(relations: &[OwnedRelation]) -> String {
    format!(
        "{}\n{}\n\
         CREATE OR REPLACE FUNCTION portcullis.sql_version() RETURNS integer LANGUAGE sql AS 'SELECT {SQL_VERSION}';\n\
         INSERT INTO portcullis.relations (name) SELECT unnest({}) ON CONFLICT DO NOTHING;",
        include_str!("../sql/application.sql"),
        include_str!("../sql/process.sql"),
        array(relations)
    )
}

impl Synchronizer {
    /// Installs the tables, if the tenant lets them own the added relations. Returns all the relations that they now own.
    pub async fn init(&self, added: &[OwnedRelation], rebind: bool) -> anyhow::Result<Vec<OwnedRelation>> {
        const OWNED: &str = "SELECT to_json(ARRAY(SELECT name FROM portcullis.relations ORDER BY name))";
        let database = self.database.connect().await?;
        let is_installed = database.query("SELECT to_json(to_regclass('portcullis.relations') IS NOT NULL)").await?;
        anyhow::ensure!(
            is_installed || !(rebind || added.is_empty()),
            "the database feeds no tenant yet: run `sync init` with `--relation`, and without `--rebind`"
        );
        let owned: Vec<OwnedRelation> = if is_installed { database.query(OWNED).await? } else { Vec::new() };
        // A relation that is owned already must not keep the tables from being upgraded.
        let new: Vec<OwnedRelation> = added.iter().filter(|one| !owned.contains(one)).cloned().collect();
        let relations = Relations::read(self, [&owned, added].concat(), &new, None).await?;
        if let Some((_, why)) = relations.unownable(&self.client, &new).await?.pop_first() {
            anyhow::bail!(why);
        }
        let tenant = literal(self.tenant.as_str());
        let bind = if rebind {
            format!("SELECT portcullis.rebind({tenant}, {})", literal(&self.client.cluster_id().await?))
        } else {
            format!("SELECT portcullis.require_tenant({tenant}); UPDATE portcullis.sync_state SET tenant = {tenant}")
        };
        database.query(&format!("{} {} {bind}; {OWNED}", installation_sql(added), relations.schema_sql())).await
    }
}
