//! Repeats a read in each shard, for commands that cover the whole cluster.

use std::collections::BTreeMap;

use anyhow::ensure;
use portcullis_cli::output;
use portcullis_client::{Client, Error, v1};
use portcullis_machine::shard::ROOT_NAME;
use portcullis_model::GroupId;
use portcullis_node::ROOT_GROUP;

use super::all_tenants::SYSTEM;

/// The most tenants that one call locates.
const LOCATED_MAX: usize = 1_000;

/// A shard that has been created.
pub(super) struct Shard {
    pub name: String,
    pub group: GroupId,
}

impl Shard {
    /// Returns a client for the calls about this shard's Raft group.
    pub(super) fn client(&self, client: &Client) -> Client {
        if self.group == ROOT_GROUP { client.clone() } else { client.for_shard(&self.name) }
    }
}

/// Lists the shards, beginning with the root. Returns only the root if the caller lacks `read` or any of `rights` on `system`.
pub(super) async fn list(client: &Client, rights: &[&str]) -> Result<Vec<Shard>, Error> {
    let others = match others(client, rights).await {
        Ok(others) => others,
        Err(error) if error.reason() == "PERMISSION_DENIED" => Vec::new(),
        Err(error) => return Err(error),
    };
    Ok(std::iter::once(root()).chain(others).collect())
}

/// Returns the shard of each of these tenants that exists. It is empty whenever [`list`] has only the root.
pub(super) async fn locate(client: &Client, tenants: &[String]) -> Result<BTreeMap<String, String>, Error> {
    let mut shards = BTreeMap::new();
    if list(client, &[]).await?.len() > 1 {
        for ids in tenants.chunks(LOCATED_MAX) {
            let located = client.locate_tenants(v1::LocateTenantsRequest { ids: ids.to_vec() }).await?;
            shards.extend(located.tenants.into_iter().map(|tenant| (tenant.id, tenant.shard)));
        }
    }
    Ok(shards)
}

pub(super) fn root() -> Shard {
    Shard { name: ROOT_NAME.to_owned(), group: ROOT_GROUP }
}

async fn others(client: &Client, rights: &[&str]) -> Result<Vec<Shard>, Error> {
    // The rights are read first, because a refused call would be recorded against the caller.
    let held = client.who_am_i(v1::WhoAmIRequest { tenant: SYSTEM.to_owned() }).await?.rights;
    if !rights.iter().chain(&["read"]).all(|right| held.iter().any(|held| held == right)) {
        return Ok(Vec::new());
    }
    let listed = client.list_shards(v1::ListShardsRequest::default()).await?.shards.into_iter();
    let others = listed.filter(|shard| !shard.forming && shard.id != ROOT_GROUP.0);
    Ok(others.map(|shard| Shard { name: shard.name, group: GroupId(shard.id) }).collect())
}

/// The shards in which a read failed. One failure does not keep the read from the other shards.
#[derive(Default)]
pub(super) struct Failures {
    shards: Vec<String>,
}

impl Failures {
    pub(super) fn report(&mut self, shard: &Shard, error: &anyhow::Error) {
        eprintln!("error: shard `{}`: {}", shard.name, output::block(&format!("{error:#}")));
        self.shards.push(shard.name.clone());
    }

    /// Fails if the read failed in any shard.
    pub(super) fn finish(self) -> anyhow::Result<()> {
        ensure!(
            self.shards.is_empty(),
            "the output is incomplete, because `{}` could not be read: see `shard status`, and repeat the command",
            self.shards.join("`, `")
        );
        Ok(())
    }
}
