//! `--shard`, which directs a command about one Raft group to a shard other than the root.

use anyhow::{Context, bail, ensure};
use clap::Args;
use portcullis_cli::Global;
use portcullis_client::{Client, v1};
use portcullis_machine::shard::ROOT_NAME;
use portcullis_node::ROOT_GROUP;

use crate::command::{all_shards, tenant_group};

const NAME_BYTES_MAX: usize = 63;

/// Selects a shard.
#[derive(Args, Clone, Debug)]
pub(crate) struct Selection {
    /// Shard to operate on; by default `root`.
    #[arg(long, global = true, value_name = "NAME", value_parser = name)]
    pub shard: Option<String>,
}

impl Selection {
    /// Returns the name of the shard, unless it is the root.
    pub(crate) fn other(&self) -> Option<&str> {
        self.shard.as_deref().filter(|name| *name != ROOT_NAME)
    }

    /// Selects the shard of the tenant that `--tenant` names, for a command about that tenant's log.
    pub(crate) async fn or_of_tenant(self, client: &Client, global: &Global) -> anyhow::Result<Self> {
        if self.shard.is_some() || !global.has_tenant_flag {
            return Ok(self);
        }
        let tenant = &global.tenant;
        let unknown = || format!("cannot find the shard of tenant `{tenant}`: give --shard instead");
        if all_shards::list(client, &[]).await.with_context(unknown)?.len() == 1 {
            // The caller may only lack the right to list the shards.
            ensure!(tenant_group(client).await?.is_none_or(|group| group == ROOT_GROUP), unknown());
            return Ok(self);
        }
        let mut located = all_shards::locate(client, std::slice::from_ref(tenant)).await.with_context(unknown)?;
        Ok(Self { shard: Some(located.remove(tenant).context("it does not exist").with_context(unknown)?) })
    }

    /// Returns a client for the calls about the shard's Raft group, without calling a node.
    pub(crate) fn unverified_client(&self, client: &Client) -> Client {
        self.shard.as_ref().map_or_else(|| client.clone(), |name| client.for_shard(name))
    }

    /// Like [`Self::unverified_client`], but fails if the node would ignore the selection and act on the root.
    pub(crate) async fn client(&self, client: &Client) -> anyhow::Result<Client> {
        let selected = self.unverified_client(client);
        let Some(name) = self.other() else { return Ok(selected) };
        // This call needs no right and takes no shard, so a node that knows shards refuses it without asking another.
        match selected.list_witnessed_heads(v1::ListWitnessedHeadsRequest::default()).await {
            Ok(_) => {
                bail!("--shard {name}: the node's release has no shards: upgrade the cluster, or leave the flag out")
            }
            Err(error) if error.kind() == portcullis_client::Kind::Invalid => Ok(selected),
            Err(error) => Err(error.into()),
        }
    }
}

/// Parses the name of a shard.
pub(crate) fn name(text: &str) -> anyhow::Result<String> {
    let is_valid = text.len() <= NAME_BYTES_MAX
        && text.starts_with(|first: char| first.is_ascii_lowercase())
        && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
    ensure!(
        is_valid,
        "`{text:.100}` is not a valid shard name: use up to {NAME_BYTES_MAX} lower-case letters, digits and hyphens, a letter first"
    );
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_a_lower_case_label() {
        for valid in ["root", "eu-1", &"a".repeat(63)] {
            assert!(name(valid).is_ok(), "{valid}");
        }
        for invalid in ["", "1", "EU", "eu_1", "é", "eu\n", &"a".repeat(64)] {
            assert!(name(invalid).is_err(), "{invalid}");
        }
    }
}
