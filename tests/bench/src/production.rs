//! The dataset `docs` in a tenant that also has roles, grants, locks and a strict entitlement.
//!
//! Some costs appear only once a feature is in use. The added subjects are not in `docs`, so its expected decisions still hold.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, ensure};
use portcullis_client::v1::relationship_update::Operation::Touch;
use portcullis_client::{Client, v1};

use crate::alternatives;
use crate::cluster::{self, Check, Cluster, Dataset};
use crate::drive::{CALLERS, Load};

pub(crate) const ROWS_PER_WRITE: usize = 1_000;
const TENANT: &str = "production";
/// Gives 1,000 teams at the full size. Each team has a grant on a folder, and so has one guest.
const DOCUMENTS_PER_TEAM: usize = 60;
const TEAMS_PER_LOCK: usize = 10;
/// The holders of the strict entitlement.
const ON_CALL: usize = 10;
/// One in this many checks is decided by a grant or a lock. It is odd, so that it replaces allows and denials alike.
const CHECK_STRIDE: usize = 9;

/// What a tenant is loaded from.
pub(crate) struct Source {
    schema: String,
    relationships: Vec<String>,
    checks: Vec<Check>,
    /// For each team, a document and the folder that contains it.
    teams: Vec<(String, String)>,
}

impl Source {
    /// Exports `docs` from a temporary node, because `portcullis bench dataset` only loads a tenant that it has created itself.
    pub(crate) async fn generate(binary: &Path, size: u32) -> Result<Arc<Self>> {
        let cluster = Cluster::start(binary, 1, false, &[]).await?;
        let Dataset { tenant, checks } = cluster.load("docs", size)?;
        let (schema, exported) = alternatives::export(&cluster, &tenant).await?;
        let tuples = exported.iter().map(alternatives::tuple);
        let links = tuples.clone().filter(|tuple| tuple.relation == "parent" && tuple.object.starts_with("document:"));
        let teams: Vec<_> = links.step_by(DOCUMENTS_PER_TEAM).map(|link| (link.object, link.user)).collect();
        ensure!(!teams.is_empty(), "the dataset has no document in a folder");
        let mut relationships: Vec<_> =
            tuples.map(|tuple| format!("{}#{}@{}", tuple.object, tuple.relation, tuple.user)).collect();
        relationships.extend((0..teams.len()).map(|nth| format!("group:team{nth}#member@user:member{nth}")));
        // As in an application, groups and folders exist before their documents.
        relationships.sort_by_key(|relationship| relationship.starts_with("document:"));
        Ok(Arc::new(Self { schema, relationships, checks, teams }))
    }

    /// Loads the production tenant, and waits for the work that follows.
    pub(crate) async fn load(self: &Arc<Self>, cluster: &Cluster) -> Result<Arc<Dataset>> {
        let client = self.create_tenant(cluster, TENANT).await?;
        self.grant_roles(cluster, TENANT).await?;
        self.write_relationships(&client).await?;
        self.lock(&client).await?;
        elevate(cluster, &client).await?;
        cluster.cpu_time_when_idle().await?;
        let mut checks = self.checks.clone();
        for (nth, check) in checks.iter_mut().step_by(CHECK_STRIDE).enumerate() {
            *check = self.check(nth);
        }
        Ok(Arc::new(Dataset { tenant: TENANT.to_owned(), checks }))
    }

    pub(crate) async fn create_tenant(&self, cluster: &Cluster, tenant: &str) -> Result<Client> {
        cluster.run(&format!("--timeout 60s tenant create {tenant}"))?;
        let client = cluster.client(1, tenant)?;
        client.write_schema(v1::WriteSchemaRequest { schema: self.schema.clone(), ..<_>::default() }).await?;
        Ok(client)
    }

    pub(crate) async fn grant_roles(self: &Arc<Self>, cluster: &Cluster, tenant: &str) -> Result<()> {
        for role in ["reader", "support"] {
            cluster.run(&format!("--tenant {tenant} role create {role} --permission document#view"))?;
        }
        let source = Arc::clone(self);
        let grants = Load::new(vec![cluster.client(1, tenant)?], move |client, nth| {
            let team = source.grant(format!("group:team{nth}#member"), nth);
            let guest = source.grant(format!("user:guest{nth}"), nth);
            async move {
                client.create_grant(team).await?;
                client.create_grant(guest).await?;
                Ok(())
            }
        });
        grants.send(CALLERS, self.teams.len()).await.map(drop)
    }

    pub(crate) async fn write_relationships(&self, client: &Client) -> Result<()> {
        for chunk in self.relationships.chunks(ROWS_PER_WRITE) {
            cluster::write(client, Touch, chunk.to_vec()).await?;
        }
        Ok(())
    }

    /// Returns one of the folders that have grants.
    pub(crate) fn folder(&self, nth: usize) -> &str {
        &self.teams[nth % self.teams.len()].1
    }

    pub(crate) fn grant(&self, subject: String, folder: usize) -> v1::CreateGrantRequest {
        let scope = self.folder(folder).to_owned();
        v1::CreateGrantRequest { subject, role: "reader".to_owned(), scope, ..<_>::default() }
    }

    async fn lock(&self, client: &Client) -> Result<()> {
        let teams = (0..self.teams.len()).filter(|team| is_locked(*team));
        for target in teams.map(|nth| format!("group:team{nth}#member")).chain(["folder:archive".to_owned()]) {
            client.create_lock(v1::CreateLockRequest { target, ..<_>::default() }).await?;
        }
        Ok(())
    }

    fn check(&self, nth: usize) -> Check {
        let team = nth / 3 % self.teams.len();
        let (subject, allowed) = match nth % 3 {
            0 => (format!("user:member{team}"), !is_locked(team)),
            1 => (format!("user:guest{team}"), true),
            _ => (format!("user:oncall{}", team % ON_CALL), true),
        };
        Check { subject, resource: self.teams[team].0.clone(), allowed }
    }
}

/// The first team is never locked, because it is on call.
fn is_locked(team: usize) -> bool {
    team % TEAMS_PER_LOCK == TEAMS_PER_LOCK - 1
}

/// Gives members of the first team a role on the topmost folder, under a strict entitlement.
async fn elevate(cluster: &Cluster, client: &Client) -> Result<()> {
    let members = (0..ON_CALL).map(|nth| format!("group:team0#member@user:oncall{nth}"));
    cluster::write(client, Touch, members.collect()).await?;
    cluster.run(&format!(
        "--tenant {TENANT} entitlement create support --role support --scope folder:f0 --who group:team0#member --max 8h --strict"
    ))?;
    for nth in 0..ON_CALL {
        cluster.run(&format!("--tenant {TENANT} --as user:oncall{nth} request create support --for 8h"))?;
    }
    Ok(())
}
