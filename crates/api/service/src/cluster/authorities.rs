//! Rotating, listing and dropping the certificate authorities that sign node certificates.

use portcullis_machine::command::{DropAuthority, InstallAuthority};
use portcullis_model::{CertificateAuthority, Fingerprint, TenantId, TrustBundle};
use portcullis_pki::authority;
use portcullis_pki::tls::Credentials;
use portcullis_wire::{self as wire, v1};

use crate::call::{Call, CallContext, position};
use crate::{Error, error, reason};

/// Keeps the chain that nodes present well within the size of a TLS handshake message.
const PEM_BYTES_MAX: usize = 16 * 1_024;

pub(crate) async fn rotate(
    call: Call<v1::RotateAuthorityRequest>,
    credentials: Option<&Credentials>,
) -> Result<v1::RotateAuthorityResponse, Error> {
    let trust = trust(&call).await?;
    let (Some(credentials), Some(before)) = (credentials, trust.authorities.last()) else {
        return Err(error::tls_required("there is no certificate authority"));
    };
    let own = credentials.node_credentials();
    let now = crate::cluster::time::confirmed(&call.node)?;
    let made = match &call.message.authority {
        None => authority::found(own.name.cluster, &own.cluster_key, Some(before), now)
            .map_err(|problem| Error::internal(problem.to_string()))?,
        Some(pem) if pem.len() > PEM_BYTES_MAX => {
            let problem = format!("it exceeds {PEM_BYTES_MAX} bytes: give only the CA's certificate and private key");
            return Err(error::invalid("authority", &problem));
        }
        Some(pem) => authority::import(pem, own.name.cluster, &own.cluster_key, Some(before), now)
            .map_err(|problem| error::invalid("authority", &problem.to_string()))?,
    };
    let command = InstallAuthority { authority: made.clone() };
    let written = call.write(TenantId::system(), call.message.options.as_ref(), command).await?;
    let position = Some(position(&call.node, &written));
    Ok(v1::RotateAuthorityResponse { authority: Some(self::wire(&made)), position })
}

pub(crate) async fn list(call: Call<v1::ListAuthoritiesRequest>) -> Result<v1::ListAuthoritiesResponse, Error> {
    let trust = trust(&call).await?;
    Ok(v1::ListAuthoritiesResponse { authorities: trust.authorities.iter().map(self::wire).collect() })
}

pub(crate) async fn drop(call: Call<v1::DropAuthorityRequest>) -> Result<v1::DropAuthorityResponse, Error> {
    let fingerprint: Fingerprint = wire::field("fingerprint", &call.message.fingerprint)?;
    if call.node.shards().exist().await? {
        // A node that has not heard of the newer authority could never reach the others again.
        let shards = call.node.shards();
        shards.refresh(call.deadline).await?;
        let outside: Vec<_> = call.node.process().directory().outside().map(|(id, _)| id).collect();
        shards.send_directory(&outside, call.deadline).await.map_err(|problem| {
            let why = if let portcullis_node::ShardError::Unreachable { why, .. } = &problem {
                why.clone()
            } else {
                problem.to_string()
            };
            let message =
                format!("a node outside the root may lack the newer authority ({why}): start or remove that node");
            reason::SHARD_UNREACHABLE.error(message)
        })?;
    }
    let written = call.write(TenantId::system(), call.message.options.as_ref(), DropAuthority { fingerprint }).await?;
    Ok(v1::DropAuthorityResponse { position: Some(position(&call.node, &written)) })
}

/// Converts a certificate authority to its wire form, without the private key.
pub(crate) fn wire(authority: &CertificateAuthority) -> v1::Authority {
    v1::Authority {
        fingerprint: authority.fingerprint.to_string(),
        certificate: authority.certificate.clone(),
        cross_certificate: authority.cross_certificate.clone(),
    }
}

/// Reads the cluster's latest trust state: its certificate authorities and join tokens.
pub(crate) async fn trust(call: &CallContext) -> Result<TrustBundle, Error> {
    call.node.admin().trust(call.deadline).await.map_err(|error| call.record_failure(error::view(&error)))
}
