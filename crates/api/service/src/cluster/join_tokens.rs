//! Join tokens, which let new nodes join the cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use portcullis_machine::command::{AdmitByToken, CreateJoinToken, RevokeJoinToken};
use portcullis_model::{JoinTokenId, NodeId, TenantId};
use portcullis_pki::tls::Credentials;
use portcullis_pki::{JoinSecret, NodeName, authority};
use portcullis_wire::{self as wire, v1};

use crate::call::{Call, position};
use crate::cluster::authorities::{self, trust};
use crate::{Error, error};

/// Default time to live of a join token.
const LASTING: Duration = Duration::from_hours(1);

/// Builds the command that admits a joining node, or returns `None` if the request has no token.
pub(crate) fn admission(request: &v1::JoinRequest, node: NodeId) -> Result<Option<AdmitByToken>, Error> {
    if request.token.is_empty() {
        return Ok(None);
    }
    let secret: JoinSecret = request.token.parse().map_err(|problem| error::invalid("token", &format!("{problem}")))?;
    let applicant = authority::applicant(&request.certificate_request);
    let applicant = applicant.map_err(|problem| error::invalid("certificate_request", &problem.to_string()))?;
    Ok(Some(AdmitByToken { node, token: secret.id(), proof: secret.proof(), applicant }))
}

/// Issues TLS credentials to a node that has been admitted.
pub(crate) async fn admit(
    call: &Call<v1::JoinRequest>,
    credentials: &Credentials,
    answer: v1::JoinResponse,
) -> Result<v1::JoinResponse, Error> {
    let trust = trust(call).await?;
    let signer = trust.authorities.last().ok_or_else(|| Error::internal("the cluster has no certificate authority"))?;
    let node_credentials = credentials.node_credentials();
    let name = NodeName { cluster: node_credentials.name.cluster, node: NodeId(call.message.id) };
    let hosts = hosts([call.message.peer.as_str(), &call.message.client]);
    let certificate = authority::issue(
        signer,
        &node_credentials.cluster_key,
        name,
        &hosts,
        &call.message.certificate_request,
        crate::cluster::time::confirmed(&call.node)?,
    );
    Ok(v1::JoinResponse {
        certificate: certificate.map_err(|problem| error::invalid("certificate_request", &problem.to_string()))?,
        authorities: trust.authorities.iter().map(authorities::wire).collect(),
        cluster_key: node_credentials.cluster_key.reveal().to_vec(),
        ..answer
    })
}

/// Returns the hosts to list in the certificate of a node with these `host:port` addresses.
pub fn hosts<'a>(addresses: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let host = |address: &str| {
        let (host, _) = address.rsplit_once(':')?;
        Some(host.trim_start_matches('[').trim_end_matches(']').to_owned())
    };
    let hosts: BTreeSet<String> = addresses.into_iter().filter_map(host).collect();
    hosts.into_iter().collect()
}

pub(crate) async fn create(call: Call<v1::CreateJoinTokenRequest>) -> Result<v1::CreateJoinTokenResponse, Error> {
    let lasting = match &call.message.lasting {
        None => LASTING,
        Some(lasting) => Duration::try_from(*lasting)
            .map_err(|_| error::invalid("lasting", "the duration is negative or too long: use a value such as `1h`"))?,
    };
    let trust = trust(&call).await?;
    let signer = trust.authorities.last().ok_or_else(|| error::tls_required("nodes join without tokens"))?;
    let secret = JoinSecret::generate(signer.fingerprint);
    let lasting_ms = u64::try_from(lasting.as_millis()).unwrap_or(u64::MAX);
    let expires = call.node.wall().reading.plus_ms(lasting_ms);
    let command = CreateJoinToken { id: secret.id(), proof: secret.proof(), expires };
    let written = call.write(TenantId::system(), call.message.options.as_ref(), command).await?;
    let expires = Some(wire::wire_timestamp(expires));
    Ok(v1::CreateJoinTokenResponse {
        token: secret.reveal(),
        join_token: Some(v1::JoinToken { id: secret.id().to_string(), expires, used_by: 0 }),
        position: Some(position(&call.node, &written)),
    })
}

pub(crate) async fn list(call: Call<v1::ListJoinTokensRequest>) -> Result<v1::ListJoinTokensResponse, Error> {
    let trust = trust(&call).await?;
    let join_tokens = trust.join_tokens.iter().map(|(id, token)| v1::JoinToken {
        id: id.to_string(),
        expires: Some(wire::wire_timestamp(token.expires)),
        used_by: token.used_by.map_or(0, |node| node.0),
    });
    Ok(v1::ListJoinTokensResponse { join_tokens: join_tokens.collect() })
}

pub(crate) async fn revoke(call: Call<v1::RevokeJoinTokenRequest>) -> Result<v1::RevokeJoinTokenResponse, Error> {
    let id: JoinTokenId = wire::field("id", &call.message.id)?;
    let written = call.write(TenantId::system(), call.message.options.as_ref(), RevokeJoinToken { id }).await?;
    Ok(v1::RevokeJoinTokenResponse { position: Some(position(&call.node, &written)) })
}
