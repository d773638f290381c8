//! Automatic renewal of a node's certificates.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use portcullis_model::Timestamp;
use portcullis_node::{CertificateTimes, Node, ViewError};
use portcullis_pki::tls::{Credentials, CredentialsError};
use portcullis_pki::{NodeCredentialsError, Validity};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

pub use portcullis_service::hosts;

/// How often the node checks the trusted certificate authorities and its certificate's expiry.
const POLL_EVERY: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Trust(#[from] ViewError),
    #[error(transparent)]
    Issue(#[from] NodeCredentialsError),
    #[error(transparent)]
    Install(#[from] CredentialsError),
}

/// Keeps renewing a node's credentials until the node is dropped. New credentials are written to the data folder before
/// any connection uses them. The certificate is valid for `hosts` and the current `names`.
///
/// # Panics
///
/// If called outside a Tokio runtime.
pub fn keep(
    node: &Arc<Node>,
    credentials: Credentials,
    data_dir: PathBuf,
    hosts: Vec<String>,
    names: watch::Receiver<Vec<String>>,
) {
    // No client accepts the certificate of a restored node until it names the hosts, so this precedes serving.
    if credentials.node_credentials().lacks_hosts()
        && let Err(why) = renew(node, &credentials, &data_dir, &[hosts.clone(), names.borrow().clone()].concat(), false)
    {
        tracing::error!(%why, "failed to add this node's hosts to its certificate");
    }
    let node = Arc::downgrade(node);
    tokio::spawn(async move {
        let mut ticks = tokio::time::interval(POLL_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut had_serving = false;
        let mut has_caught_up = false;
        loop {
            ticks.tick().await;
            let Some(node) = node.upgrade() else { return };
            if let Some(ends) = ends(&credentials) {
                node.process().set_certificate_ends(ends);
            }
            had_serving = report_times(&node, &credentials, had_serving);
            // `cluster update-node` may have given the node other addresses than those that it advertises.
            let registered = node.admin().registered().map(|own| self::hosts([own.peer.as_str(), &own.client]));
            let mut hosts = [hosts.clone(), names.borrow().clone()].concat();
            let missing: Vec<String> = registered.into_iter().flatten().filter(|host| !hosts.contains(host)).collect();
            hosts.extend(missing);
            if let Err(why) = renew(&node, &credentials, &data_dir, &hosts, has_caught_up) {
                tracing::error!(%why, "failed to renew this node's certificate");
            }
            // Once is enough, because the state only advances. A later change may itself cut this node off until it renews.
            has_caught_up = has_caught_up || node.admin().trust(Instant::now() + POLL_EVERY).await.is_ok();
        }
    });
}

fn renew(
    node: &Node,
    credentials: &Credentials,
    data_dir: &Path,
    hosts: &[String],
    has_caught_up: bool,
) -> Result<(), Error> {
    let trust = node.admin().trust_here()?;
    // A node that replays the log passes through states that are older than its credentials, and that trust dropped CAs.
    let certificates = trust.authorities.iter().map(|authority| &authority.certificate);
    let is_same = trust.authorities.is_empty() || certificates.eq(&credentials.node_credentials().authorities);
    // A shard can confirm the time while the root has no majority.
    let by_shard = || node.process().replicas().iter().find_map(|replica| replica.confirmed_time());
    let confirmed = if has_caught_up || is_same { node.confirmed_time().or_else(by_shard) } else { None };
    // A certificate that is invalid across the clock's whole uncertainty interval cuts this node off from the peers
    // that would confirm the time.
    let clock = node.wall();
    let begins = credentials.node_credentials().begins().and_then(timestamp);
    let is_invalid = ends(credentials).is_some_and(|ends| ends <= clock.earliest()) || begins > Some(clock.latest());
    let is_invalid = is_invalid || credentials.node_credentials().lacks_hosts();
    let Some(now) = confirmed.or_else(|| is_invalid.then(SystemTime::now)) else { return Ok(()) };
    let renewed = credentials.node_credentials().renewed(&trust.authorities, hosts, now);
    let Some(renewed) = renewed? else { return Ok(()) };
    renewed.write(data_dir)?;
    tracing::info!(authorities = renewed.authorities.len(), "renewed this node's certificates");
    Ok(credentials.replace(renewed)?)
}

/// Reports when the CA and the operator's certificate expire, and returns whether there is such a certificate.
fn report_times(node: &Node, credentials: &Credentials, had_serving: bool) -> bool {
    let authority = credentials.node_credentials().authorities.last().and_then(|signer| Validity::of(signer));
    let serving = credentials.serving_certificate().map(|serving| serving.validity());
    node.process().set_certificate_times(CertificateTimes {
        authority_ends: authority.and_then(|validity| timestamp(validity.ends)),
        serving: serving.and_then(|validity| timestamp(validity.begins).zip(timestamp(validity.ends))),
    });
    let seconds =
        |validity: Validity| validity.ends.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs_f64();
    if let Some(authority) = authority {
        metrics::gauge!("portcullis_authority_ends_timestamp_seconds").set(seconds(authority));
    }
    // A gauge cannot be removed, and no alert fires on NaN.
    if serving.is_some() || had_serving {
        metrics::gauge!("portcullis_serving_certificate_ends_timestamp_seconds").set(serving.map_or(f64::NAN, seconds));
    }
    serving.is_some()
}

/// Returns the expiry of the current certificate.
fn ends(credentials: &Credentials) -> Option<Timestamp> {
    timestamp(credentials.node_credentials().ends()?)
}

fn timestamp(time: SystemTime) -> Option<Timestamp> {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).ok()?;
    i64::try_from(since.as_millis()).ok().map(Timestamp)
}

#[cfg(test)]
mod tests {
    use portcullis_model::NodeId;
    use portcullis_pki::{NodeCredentials, authority};

    use super::*;
    use crate::listen::tests::start_node;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_state_that_may_be_outdated_does_not_change_the_trusted_authorities() {
        let folder = tempfile::tempdir().unwrap();
        let node = Box::pin(start_node(folder.path())).await;
        let (cluster, now) = (node.cluster().unwrap(), SystemTime::now());
        let hosts = ["localhost".to_owned()];
        let own = NodeCredentials::found(cluster, NodeId(1), &hosts, None, now).unwrap();
        let stored = authority::found(cluster, &own.cluster_key, None, now).unwrap();
        // Initialising again is refused, but installs a first CA.
        let deadline = Instant::now() + Duration::from_mins(1);
        Box::pin(node.admin().initialise(Some((cluster, stored.clone())), None, deadline)).await.unwrap_err();
        assert_eq!(node.admin().trust(deadline).await.unwrap().authorities, std::slice::from_ref(&stored));
        while node.confirmed_time().is_none() {
            assert!(Instant::now() < deadline, "the time is not confirmed");
            tokio::task::yield_now().await;
        }
        let credentials = Credentials::new(own.clone()).unwrap();
        for (has_caught_up, expected) in [(false, own.authorities), (true, vec![stored.certificate])] {
            renew(&node, &credentials, folder.path(), &hosts, has_caught_up).unwrap();
            assert_eq!(credentials.node_credentials().authorities, expected, "{has_caught_up}");
        }
        node.stop().await;
    }
}
