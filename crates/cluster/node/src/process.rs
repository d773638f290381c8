//! What a process has once, however many replicas it hosts.

use std::sync::{Arc, Mutex, OnceLock};

use portcullis_consensus::Transport;
use portcullis_consensus::clock::{Clock, SystemClock};
use portcullis_fault::Points;
use portcullis_lease::Faults;
use portcullis_model::{ClusterId, IdempotencyKey, TenantId, Timestamp};
use portcullis_storage::log;
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::admin::address::AnnouncedAddresses;
use crate::admin::identity::{AdoptError, Identity};
use crate::admin::recovery::Pending;
use crate::admin::split::{Gate, Withheld};
use crate::auth::credential_status::Uses;
use crate::config::Config;
use crate::entropy::{Entropy, SystemEntropy};
use crate::read::worker_pool::{LONG, WorkerPool};
use crate::shards::Host;
use crate::tasks::certificate_alarms::CertificateTimes;
use crate::tasks::issuer_alarms::IssuerAlarms;
use crate::write::fair_queue::Overloaded;
use crate::write::precompile::Precompiler;

/// The identity, clocks, pools and certificates that the replicas of a process share.
pub struct Process {
    pub(crate) config: Config,
    pub(crate) identity: Identity,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    pub(crate) gate: Gate,
    pub(crate) points: Points,
    pub(crate) recovery: Pending,
    /// When keys were last used.
    pub(crate) uses: Uses,
    /// The worker pool for expensive evaluations.
    pub(crate) pool: Arc<WorkerPool>,
    /// Compiles schemas before they are applied.
    pub(crate) precompiler: Precompiler,
    /// Injected faults (mutants). Empty outside tests.
    pub(crate) faults: Faults,
    /// The addresses that other members have announced.
    pub(crate) announced: AnnouncedAddresses,
    /// A random number that tells this process from one on a copy of the data folder.
    pub(crate) instance: u64,
    pub(crate) writing: log::Writing,
    certificate_ends: Mutex<Option<Timestamp>>,
    pub(crate) certificate_times: Mutex<CertificateTimes>,
    pub(crate) issuers: OnceLock<IssuerAlarms>,
    pub(crate) shards: Host,
}

pub struct Dependencies {
    pub transport: Arc<dyn Transport>,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub writing: log::Writing,
    /// The worker pool for expensive evaluations, with [`Process::worker_threads`] threads. Without one, they run on the
    /// caller's task.
    pub long: Option<Handle>,
    /// Injected faults (mutants). Empty outside tests.
    pub faults: Faults,
    /// Failpoints. Inactive outside tests.
    pub points: Points,
}

impl Dependencies {
    /// Uses the system's clocks and randomness, and a dedicated log writer thread.
    pub fn system(transport: Arc<dyn Transport>) -> Self {
        let clock = Arc::new(SystemClock);
        let entropy = Arc::new(SystemEntropy);
        let faults = Faults::default();
        let points = Points::default();
        Self { transport, clock, entropy, writing: log::Writing::Thread, long: None, faults, points }
    }
}

impl Process {
    pub(crate) fn new(config: Config, dependencies: Dependencies) -> Arc<Self> {
        let Dependencies { transport, clock, entropy, writing, long, faults, points } = dependencies;
        Arc::new(Self {
            identity: Identity::default(),
            instance: u64::from_be_bytes(entropy.bytes()[..8].try_into().expect("INVARIANT: eight of sixteen bytes")),
            gate: Gate::default(),
            recovery: Pending::read(&config.data_dir),
            uses: Uses::read(&config.data_dir),
            pool: Arc::new(WorkerPool::new(long)),
            precompiler: Precompiler::default(),
            announced: AnnouncedAddresses::default(),
            certificate_ends: Mutex::default(),
            certificate_times: Mutex::default(),
            issuers: OnceLock::new(),
            shards: Host::new(transport),
            config,
            clock,
            entropy,
            writing,
            faults,
            points,
        })
    }

    /// Sets the node's cluster permanently. Fails if it already belongs to another.
    pub fn adopt(&self, cluster: ClusterId) -> Result<ClusterId, AdoptError> {
        self.identity.adopt(cluster)
    }

    /// Generates an idempotency key, so that a write submitted without one can be retried.
    pub fn new_key(&self) -> IdempotencyKey {
        let key = format!("{:032x}", u128::from_be_bytes(self.entropy.bytes()));
        IdempotencyKey::new(&key).expect("INVARIANT: the key matches the grammar")
    }

    /// Returns unpredictable random bytes.
    pub fn secret<const BYTES: usize>(&self) -> [u8; BYTES] {
        let mut secret = [0; BYTES];
        secret.chunks_mut(16).for_each(|chunk| chunk.copy_from_slice(&self.entropy.bytes()[..chunk.len()]));
        secret
    }

    /// Stops or resumes serving clients.
    pub fn withhold(&self, reason: Option<Withheld>) {
        self.gate.withhold(reason);
    }

    /// Returns why no client may be served, if so.
    pub fn withheld(&self) -> Option<Withheld> {
        self.gate.withheld()
    }

    pub fn certificate_ends(&self) -> Option<Timestamp> {
        *self.certificate_ends.lock().expect("INVARIANT: nothing panics while holding it")
    }

    pub fn set_certificate_ends(&self, ends: Timestamp) {
        *self.certificate_ends.lock().expect("INVARIANT: nothing panics while holding it") = Some(ends);
    }

    /// Records the validity of the certificates that only an operator can replace.
    pub fn set_certificate_times(&self, times: CertificateTimes) {
        *self.certificate_times.lock().expect("INVARIANT: nothing panics while holding it") = times;
    }

    /// Adds the issuers' alarms to this node's. Only the first call has an effect: all listeners share their issuers.
    pub fn set_issuer_alarms(&self, alarms: IssuerAlarms) {
        self.issuers.get_or_init(|| alarms);
    }

    pub fn worker_threads() -> usize {
        WorkerPool::threads()
    }

    /// Runs work that amounts to `checks` checks: inline if they are few, otherwise on the worker pool.
    pub async fn run_on_worker_pool<T: Send + 'static>(
        &self,
        tenant: &TenantId,
        deadline: Instant,
        checks: usize,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Overloaded> {
        if checks < LONG { Ok(work.await) } else { self.pool.run(tenant, deadline, work).await }
    }
}
