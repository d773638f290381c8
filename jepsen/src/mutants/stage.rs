//! The fixture for scenarios: a cluster, and an access to grant and revoke.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use portcullis_client::{Client, v1};
use portcullis_tests::wait;

use crate::cluster::Cluster;
use crate::cluster::identities::AuthMode;
use crate::cluster::network::Network;
use crate::cluster::rig::Rig;

/// The timeout for anything that the cluster should do on its own.
const PATIENCE: Duration = Duration::from_secs(30);
/// The write timeout, which exceeds the longest lease in any scenario.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum lease renewal interval.
const RENEWAL_MAX: Duration = Duration::from_millis(100);
/// The timeout for one poll of a node.
const LOOK_TIMEOUT: Duration = Duration::from_millis(500);

/// The fixture of a scenario.
pub struct Stage {
    /// The nodes.
    pub cluster: Cluster,
    began: Instant,
}

/// An access, identified by a number.
#[derive(Clone, Copy, Debug)]
pub struct Access(pub u64);

/// The roles of the nodes.
#[derive(Clone, Copy, Debug)]
pub struct Roles {
    /// The leader.
    pub leader: u64,
    /// A follower that holds a lease.
    pub holder: u64,
    /// Another follower.
    pub other: u64,
}

impl Stage {
    /// Starts a cluster with this many nodes.
    pub async fn set(network: Network, rig: Rig, nodes: u64, binary: &Path, folder: &Path) -> anyhow::Result<Self> {
        let cluster = Cluster::start(network, rig, AuthMode::Believed, nodes, binary, folder).await?;
        let stage = Self { cluster, began: Instant::now() };
        let (id, permissions) = ("viewer".to_owned(), vec!["document#view".to_owned()]);
        let role = v1::CreateRoleRequest { id, permissions, ..<_>::default() };
        stage.writer(1)?.create_role(role).await?;
        Ok(stage)
    }

    /// Prints a timestamped progress message.
    pub fn tell(&self, what: &str) {
        println!("{:>8.3} s  {what}", self.began.elapsed().as_secs_f64());
    }

    /// Returns a client for one node, with a long timeout.
    pub fn writer(&self, node: u64) -> anyhow::Result<Client> {
        self.cluster.client(node, WRITE_TIMEOUT)
    }

    /// Returns a client for one node, with a short timeout.
    pub fn short_timeout_client(&self, node: u64) -> anyhow::Result<Client> {
        self.cluster.client(node, LOOK_TIMEOUT)
    }

    /// Sets the lease length and waits until it applies and all longer leases have expired.
    pub async fn set_leases(&self, length: Duration) -> anyhow::Result<()> {
        let client = self.writer(1)?;
        let renewal = (length / 4).min(RENEWAL_MAX);
        let (length, renewal) = (length.try_into().ok(), renewal.try_into().ok());
        client.set_lease_config(v1::SetLeaseConfigRequest { length, renewal, ..<_>::default() }).await?;
        wait::until_true("leases of the new length", PATIENCE, async || {
            let Ok(config) = client.get_lease_config(v1::GetLeaseConfigRequest::default()).await else {
                return Ok(false);
            };
            Ok(config.config.is_some_and(|config| config.settled && config.length == length))
        })
        .await
    }

    /// Waits until there is a leader and all nodes hold leases, and returns the roles.
    pub async fn cast(&self) -> anyhow::Result<Roles> {
        let leader = wait::until("a leader, and a lease at each node", PATIENCE, async || {
            for node in self.cluster.ids() {
                let Ok(status) = self.short_timeout_client(node)?.status(v1::StatusRequest {}).await else {
                    return Ok(None);
                };
                let holds = |node: &v1::Node| node.lease.as_ref().is_some_and(|lease| lease.held);
                if status.leader == node && status.nodes.iter().all(holds) {
                    return Ok(Some(node));
                }
            }
            Ok(None)
        });
        let leader = leader.await?;
        let others: Vec<u64> = self.cluster.ids().filter(|node| *node != leader).collect();
        Ok(Roles { leader, holder: others[0], other: others[1] })
    }

    /// Transfers leadership. A holder that has blocked writes would otherwise wait several lease lengths for its next lease.
    pub async fn end_quarantines(&self) -> anyhow::Result<()> {
        let client = self.cluster.changes()?;
        wait::until_true("a leadership transfer", PATIENCE, async || {
            Ok(client.transfer_leader(v1::TransferLeaderRequest { to: 0 }).await.is_ok())
        })
        .await
    }

