//! The long operations, each at its documented limit if it has one.

use anyhow::Result;
use futures::future::{LocalBoxFuture, try_join_all};
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, stream};
use portcullis_client::v1::relationship_update::Operation::Touch;
use portcullis_client::{Client, v1};

use crate::cluster::{Cluster, write};
use crate::{Args, process};

const BATCH: usize = 1_000;
const WRITERS: usize = 32;
const FOLDERS: usize = 60;
const MEMBERSHIP: &str = "group:oncall#member@group:staff#member";

#[derive(Clone, Copy)]
pub(super) enum Operation {
    DeleteByFilter,
    DeleteFolders,
    CompleteReview,
    Separate,
    RevokeByFilter,
    EditEntitlement,
    RemoveGroup,
    Apply,
    NarrowSchema,
    DeleteTenant,
}

type Work = LocalBoxFuture<'static, Result<()>>;

impl Operation {
    /// An operation uses the tenant that the one before it has left, unless it creates another.
    pub(super) const ALL: [Self; 10] = [
        Self::DeleteByFilter,
        Self::DeleteFolders,
        Self::CompleteReview,
        Self::Separate,
        Self::RevokeByFilter,
        Self::EditEntitlement,
        Self::RemoveGroup,
        Self::Apply,
        Self::NarrowSchema,
        Self::DeleteTenant,
    ];

    /// Loads the operation's data. Returns its description, and the future that runs it.
    pub(super) async fn prepare(self, cluster: &Cluster, args: &Args) -> Result<(String, Work)> {
        let [holders, groups, items, rows, expiring] =
            [300, 2_000, 10_000, 100_000, 200_000].map(|full| args.scaled(full));
        let in_folder = |nth: usize| format!("document:d{nth}#parent@folder:f{}", nth % FOLDERS);
        Ok(match self {
            Self::DeleteByFilter => {
                load(&create(cluster, "filter")?, rows, in_folder).await?;
                let line = "--tenant filter relationship delete-by document";
                (format!("deleting {rows} relationships"), command(cluster, line))
            }
            Self::DeleteFolders => {
                let client = create(cluster, "folders")?;
                load(&client, FOLDERS * args.scaled(BATCH), in_folder).await?;
                (format!("{FOLDERS} deletions of {}", args.scaled(BATCH)), delete_folders(client).boxed_local())
            }
            Self::CompleteReview => {
                load_grants(&create(cluster, "review")?, items).await?;
                let review = "q1 --all --reviewer user:rita --due 1h --unanswered revoke --reason audit";
                command(cluster, &format!("--tenant review access-review create {review}")).await?;
                (
                    format!("ending a review of {items} grants"),
                    command(cluster, "--tenant review access-review complete q1"),
                )
            }
            Self::Separate => {
                load_grants(&create(cluster, "grants")?, rows).await?;
                cluster.run("--tenant grants role create payer --permission invoice#pay")?;
                let line = "--tenant grants sod create duties --roles viewer,payer --static";
                (format!("a separation over {rows} grants"), command(cluster, line))
            }
            Self::RevokeByFilter => {
                (format!("revoking {rows} grants"), command(cluster, "--tenant grants revoke --role viewer"))
            }
            Self::EditEntitlement => {
                load_holders(cluster, holders, groups).await?;
                let line = "--tenant strict entitlement edit prod --request-ttl 2h";
                (format!("editing an entitlement of {holders} holders"), command(cluster, line))
            }
            Self::RemoveGroup => {
                let line = format!("--tenant strict relationship delete {MEMBERSHIP}");
                (format!("removing {holders} strict holders in {groups} groups"), command(cluster, &line))
            }
            Self::Apply => (format!("applying {items} roles"), apply(create(cluster, "roles")?, items).boxed_local()),
            Self::NarrowSchema => {
                let client = create(cluster, "expiring")?;
                write_schema(client.clone(), "relation unused: user").await?;
                let viewer = |nth: usize| {
                    format!("document:d{nth}#viewer@user:u{}[expiration:2099-01-01T00:00:00Z]", nth % BATCH)
                };
                load(&client, expiring, viewer).await?;
                (format!("narrowing the schema of {expiring} relationships"), write_schema(client, "").boxed_local())
            }
            Self::DeleteTenant => {
                (format!("deleting a tenant with {expiring} expirations"), command(cluster, "tenant delete expiring"))
            }
        })
    }
}

