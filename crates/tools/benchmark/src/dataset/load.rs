//! Loads a dataset into a cluster.

use anyhow::Context;
use futures::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use portcullis_client::{Client, Error, Kind, v1};

use super::{Dataset, touch};

/// Updates per write.
const UPDATES: usize = 1_000;
/// Concurrent relationship batches, and concurrent grant writes.
const BATCHES: usize = 8;
const GRANTS: usize = 64;

/// A marker role that is created last, so that a partly loaded dataset is never measured.
const LOADED: &str = "loaded";

impl Dataset {
    /// Loads the dataset into a dedicated tenant, unless it exists, and returns the tenant.
    pub(crate) async fn load(&self, client: &Client) -> anyhow::Result<String> {
        let tenant = format!("bench-{:?}-{}", self.shape, self.size).to_lowercase();
        let Some(client) = begin(client, &tenant).await? else { return Ok(tenant) };
        if self.has_schema() {
            let schema = super::SCHEMA.to_owned();
            client.write_schema(v1::WriteSchemaRequest { schema, ..v1::WriteSchemaRequest::default() }).await?;
        } else {
            client.create_role(role("viewer")).await?;
        }
        self.load_contents(&client).await?;
        end(&client).await?;
        Ok(tenant)
    }

    async fn load_contents(&self, client: &Client) -> anyhow::Result<()> {
        let progress = &ProgressBar::new(u64::from(self.size));
        let writes = stream::iter(self.relationships()).chunks(UPDATES).map(|relationships| async move {
            let count = relationships.len() as u64;
            let updates = relationships.into_iter().map(touch).collect();
            let request = v1::WriteRelationshipsRequest { updates, ..v1::WriteRelationshipsRequest::default() };
            // A write that waits too long for a slow node is refused, which must not abandon a long load.
            while let Err(error) = client.write_relationships(request.clone()).await {
                if error.reason() != "TENANT_CROWDED" {
                    return Err(error);
                }
            }
            progress.inc(count);
            Ok::<(), Error>(())
        });
        writes.buffer_unordered(BATCHES).try_collect::<()>().await.context("cannot write relationships")?;
        let made = self.grants().map(|(subject, scope)| async move {
            let role = "viewer".to_owned();
            let request = v1::CreateGrantRequest { subject, role, scope, ..v1::CreateGrantRequest::default() };
            client.create_grant(request).await?;
            progress.inc(1);
            Ok::<(), Error>(())
        });
        stream::iter(made).buffer_unordered(GRANTS).try_collect::<()>().await.context("cannot create a grant")?;
        progress.finish_and_clear();
        Ok(())
    }

    pub(super) fn grants(&self) -> impl Iterator<Item = (String, String)> + Send {
        let grants = match &self.kind {
            super::Kind::Grants(dataset) => Some(dataset.grants()),
            super::Kind::Docs(_) | super::Kind::Flat(_) | super::Kind::Deep(_) | super::Kind::Wide(_) => None,
        };
        grants.into_iter().flatten()
    }
}

/// Creates a dataset's tenant and returns a client for loading it, or `None` if it is already loaded.
pub(crate) async fn begin(client: &Client, tenant: &str) -> anyhow::Result<Option<Client>> {
    match client.create_tenant(v1::CreateTenantRequest { id: tenant.to_owned(), ..Default::default() }).await {
        Ok(_) => Ok(Some(client.for_tenant(tenant))),
        Err(error) if error.kind() == Kind::AlreadyExists => {
            let marker = v1::GetRoleRequest { id: LOADED.to_owned(), ..v1::GetRoleRequest::default() };
            let remedy = "the dataset is only partly loaded: remove it with `portcullis tenant delete";
            client.for_tenant(tenant).get_role(marker).await.with_context(|| format!("{remedy} {tenant}`"))?;
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}

/// Marks a dataset as fully loaded.
pub(crate) async fn end(client: &Client) -> anyhow::Result<()> {
    client.create_role(role(LOADED)).await?;
    Ok(())
}

/// Returns a request for a role that allows viewing documents.
pub(crate) fn role(id: &str) -> v1::CreateRoleRequest {
    let permissions = vec!["document#view".to_owned()];
    v1::CreateRoleRequest { id: id.to_owned(), permissions, ..v1::CreateRoleRequest::default() }
}
