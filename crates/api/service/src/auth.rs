//! Authentication and authorization of callers. The credential of a call is parsed into a claim, which the node
//! validates.
//!
//! With authentication enabled, a caller presents an API key or a token in the `authorization` metadata, or a client
//! certificate. A key or token takes precedence over a certificate. With authentication disabled, the caller's stated
//! identity is trusted.

mod cache;
pub(crate) mod custom_roles;
pub(crate) mod default_tenant;
mod escalation;
pub(crate) mod gateway_users;
pub(crate) mod hide_existence;
mod jwks_refresh;
pub(crate) mod refusals;
pub(crate) mod required_permissions;
mod tokens;

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex};

use arc_swap::ArcSwap;
use http::HeaderMap;
use portcullis_call::ConnectionInfo;
use portcullis_identity::api_key::{self, ApiKey};
use portcullis_identity::certificate::{Names, Rules};
use portcullis_identity::jwt::{CACHED_TOKENS, FetchError, Issuers, JwksRefresher, SignInClient, Verifier};
use portcullis_identity::limiter::{FailureLimits, Limiter};
use portcullis_identity::{Identity, Method, Presenter};
use portcullis_model::{Clock, Context, Object, Subject, TenantId, TypeName, Verified};
use portcullis_node::{Admission, CallScope, Credential, IssuerAlarms, Node, Party, Right, RightsError, TypeErased};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::{self, PemObject};
use serde::Deserialize;
use tokio::time::Instant;

use crate::{Error, Request, Service, error, meter, reason};
use cache::{AuthCache, Presented};
pub(crate) use escalation::RequestedGrant;
use tokens::Unverified;

/// Metadata key for the caller's identity or, with authentication enabled, the subject that it acts on behalf of.
pub(crate) const AS: &str = "portcullis-as";
/// Metadata key for an API key or a token.
pub(crate) const AUTHORIZATION: &str = "authorization";
const DEFAULT: &str = "user:admin";
pub const NO_CREDENTIAL: &str = "no credential was presented: send an API key or a token as a bearer token, or connect with a client \
 certificate; on the command line, pass a key file with `--api-key-file`";

/// The authentication configuration: TOML with the tables `issuers` and `certificates` and the key `client-ca-file`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Trusted {
    pub issuers: Issuers,
    pub certificates: Rules,
    /// PEM file of the certificate authorities that sign client certificates.
    pub client_ca_file: Option<PathBuf>,
}

impl Trusted {
    /// Fails as [`Callers::authenticated`] would, without fetching any issuer's keys.
    pub fn check(&self) -> Result<(), TrustedError> {
        self.client_ca_file.as_deref().map(authorities).transpose().map(drop)
    }
}

/// An invalid authentication configuration. Correct the file.
#[derive(Debug, thiserror::Error)]
pub enum TrustedError {
    #[error("client-ca-file: `{}` cannot be read", path.display())]
    File { path: PathBuf, source: pem::Error },
    #[error("client-ca-file: `{}` contains no CA certificate, or a malformed one: provide a PEM file", .0.display())]
    NoAuthority(PathBuf),
    /// An issuer's CA file or proxy is unusable.
    #[error("the keys of `{issuer}` could not be fetched with these settings")]
    Issuer { issuer: String, source: Box<FetchError> },
}

#[derive(Clone, Default)]
pub struct Callers(Option<Arc<ArcSwap<Authentication>>>);

struct Authentication {
    /// The number of reloads that preceded this configuration.
    generation: u64,
    authorities: Vec<CertificateDer<'static>>,
    certificates: Rules,
    tokens: Verifier,
    user_certificates: gateway_users::CertificateCache,
    alarms: IssuerAlarms,
    failures: Mutex<Limiter>,
    begun: Instant,
}

pub(crate) type Handle = TypeErased<Arc<Node>>;

type Needed<'a> = dyn Fn() -> Result<RequiredPermissions, Error> + Sync + 'a;

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct RequiredPermissions {
    pub(crate) rights: &'static [Right],
    pub(crate) tenant: TenantId,
}