/// Grants the role `viewer`, and returns the grant's id.
pub(super) async fn grant(client: &Client, subject: String, scope: String) -> Result<String> {
    let request = v1::CreateGrantRequest { subject, role: "viewer".to_owned(), scope, ..<_>::default() };
    Ok(client.create_grant(request).await?.grant.unwrap_or_default().id)
}

fn command(cluster: &Cluster, line: &str) -> Work {
    let mut command = cluster.command(&format!("--timeout 60s {line}"));
    async move { tokio::task::spawn_blocking(move || process::output(&mut command)).await?.map(drop) }.boxed_local()
}

fn create(cluster: &Cluster, tenant: &str) -> Result<Client> {
    cluster.run(&format!("--timeout 60s tenant create {tenant}"))?;
    cluster.run(&format!("--tenant {tenant} role create viewer --permission document#view"))?;
    cluster.client(1, tenant)
}

async fn load(client: &Client, count: usize, relationship: impl Fn(usize) -> String) -> Result<()> {
    for first in (0..count).step_by(BATCH) {
        write(client, Touch, (first..count.min(first + BATCH)).map(&relationship).collect()).await?;
    }
    Ok(())
}

async fn load_grants(client: &Client, count: usize) -> Result<()> {
    let grants = (0..count).map(|nth| grant(client, "service:sync".to_owned(), format!("folder:f{nth}")).map_ok(drop));
    stream::iter(grants).buffer_unordered(WRITERS).try_collect().await
}

async fn load_holders(cluster: &Cluster, holders: usize, groups: usize) -> Result<()> {
    let client = create(cluster, "strict")?;
    write(&client, Touch, vec![MEMBERSHIP.to_owned()]).await?;
    load(&client, holders, |nth| format!("group:staff#member@user:u{nth}")).await?;
    cluster.run("--tenant strict entitlement create prod --role viewer --scope document:prod --who group:oncall#member --max 1h --strict")?;
    for nth in 0..holders {
        cluster.run(&format!("--tenant strict --as user:u{nth} request create prod --reason work"))?;
    }
    load(&client, groups, |nth| format!("group:team{nth}#member@group:staff#member")).await
}

async fn delete_folders(client: Client) -> Result<()> {
    let requests =
        (0..FOLDERS).map(|nth| v1::DeleteObjectRequest { object: format!("folder:f{nth}"), ..<_>::default() });
    try_join_all(requests.map(|request| client.delete_object(request))).await?;
    Ok(())
}

/// Each role has ten permissions, and inherits fifty.
async fn apply(client: Client, count: usize) -> Result<()> {
    let role = |nth: usize| v1::ConfiguredRole {
        id: format!("r{nth}"),
        permissions: (0..if nth == 0 { 50 } else { 10 }).map(|one| format!("app{}#use{one}", nth % 100)).collect(),
        inherits: if nth == 0 { Vec::new() } else { vec!["r0".to_owned()] },
        elevated_only: false,
    };
    client
        .apply_configuration(v1::ApplyConfigurationRequest { roles: (0..count).map(role).collect(), ..<_>::default() })
        .await?;
    Ok(())
}

async fn write_schema(client: Client, more: &'static str) -> Result<()> {
    let schema = format!(
        "use expiration\ndefinition user {{}}\ndefinition document {{\nrelation viewer: user with expiration\n{more}\n}}"
    );
    client.write_schema(v1::WriteSchemaRequest { schema, ..<_>::default() }).await?;
    Ok(())
}
