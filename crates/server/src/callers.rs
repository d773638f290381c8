//! Who calls, and whether it may: what a call presents becomes a claim, which the node judges.
//!
//! Where callers are authenticated, each presents an API key or a token in the metadata `authorization`, or a certificate when it
//! connects. A key or token counts before a certificate. Elsewhere a caller is believed who it is.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use portcullis_decisions::Log;
use portcullis_identity::api_key::{self, ApiKey};
use portcullis_identity::certificate::{Names, Rules};
use portcullis_identity::jwt::{CACHED_TOKENS, Issuers, Keeper, Verifier};
use portcullis_identity::limiter::{Limiter, Tolerance};
use portcullis_identity::{Identity, Method};
use portcullis_model::{Clock, Object, Right, Subject, TenantId, Timestamp, Verified};
use portcullis_node::{Admission, Claim, Node, RightsError, Walled};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::{self, PemObject};
use serde::Deserialize;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request, Status};

use crate::familiar::Presented;
use crate::signals::Signals;
use crate::tls::Arrived;
use crate::{error, meter};

/// The metadata in which a caller names itself, or for whom it acts where it is authenticated.
pub(crate) const AS: &str = "portcullis-as";
/// The metadata in which a caller presents an API key or a token.
pub(crate) const AUTHORIZATION: &str = "authorization";
/// Who calls when nobody is named.
const DEFAULT: &str = "user:admin";
/// How the value of the metadata `authorization` begins.
const BEARER: &str = "Bearer ";
/// What a caller is told that presents nothing.
const NO_CREDENTIAL: &str = "no credential was presented: give an API key or a token as bearer, or connect with a certificate; with the command \
                             line, name the file of a key by `--api-key-file`";
/// How often it is looked whether the keys of an issuer have to be fetched.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Whom to believe, as it is configured: TOML, with the tables `issuers` and `certificates` and the file `client-ca-file`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Trusted {
    /// Whose tokens are taken.
    pub issuers: Issuers,
    /// Who the certificates of clients are for.
    pub certificates: Rules,
    /// The authorities, in PEM, that sign certificates of clients.
    pub client_ca_file: Option<PathBuf>,
}

/// Why nobody is believed as it is configured. Correct the file.
#[derive(Debug, thiserror::Error)]
pub enum TrustedError {
    /// The authorities cannot be read.
    #[error("client-ca-file: `{}` cannot be read", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Why not.
        source: pem::Error,
    },
    /// There are none.
    #[error("client-ca-file: `{}` has no certificate of an authority: give a file in PEM", .0.display())]
    NoAuthority(PathBuf),
}

/// How callers are told apart.
#[derive(Clone, Default)]
pub struct Callers(Option<Arc<Authentication>>);

struct Authentication {
    authorities: Vec<CertificateDer<'static>>,
    certificates: Rules,
    tokens: Verifier,
    failures: Mutex<Limiter>,
    begun: Instant,
}

/// The node as calls hold it.
pub(crate) type Handle = Walled<Arc<Node>>;

/// What every call passes.
#[derive(Clone)]
pub(crate) struct Gate {
    pub(crate) node: Handle,
    pub(crate) callers: Callers,
    /// Where it is recorded what was decided.
    pub(crate) decisions: Log,
    /// Who looks at what was denied.
    pub(crate) signals: Signals,
}

/// What a call needs of its caller.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Needed {
    pub(crate) rights: &'static [Right],
    pub(crate) tenant: TenantId,
}

impl Callers {
    /// Believes whoever calls: for loopback, and for networks that are trusted.
    pub fn believed() -> Self {
        Self(None)
    }

    /// Has everybody prove who it is. Keys of issuers are fetched by a thread of their own, as long as this is in use.
    pub fn authenticated(trusted: &Trusted) -> Result<Self, TrustedError> {
        let authorities = trusted.client_ca_file.as_deref().map(authorities).transpose()?;
        let authentication = Arc::new(Authentication {
            authorities: authorities.unwrap_or_default(),
            certificates: trusted.certificates.clone(),
            tokens: Verifier::new(&trusted.issuers, CACHED_TOKENS),
            failures: Mutex::new(Limiter::new(Tolerance::default())),
            begun: Instant::now(),
        });
        keep_keys(&authentication);
        Ok(Self(Some(authentication)))
    }

    /// The authorities that sign certificates of clients.
    pub(crate) fn authorities(&self) -> &[CertificateDer<'static>] {
        self.0.as_ref().map_or(&[], |authentication| &authentication.authorities)
    }

    /// Whether callers have to prove who they are.
    pub fn are_authenticated(&self) -> bool {
        self.0.is_some()
    }
}