impl Callers {
    /// Disables authentication, for loopback and trusted networks.
    pub fn unauthenticated() -> Self {
        Self(None)
    }

    /// Requires callers to authenticate. Dedicated threads refresh the issuers' keys until this value is dropped.
    pub fn authenticated(trusted: &Trusted) -> Result<Self, TrustedError> {
        Ok(Self(Some(Arc::new(ArcSwap::new(Authentication::new(trusted, None)?)))))
    }

    /// Replaces the configuration for all later calls, also on open connections. Changes nothing on an error, or if
    /// authentication is disabled.
    pub fn reload(&self, trusted: &Trusted) -> Result<(), TrustedError> {
        if let Some(current) = &self.0 {
            current.store(Authentication::new(trusted, Some(&current.load_full()))?);
        }
        Ok(())
    }

    pub fn authorities(&self) -> Vec<CertificateDer<'static>> {
        self.current().map_or_default(|authentication| authentication.authorities.clone())
    }

    /// Returns, for each issuer whose tokens have groups, the type of their subjects and that of their groups.
    pub(crate) fn group_types(&self) -> Vec<(TypeName, TypeName)> {
        let Some(authentication) = self.current() else { return Vec::new() };
        let types = authentication.tokens.trusted().iter().filter_map(|trusted| trusted.issuer.group_types());
        types.map(|(subject, group)| (subject.clone(), group.clone())).collect()
    }

    /// Makes the node report the alarms about issuers' keys.
    pub(crate) fn report_alarms_to(&self, node: &Node) {
        if let Some(authentication) = self.current() {
            node.process().set_issuer_alarms(authentication.alarms.clone());
        }
    }

    pub fn are_authenticated(&self) -> bool {
        self.0.is_some()
    }

    /// Returns the clients with which the console signs users in at the trusted issuers.
    pub(crate) fn sign_in_clients(&self) -> Vec<Arc<SignInClient>> {
        let Some(authentication) = self.current() else { return Vec::new() };
        authentication.tokens.trusted().iter().filter_map(|trusted| trusted.issuer.console.clone()).collect()
    }

    fn current(&self) -> Option<Arc<Authentication>> {
        self.0.as_ref().map(|current| current.load_full())
    }
}

impl Service {
    /// Authenticates the caller and checks the permissions that `needed` returns. `needed` is not called if
    /// authentication is disabled. It is not generic, so that it is compiled once for all methods.
    pub(crate) async fn admit(
        &self,
        request: &Request<()>,
        origin: refusals::Origin,
        needed: &Needed<'_>,
        deadline: Instant,
    ) -> Result<Admission, Error> {
        let Some(authentication) = self.callers.current() else {
            let named = named(&request.headers)?;
            return Ok(Admission::assumed(named.map_or_else(default_caller, Subject::Object)));
        };
        let presented = Presented::new(&request.headers, authentication.generation, self.node.group_id());
        if let Some(auth_cache) = request.connection.as_ref().map(ConnectionInfo::state::<AuthCache>)
            && let Some(admission) = auth_cache.admit(&self.node, &presented, needed)?
            && authentication.still_vouches_for(&admission, &request.headers, &self.node.wall())
        {
            return Ok(admission);
        }
        // Boxed so that it does not enlarge the future of every call.
        Box::pin(self.admit_uncached(request, origin, &authentication, presented, needed, deadline)).await
    }

