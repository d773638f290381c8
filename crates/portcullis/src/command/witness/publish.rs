//! Publishes heads to HTTP endpoints, and to other clusters, which verify them before storing them.

use std::path::PathBuf;

use anyhow::Context as _;
use anyhow::{anyhow, bail};
use clap::Args;
use portcullis_audit::witness::{Alarm, ReportedHead};
use portcullis_audit::{PublicKey, tree};
use portcullis_cli::Global;
use portcullis_cli::connect::read;
use portcullis_client::{Client, Credential, Error, Kind, Options, TrustBundle, v1};
use portcullis_model::{NameError, WebhookUrl};
use portcullis_webhook::send::Sender;

use super::folder::Kept;
use crate::command::grants;

/// The URL prefix of a cluster.
const CLUSTER: &str = "portcullis://";
/// Attempts to prove a head when racing with another witness, before leaving it to the next poll.
const TRIES: usize = 3;

/// The targets to which each new head is published.
#[derive(Args, Debug)]
pub(crate) struct Flags {
    /// URL to post each new head to, or another cluster to witness it: `portcullis://HOST:PORT,…`. Repeatable.
    #[arg(long, value_name = "URL", value_parser = target)]
    publish: Vec<Target>,
    /// File containing the API key for the target clusters. The key from `--api-key-file` is never sent to them.
    #[arg(long, value_name = "FILE")]
    publish_api_key_file: Option<PathBuf>,
    /// CA certificates (PEM) for verifying the target clusters' nodes. Enables TLS.
    #[arg(long, value_name = "FILE")]
    publish_ca_file: Option<PathBuf>,
}

#[derive(Clone, Debug)]
enum Target {
    Url(WebhookUrl),
    /// The nodes of a cluster.
    Cluster(Vec<String>),
}

/// A publish target and its progress.
pub(super) struct Publisher {
    /// The target's address, as given.
    pub(super) name: String,
    /// The size of the last head that it accepted.
    pub(super) taken: Option<u64>,
    by: By,
}

enum By {
    Url(WebhookUrl, Sender),
    Cluster(Client),
}

/// Why a target did not accept a head.
pub(super) enum Refused {
    /// A temporary failure.
    Yet(String),
    /// The log conflicts with the head stored by the target.
    Contradicted(Box<Contradiction>),
}

/// A head stored by another cluster, and the checkpoint that contradicts it.
pub(super) struct Contradiction {
    pub(super) alarm: Alarm,
    /// The signed checkpoint that the log returned.
    pub(super) shown: String,
    /// The head stored by the other cluster.
    pub(super) kept: Kept,
}

impl From<Error> for Refused {
    fn from(error: Error) -> Self {
        Self::Yet(error.to_string())
    }
}

impl Flags {
    pub(super) fn keepers(&self, global: &Global, sender: &Sender) -> anyhow::Result<Vec<Publisher>> {
        let keeper = |target: &Target| {
            let (name, by) = match target {
                Target::Url(url) => (url.to_string(), By::Url(url.clone(), sender.clone())),
                Target::Cluster(nodes) => {
                    (format!("{CLUSTER}{}", nodes.join(",")), By::Cluster(self.client(nodes, global)?))
                }
            };
            Ok(Publisher { name, taken: None, by })
        };
        self.publish.iter().map(keeper).collect()
    }

    /// Creates a client for a target cluster, without the witnessed cluster's credentials.
    fn client(&self, nodes: &[String], global: &Global) -> anyhow::Result<Client> {
        let file = |path: &Option<PathBuf>, flag| read(path.as_deref(), flag);
        let mut options = Options::new(nodes.iter().cloned());
        options.timeout = global.timeout;
        options.trust = file(&self.publish_ca_file, "--publish-ca-file")?.map(TrustBundle::Authorities);
        let key = file(&self.publish_api_key_file, "--publish-api-key-file")?;
        options.credential = key.map(|key| Credential::new(key.trim().to_owned()));
        Client::new(options).with_context(|| format!("--publish {CLUSTER}{}", nodes.join(",")))
    }
}

