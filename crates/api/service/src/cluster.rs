//! `portcullis.v1.Cluster`.

mod authorities;
pub(crate) mod join_tokens;
mod lease_config;
mod time;
mod update_node;

use portcullis_consensus::{NodeRole, PeerProgress};
use portcullis_model::{NodeId, Object, Revision, Subject};
use portcullis_node::{Lease, MemberStatus, Newcomer, ReplicationReport};
use portcullis_pki::tls::Credentials;
use portcullis_wire::{self as wire, v1};

use crate::auth;
use crate::call::Call;
use crate::{Error, Request, Service, credentials, error, reason};

impl Service {
    pub async fn init(&self, request: Request<v1::InitRequest>) -> Result<v1::InitResponse, Error> {
        self.check_may_initialise(&request)?;
        let admin: Option<Object> = wire::optional("admin", &request.message.admin)?;
        let authenticated = self.callers.are_authenticated();
        if authenticated && admin.is_none() {
            let problem = "a value is required when authentication is enabled: name the cluster administrator, for example \
             `--admin user:alice`";
            return Err(error::invalid("admin", problem));
        }
        let caller = admin.clone().map_or_else(auth::default_caller, Subject::Object);
        let call = Call::unauthenticated(&self.node, request, caller)?;
        let node_credentials = self.credentials.as_ref().map(Credentials::node_credentials);
        let founded = node_credentials
            .and_then(|node_credentials| Some((node_credentials.name.cluster, node_credentials.founding?)));
        let cluster = call.node.admin().initialise(founded, admin.clone(), call.deadline).await?;
        // The cluster exists by now, and failing the call would lose its first API key.
        if let Err(error) = call.node.admin().configure_wide_area_leases(call.deadline).await {
            tracing::warn!(%error, "the wide-area lease settings were not stored: set them with `cluster lease-config set`");
        }
        let api_key = match admin {
            Some(admin) if authenticated => credentials::first(&call, admin).await?,
            _ => String::new(),
        };
        Ok(v1::InitResponse { cluster_id: cluster.to_string(), api_key })
    }

    pub async fn status(&self, request: Request<v1::StatusRequest>) -> Result<v1::StatusResponse, Error> {
        let call = Call::new(self, request).await?;
        Ok(status(&call.node).await)
    }

    pub async fn join(&self, request: Request<v1::JoinRequest>) -> Result<v1::JoinResponse, Error> {
        self.admit_node(request, true).await
    }

    pub(crate) async fn admit_node(
        &self,
        request: Request<v1::JoinRequest>,
        hosts_root: bool,
    ) -> Result<v1::JoinResponse, Error> {
        self.route_to(portcullis_node::ROOT_GROUP, false).await?;
        // With TLS, a joining node is authenticated by its join token.
        let call = Call::unauthenticated(&self.node, request, auth::default_caller())?;
        let id = node_id("id", call.message.id)?;
        let region = wire::optional("region", &call.message.region)?;
        let addresses = addresses(&call.message.peer, &call.message.client)?;
        let key = wire::optional("idempotency_key", &call.message.idempotency_key)?;
        let admission = join_tokens::admission(&call.message, id)?;
        let proves = admission.is_some();
        // With TLS, the missing token is the error to report.
        if !proves && self.credentials.is_none() && !call.message.certificate_request.is_empty() {
            return Err(error::invalid(
                "certificate_request",
                "a certificate is issued only for a token: omit the field",
            ));
        }
        let command_version = call.message.command_version;
        let newcomer = Newcomer { id, addresses, region, command_version, key, admission, hosts_root };
        let cluster = call.node.admin().join(newcomer, call.deadline).await?;
        let answer = v1::JoinResponse { cluster_id: cluster.to_string(), ..v1::JoinResponse::default() };
        match &self.credentials {
            Some(credentials) if proves => Ok(join_tokens::admit(&call, credentials, answer).await?),
            Some(_) | None => Ok(answer),
        }
    }

    pub async fn add_node(&self, request: Request<v1::AddNodeRequest>) -> Result<v1::AddNodeResponse, Error> {
        let call = Call::new(self, request).await?;
        let id = node_id("id", call.message.id)?;
        let region = wire::optional("region", &call.message.region)?;
        let addresses = addresses(&call.message.peer, &call.message.client)?;
        let added = call.node.admin().add_node(id, addresses, region, call.deadline).await;
        added?;
        Ok(v1::AddNodeResponse {})
    }

