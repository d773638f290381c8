//! The client.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use portcullis_model::Subject;
use portcullis_wire::{CLUSTER_HEADER, LEADER_HEADER};
use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::age::Moment;
use crate::credential::{Certificate, Credential};
use crate::endpoints::{self, Node};
use crate::error::{Error, in_words, is_transport_error};
use crate::identity::{Identities, is_mismatch};
use crate::tls::{TlsError, Trust};

/// The initial backoff between attempts. It doubles up to [`PAUSE_MAX`], and half of it is random jitter.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The maximum backoff between attempts.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// One attempt may use the remaining time divided by this number, so that an unresponsive node leaves time to try
/// another.
const ATTEMPT_SHARE: u32 = 2;
/// An attempt needs at least the call's timeout divided by this number. A shorter attempt would time out and hide the
/// previous error.
const LAST_ATTEMPT_SHARE: u32 = 10;

/// Client configuration.
#[derive(Clone, Debug)]
pub struct Options {
    /// The node addresses, each as `host:port`. At least one is required.
    pub endpoints: Vec<String>,
    /// The tenant for calls that name none. Empty means `default`.
    pub tenant: String,
    /// The subject that calls act on behalf of. On a listener without authentication, calls run as this subject.
    pub run_as: Option<Subject>,
    /// The trust bundle for verifying nodes. `None` connects without TLS and does not authenticate the server.
    pub trust: Option<Trust>,
    /// The credential sent with each call. Requires TLS.
    pub credential: Option<Credential>,
    /// The client certificate presented to each node. Requires TLS.
    pub certificate: Option<Certificate>,
    /// The timeout for a call, including all retries.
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
            timeout: Duration::from_secs(5),
            max_decision_age: Duration::from_secs(5),
        }
    }
}

/// The reason the options are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OptionsError {
    /// An endpoint is malformed.
    #[error("`{0}` is not an endpoint: give `host:port`")]
    Endpoint(String),
    /// No endpoint was given.
    #[error("there is no endpoint: give at least one `host:port`")]
    NoEndpoints,
    /// The TLS configuration is invalid.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A credential or certificate was given without TLS, where an eavesdropper could steal a credential.
    #[error("a credential is sent over TLS only: give the nodes' certificate authorities with `--ca-file`")]
    CredentialWithoutTls,
    /// The credential contains invalid characters.
    #[error("the credential contains characters that are not valid in an API key or token: copy it again")]
    Credential,
    /// The caller's name cannot be sent in a header.
    #[error("`{0}` cannot be sent as the caller's name")]
    RunAs(String),
}

/// A client for a cluster. It is cheap to clone and can be shared between tasks.
#[derive(Clone)]
pub struct Client {
    pub(crate) nodes: Arc<Vec<Node>>,
    pub(crate) identities: Arc<Identities>,
    pub(crate) options: Arc<Options>,
    run_as: Option<MetadataValue<Ascii>>,
    authorization: Option<MetadataValue<Ascii>>,
}

impl Client {
    /// Creates a client. Connections are opened on first use.
    ///
    /// # Panics
    ///
    /// Panics if called outside a tokio runtime.
    pub fn new(options: Options) -> Result<Self, OptionsError> {
        if options.endpoints.is_empty() {
            return Err(OptionsError::NoEndpoints);
        }
        if options.trust.is_none() && (options.credential.is_some() || options.certificate.is_some()) {
            return Err(OptionsError::CredentialWithoutTls);
        }
        let connector =
            options.trust.as_ref().map(|trust| trust.connector(options.certificate.as_ref())).transpose()?;
        let node = |address: &String| Node::new(address, connector.clone());
        let nodes = options.endpoints.iter().map(node).collect::<Result<_, _>>()?;
        let run_as = options.run_as.as_ref().map(name_of).transpose()?;
        let authorization = options.credential.as_ref().map(authorization_by).transpose()?;
        Ok(Self {
            nodes: Arc::new(nodes),
            identities: Arc::default(),
            options: Arc::new(options),
            run_as,
            authorization,
        })
    }