    async fn admit_uncached(
        &self,
        request: &Request<()>,
        origin: refusals::Origin,
        authentication: &Authentication,
        presented: Presented,
        needed: &Needed<'_>,
        deadline: Instant,
    ) -> Result<Admission, Error> {
        let arrived = request.connection.as_ref();
        let auth_cache = arrived.map(ConnectionInfo::state::<AuthCache>);
        let named = named(&request.headers)?;
        let source = arrived.and_then(|arrived| arrived.from);
        let claim = authentication.required_claim(&request.headers, arrived, &self.node).await?;
        let needed = needed()?;
        let RequiredPermissions { rights, tenant } = needed.clone();
        let auth_request = portcullis_node::Request { claim, on_behalf_of: named, needs: rights, tenant };
        let admitted = self.node.auth().admit(auth_request.clone(), deadline).await;
        // A new node may have just received a restored root's state, which lacks newer keys and revocations that a shard has.
        self.node.shards().may_serve(CallScope::Group)?;
        match admitted {
            Ok(admission) => {
                if let Some(auth_cache) = auth_cache {
                    auth_cache.remember(presented, needed, &admission);
                }
                Ok(admission)
            }
            Err(problem @ (RightsError::KeyUnknown(_) | RightsError::Outdated(_) | RightsError::Expired(_))) => {
                Err(authentication.failed(source, problem.to_string()))
            }
            Err(problem) => {
                let error = error::rights(&problem);
                origin.not_admitted(&self.node, auth_request, problem, &error, deadline).await;
                Err(error)
            }
        }
    }

    /// Fails if callers are authenticated, and this one's credential is missing or can be refused without the state.
    pub(crate) async fn require_credential(
        &self,
        headers: &HeaderMap,
        arrived: Option<&ConnectionInfo>,
    ) -> Result<(), Error> {
        let Some(authentication) = self.callers.current() else { return Ok(()) };
        authentication.required_claim(headers, arrived, &self.node).await.map(drop)
    }

    /// Authorizes a request for the node's metrics, which requires `read` on the `system` tenant.
    pub async fn authorize_monitoring(&self, request: &Request<()>, deadline: Instant) -> Result<(), Error> {
        let needed = || Ok(RequiredPermissions { rights: &[Right::Read], tenant: TenantId::system() });
        let process = self.node.process();
        let serves = |replica: &Arc<Node>| replica.shards().may_serve(CallScope::Group).is_ok();
        // A node must stay observable while the root is unreachable, so any replica that can answer will do.
        let replica = process.replicas().into_iter().filter(serves).min_by_key(|replica| !replica.holds_lease());
        let Some(replica) = replica.or_else(|| (!self.callers.are_authenticated()).then(|| Arc::clone(&self.node)))
        else {
            let obstacle =
                process.replicas().iter().find_map(|replica| replica.shards().may_serve(CallScope::Group).err());
            let why = obstacle.map_or_else(|| "it hosts no shard".to_owned(), |error| error.to_string());
            return Err(reason::NOT_FRESH.error(format!("this node cannot authorize callers by itself: {why}")));
        };
        let service = Self { node: replica.into(), ..self.clone() };
        service.admit(request, refusals::Origin::of(request), &needed, deadline).await.map(drop)
    }

    /// With authentication enabled, only local callers may initialize a cluster, because no caller can be authorized
    /// before it exists.
    pub(crate) fn check_may_initialise<T>(&self, request: &Request<T>) -> Result<(), Error> {
        let is_local = request.connection.as_ref().is_some_and(|arrived| arrived.is_local);
        if self.callers.are_authenticated() && !is_local {
            let message =
                "a cluster can only be initialized from the machine of its first node: run `cluster init` there";
            return Err(error::denied(message.to_owned()));
        }
        Ok(())
    }
}

/// Returns the identity of a caller that does not name itself.
pub(crate) fn default_caller() -> Subject {
    static PARSED: LazyLock<Subject> =
        LazyLock::new(|| DEFAULT.parse().expect("INVARIANT: the name matches the grammar"));
    PARSED.clone()
}

impl Authentication {
    async fn required_claim(
        &self,
        headers: &HeaderMap,
        arrived: Option<&ConnectionInfo>,
        node: &Node,
    ) -> Result<Credential, Error> {
        let source = arrived.and_then(|arrived| arrived.from);
        let claim = self.claim(headers, arrived, node).await;
        claim.map_err(|why| why.into_error(|why| self.failed(source, why)))?.ok_or_else(|| {
            meter::not_authenticated();
            error::unauthenticated(NO_CREDENTIAL.to_owned())
        })
    }

