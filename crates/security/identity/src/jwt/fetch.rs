//! Fetches issuers' keys (JWKS).
//!
//! Keys come only from the configured location or the one that the issuer's discovery document names: redirects are not
//! followed, only a configured proxy is used, and tokens have no influence on the request. Responses are limited in time and size. After a failed fetch the last good keys stay in
//! use until they are older than the issuer's `jwks-max-age`. A set that is too large is no failed fetch: the issuer has replaced
//! its keys, so the old ones are withdrawn.
//!
//! Calls block, so they must run on a thread that is allowed to block.

#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "this file does the crate's input and output")]

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use portcullis_model::Timestamp;

use super::agent::{FetchError, TIME_LIMIT, agent, read};
use super::discovery;
use super::jwks::{FETCHED_BYTES_MAX, KeySet, SET_BYTES_MAX, SetError};
use super::key_source::{KeySource, Remote, is_same_origin};
use super::schedule::Schedule;
use super::verifier::Trusted;
use crate::jwt::error::TOKEN_BYTES_MAX;

#[derive(Debug)]
pub struct JwksRefresher {
    trusted: Trusted,
    source: Source,
    schedule: Schedule,
    /// When the last fetch succeeded, on the `elapsed` clock of [`Self::step`].
    fetched_at: Option<Duration>,
    defects: Vec<SetError>,
}

#[derive(Debug)]
enum Source {
    Url { agent: ureq::Agent, remote: Box<Remote> },
    File { path: PathBuf, seen: Option<Version> },
}

/// The metadata used to detect that a file has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Version {
    modified: SystemTime,
    length: u64,
    inode: u64,
}

impl JwksRefresher {
    /// Creates a refresher and loads its CA certificates. It does not fetch keys yet.
    pub fn new(trusted: Trusted) -> Result<Self, FetchError> {
        let source = match &trusted.issuer.keys {
            KeySource::Remote(remote) => Source::Url { agent: agent(remote, TIME_LIMIT)?, remote: remote.clone() },
            KeySource::File(path) => Source::File { path: path.clone(), seen: None },
        };
        Ok(Self { trusted, source, schedule: Schedule::default(), fetched_at: None, defects: Vec::new() })
    }

    /// Leaves at least `pause` between fetches on demand. Anyone can invent a key ID, so a caller needs it unless it steps at a fixed rate.
    pub fn with_pause(self, pause: Duration) -> Self {
        Self { schedule: Schedule::with_pause(pause), ..self }
    }

    /// Demands a fetch, unless a step at `elapsed` would postpone it. A later step would then fetch for a token that needs no new keys,
    /// and start another pause for the one that does.
    pub fn demand_now(&self, elapsed: Duration) {
        if self.schedule.is_due(elapsed, true) {
            self.trusted.keys.demand();
        }
    }

    /// Treats the keys that the issuer already has as fetched at `elapsed` zero, so that they reach their maximum age.
    pub fn adopt_keys(&mut self) {
        self.fetched_at = Some(Duration::ZERO);
    }

    /// Returns the issuer whose keys are refreshed.
    pub fn trusted(&self) -> &Trusted {
        &self.trusted
    }

    /// Returns the reasons why keys in the last fetched set were skipped.
    pub fn defects(&self) -> &[SetError] {
        &self.defects
    }

    /// Returns whether fetches have failed for an hour, or for half of the keys' maximum age if that is less.
    pub fn is_stale(&self, elapsed: Duration) -> bool {
        self.age(elapsed) > (self.trusted.issuer.jwks_max_age / 2).min(Duration::from_hours(1)) + TIME_LIMIT
    }

    /// Returns whether the issuer has no keys, because none were ever fetched or they exceeded their maximum age.
    pub fn has_no_keys(&self, elapsed: Duration) -> bool {
        self.fetched_at.is_none() || self.age(elapsed) > self.trusted.issuer.jwks_max_age
    }

    /// Returns the time since the last successful fetch, or zero if there was none.
    pub fn age(&self, elapsed: Duration) -> Duration {
        self.fetched_at.map_or(Duration::ZERO, |at| elapsed.saturating_sub(at))
    }

