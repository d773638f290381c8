//! A transmitter's parsed configuration and its keys.
//!
//! Keys are fetched when a token needs them, so a tenant's transmitters cost nothing while they are silent.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use portcullis_identity::jwt::{self, EventVerifier, JwksRefresher, SecurityEvent, TransmitterKeys};
use portcullis_machine::idp::{SUBJECT_ISSUERS, Transmitter};
use portcullis_model::{Clock, Label, TenantId};
use tokio::runtime::{Handle, RuntimeFlavor};

use super::rejected;
use super::rules::Rules;
use super::subject::Mapping;
use crate::{Error, error, reason};

/// The maximum number of transmitters whose keys a listener keeps.
const KEPT_MAX: usize = 1_000;
/// The maximum number of audiences, and of rules.
const ENTRIES_MAX: usize = 64;
/// The maximum length of an issuer, an audience or a rule, in bytes.
const TEXT_BYTES_MAX: usize = 512;
/// The maximum size of given keys, in bytes. A list of a tenant's transmitters must fit in a message.
const JWKS_BYTES_MAX: usize = 64 * 1_024;

/// The time between two fetches that unknown keys cause.
const FETCH_PAUSE: Duration = Duration::from_secs(30);

/// The receivers that have been used. The map is emptied when it has [`KEPT_MAX`].
#[derive(Clone, Default)]
pub(crate) struct Receivers(Arc<Mutex<ByName>>);

type ByName = HashMap<(TenantId, Label), Arc<Receiver>>;

/// What is needed to receive the events of one transmitter.
pub(crate) struct Receiver {
    pub(super) transmitter: Transmitter,
    pub(super) rules: Rules,
    pub(super) mapping: Mapping,
    /// The issuers whose subjects are accepted; `None` for all.
    pub(super) subject_issuers: Option<Vec<String>>,
    verifier: EventVerifier,
    /// Created by the first token. Tokens wait here, so that a slow fetch occupies only one thread.
    refresher: Arc<tokio::sync::Mutex<Option<JwksRefresher>>>,
    begun: Instant,
}

impl Receivers {
    pub(super) fn of(&self, tenant: &TenantId, transmitter: &Transmitter) -> Result<Arc<Receiver>, Error> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let name = (tenant.clone(), transmitter.id.clone());
        if let Some(receiver) = known.get(&name).filter(|receiver| receiver.transmitter == *transmitter) {
            return Ok(Arc::clone(receiver));
        }
        if known.len() >= KEPT_MAX {
            known.clear();
        }
        let receiver = Arc::new(Receiver::new(transmitter)?);
        known.insert(name, Arc::clone(&receiver));
        Ok(receiver)
    }
}