    fn new(trusted: &Trusted, previous: Option<&Self>) -> Result<Arc<Self>, TrustedError> {
        Self::with_alarms(trusted, previous, previous.map_or_default(|previous| previous.alarms.clone()))
    }

    fn with_alarms(
        trusted: &Trusted,
        previous: Option<&Self>,
        alarms: IssuerAlarms,
    ) -> Result<Arc<Self>, TrustedError> {
        let authorities = trusted.client_ca_file.as_deref().map(authorities).transpose()?;
        let tokens = Verifier::new(&trusted.issuers, CACHED_TOKENS);
        if let Some(previous) = previous {
            // A start tolerates this so that API keys work. A reload has a working configuration to keep.
            for new in tokens.trusted() {
                let issuer = new.issuer.issuer.to_string();
                JwksRefresher::new(new.clone())
                    .map_err(|why| TrustedError::Issuer { issuer, source: Box::new(why) })?;
            }
            tokens.inherit_keys(&previous.tokens);
        }
        let authentication = Arc::new(Self {
            generation: previous.map_or(0, |previous| previous.generation + 1),
            authorities: authorities.unwrap_or_default(),
            certificates: trusted.certificates.clone(),
            tokens,
            user_certificates: <_>::default(),
            alarms,
            failures: Mutex::new(Limiter::new(FailureLimits::default())),
            begun: Instant::now(),
        });
        jwks_refresh::start(&authentication);
        Ok(authentication)
    }

    /// Returns whether a cached admission may be reused. Tokens are verified on every call, because the issuer may have
    /// withdrawn a key.
    fn still_vouches_for(&self, admission: &Admission, headers: &HeaderMap, clock: &Clock) -> bool {
        admission.actor.verified != Verified::Token
            || bearer(headers).is_some_and(|token| self.tokens.verify(token, clock, |_| None).is_ok())
    }

    async fn claim(
        &self,
        headers: &HeaderMap,
        arrived: Option<&ConnectionInfo>,
        node: &Node,
    ) -> Result<Option<Credential>, Unverified> {
        if headers.contains_key(AUTHORIZATION) {
            let bearer = bearer(headers);
            let bearer =
                bearer.ok_or("the `authorization` metadata must be `Bearer` followed by an API key or a token")?;
            if bearer.starts_with(api_key::PREFIX) {
                let key = ApiKey::parse(bearer).map_err(|problem| problem.to_string())?;
                return Ok(Some(Credential::Key(key.id(), key.object())));
            }
            let identity = self.verify_token(bearer, node).await?;
            return Ok(Some(proven(&identity, Entrance::Api)));
        }
        let Some(arrived) = arrived else { return Ok(None) };
        let Some(certificate) = &arrived.certificate else { return Ok(None) };
        // The handshake may have verified it against a CA that a reload has removed since.
        let verify = || portcullis_pki::tls::is_signed_by(&self.authorities, certificate, &arrived.intermediates);
        let is_trusted = if arrived.is_forwarded {
            verify()
        } else {
            arrived.state::<AuthCache>().is_chain_trusted(self.generation, verify)
        };
        if !is_trusted {
            return Err("the certificate has expired or its CA is no longer trusted: connect with a new one".into());
        }
        let names = Names::of(certificate).map_err(|problem| problem.to_string())?;
        let identity = self.certificates.identify(&names).map_err(|problem| describe(&problem))?;
        if identity.is_expired(&node.wall()) {
            return Err("the certificate has expired: connect with a new one".into());
        }
        Ok(Some(proven(&identity, Entrance::Api)))
    }

    /// Records an authentication failure and returns its error. A source that fails too often is asked to back off,
    /// and its failures are not logged. Its valid credentials are still accepted: many callers may share an address,
    /// and keys cannot be guessed.
    fn failed(&self, source: Option<IpAddr>, why: String) -> Error {
        meter::not_authenticated();
        let mut failures = self.failures();
        let now = self.begun.elapsed();
        // Callers with an unknown address are treated as one source.
        let from = source.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let allowed = failures.allow(from, now);
        failures.failed(from, now);
        drop(failures);
        if let Err(problem) = allowed {
            return error::too_many_failures(&problem);
        }
        tracing::warn!(?source, why, "authentication failed");
        error::unauthenticated(why)
    }

