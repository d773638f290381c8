//! The messages on the bootstrap port, in JSON. Both ends have proven the bootstrap secret.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use futures::FutureExt;
use portcullis_consensus::Peer;
use portcullis_machine::VERSION_SUPPORTED;
use portcullis_model::CertificateAuthority;
use portcullis_node::{Applicant, Node};
use portcullis_pki::tls::{BootstrapTls, Credentials};
use portcullis_pki::{ClusterKey, NodeCredentials, NodeName, PendingKey, authority};
use portcullis_server::{bootstrap, renew};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::time::Instant;

use crate::serving_state::Report;

const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Long enough for the lease of a lost voter to end, which holds up writes.
const ADMIT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
enum Request {
    Status,
    Join { attempt: [u8; 32], certificate_request: Vec<u8>, peer: Peer, command_version: u32 },
}

#[derive(Serialize, Deserialize)]
enum Reply {
    Status(Status),
    Admitted(Admitted),
    Refused(String),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Status {
    /// A random number that identifies the process.
    pub process: u128,
    pub stage: Stage,
    pub report: Report,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stage {
    /// The node has no credentials.
    Empty { expected: u32, may_found: bool },
    /// The node may be about to store credentials, as a founder or as an applicant.
    Busy,
    /// The node has credentials, even if its cluster has no majority or has removed it.
    Member { cluster: String, node: u64, peer: String },
}

/// What an applicant needs to become a member.
#[derive(Serialize, Deserialize)]
pub(super) struct Admitted {
    name: String,
    certificate: Vec<u8>,
    /// Each CA's certificate and cross-certificate.
    authorities: Vec<(Vec<u8>, Vec<u8>)>,
    cluster_key: Vec<u8>,
}

/// Answers the other nodes.
pub(super) struct Responder {
    pub process: u128,
    stage: Mutex<Stage>,
    report: tokio::sync::watch::Sender<Report>,
    /// Set once this node can admit others.
    member: OnceLock<(Weak<Node>, Credentials)>,
    /// Held during an admission, so that applicants do not compete for an id.
    admission: tokio::sync::Mutex<()>,
}

/// Asks a node for its status.
pub(super) async fn status(address: SocketAddr, secured: &BootstrapTls) -> anyhow::Result<Status> {
    match call(address, secured, &Request::Status, STATUS_TIMEOUT).await {
        Ok(Reply::Status(status)) => Ok(status),
        Ok(Reply::Admitted(_) | Reply::Refused(_)) => Err(anyhow!("unexpected reply")),
        Err(error) => Err(anyhow!("{error}")),
    }
}

/// Asks each member in turn to admit this node. The error is the last member's.
pub(super) async fn apply(
    members: &[SocketAddr],
    secured: &BootstrapTls,
    attempt: [u8; 32],
    key: &PendingKey,
    peer: &Peer,
) -> anyhow::Result<Admitted> {
    let certificate_request = key.request.clone();
    let peer = peer.clone();
    let request = Request::Join { attempt, certificate_request, peer, command_version: VERSION_SUPPORTED };
    let mut failure = String::new();
    for address in members {
        failure = match call(*address, secured, &request, ADMIT_TIMEOUT + STATUS_TIMEOUT).await {
            Ok(Reply::Admitted(admitted)) => return Ok(admitted),
            Ok(Reply::Refused(why)) => format!("`{address}` replies: {why}"),
            Ok(Reply::Status(_)) => format!("`{address}`: unexpected reply"),
            Err(error) => format!("`{address}`: {error}"),
        };
    }
    Err(anyhow!(failure))
}

async fn call(
    address: SocketAddr,
    secured: &BootstrapTls,
    request: &Request,
    timeout: Duration,
) -> anyhow::Result<Reply> {
    let reply = bootstrap::call(address, secured, serde_json::to_vec(request)?, timeout).await?;
    Ok(serde_json::from_slice(&reply)?)
}

impl Stage {
    pub(super) fn member(name: NodeName, advertised: &Peer) -> Self {
        Self::Member { cluster: name.cluster.to_string(), node: name.node.0, peer: advertised.peer.clone() }
    }
}

impl Admitted {
    pub(super) fn credentials(self, key: PendingKey) -> anyhow::Result<NodeCredentials> {
        let authority = |(certificate, cross_certificate): (Vec<u8>, Vec<u8>)| {
            let fingerprint = authority::fingerprint(&certificate);
            CertificateAuthority { fingerprint, certificate, cross_certificate, sealed_key: Vec::new() }
        };
        let authorities: Vec<CertificateAuthority> = self.authorities.into_iter().map(authority).collect();
        let cluster_key = ClusterKey::from_bytes(&self.cluster_key).context("the cluster key is invalid")?;
        Ok(key.admitted(self.name.parse()?, self.certificate, &authorities, cluster_key))
    }
}

impl Responder {
    pub(super) fn new(stage: Stage) -> Arc<Self> {
        Arc::new(Self {
            process: rand::random(),
            stage: Mutex::new(stage),
            report: tokio::sync::watch::Sender::default(),
            member: OnceLock::new(),
            admission: tokio::sync::Mutex::new(()),
        })
    }

    pub(super) fn serve(self: &Arc<Self>, listener: TcpListener, secured: &BootstrapTls) {
        let responder = Arc::clone(self);
        let handler: bootstrap::Handler = Arc::new(move |request| {
            let responder = Arc::clone(&responder);
            async move {
                let reply =
                    responder.answer(&request).await.unwrap_or_else(|error| Reply::Refused(format!("{error:#}")));
                serde_json::to_vec(&reply).expect("INVARIANT: texts and numbers have a form in JSON")
            }
            .boxed()
        });
        bootstrap::serve(listener, secured, handler);
    }

    pub(super) fn stage(&self) -> Stage {
        self.lock().clone()
    }

    pub(super) fn enter(&self, stage: Stage) {
        *self.lock() = stage;
    }

    pub(super) fn report(&self, report: Report) {
        self.report.send_replace(report);
    }

    pub(super) fn admit_through(&self, node: &Arc<Node>, credentials: Credentials) {
        self.member.get_or_init(|| (Arc::downgrade(node), credentials));
    }

    async fn answer(&self, request: &[u8]) -> anyhow::Result<Reply> {
        let Request::Join { attempt, certificate_request, peer, command_version } = serde_json::from_slice(request)?
        else {
            let report = self.report.borrow().clone();
            return Ok(Reply::Status(Status { process: self.process, stage: self.stage(), report }));
        };
        let deadline = Instant::now() + ADMIT_TIMEOUT;
        let Some((node, credentials)) = self.member.get() else { bail!("the node is starting") };
        let node = node.upgrade().context("the node is stopping")?;
        node.process().withheld().map_or(Ok(()), Err)?;
        let _exclusive = self.admission.lock().await;
        let trust = node.admin().trust(deadline).await?;
        let signer = trust.authorities.last().context("the cluster has no certificate authority")?;
        let now = node.confirmed_time().ok_or_else(|| anyhow!("the voters have not confirmed the time"))?;
        let hosts = renew::hosts([peer.peer.as_str(), &peer.client]);
        let applicant = Applicant { attempt, key: authority::applicant(&certificate_request)?, peer, command_version };
        let own = credentials.node_credentials();
        let name =
            NodeName { cluster: own.name.cluster, node: node.admin().admit_applicant(applicant, deadline).await? };
        tracing::info!(node = name.node.0, "admitted a node that knows the bootstrap secret");
        let public =
            |authority: &CertificateAuthority| (authority.certificate.clone(), authority.cross_certificate.clone());
        Ok(Reply::Admitted(Admitted {
            name: name.to_string(),
            certificate: authority::issue(signer, &own.cluster_key, name, &hosts, &certificate_request, now)?,
            authorities: trust.authorities.iter().map(public).collect(),
            cluster_key: own.cluster_key.reveal().to_vec(),
        }))
    }

    fn lock(&self) -> MutexGuard<'_, Stage> {
        self.stage.lock().expect("INVARIANT: nothing panics while holding the stage")
    }
}
