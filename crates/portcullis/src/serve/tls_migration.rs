//! Gives a member of a cluster without TLS its first credentials.

use std::path::Path;
use std::time::SystemTime;

use anyhow::{Context, bail, ensure};
use portcullis_model::ClusterId;
use portcullis_node::{Config, Directory};
use portcullis_pki::{Migration, NodeCredentials};

/// Returns the node's credentials, and creates them from the file at the first start with it. Changes nothing on an error.
pub(crate) fn credentials(path: &Path, config: &Config, hosts: &[String]) -> anyhow::Result<NodeCredentials> {
    let file = path.display();
    let folder = config.data_dir.display();
    let text = portcullis_input::read(path, portcullis_input::SMALL_BYTES_MAX);
    let text =
        text.with_context(|| format!("cannot read `{file}`; if the migration is complete, remove the setting"))?;
    let migration = Migration::parse(&text)
        .with_context(|| format!("`{file}` is not a complete file from `cluster prepare-tls`: copy it again"))?;
    let member = portcullis_storage::log::member_of(&config.data_dir.join("log"));
    let Some((owner, cluster)) = member.with_context(|| format!("cannot read `{folder}`"))? else {
        bail!(
            "`{folder}` is not the data folder of a member: correct `data-dir`, or remove the setting and join with a token"
        );
    };
    ensure!(
        ClusterId(cluster) == migration.cluster,
        "`{file}` is for cluster {}, and `{folder}` belongs to cluster {}: run `cluster prepare-tls` against that one",
        migration.cluster,
        ClusterId(cluster)
    );
    ensure!(owner.node == config.id.0, "`{folder}` belongs to node {}: correct `node-id`", owner.node);
    if let Some(existing) = NodeCredentials::read(&config.data_dir)? {
        ensure!(
            existing.cluster_key == migration.cluster_key,
            "this node got its credentials from another source than `{file}`: remove the setting. If the node was migrated \
             with a different file than the others, delete `{folder}/tls` and start it with theirs"
        );
        return Ok(existing);
    }
    // The audit log of a shard would get a signing key that it has never published.
    ensure!(
        !Directory::read(&config.data_dir).with_context(|| format!("cannot read `{folder}`"))?.is_sharded(),
        "a cluster with shards cannot migrate to TLS: remove the setting, export their tenants, and delete the shards and the \
         nodes outside the root first"
    );
    let credentials = migration.credentials(config.id, hosts, SystemTime::now())?;
    credentials.write(&config.data_dir)?;
    tracing::info!("created this node's certificate; from now on it reaches only the nodes that also use TLS");
    Ok(credentials)
}