    /// Waits until a node reports that it holds a lease.
    pub async fn until_leased(&self, node: u64, client: &Client) -> anyhow::Result<()> {
        wait::until_true("the lease of a node", PATIENCE, async || {
            let Ok(status) = client.status(v1::StatusRequest {}).await else { return Ok(false) };
            let own =
                status.nodes.iter().find(|reported| reported.id == node).and_then(|reported| reported.lease.as_ref());
            Ok(own.is_some_and(|lease| lease.held))
        })
        .await
    }

    /// Kills a node and restarts it with this failpoint configuration.
    pub fn restart_with(&mut self, node: u64, plans: &'static str) -> anyhow::Result<()> {
        self.cluster.kill(node)?;
        self.cluster.rig.plan(node, plans);
        self.cluster.restart(node)
    }

    /// Kills all nodes and discards the recent writes of their state stores, which are never synced.
    pub fn lose_power(&mut self) -> anyhow::Result<()> {
        for node in self.cluster.ids() {
            self.cluster.kill(node)?;
            for path in write_ahead_logs(&self.cluster.data_dir(node).join("state/gen-1"))? {
                File::create(path)?;
            }
        }
        Ok(())
    }

    /// Isolates one node and heals all other links.
    pub fn cut_off(&mut self, node: u64) -> anyhow::Result<()> {
        self.split(&[node])
    }

    /// Partitions these nodes from the rest and heals all other links.
    pub fn split(&mut self, nodes: &[u64]) -> anyhow::Result<()> {
        let others: Vec<u64> = self.cluster.ids().filter(|node| !nodes.contains(node)).collect();
        let pairs = nodes.iter().flat_map(|node| others.iter().map(move |other| (*node, *other)));
        self.cluster.cut(&pairs.flat_map(|(node, other)| [(node, other), (other, node)]).collect())
    }

    /// Heals all partitions.
    pub fn heal(&mut self) -> anyhow::Result<()> {
        self.cluster.cut(&<_>::default())
    }

    /// Waits until a node answers a check, and returns whether it allows.
    pub async fn first_answer(&self, node: u64, access: Access) -> anyhow::Result<bool> {
        let client = self.short_timeout_client(node)?;
        wait::until("an answer to a check", PATIENCE, async || Ok(access.check(&client).await)).await
    }

    /// Waits for a node to deny, and returns whether it did before the timeout.
    pub async fn denies(&self, node: u64, access: Access, patience: Duration) -> anyhow::Result<bool> {
        let client = self.short_timeout_client(node)?;
        let denied = wait::until_true("a denial", patience, async || Ok(access.check(&client).await == Some(false)));
        Ok(denied.await.is_ok())
    }
}

impl Access {
    /// Grants the access.
    pub async fn grant(self, client: &Client, key: &str) -> anyhow::Result<()> {
        let [id, subject, role, scope] = [self.id(), self.user(), "viewer".to_owned(), self.document()];
        let options = Some(named(key));
        client.create_grant(v1::CreateGrantRequest { id, subject, role, scope, options, ..<_>::default() }).await?;
        Ok(())
    }

    /// Revokes the access with this idempotency key. An empty key makes the client generate one.
    pub async fn revoke(self, client: &Client, key: &str) -> anyhow::Result<()> {
        let (ids, options) = (vec![self.id()], Some(named(key)));
        client.revoke_grants(v1::RevokeGrantsRequest { ids, options, ..<_>::default() }).await?;
        Ok(())
    }

    /// Checks the access. Returns `None` if the check fails.
    pub async fn check(self, client: &Client) -> Option<bool> {
        let (subject, resource) = (self.user(), self.document());
        let item = v1::CheckItem { subject, permission: "view".to_owned(), resource, context: String::new() };
        let answer = client.check(v1::CheckRequest { item: Some(item), ..<_>::default() }).await.ok()?;
        Some(answer.decision() == v1::Decision::Allow)
    }

    fn id(self) -> String {
        format!("grant-{}", self.0)
    }

    fn user(self) -> String {
        format!("user:u{}", self.0)
    }

    fn document(self) -> String {
        format!("document:d{}", self.0)
    }
}

/// Returns the write-ahead logs of a RocksDB database, oldest first.
pub(super) fn write_ahead_logs(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for item in fs::read_dir(folder)? {
        let path = item?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            paths.push(path);
        }
    }
    paths.sort();
    Ok(paths)
}

fn named(key: &str) -> v1::WriteOptions {
    v1::WriteOptions { idempotency_key: key.to_owned(), ..<_>::default() }
}
