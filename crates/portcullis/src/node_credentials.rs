//! Obtains the node credentials for a TLS cluster: reads them from the data folder, creates them for a new cluster, or
//! receives them by joining.

use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Context, anyhow, bail};
use portcullis_client::{Client, Options, TrustBundle, v1};
use portcullis_machine::VERSION_SUPPORTED;
use portcullis_model::{CertificateAuthority, ClusterId, Fingerprint};
use portcullis_node::Config;
use portcullis_pki::{ClusterKey, JoinSecret, NodeCredentials, NodeName, PendingKey};
use portcullis_server::renew;
use portcullis_settings::Settings;

/// Timeout of one join attempt.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the node credentials, or `None` without TLS.
pub(crate) async fn get(settings: &Settings, config: &Config) -> anyhow::Result<Option<NodeCredentials>> {
    let data_dir = &config.data_dir;
    if !settings.tls.value {
        if NodeCredentials::are_in(data_dir) {
            bail!("the node in `{}` belongs to a cluster with TLS: start it with `--tls`", data_dir.display());
        }
        return Ok(None);
    }
    let names = [hosts(config), settings.tls_name.value.clone()].concat();
    if let Some(path) = &settings.tls_migration_file.value {
        return crate::serve::tls_migration::credentials(path, config, &names).map(Some).context("tls-migration-file");
    }
    if let Some(node_credentials) = NodeCredentials::read(data_dir)? {
        if node_credentials.name.node != config.id {
            bail!(
                "the certificate in `{}` belongs to node {}, but this is node {}: give the node its own data \
                 folder",
                data_dir.display(),
                node_credentials.name.node,
                config.id
            );
        }
        if let Some(path) = &settings.authority_file.value {
            warn_of_other_authority(path, &node_credentials);
        }
        return Ok(Some(node_credentials));
    }
    // A node that tried to join without `--tls` has a log, but no cluster.
    let retries_join = !settings.join.value.is_empty() && crate::serve::join_key::is_pending(data_dir);
    if data_dir.join("log").exists() && !retries_join {
        bail!(
            "the node in `{}` belongs to a cluster without TLS: start it without `--tls`, or join a TLS \
             cluster with an unused id and an empty data folder. To migrate the whole cluster, see `cluster prepare-tls`",
            data_dir.display()
        );
    }
    let node_credentials = match settings.join.value.as_slice() {
        [] if settings.join_token_file.value.is_some() => bail!(
            "`--join-token-file` is given without `--join`, so this node would create a new cluster: add `--join HOST:PORT`, \
             or leave out the token"
        ),
        [] => {
            let cluster = ClusterId(rand::random());
            let own = settings.authority_file.value.as_deref().map(|path| {
                portcullis_input::read(path, portcullis_input::SMALL_BYTES_MAX)
                    .with_context(|| format!("authority-file: cannot read `{}`", path.display()))
            });
            let own = own.transpose()?;
            let node_credentials =
                NodeCredentials::found(cluster, config.id, &names, own.as_deref(), SystemTime::now());
            let node_credentials = node_credentials.context("cannot create the certificate authority")?;
            tracing::info!(%cluster, "created the certificate authority for a new cluster, which is not yet initialised");
            node_credentials
        }
        endpoints => join(settings, config, endpoints).await?,
    };
    node_credentials.write(data_dir)?;
    Ok(Some(node_credentials))
}

/// Warns if `authority-file` does not hold an authority that the node already trusts. Only a first start reads that file.
fn warn_of_other_authority(path: &Path, node_credentials: &NodeCredentials) {
    let compact = |pem: &str| pem.split_whitespace().collect::<String>();
    let given = compact(&portcullis_input::read(path, portcullis_input::SMALL_BYTES_MAX).unwrap_or_default());
    if !node_credentials.authorities.iter().any(|authority| given.contains(&compact(&portcullis_pki::pem(authority)))) {
        tracing::warn!(
            file = %path.display(),
            "`authority-file` has no effect after the first start, and is missing or holds another authority than the cluster's"
        );
    }
}

/// The hosts that the node's certificate names.
pub(crate) fn hosts(config: &Config) -> Vec<String> {
    renew::hosts([config.peer.as_str(), &config.client])
}

/// Retries the join request, with a join token, until the cluster admits this node.
async fn join(settings: &Settings, config: &Config, endpoints: &[String]) -> anyhow::Result<NodeCredentials> {
    let token_file = settings.join_token_file.value.as_deref();
    let path = token_file.ok_or_else(|| {
        anyhow!(
            "there is no join token: create one with `cluster join-token create`, save it to a file, and pass \
             `--join-token-file FILE`"
        )
    })?;
    let text = portcullis_input::read(path, portcullis_input::SMALL_BYTES_MAX)
        .with_context(|| format!("cannot read `{}`", path.display()))?;
    let secret: JoinSecret = text.trim().parse().with_context(|| format!("`{}`", path.display()))?;
    let applicant = PendingKey::of(&config.data_dir)?;
    let trust = Some(TrustBundle::Fingerprint(secret.authority()));
    let options = Options { timeout: JOIN_TIMEOUT, trust, ..Options::new(endpoints.iter().cloned()) };
    let client = Client::new(options)?;
    let request = v1::JoinRequest {
        id: config.id.0,
        peer: config.peer.clone(),
        client: config.client.clone(),
        region: config.region.as_ref().map_or_default(ToString::to_string),
        command_version: VERSION_SUPPORTED,
        // Stable across restarts: a repeated request with the same token and private key comes from the same node.
        idempotency_key: format!("join-{}-{}", secret.id(), config.id),
        token: secret.reveal(),
        certificate_request: applicant.request.clone(),
    };
    loop {
        match crate::serve::request_join(&client, settings, request.clone()).await {
            Ok(answer) => return admitted(applicant, answer, config).context("the cluster's answer"),
            Err(error) if error.kind() == portcullis_client::Kind::Unavailable => {
                tracing::warn!(%error, "cannot join the cluster yet");
            }
            Err(error) => return Err(error).context("the cluster refused to admit this node"),
        }
    }
}

fn admitted(applicant: PendingKey, answer: v1::JoinResponse, config: &Config) -> anyhow::Result<NodeCredentials> {
    let cluster: ClusterId = answer.cluster_id.parse()?;
    let authority = |authority: v1::Authority| {
        let v1::Authority { fingerprint, certificate, cross_certificate } = authority;
        let fingerprint: Fingerprint = fingerprint.parse()?;
        anyhow::Ok(CertificateAuthority { fingerprint, certificate, cross_certificate, sealed_key: Vec::new() })
    };
    let authorities: Vec<CertificateAuthority> =
        answer.authorities.into_iter().map(authority).collect::<Result<_, _>>()?;
    let key = ClusterKey::from_bytes(&answer.cluster_key).ok_or_else(|| anyhow!("the cluster key is invalid"))?;
    let name = NodeName { cluster, node: config.id };
    tracing::info!(%cluster, "joined the cluster");
    Ok(applicant.admitted(name, answer.certificate, &authorities, key))
}