impl Publisher {
    /// Publishes the last head. `node` is a client of the node that returned it.
    pub(super) async fn keep(&self, last: &ReportedHead, keys: &[PublicKey], node: &Client) -> Result<(), Refused> {
        let by = match &self.by {
            By::Url(url, sender) => {
                let sent = sender.publish(url, last.checkpoint.clone()).await;
                return sent.map_err(|problem| Refused::Yet(problem.to_string()));
            }
            By::Cluster(client) => client,
        };
        let log = keys.first().map_or_default(PublicKey::name);
        let mut tries = 1;
        loop {
            let all = by.list_witnessed_heads(v1::ListWitnessedHeadsRequest::default()).await?.heads;
            let kept = all.into_iter().find(|head| head.log == log);
            let mut request = match &kept {
                Some(kept) => self.proved(last, kept, node).await?,
                None => v1::WitnessHeadRequest { checkpoint: last.checkpoint.clone(), ..Default::default() },
            };
            request.public_keys = keys.iter().map(ToString::to_string).collect();
            let reported = request.previous_checkpoint.clone();
            return match (by.witness_head(request).await, kept) {
                (Ok(_), _) => Ok(()),
                (Err(error), _) if error.reason() == "WITNESSED_HEAD_MOVED" && tries < TRIES => {
                    tries += 1;
                    continue;
                }
                (Err(error), Some(kept)) if error.reason() == "LOG_FORKED" => {
                    let node = last.node.clone();
                    let size = last.head.size;
                    let before = self.name.clone();
                    let alarm = Alarm::Forked { node, size, before, kept: kept.tree_size };
                    Err(self.contradicted(alarm, reported, &kept))
                }
                (Err(error), _) => Err(error.into()),
            };
        }
    }

    /// Builds a request with the node's newest head and a consistency proof from the size that the target has stored.
    async fn proved(
        &self,
        last: &ReportedHead,
        kept: &v1::WitnessedHead,
        node: &Client,
    ) -> Result<v1::WitnessHeadRequest, Refused> {
        let from = kept.tree_size;
        let proof = node.prove_consistency(v1::ProveConsistencyRequest { from, to: None, consistency: None }).await;
        let proof = match proof {
            Ok(proof) => proof,
            // The log is shorter than the stored head, so leaves were lost.
            Err(error) if error.kind() == Kind::Invalid && !super::export::is_needed(&error) => {
                let node = last.node.clone();
                let size = last.head.size;
                let before = self.name.clone();
                let alarm = Alarm::RolledBack { node, size, before, kept: from };
                return Err(self.contradicted(alarm, last.checkpoint.clone(), kept));
            }
            Err(error) => return Err(error.into()),
        };
        let checkpoint = |head: Option<v1::TreeHead>| head.unwrap_or_default().checkpoint;
        Ok(v1::WitnessHeadRequest {
            checkpoint: checkpoint(proof.to),
            previous_checkpoint: checkpoint(proof.from),
            path: proof.path,
            ..Default::default()
        })
    }

    fn contradicted(&self, alarm: Alarm, shown: String, kept: &v1::WitnessedHead) -> Refused {
        let root = tree::hex(&kept.root_hash);
        let kept = Kept {
            time: kept.seen.as_ref().map_or_default(grants::time),
            node: self.name.clone(),
            tree_size: kept.tree_size,
            checkpoint: format!("{}\n{}\n{root}\n", kept.log, kept.tree_size),
        };
        Refused::Contradicted(Box::new(Contradiction { alarm, shown, kept }))
    }
}

fn target(text: &str) -> anyhow::Result<Target> {
    let Some(nodes) = text.strip_prefix(CLUSTER) else {
        return text.parse().map(Target::Url).map_err(|problem: NameError| anyhow!("{problem}"));
    };
    let nodes: Vec<String> = nodes.trim_end_matches('/').split(',').map(str::to_owned).collect();
    if nodes.iter().any(String::is_empty) {
        bail!("`{text}` names no node: use `{CLUSTER}HOST:PORT`, or several addresses separated by commas");
    }
    Ok(Target::Cluster(nodes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_named_by_its_nodes() {
        assert!(matches!(target("https://example.org/heads"), Ok(Target::Url(_))));
        assert!(matches!(target("portcullis://a:1,b:2/"), Ok(Target::Cluster(nodes)) if nodes == ["a:1", "b:2"]));
        for text in ["portcullis://", "portcullis://a:1,", "a:1"] {
            assert!(target(text).is_err(), "{text}");
        }
    }
}
