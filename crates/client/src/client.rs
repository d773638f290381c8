//! The client.

use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use portcullis_model::Subject;
use portcullis_wire::CLUSTER_HEADER;
use rustls::pki_types::ServerName;
use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::age::ClockReading;
use crate::check_watch;
use crate::credential::{Certificate, Credential};
use crate::endpoints::Endpoints;
use crate::error::{Error, OptionsError, is_transport_error};
use crate::failover::{HedgeBudget, Policy};
use crate::forwarded::TenantKey;
use crate::identity::Identities;
use crate::node::Node;
use crate::non_empty::{EmptyValue, non_empty};
use crate::tls::TrustBundle;

/// The default of [`Options::timeout`].
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
/// The default timeout of a removal. A wide-area cluster recovers from one failure within 14.5 s, and one attempt may
/// then still go to the failed node.
const REMOVAL_TIMEOUT_DEFAULT: Duration = Duration::from_secs(20);
/// A longer removal timeout is cut to this, so that its deadline cannot overflow.
const REMOVAL_TIMEOUT_MAX: Duration = Duration::from_hours(24);

/// Client configuration.
#[derive(Clone, Debug)]
pub struct Options {
    /// The node addresses, each as `host:port`. At least one is required. Each address of a DNS name is a node.
    pub endpoints: Vec<String>,
    /// The tenant for calls that name none. Empty means the API key's default tenant, or else `default`.
    pub tenant: String,
    /// The subject that calls act on behalf of. On a listener without authentication, calls run as this subject.
    pub run_as: Option<Subject>,
    /// The trust bundle for verifying nodes. `None` connects without TLS and does not authenticate the server.
    pub trust: Option<TrustBundle>,
    /// The credential sent with each call. Requires TLS.
    pub credential: Option<Credential>,
    /// The client certificate presented to each node. Requires TLS.
    pub certificate: Option<Certificate>,
    /// The timeout for a call, including all retries. While it is the default of 5 seconds, a removal may take
    /// [longer](Client::with_removal_timeout).
    pub timeout: Duration,
    /// The maximum age of a decision when it is acted on.
    pub max_decision_age: Duration,
}

impl Options {
    /// Returns options for the given nodes, with a timeout and a maximum decision age of 5 seconds each.
    pub fn new(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            tenant: String::new(),
            run_as: None,
            trust: None,
            credential: None,
            certificate: None,
            timeout: TIMEOUT_DEFAULT,
            max_decision_age: Duration::from_secs(5),
        }
    }
}

/// The reason [`Client::with_server_name`] failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ServerNameError {
    /// The name is malformed.
    #[error("`{0}` is not a TLS server name: give a DNS name or an IP address, without a port")]
    Malformed(String),
    /// The options have no trust bundle, so no name would be verified.
    #[error("a TLS server name needs TLS: give the nodes' certificate authorities with `--ca-file`")]
    WithoutTls,
    /// The options are invalid.
    #[error(transparent)]
    Options(#[from] OptionsError),
}

/// A client for a cluster. It is cheap to clone and can be shared between tasks.
#[derive(Clone)]
pub struct Client {
    pub(crate) endpoints: Arc<Endpoints>,
    pub(crate) hedges: Arc<HedgeBudget>,
    pub(crate) identities: Arc<Identities>,
    pub(crate) options: Arc<Options>,
    pub(crate) watch_connections: Arc<check_watch::Connections>,
    pub(crate) removal_timeout: Duration,
    /// The tenant of the call that this copy was made for.
    pub(crate) tenant_key: TenantKey,
    run_as: Option<MetadataValue<Ascii>>,
    shard: Option<MetadataValue<Ascii>>,
    is_filtering: bool,
    authorization: Option<MetadataValue<Ascii>>,
}