impl Gate {
    /// Lets a caller in that has what `needed` says; that is not asked where everybody is believed.
    pub(crate) async fn admit<T>(
        &self,
        request: &Request<T>,
        needed: impl Fn() -> Result<Needed, Status>,
        deadline: Instant,
    ) -> Result<Admission, Status> {
        let Some(authentication) = &self.callers.0 else {
            let named = named(request.metadata())?;
            return Ok(Admission::assumed(named.map_or_else(default_caller, Subject::Object)));
        };
        let (arrived, presented) = (request.extensions().get::<Arrived>(), Presented::new(request.metadata()));
        let familiar = arrived.map(|arrived| &arrived.familiar);
        if let Some(familiar) = familiar
            && let Some(admission) = familiar.admit(&self.node, &presented, &needed)?
            && authentication.still_vouches_for(&admission, request.metadata(), &self.node.wall())
        {
            return Ok(admission);
        }
        let named = named(request.metadata())?;
        let source = arrived.and_then(|arrived| arrived.from);
        let claim = authentication.claim(request.metadata(), request.extensions(), &self.node.wall());
        let Some(claim) = claim.map_err(|why| authentication.failed(source, why))? else {
            meter::not_authenticated();
            return Err(error::unauthenticated(NO_CREDENTIAL.to_owned()));
        };
        let needed = needed()?;
        let Needed { rights, tenant } = needed.clone();
        let asked = portcullis_node::Request { claim, on_behalf_of: named, needs: rights, tenant };
        match self.node.admit(asked, deadline).await {
            Ok(admission) => {
                if let Some(familiar) = familiar {
                    familiar.remember(presented, needed, &admission);
                }
                Ok(admission)
            }
            Err(problem @ (RightsError::KeyUnknown(_) | RightsError::Outdated(_) | RightsError::Expired(_))) => {
                Err(authentication.failed(source, problem.to_string()))
            }
            Err(problem) => Err(error::rights(&problem)),
        }
    }

    /// Where callers are authenticated, nobody can be yet when there is no cluster: whoever makes one has to be on the machine
    /// of the node.
    pub(crate) fn check_may_initialise<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let is_local = request.extensions().get::<Arrived>().is_some_and(|arrived| arrived.is_local);
        if self.callers.are_authenticated() && !is_local {
            let message = "a cluster is made from the machine of its first node: run `cluster init` there";
            return Err(error::denied(message.to_owned()));
        }
        Ok(())
    }
}

/// Who calls when nobody is named.
pub(crate) fn default_caller() -> Subject {
    DEFAULT.parse().expect("INVARIANT: the name matches the grammar")
}

impl Authentication {
    /// Whether a caller that is remembered may be so by what it presents. Of a token that is looked at each time, since its issuer may have
    /// taken back a key.
    fn still_vouches_for(&self, admission: &Admission, metadata: &MetadataMap, clock: &Clock) -> bool {
        admission.actor.verified != Verified::Token
            || bearer(metadata).is_some_and(|token| self.tokens.verify(token, clock, |_| None).is_ok())
    }

    /// What a call presents, if anything; an error says why it is worth nothing, without a secret.
    fn claim(&self, metadata: &MetadataMap, extensions: &Extensions, clock: &Clock) -> Result<Option<Claim>, String> {
        if metadata.contains_key(AUTHORIZATION) {
            let bearer = bearer(metadata);
            let bearer = bearer.ok_or("the metadata `authorization` must be `Bearer` and an API key or a token")?;
            if bearer.starts_with(api_key::PREFIX) {
                let key = ApiKey::parse(bearer).map_err(|problem| problem.to_string())?;
                return Ok(Some(Claim::Key(key.id(), key.object())));
            }
            let identity = self.tokens.verify(bearer, clock, |_| None).map_err(|problem| told(&problem))?;
            return Ok(Some(proven(&identity)));
        }
        let shown = extensions.get::<Arrived>().and_then(|arrived| arrived.certificate.as_ref());
        let Some(certificate) = shown else { return Ok(None) };
        let names = Names::of(certificate).map_err(|problem| problem.to_string())?;
        let identity = self.certificates.identify(&names).map_err(|problem| told(&problem))?;
        if identity.is_expired(clock) {
            return Err("the certificate has expired: connect with a new one".to_owned());
        }
        Ok(Some(proven(&identity)))
    }