    pub async fn promote_node(
        &self,
        request: Request<v1::PromoteNodeRequest>,
    ) -> Result<v1::PromoteNodeResponse, Error> {
        let call = Call::new(self, request).await?;
        let promoted = call.node.admin().promote(node_id("id", call.message.id)?, call.deadline).await;
        promoted?;
        Ok(v1::PromoteNodeResponse {})
    }

    pub async fn update_node(&self, request: Request<v1::UpdateNodeRequest>) -> Result<v1::UpdateNodeResponse, Error> {
        update_node::update(Call::new(self, request).await?).await
    }

    pub async fn remove_node(&self, request: Request<v1::RemoveNodeRequest>) -> Result<v1::RemoveNodeResponse, Error> {
        let call = Call::new(self, request).await?;
        let removed = call.node.admin().remove(node_id("id", call.message.id)?, call.deadline).await;
        removed?;
        Ok(v1::RemoveNodeResponse {})
    }

    pub async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Result<v1::TransferLeaderResponse, Error> {
        let call = Call::new(self, request).await?;
        let to = Some(NodeId(call.message.to)).filter(|to| to.0 != 0);
        let leader = call.node.admin().transfer_leader(to, call.deadline).await?;
        Ok(v1::TransferLeaderResponse { leader: leader.0 })
    }

    pub async fn state_hash(&self, request: Request<v1::StateHashRequest>) -> Result<v1::StateHashResponse, Error> {
        let call = Call::new(self, request).await?;
        let revision = match call.message.revision {
            0 => call.node.visible(),
            requested => Revision(requested),
        };
        let hash = call.node.state_hash(revision).ok_or_else(|| {
            let message = format!(
                "the state hash at revision {revision} is not available: this node has discarded it or has not \
             reached that revision"
            );
            reason::STATE_HASH_NOT_KEPT.error(message)
        })?;
        let hash = wire::page_token(Some(&hash.to_bytes()));
        Ok(v1::StateHashResponse { revision: revision.0, hash })
    }

    pub async fn get_lease_config(
        &self,
        request: Request<v1::GetLeaseConfigRequest>,
    ) -> Result<v1::GetLeaseConfigResponse, Error> {
        lease_config::get(Call::new(self, request).await?).await
    }

    pub async fn set_lease_config(
        &self,
        request: Request<v1::SetLeaseConfigRequest>,
    ) -> Result<v1::SetLeaseConfigResponse, Error> {
        lease_config::set(Call::new(self, request).await?).await
    }

    pub async fn reset_time(&self, request: Request<v1::ResetTimeRequest>) -> Result<v1::ResetTimeResponse, Error> {
        time::reset(Call::new(self, request).await?).await
    }

    pub async fn create_join_token(
        &self,
        request: Request<v1::CreateJoinTokenRequest>,
    ) -> Result<v1::CreateJoinTokenResponse, Error> {
        join_tokens::create(Call::new(self, request).await?).await
    }

    pub async fn list_join_tokens(
        &self,
        request: Request<v1::ListJoinTokensRequest>,
    ) -> Result<v1::ListJoinTokensResponse, Error> {
        join_tokens::list(Call::new(self, request).await?).await
    }

    pub async fn revoke_join_token(
        &self,
        request: Request<v1::RevokeJoinTokenRequest>,
    ) -> Result<v1::RevokeJoinTokenResponse, Error> {
        join_tokens::revoke(Call::new(self, request).await?).await
    }

    pub async fn rotate_authority(
        &self,
        request: Request<v1::RotateAuthorityRequest>,
    ) -> Result<v1::RotateAuthorityResponse, Error> {
        authorities::rotate(Call::new(self, request).await?, self.credentials.as_ref()).await
    }

    pub async fn list_authorities(
        &self,
        request: Request<v1::ListAuthoritiesRequest>,
    ) -> Result<v1::ListAuthoritiesResponse, Error> {
        authorities::list(Call::new(self, request).await?).await
    }

    pub async fn drop_authority(
        &self,
        request: Request<v1::DropAuthorityRequest>,
    ) -> Result<v1::DropAuthorityResponse, Error> {
        authorities::drop(Call::new(self, request).await?).await
    }
}

