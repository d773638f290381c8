//! Mirrors grants to `PostgreSQL`, Kubernetes and AWS through the public API.
//!
//! One task follows the cluster and publishes the grants that are in effect (`follow`). Each target has its own thread,
//! which compares them with what the target holds (`worker`), so a failing target delays no other. The broker keeps no
//! files: whatever it creates carries its owner's mark from the first moment, and can be found and removed after a crash,
//! even while the cluster is unreachable.
//!
//! This crate is internal: its API may change in any release.

mod access;
mod aws;
mod config;
mod follow;
mod https;
mod kubernetes;
mod late_writes;
mod ledger;
mod postgres;
mod postgres_quote;
mod postgres_tls;
mod setting_file;
mod target;
mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::Context;
use portcullis_client::Client;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

use crate::access::Mapping;
pub use crate::aws::fetch::AwsCredentialsRequest;
use crate::aws::listener::Listener;
pub use crate::config::Config;
use crate::follow::{Desired, Follower};
use crate::ledger::Ledger;
pub use crate::postgres_quote::literal as postgres_literal;
pub use crate::postgres_tls::{Identity, config as postgres_tls};
pub use crate::setting_file::SecretFile;
use crate::target::Target;
use crate::worker::Worker;

/// A broker whose configuration has been checked. It has contacted nothing yet.
pub struct Broker {
    targets: Vec<(Arc<Mapping>, Box<dyn Target>)>,
    listener: Option<Listener>,
    timing: config::Timing,
}

impl Broker {
    /// Reads the files that the configuration names, and prepares the targets for `tenant`.
    ///
    /// # Panics
    ///
    /// Panics if called outside a tokio runtime.
    pub fn new(config: &Config, tenant: &str) -> anyhow::Result<Self> {
        let mut targets: Vec<(Arc<Mapping>, Box<dyn Target>)> = Vec::new();
        let mut issuers = BTreeMap::new();
        for (name, settings) in &config.postgresql {
            let made = postgres::Postgres::new(tenant, name, settings);
            let (mapping, target) = made.with_context(|| format!("postgresql.{name}"))?;
            targets.push((Arc::new(mapping), Box::new(target)));
        }
        for (name, settings) in &config.kubernetes {
            let made = kubernetes::Kubernetes::new(tenant, name, settings);
            let (mapping, target) = made.with_context(|| format!("kubernetes.{name}"))?;
            targets.push((Arc::new(mapping), Box::new(target)));
        }
        for (name, settings) in &config.aws {
            let issuer = Arc::new(aws::Issuer::new(tenant, name, settings).with_context(|| format!("aws.{name}"))?);
            targets.push((Arc::clone(&issuer.mapping), Box::new(aws::DenyPolicy::new(Arc::clone(&issuer)))));
            issuers.insert(name.clone(), issuer);
        }
        let listener = config.listener.as_ref().map(|settings| Listener::new(settings, issuers));
        Ok(Self { targets, listener: listener.transpose().context("listener")?, timing: config.timing() })
    }

    /// Mirrors grants until it fails or is dropped, and leaves access in place when it stops. `client` acts as the broker.
    /// `anonymous` has no credential, and is used to verify the callers of the listener. Both must name the tenant.
    pub async fn run(self, client: Client, anonymous: Client) -> anyhow::Result<()> {
        let Self { targets, listener, timing } = self;
        let _listening = match listener {
            Some(listener) => Some(listener.start(anonymous).await?),
            None => None,
        };
        let (desired, changes) = watch::channel(Desired::unknown());
        let (alive, mut ended) = mpsc::channel::<String>(1);
        let selectors: BTreeSet<_> = targets.iter().flat_map(|(mapping, _)| mapping.selectors()).collect();
        for (mapping, target) in targets {
            let name = mapping.name.clone();
            let alive = alive.clone();
            let changes = changes.clone();
            let ledger = Ledger::new(client.clone(), &mapping);
            let worker = Worker::new(mapping, target, Box::new(ledger), timing);
            let runtime = Handle::current();
            let thread = std::thread::Builder::new().name(name.clone()).spawn(move || {
                // A broker that went on without one of its targets would leave access there.
                let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| worker.run(&runtime, changes)));
                let _ = alive.try_send(name);
            });
            thread.context("cannot start a target's thread")?;
        }
        tokio::select! {
            () = Follower::new(client, selectors, timing, desired).run() => Ok(()),
            name = ended.recv() => anyhow::bail!("the thread of target `{}` has ended: restart the broker", name.unwrap_or_default()),
        }
    }
}