    /// Fetches the keys if a refresh is due, and returns whether they changed. Call it about once a second, with the
    /// time since an arbitrary fixed start and the wall-clock time.
    pub fn step(&mut self, elapsed: Duration, now: Timestamp) -> Option<Result<bool, FetchError>> {
        if self.age(elapsed) > self.trusted.issuer.jwks_max_age {
            self.trusted.keys.clear();
        }
        let ticket = self.trusted.keys.last_ticket();
        let is_demanded = !self.trusted.keys.is_satisfied(ticket);
        if !self.schedule.is_due(elapsed, is_demanded) && !self.source.has_changed() {
            return None;
        }
        let fetched = self.source.fetch(&self.trusted.issuer.issuer);
        match &fetched {
            Ok(_) => self.schedule.succeeded(elapsed, is_demanded),
            Err(_) => self.schedule.failed(elapsed),
        }
        Some(fetched.map(|(set, defects)| {
            self.fetched_at = Some(elapsed);
            self.defects = defects;
            let has_changed = self.trusted.keys.replace(set, now);
            self.trusted.keys.satisfy(ticket);
            has_changed
        }))
    }
}

impl Source {
    /// Returns whether the source has changed and should be read before the next scheduled refresh.
    fn has_changed(&self) -> bool {
        match self {
            Self::Url { .. } => false,
            // A missing file is retried on the normal schedule.
            Self::File { path, seen } => Version::of(path).is_ok_and(|version| Some(version) != *seen),
        }
    }

    fn fetch(&mut self, issuer: &str) -> Result<(KeySet, Vec<SetError>), FetchError> {
        let (location, bytes) = match self {
            Self::Url { agent, remote } => {
                let (url, bearer) = locate(agent, remote, issuer)?;
                let bytes = get(agent, &url, bearer.as_deref(), FETCHED_BYTES_MAX);
                (url, bytes)
            }
            Self::File { path, seen } => {
                // Record the version before reading, so that a concurrent change is detected next time.
                *seen = Version::of(path).ok();
                (path.display().to_string(), read(path, FETCHED_BYTES_MAX))
            }
        };
        if bytes.as_ref().is_err_and(is_too_large) {
            return Ok((KeySet::default(), vec![SetError::TooLong(FETCHED_BYTES_MAX)]));
        }
        KeySet::parse_usable(&bytes?).map_err(|source| FetchError::Set { location, source })
    }
}

fn is_too_large(error: &FetchError) -> bool {
    matches!(error, FetchError::Url { source, .. } if matches!(**source, ureq::Error::BodyExceedsLimit(_)))
        || matches!(error, FetchError::File { source, .. } if source.kind() == io::ErrorKind::FileTooLarge)
}

/// Returns the URL of the keys and the bearer token for it. Discovery is repeated every time, because an issuer may move its keys.
fn locate(agent: &ureq::Agent, remote: &Remote, issuer: &str) -> Result<(String, Option<String>), FetchError> {
    let mut bearer = remote.bearer_file.as_deref().map(bearer).transpose()?;
    let mut url = remote.url.to_string();
    if remote.is_discovery {
        let document = get(agent, &url, bearer.as_deref(), SET_BYTES_MAX)?;
        let found = discovery::jwks_url(&document, issuer, &remote.url);
        let found = found.map_err(|source| FetchError::Discovery { url, source })?;
        // The keys may be hosted by a third party, which must not learn the token.
        if !is_same_origin(&found, &remote.url) {
            bearer = None;
        }
        url = found.to_string();
    }
    Ok((url, bearer))
}

/// Reads a bearer token. It is read for every fetch, because Kubernetes replaces the file as the token expires.
fn bearer(path: &Path) -> Result<String, FetchError> {
    let bytes = read(path, TOKEN_BYTES_MAX)?;
    let text = String::from_utf8_lossy(&bytes);
    let token = text.trim_start_matches('\u{feff}').trim();
    if token.is_empty() || bytes.len() > TOKEN_BYTES_MAX || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(FetchError::Bearer { path: path.to_owned() });
    }
    Ok(token.to_owned())
}