impl Receiver {
    pub(crate) fn new(transmitter: &Transmitter) -> Result<Self, Error> {
        let Transmitter { id, issuer, audiences, jwks_url, jwks, subject, rules, signature_only, .. } = transmitter;
        let invalid = |field: &str, problem: &str| error::invalid(&format!("transmitter.{field}"), problem);
        if !id.as_str().bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
            return Err(invalid("id", &format!("`{id}` is part of a URL: use only letters, digits, `-` and `_`")));
        }
        for (field, texts) in
            [("issuer", std::slice::from_ref(issuer)), ("audiences", &audiences[..]), ("rules", &rules[..])]
        {
            if texts.is_empty() || texts.iter().any(|text| text.is_empty() || text.len() > TEXT_BYTES_MAX) {
                return Err(invalid(field, &format!("a value is required, of at most {TEXT_BYTES_MAX} bytes")));
            }
            if texts.len() > ENTRIES_MAX {
                return Err(invalid(field, &format!("there are {} values: give at most {ENTRIES_MAX}", texts.len())));
            }
        }
        let (field, keys) = match (jwks_url, jwks) {
            (None, None) => ("issuer", TransmitterKeys::Discovered),
            (Some(url), None) => ("jwks_url", TransmitterKeys::Url(url)),
            (None, Some(set)) if set.len() <= JWKS_BYTES_MAX => ("jwks", TransmitterKeys::Given(set)),
            (None, Some(_)) => {
                return Err(invalid("jwks", &format!("the limit is {JWKS_BYTES_MAX} bytes: give a URL")));
            }
            (Some(_), Some(_)) => return Err(invalid("jwks", "the keys have a URL too: give only one of them")),
        };
        let rules = Rules::parse(rules).map_err(|problem| invalid("rules", &problem.to_string()))?;
        if *signature_only && rules.set_not_before() {
            let problem = "`not-before` needs a caller with `signal` over `system`: require a credential";
            return Err(invalid("signature_only", problem));
        }
        let (mapping, listed) = subject
            .split_once(SUBJECT_ISSUERS)
            .map_or((subject.as_str(), None), |(mapping, listed)| (mapping, Some(listed)));
        let mapping = Mapping::parse(mapping).map_err(|problem| invalid("subject", &problem.to_string()))?;
        if listed.is_some_and(|listed| listed.trim().is_empty() || listed.len() > ENTRIES_MAX * TEXT_BYTES_MAX) {
            let max = ENTRIES_MAX * TEXT_BYTES_MAX;
            return Err(invalid("subject", &format!("`from` needs issuers, of at most {max} bytes in all")));
        }
        let subject_issuers = match listed {
            Some(listed) => Some(listed.split_whitespace().map(str::to_owned).collect()),
            None => (!mapping.includes_issuer()).then(|| vec![issuer.clone()]),
        };
        if matches!(mapping, Mapping::Scim) && rules.set_not_before() {
            let problem =
                "`not-before` applies in every tenant, and `scim` lets this one choose the subject: give a template";
            return Err(invalid("subject", problem));
        }
        Ok(Self {
            transmitter: transmitter.clone(),
            rules,
            mapping,
            subject_issuers,
            verifier: EventVerifier::new(issuer, audiences, keys).map_err(|why| invalid(field, &why.to_string()))?,
            refresher: Arc::default(),
            begun: Instant::now(),
        })
    }

    /// Returns why only an administrator of the cluster may set the transmitter up, if that is so.
    pub(crate) fn needs_system(&self) -> Option<&'static str> {
        if self.rules.set_not_before() {
            return Some("a not-before time applies in every tenant: remove that action");
        }
        self.verifier.to_fetch().map(|_| "the nodes would connect to its URL: give its keys with `--jwks-file`")
    }

    pub(super) async fn verify(self: &Arc<Self>, token: String, clock: Clock) -> Result<SecurityEvent, Error> {
        let receiver = Arc::clone(self);
        let mut refresher = Arc::clone(&self.refresher).lock_owned().await;
        let mut verify = move || receiver.fetch_and_verify(&mut refresher, &token, &clock);
        // The simulation has one thread, and another would make it nondeterministic.
        if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread && self.verifier.to_fetch().is_none() {
            return verify();
        }
        tokio::task::spawn_blocking(verify).await.unwrap_or_else(|problem| Err(Error::internal(problem.to_string())))
    }

    fn fetch_and_verify(
        &self,
        refresher: &mut Option<JwksRefresher>,
        token: &str,
        clock: &Clock,
    ) -> Result<SecurityEvent, Error> {
        let mut is_current = self.refresh(refresher, clock);
        let mut verified = self.verifier.verify(token, clock);
        if !is_current
            && let Err(jwt::Error::UnknownKey { .. }) = verified
            && let Some(running) = refresher
        {
            running.demand_now(self.begun.elapsed());
            is_current = self.refresh(refresher, clock);
            verified = self.verifier.verify(token, clock);
        }
        verified.map_err(|problem| match problem {
            // A transmitter drops an event that is rejected, and repeats one that fails.
            jwt::Error::NoKeys { .. } | jwt::Error::UnknownKey { .. } if !is_current => {
                reason::SIGNAL_KEYS_UNAVAILABLE.error(problem.to_string())
            }
            jwt::Error::Issuer { given } => {
                rejected("invalid_issuer", format!("the issuer `{given}` is not that of the transmitter: correct it"))
            }
            jwt::Error::Type { given } => {
                rejected("invalid_request", format!("the token is of type `{given}`: send a `secevent+jwt`"))
            }
            jwt::Error::Audience { .. } => rejected("invalid_audience", problem.to_string()),
            jwt::Error::Algorithm { .. }
            | jwt::Error::UnknownKey { .. }
            | jwt::Error::NoKeyId { .. }
            | jwt::Error::KeyKind { .. }
            | jwt::Error::Signature { .. } => rejected("invalid_key", problem.to_string()),
            _ => rejected("invalid_request", problem.to_string()),
        })
    }

    /// Fetches the keys if that is due. Returns whether they are now known to be current.
    fn refresh(&self, refresher: &mut Option<JwksRefresher>, clock: &Clock) -> bool {
        let Some(trusted) = self.verifier.to_fetch() else { return true };
        let mut step = || {
            let mut running = match refresher.take() {
                Some(running) => running,
                None => JwksRefresher::new(trusted.clone())?.with_pause(FETCH_PAUSE),
            };
            let fetched = running.step(self.begun.elapsed(), clock.reading);
            *refresher = Some(running);
            fetched.transpose()
        };
        match step() {
            Ok(fetched) => fetched.is_some(),
            Err(problem) => {
                let transmitter = &self.transmitter.id;
                let why = crate::auth::describe(&problem);
                tracing::warn!(%transmitter, why, "failed to fetch the keys of a transmitter");
                false
            }
        }
    }
}