    /// Takes note of a failure, and says it. A source that fails too often is told to wait, and no longer logged. What is right is
    /// taken from it all the same: many callers may come from one address, and nobody guesses a key.
    fn failed(&self, source: Option<IpAddr>, why: String) -> Status {
        meter::not_authenticated();
        let (mut failures, now) = (self.failures(), self.begun.elapsed());
        // Those of whom it is not known where they call from are one source.
        let from = source.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let allowed = failures.allow(from, now);
        failures.failed(from, now);
        drop(failures);
        if let Err(problem) = allowed {
            return error::too_many_failures(&problem);
        }
        tracing::warn!(?source, why, "a caller was not authenticated");
        error::unauthenticated(why)
    }

    fn failures(&self) -> std::sync::MutexGuard<'_, Limiter> {
        self.failures.lock().expect("INVARIANT: nothing panics while holding the failures")
    }
}

/// The API key or the token that a call presents.
fn bearer(metadata: &MetadataMap) -> Option<&str> {
    metadata.get(AUTHORIZATION)?.to_str().ok()?.strip_prefix(BEARER)
}

fn proven(identity: &Identity) -> Claim {
    let verified = match &identity.method {
        Method::Certificate { .. } => Verified::Certificate,
        Method::ApiKey { id } => Verified::ApiKey(*id),
        Method::Jwt { .. } => Verified::Token,
    };
    let Identity { subject, groups, issued_at: issued, expires, context, .. } = identity.clone();
    Claim::Proven { subject, groups, verified, issued, expires, context }
}

/// Whom a caller names, if it names somebody.
fn named(metadata: &MetadataMap) -> Result<Option<Object>, Status> {
    let Some(value) = metadata.get(AS) else { return Ok(None) };
    let Ok(named) = value.to_str() else {
        return Err(error::invalid(AS, "the caller's name has characters outside ASCII"));
    };
    match named.parse().map_err(|problem| error::invalid(AS, &format!("{problem}")))? {
        Subject::Object(object) => Ok(Some(object)),
        Subject::Userset { .. } | Subject::Wildcard(_) => {
            Err(error::invalid(AS, &format!("`{named}` is not one caller: give `type:id`, for example `user:alice`")))
        }
    }
}

fn authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, TrustedError> {
    let unreadable = |source| TrustedError::File { path: path.to_owned(), source };
    let found = CertificateDer::pem_file_iter(path).map_err(unreadable)?;
    let found: Vec<_> = found.collect::<Result<_, _>>().map_err(unreadable)?;
    if found.is_empty() { Err(TrustedError::NoAuthority(path.to_owned())) } else { Ok(found) }
}

/// An error with its sources.
fn told(error: &dyn std::error::Error) -> String {
    let sources = std::iter::successors(error.source(), |error| error.source());
    sources.fold(error.to_string(), |told, source| format!("{told}: {source}"))
}

/// Fetches the keys of issuers when they are due. Fetching blocks, so it is a thread's only work.
fn keep_keys(authentication: &Arc<Authentication>) {
    let mut keepers = Vec::new();
    for trusted in authentication.tokens.trusted() {
        match Keeper::new(trusted.clone()) {
            Ok(keeper) => keepers.push(keeper),
            Err(problem) => {
                tracing::error!(issuer = %trusted.issuer.issuer, why = told(&problem), "its tokens will not be taken");
            }
        }
    }
    if keepers.is_empty() {
        return;
    }
    let (authentication, begun) = (Arc::downgrade(authentication), std::time::Instant::now());
    let keep = move || {
        while authentication.strong_count() > 0 {
            for keeper in &mut keepers {
                refresh(keeper, begun.elapsed());
            }
            std::thread::sleep(LOOK_EVERY);
        }
    };
    if let Err(problem) = std::thread::Builder::new().name("issuers".to_owned()).spawn(keep) {
        tracing::error!(%problem, "the keys of issuers will not be fetched");
    }
}

/// Fetches an issuer's keys if that is due, and logs what an operator has to correct.
fn refresh(keeper: &mut Keeper, elapsed: std::time::Duration) {
    let Some(fetched) = keeper.step(elapsed, now()) else { return };
    let issuer = &keeper.trusted().issuer.issuer;
    match fetched {
        Ok(_) => keeper.defects().iter().for_each(|why| tracing::warn!(%issuer, %why, "a key is skipped")),
        Err(problem) if keeper.is_stale(elapsed) => tracing::error!(
            %issuer,
            why = told(&problem),
            "JWKS_STALE: keys that the issuer has withdrawn stay trusted until a fetch succeeds, or up to `jwks-max-age` if that is set"
        ),
        Err(problem) => tracing::warn!(%issuer, why = told(&problem), "keys were not fetched"),
    }
}

fn now() -> Timestamp {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