fn get(agent: &ureq::Agent, url: &str, bearer: Option<&str>, bytes_max: usize) -> Result<Vec<u8>, FetchError> {
    let failed = |source| FetchError::Url { url: url.to_owned(), source: Box::new(source) };
    let mut request = agent.get(url).header("accept", "application/jwk-set+json, application/json");
    if let Some(token) = bearer {
        request = request.header("authorization", format!("Bearer {token}"));
    }
    let mut answer = request.call().map_err(failed)?;
    let status = answer.status().as_u16();
    if status != 200 {
        return Err(FetchError::Status { url: url.to_owned(), status });
    }
    answer.body_mut().with_config().limit(bytes_max as u64).read_to_vec().map_err(failed)
}

impl Version {
    fn of(path: &Path) -> io::Result<Self> {
        let found = path.metadata()?;
        Ok(Self { modified: found.modified()?, length: found.len(), inode: found.ino() })
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests need not be pure")]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    #[test]
    fn withdrawn_and_outdated_keys_are_not_trusted() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let issuer = serde_json::json!([{
            "issuer": "https://a", "audiences": ["a"], "algorithms": ["EdDSA"], "subject": "user:{sub}",
            "jwks-file": file.path(), "jwks-max-age": "1h",
        }]);
        let issuers: crate::jwt::Issuers = serde_json::from_value(issuer).unwrap();
        let trusted = Trusted { issuer: std::sync::Arc::clone(&issuers.0[0]), keys: std::sync::Arc::default() };
        let mut refresher = JwksRefresher::new(trusted).unwrap();
        let key =
            |id: &str, x: &str| format!(r#"{{"kid":"{id}","kty":"OKP","crv":"Ed25519","x":"{}A"}}"#, x.repeat(42));
        let (old, new, short) = (key("old", "A"), key("new", "B"), r#"{"kty":"RSA","n":"AQAB","e":"AQAB"}"#);
        // The minute, the key list, the trusted IDs, the number of defects, and whether the set is stale.
        for (minute, keys, ids, defects, is_stale) in [
            (0, format!("[{old}]"), "old", 0, false),
            (10, format!("[{short},{new},{new}]"), "new", 1, false),
            (20, format!("[{old},{new},{}]", key("new", "C")), "old", 1, false),
            (30, "[]".to_owned(), "", 1, false),
            (40, format!("[{new}]"), "new", 0, false),
            (80, "broken".to_owned(), "new", 0, true),
            (101, "broken".to_owned(), "", 0, true),
            (110, format!("[{new}]"), "new", 0, false),
        ] {
            std::fs::write(file.path(), format!(r#"{{"keys":{keys}}}"#)).unwrap();
            let elapsed = Duration::from_mins(minute);
            refresher.step(elapsed, Timestamp(0));
            let set = &refresher.trusted.keys.current().unwrap().set;
            let trusted: String = ["old", "new"].into_iter().filter(|id| set.with_id(id).is_some()).collect();
            assert_eq!(
                (&*trusted, refresher.defects().len(), refresher.is_stale(elapsed)),
                (ids, defects, is_stale),
                "{minute}"
            );
        }
    }

    #[test]
    fn a_stalled_response_times_out() {
        for started in ["", "HTTP/1.1 200 OK\r\n", "HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\n{"] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let url = format!("http://{}/keys", listener.local_addr().unwrap());
            let server = thread::spawn(move || {
                let (mut stream, _) = listener.accept().unwrap();
                stream.write_all(started.as_bytes()).unwrap();
                // Returns when the client disconnects.
                let mut received = Vec::new();
                let _ = stream.read_to_end(&mut received);
                received
            });
            let remote = Remote {
                url: url.parse().unwrap(),
                is_discovery: false,
                ca_file: None,
                proxy: None,
                bearer_file: None,
            };
            let agent = agent(&remote, Duration::from_millis(200)).unwrap();
            match get(&agent, &url, None, SET_BYTES_MAX) {
                Err(FetchError::Url { source, .. }) => assert!(matches!(*source, ureq::Error::Timeout(_)), "{source}"),
                other => panic!("{other:?}"),
            }
            drop(agent);
            assert!(server.join().unwrap().starts_with(b"GET /keys HTTP/1.1\r\n"));
        }
    }
}