pub(crate) async fn status(node: &portcullis_node::Node) -> v1::StatusResponse {
    // Each query has a timeout and may come back empty, because the status matters most during failures.
    let ((status, members), report, loading) =
        futures::future::join3(node.status(), node.monitor().replication(), node.monitor().loading_members()).await;
    let loading = loading.into_iter().map(|(id, left)| v1::LoadingNode {
        id: id.0,
        tenants: left.tenants,
        relationships: left.relationships,
    });
    let mut nodes: Vec<v1::Node> = members.iter().map(member).collect();
    for node in &mut nodes {
        let alarms = report.iter().flat_map(|report| &report.alarms).filter(|alarm| alarm.node.0 == node.id);
        node.alarms.extend(alarms.map(ToString::to_string));
    }
    v1::StatusResponse {
        cluster_id: node.cluster().map_or_default(|cluster| cluster.to_string()),
        leader: status.leader.map_or(0, |leader| leader.0),
        term: status.term,
        nodes,
        answered_by: node.id().0,
        active_version: node.active_version().unwrap_or_default(),
        replication: Some(report.as_ref().map_or_default(replication)),
        loading: Some(v1::LoadProgress { nodes: loading.collect() }),
    }
}

pub(crate) fn node_id(field: &str, id: u64) -> Result<NodeId, Error> {
    if id == 0 {
        Err(error::invalid(field, "`0` is not a valid node id: use a positive number"))
    } else {
        Ok(NodeId(id))
    }
}

fn addresses(peer: &str, client: &str) -> Result<(String, String), Error> {
    for (name, address) in [("peer", peer), ("client", client)] {
        if !is_address(address) {
            return Err(error::invalid(name, &format!("`{address}` is not a valid address: use `host:port`")));
        }
    }
    Ok((peer.to_owned(), client.to_owned()))
}

fn is_address(address: &str) -> bool {
    address.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok_and(|p| p > 0))
}

fn member(member: &MemberStatus) -> v1::Node {
    let address = &member.node.peer.peer;
    let refusal =
        member.refusal.as_ref().map(|why| format!("MEMBER_REFUSES: the process at `{address}` replies: {why}"));
    let role = match member.node.role {
        NodeRole::Leader => v1::NodeRole::Leader,
        NodeRole::Follower => v1::NodeRole::Follower,
        NodeRole::Learner => v1::NodeRole::Learner,
    };
    v1::Node {
        id: member.node.id.0,
        region: member.node.peer.region.as_ref().map_or_default(ToString::to_string),
        role: role.into(),
        client: member.node.peer.client.clone(),
        peer: member.node.peer.peer.clone(),
        last_log: member.last_log.unwrap_or(0),
        applied: member.applied.unwrap_or(0),
        visible: member.visible.unwrap_or(0),
        version: member.version.clone().unwrap_or_default(),
        reachable: member.version.is_some(),
        disk_free_bytes: member.disk_free_bytes.unwrap_or(0),
        alarms: member.alarms.iter().map(ToString::to_string).chain(refusal).collect(),
        lease: member.lease.as_ref().map(lease),
        certificate_ends: member.certificate_ends.map(wire::wire_timestamp),
    }
}

fn replication(report: &ReplicationReport) -> v1::ReplicationStatus {
    let progress = &report.progress;
    let peer = |peer: &PeerProgress| v1::PeerReplication {
        id: peer.id.0,
        round_trip: peer.round_trip.and_then(|time| wire::Duration::try_from(time).ok()),
        acknowledged: peer.acknowledged,
        behind_entries: progress.last_log.saturating_sub(peer.acknowledged),
        behind_bytes: peer.behind_bytes,
    };
    v1::ReplicationStatus {
        leader: progress.leader.0,
        last_log: progress.last_log,
        committed: progress.committed,
        peers: progress.peers.iter().map(peer).collect(),
    }
}

fn lease(lease: &Lease) -> v1::Lease {
    v1::Lease {
        held: lease.epoch.is_some(),
        seconds_left: lease.left.as_secs_f64(),
        reason: lease.refusal.clone().unwrap_or_default(),
        epoch: lease.epoch.unwrap_or(0),
        pending: lease.pending,
    }
}