impl Client {
    /// Creates a client. Connections are opened on first use.
    ///
    /// # Errors
    ///
    /// An [`OptionsError`] if there is no endpoint, an option is malformed, or a credential or certificate is given
    /// without TLS. An unreachable node fails the first call instead.
    ///
    /// # Panics
    ///
    /// Panics if called outside a tokio runtime.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use portcullis_client::{Client, Credential, Options, TrustBundle};
    ///
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let client = Client::new(Options {
    ///     trust: Some(TrustBundle::Authorities(std::fs::read_to_string("ca.pem")?)),
    ///     credential: Some(Credential::new(std::fs::read_to_string("api-key")?.trim())),
    ///     ..Options::new(["node1.example.com:8620", "node2.example.com:8620"])
    /// })?;
    /// client.verify_endpoints().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn new(options: Options) -> Result<Self, OptionsError> {
        Self::build(options, None)
    }

    /// Like [`Client::new`], but requests and verifies certificates for `name` instead of each endpoint's host. Use it
    /// behind a load balancer or a forwarded port.
    ///
    /// # Errors
    ///
    /// A [`ServerNameError`] if `name` is malformed, there is no trust bundle, or [`Client::new`] would fail.
    ///
    /// # Panics
    ///
    /// Panics if called outside a tokio runtime.
    pub fn with_server_name(options: Options, name: &str) -> Result<Self, ServerNameError> {
        let parsed = ServerName::try_from(name.to_owned()).map_err(|_| ServerNameError::Malformed(name.to_owned()))?;
        if options.trust.is_none() {
            return Err(ServerNameError::WithoutTls);
        }
        Ok(Self::build(options, Some(parsed))?)
    }

    fn build(options: Options, server_name: Option<ServerName<'static>>) -> Result<Self, OptionsError> {
        if options.endpoints.is_empty() {
            return Err(OptionsError::NoEndpoints);
        }
        if options.trust.is_none() && (options.credential.is_some() || options.certificate.is_some()) {
            return Err(OptionsError::CredentialWithoutTls);
        }
        let mut connector =
            options.trust.as_ref().map(|trust| trust.connector(options.certificate.as_ref())).transpose()?;
        if let Some(connector) = &mut connector {
            connector.server_name = server_name;
        }
        let node = |address: &String| Node::new(address, connector.clone());
        let nodes = options.endpoints.iter().map(node).collect::<Result<_, _>>()?;
        let run_as = options.run_as.as_ref().map(name_of).transpose()?;
        let authorization = options.credential.as_ref().map(authorization_by).transpose()?;
        Ok(Self {
            endpoints: Endpoints::new(nodes),
            hedges: Arc::default(),
            identities: Arc::default(),
            watch_connections: Arc::default(),
            removal_timeout: if options.timeout == TIMEOUT_DEFAULT { REMOVAL_TIMEOUT_DEFAULT } else { Duration::ZERO },
            tenant_key: TenantKey::default(),
            options: Arc::new(options),
            run_as,
            shard: None,
            is_filtering: false,
            authorization,
        })
    }

    /// Returns a client for another tenant that shares this client's connections.
    ///
    /// # Errors
    ///
    /// [`EmptyValue`] if the name is empty.
    pub fn try_for_tenant(&self, tenant: &str) -> Result<Self, EmptyValue> {
        Ok(self.for_tenant(&non_empty("tenant", tenant)?))
    }

    /// Like [`Client::try_for_tenant`], but an empty name selects the default tenant. Do not pass it a variable that may be unset.
    #[must_use]
    pub fn for_tenant(&self, tenant: &str) -> Self {
        let options = Options { tenant: tenant.to_owned(), ..(*self.options).clone() };
        Self { options: Arc::new(options), ..self.clone() }
    }

    /// Returns a client whose calls about one Raft group, such as [`Client::transfer_leader`] and those for the audit log, go
    /// to this shard instead of the root. Its other calls fail with `INVALID_ARGUMENT`, as all do if the name is invalid.
    #[must_use]
    pub fn for_shard(&self, shard: &str) -> Self {
        let name = MetadataValue::try_from(shard).unwrap_or_else(|_| MetadataValue::from_static("?"));
        Self { shard: Some(name), ..self.about(&format!("/{shard}")) }
    }

    /// Returns a client whose checks only decide what to show, such as the rows of a list. Their denials raise no alerts,
    /// and the decision log marks them.
    #[must_use]
    pub fn for_filtering(&self) -> Self {
        Self { is_filtering: true, ..self.clone() }
    }

    /// Returns a client that shares this client's connections and repeats a removal for this long, at most a day.
    ///
    /// Removals include revocations, deletions, locks, reviews, and changes to roles and to the schema. A
    /// removal gets 20 seconds if [`Options::timeout`] has its default, which outlasts the failure of one node,
    /// and otherwise that timeout. It never gets less than that timeout, and gets no more if it reaches no node.
    #[must_use]
    pub fn with_removal_timeout(&self, timeout: Duration) -> Self {
        Self { removal_timeout: timeout.min(REMOVAL_TIMEOUT_MAX), ..self.clone() }
    }

    /// Returns a client that shares this client's connections and acts on behalf of `subject`, with that subject's
    /// permissions. On a listener without authentication, calls run as `subject`.
    ///
    /// # Errors
    ///
    /// [`OptionsError::RunAs`] if the subject cannot be sent in a header.
    pub fn on_behalf_of(&self, subject: &Subject) -> Result<Self, OptionsError> {
        let options = Options { run_as: Some(subject.clone()), ..(*self.options).clone() };
        Ok(Self { run_as: Some(name_of(subject)?), options: Arc::new(options), ..self.clone() })
    }

    /// Returns a client that shares this client's connections and authenticates with another credential. Requires TLS.
    ///
    /// # Errors
    ///
    /// [`OptionsError::CredentialWithoutTls`] without a trust bundle, and [`OptionsError::Credential`] if the
    /// credential cannot be sent in a header.
    pub fn with_credential(&self, credential: Credential) -> Result<Self, OptionsError> {
        if self.options.trust.is_none() {
            return Err(OptionsError::CredentialWithoutTls);
        }
        let authorization = Some(authorization_by(&credential)?);
        let options = Options { credential: Some(credential), ..(*self.options).clone() };
        Ok(Self { authorization, options: Arc::new(options), ..self.clone() })
    }

    /// Returns the channel to the nearest node, for APIs that this library does not wrap. The channel does not add the
    /// credential to requests.
    pub fn channel(&self) -> Channel {
        let nodes = self.endpoints.nodes();
        let now = Instant::now();
        nodes.iter().min_by_key(|node| node.rank(now)).expect("INVARIANT: there is an endpoint").channel.clone()
    }

    /// Returns a client that prefers the nodes which host a tenant.
    pub(crate) fn about(&self, tenant: &str) -> Self {
        Self { tenant_key: TenantKey::of(tenant), ..self.clone() }
    }

    /// Calls a method, retrying on any node until the timeout.
    pub(crate) async fn call<M, R, F, Fut>(&self, message: M, method: F) -> Result<R, Error>
    where
        M: Clone + Send + Sync,
        R: Send,
        F: Fn(Channel, Request<M>) -> Fut + Send + Sync,
        Fut: Future<Output = Result<Response<R>, Status>> + Send,
    {
        Ok(self.call_with(&message, &method, Policy::UNARY).await?.1)
    }

    /// Like [`Client::call`], but takes the policy and also returns the node that responded.
    pub(crate) async fn call_with<M, R, F, Fut>(
        &self,
        message: &M,
        method: &F,
        policy: Policy,
    ) -> Result<(Arc<Node>, R), Error>
    where
        M: Clone + Send + Sync,
        R: Send,
        F: Fn(Channel, Request<M>) -> Fut + Send + Sync,
        Fut: Future<Output = Result<Response<R>, Status>> + Send,
    {
        // The response bypasses the failover code, which is then compiled once and not for every method.
        let slot = &Mutex::new(None::<R>);
        let send = move |channel: Channel, request: Request<()>| {
            let sent = method(channel, request.map(|()| message.clone()));
            async move {
                let (metadata, response, _) = sent.await?.into_parts();
                *slot.lock().unwrap_or_else(PoisonError::into_inner) = Some(response);
                Ok::<_, Status>(metadata)
            }
            .boxed()
        };
        let node = self.run(&send, policy).await?;
        let response = slot.lock().unwrap_or_else(PoisonError::into_inner).take();
        Ok((node, response.expect("INVARIANT: a successful attempt stores its response")))
    }

    /// Like [`Client::call`], but hedges, and discards a decision that exceeds the maximum age when it arrives. The age
    /// counts from the attempt that returned the decision.
    pub(crate) async fn decide<M, R, F, Fut>(&self, message: M, method: F) -> Result<R, Error>
    where
        M: Clone + Send + Sync,
        R: Send,
        F: Fn(Channel, Request<M>) -> Fut + Send + Sync,
        Fut: Future<Output = Result<Response<R>, Status>> + Send,
    {
        let most = self.options.max_decision_age;
        let method = &method;
        let timed = move |channel: Channel, request: Request<M>| async move {
            let sent = ClockReading::now();
            Ok::<_, Status>(method(channel, request).await?.map(|answer| (sent, answer)))
        };
        let (_, (sent, answer)) = self.call_with(&message, &timed, Policy { is_hedged: true, ..Policy::UNARY }).await?;
        let age = sent.age(&ClockReading::now());
        if age > most { Err(Error::TooOld { age, most }) } else { Ok(answer) }
    }

    pub(crate) fn check_credential(&self) -> Result<(), Error> {
        let bytes = self.authorization.as_ref().map_or(0, MetadataValue::len);
        crate::too_large::check_credential(bytes).map_err(|status| Error::answered(&status))
    }

    pub(crate) fn request<M>(&self, message: M, lasting: Duration) -> Request<M> {
        let mut request = Request::new(message);
        request.set_timeout(lasting);
        if self.endpoints.nodes().len() > 1 {
            request.metadata_mut().insert(CLUSTER_HEADER, self.identities.expected());
        }
        if let Some(run_as) = &self.run_as {
            request.metadata_mut().insert("portcullis-as", run_as.clone());
        }
        if self.is_filtering {
            request.metadata_mut().insert(portcullis_wire::PURPOSE_HEADER, MetadataValue::from_static("filter"));
        }
        if let Some(shard) = &self.shard {
            request.metadata_mut().insert(portcullis_wire::SHARD_HEADER, shard.clone());
        }
        if let Some(authorization) = &self.authorization {
            request.metadata_mut().insert("authorization", authorization.clone());
        }
        request
    }

    /// Returns a client for the same nodes with new connections. It reuses no state from earlier connections, such as
    /// resumable TLS sessions.
    ///
    /// # Panics
    ///
    /// Panics if called outside a tokio runtime.
    #[must_use]
    pub fn with_new_connections(&self) -> Self {
        Self { endpoints: self.endpoints.with_new_connections(), watch_connections: Arc::default(), ..self.clone() }
    }

    /// The earlier name of [`Client::with_new_connections`].
    #[must_use]
    pub fn anew(&self) -> Self {
        self.with_new_connections()
    }
}

/// Encodes a subject as a metadata value.
fn name_of(subject: &Subject) -> Result<MetadataValue<Ascii>, OptionsError> {
    let text = subject.to_string();
    MetadataValue::try_from(text.as_str()).map_err(|_| OptionsError::RunAs(text))
}

/// Encodes a credential as the `authorization` metadata value.
fn authorization_by(credential: &Credential) -> Result<MetadataValue<Ascii>, OptionsError> {
    let mut value = MetadataValue::try_from(credential.bearer()).map_err(|_| OptionsError::Credential)?;
    value.set_sensitive(true);
    Ok(value)
}

/// Returns whether a retry, possibly on another node, may succeed. A write is safe to retry if it carries an
/// idempotency key.
pub(crate) fn is_retryable(status: &Status) -> bool {
    let may_pass =
        matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown);
    // OpenFGA's own codes arrive as `Unknown`, and are final.
    let is_final =
        || status.metadata().contains_key("portcullis-grpc-status") || crate::too_large::refusal_in(status).is_some();
    (may_pass && !is_final()) || is_transport_error(status)
}