    fn failures(&self) -> std::sync::MutexGuard<'_, Limiter> {
        self.failures.lock().expect("INVARIANT: nothing panics while holding the failures")
    }
}

/// Returns the call's bearer credential. The scheme is case-insensitive (RFC 9110, section 11.1).
pub fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, credential) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| credential.trim_start_matches(' '))
}

/// Where a credential is presented. An agent's token authenticates the agent at the API, and its user at a gateway.
#[derive(Clone, Copy)]
enum Entrance {
    Api,
    Gateway,
}

fn proven(identity: &Identity, entrance: Entrance) -> Credential {
    let verified = match &identity.method {
        Method::Certificate { .. } => Verified::Certificate,
        Method::ApiKey { id } => Verified::ApiKey(*id),
        Method::Jwt { .. } => Verified::Token,
    };
    let Identity { subject, groups, issued_at: issued, expires, context, presenter, .. } = identity.clone();
    let Presenter::Agent(agent) = presenter else {
        return Credential::Proven {
            subject,
            groups,
            verified,
            issued,
            expires,
            context,
            other_party: None,
            is_agent: false,
        };
    };
    let user = Party { subject, groups };
    let agent = Party { subject: agent, groups: Vec::new() };
    let (Party { subject, groups }, other) = match entrance {
        Entrance::Api => (agent, user),
        Entrance::Gateway => (user, agent),
    };
    // The claims describe the user's sign-in, which must satisfy no condition for an agent.
    let context = Context::default();
    let is_agent = matches!(entrance, Entrance::Api);
    Credential::Proven {
        subject,
        groups,
        verified,
        issued,
        expires,
        context,
        other_party: Some(Box::new(other)),
        is_agent,
    }
}

/// Parses the `portcullis-as` metadata, if present.
pub(crate) fn named(headers: &HeaderMap) -> Result<Option<Object>, Error> {
    let Some(value) = headers.get(AS) else { return Ok(None) };
    let Ok(named) = value.to_str() else {
        return Err(error::invalid(AS, "the caller's name contains non-ASCII characters"));
    };
    match named.parse().map_err(|problem| error::invalid(AS, &format!("{problem}")))? {
        Subject::Object(object) => Ok(Some(object)),
        Subject::Userset { .. } | Subject::Wildcard(_) => Err(error::invalid(
            AS,
            &format!("`{named}` is not a single subject: use `type:id`, for example `user:alice`"),
        )),
    }
}

fn authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, TrustedError> {
    let unreadable = |source| TrustedError::File { path: path.to_owned(), source };
    let text = portcullis_input::read_file(path, portcullis_input::SMALL_BYTES_MAX);
    let text = text.map_err(|error| unreadable(pem::Error::Io(error)))?;
    let found = CertificateDer::pem_slice_iter(text.as_bytes());
    let found: Vec<_> = found.collect::<Result<_, _>>().map_err(unreadable)?;
    let (usable, malformed) = rustls::RootCertStore::empty().add_parsable_certificates(found.iter().cloned());
    if usable == 0 || malformed > 0 { Err(TrustedError::NoAuthority(path.to_owned())) } else { Ok(found) }
}

pub(crate) fn describe(error: &dyn std::error::Error) -> String {
    let sources = std::iter::successors(error.source(), |error| error.source());
    sources.fold(error.to_string(), |describe, source| format!("{describe}: {source}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bearer_scheme_has_any_case() {
        for (value, expected) in [
            ("Bearer aB", Some("aB")),
            ("bearer aB", Some("aB")),
            ("BEARER  aB", Some("aB")),
            ("Basic aB", None),
            ("Bearerab", None),
        ] {
            let headers = HeaderMap::from_iter([(http::header::AUTHORIZATION, http::HeaderValue::from_static(value))]);
            assert_eq!(bearer(&headers), expected, "{value}");
        }
    }
}