    /// Returns a client for another tenant that shares this client's connections.
    #[must_use]
    pub fn for_tenant(&self, tenant: &str) -> Self {
        let options = Options { tenant: tenant.to_owned(), ..(*self.options).clone() };
        Self { options: Arc::new(options), ..self.clone() }
    }

    /// Returns a client that shares this client's connections and acts on behalf of `subject`, with that subject's
    /// permissions. On a listener without authentication, calls run as `subject`.
    pub fn on_behalf_of(&self, subject: &Subject) -> Result<Self, OptionsError> {
        let options = Options { run_as: Some(subject.clone()), ..(*self.options).clone() };
        Ok(Self { run_as: Some(name_of(subject)?), options: Arc::new(options), ..self.clone() })
    }

    /// Returns a client that shares this client's connections and authenticates with another credential. Requires TLS.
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
        endpoints::choose(&self.nodes, 0, None).channel.clone()
    }

    /// Calls a method, retrying on any node until the timeout.
    pub(crate) async fn call<M, R, F, Fut>(&self, message: M, method: F) -> Result<R, Error>
    where
        M: Clone,
        F: Fn(Channel, Request<M>) -> Fut,
        Fut: Future<Output = Result<Response<R>, Status>>,
    {
        self.call_lasting(message, method, None).await
    }

    /// Like `call`, for a response stream that may stay open for `lasting`.
    pub(crate) async fn call_lasting<M, R, F, Fut>(
        &self,
        message: M,
        method: F,
        lasting: Option<Duration>,
    ) -> Result<R, Error>
    where
        M: Clone,
        F: Fn(Channel, Request<M>) -> Fut,
        Fut: Future<Output = Result<Response<R>, Status>>,
    {
        self.call_somewhere(message, method, is_retryable, lasting).await.map(|(_, answer)| answer)
    }

    /// Like `call_lasting`, but takes the retry predicate and also returns the address of the node that responded.
    pub(crate) async fn call_somewhere<M, R, F, Fut>(
        &self,
        message: M,
        method: F,
        is_retryable: impl Fn(&Status) -> bool,
        lasting: Option<Duration>,
    ) -> Result<(String, R), Error>
    where
        M: Clone,
        F: Fn(Channel, Request<M>) -> Fut,
        Fut: Future<Output = Result<Response<R>, Status>>,
    {
        let timeout = self.options.timeout;
        let deadline = Instant::now() + timeout;
        let mut pause = PAUSE_MIN;
        let mut leader = None;
        for attempt in 0.. {
            let node = endpoints::choose(&self.nodes, attempt, leader.take().as_deref());
            let left = deadline.saturating_duration_since(Instant::now());
            // With a single node, there is no other node to leave time for.
            let share = if self.nodes.len() == 1 { left } else { left / ATTEMPT_SHARE };
            let status = match self.attempt(node, message.clone(), &method, (share, lasting.unwrap_or(share))).await {
                Ok(answer) => return Ok((node.address.clone(), answer)),
                Err(status) => status,
            };
            if !is_retryable(&status) && !is_mismatch(&status) {
                return Err(Error::answered(&status));
            }
            node.failed();
            leader = leader_beside(node, &status);
            let jittered = pause.mul_f64(rand::random_range(0.5..1.0));
            if Instant::now() + jittered + timeout / LAST_ATTEMPT_SHARE >= deadline {
                return Err(self.gave_up(&status));
            }
            tokio::time::sleep(jittered).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
        unreachable!("INVARIANT: the loop ends at the deadline")
    }

    /// Like [`Client::call`], but discards a decision that exceeds the maximum age when it arrives.
    pub(crate) async fn decide<M, R, F, Fut>(&self, message: M, method: F) -> Result<R, Error>
    where
        M: Clone,
        F: Fn(Channel, Request<M>) -> Fut,
        Fut: Future<Output = Result<Response<R>, Status>>,
    {
        let most = self.options.max_decision_age;
        let method = &method;
        let timed = |channel, request| async move {
            let sent = Moment::now();
            Ok(method(channel, request).await?.map(|answer| (sent, answer)))
        };
        let (sent, answer) = self.call(message, timed).await?;
        let age = sent.age(&Moment::now());
        if age > most { Err(Error::TooOld { age, most }) } else { Ok(answer) }
    }

    /// Returns the channel to the nearest node and a request with the timeout `lasting`.
    pub(crate) fn nearest<M>(&self, message: M, lasting: Duration) -> (Channel, Request<M>) {
        let node = endpoints::choose(&self.nodes, 0, None);
        (node.channel.clone(), self.request(message, lasting))
    }

    pub(crate) fn request<M>(&self, message: M, lasting: Duration) -> Request<M> {
        let mut request = Request::new(message);
        request.set_timeout(lasting);
        if self.nodes.len() > 1 {
            request.metadata_mut().insert(CLUSTER_HEADER, self.identities.expected());
        }
        if let Some(run_as) = &self.run_as {
            request.metadata_mut().insert("portcullis-as", run_as.clone());
        }
        if let Some(authorization) = &self.authorization {
            request.metadata_mut().insert("authorization", authorization.clone());
        }
        request
    }

    async fn attempt<M, R, F, Fut>(
        &self,
        node: &Node,
        message: M,
        method: &F,
        (share, lasting): (Duration, Duration),
    ) -> Result<R, Status>
    where
        F: Fn(Channel, Request<M>) -> Fut,
        Fut: Future<Output = Result<Response<R>, Status>>,
    {
        let request = self.request(message, lasting);
        let sent = Instant::now();
        match tokio::time::timeout(share, method(node.channel.clone(), request)).await {
            Ok(Ok(answer)) => {
                node.answered_in(sent.elapsed());
                self.identities.observe(&self.options.endpoints, &node.address, answer.metadata());
                Ok(answer.into_inner())
            }
            Ok(Err(status)) => {
                self.identities.observe(&self.options.endpoints, &node.address, status.metadata());
                Err(status)
            }
            Err(_) => Err(Status::deadline_exceeded(format!("`{}` did not answer within {share:?}", node.address))),
        }
    }

    /// Returns a client for the same nodes with new connections. It reuses no state from earlier connections, such as
    /// resumable TLS sessions.
    ///
    /// # Panics
    ///
    /// Panics if called outside a tokio runtime.
    #[must_use]
    pub fn with_new_connections(&self) -> Self {
        Self { nodes: Arc::new(self.nodes.iter().map(Node::with_new_connection).collect()), ..self.clone() }
    }

    /// The earlier name of [`Client::with_new_connections`].
    #[must_use]
    pub fn anew(&self) -> Self {
        self.with_new_connections()
    }

    /// Temporarily deprioritizes a node that failed after it had responded.
    pub(crate) fn failed(&self, address: &str) {
        self.nodes.iter().filter(|node| node.address == address).for_each(Node::failed);
    }

    fn gave_up(&self, last: &Status) -> Error {
        let error = Error::answered(last);
        // A mismatch means that the client's own cluster is not responding, so it is reported as unreachable, not as a
        // refusal.
        if !error.reason().is_empty() && !is_mismatch(last) {
            return error;
        }
        let endpoints = self.options.endpoints.join(",");
        let trouble = self.nodes.iter().find_map(Node::trouble);
        let last = trouble.map_or_else(|| in_words(last), |trouble| trouble.to_string());
        let last = self.identities.conflict().unwrap_or(last);
        Error::Unreachable { endpoints, waited: self.options.timeout, last }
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

/// Returns the leader address from a node's error, unless it is that node's own address.
fn leader_beside(node: &Node, status: &Status) -> Option<String> {
    let leader = status.metadata().get(LEADER_HEADER)?.to_str().ok()?;
    (leader != node.address).then(|| leader.to_owned())
}

/// Returns whether a retry, possibly on another node, may succeed. A write is safe to retry if it carries an
/// idempotency key.
pub(crate) fn is_retryable(status: &Status) -> bool {
    let may_pass =
        matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown);
    may_pass || is_transport_error(status)
}
