//! The AWS environment variables and the shared credentials file. No metadata service is ever asked.

use std::path::PathBuf;
use std::time::Duration;
use std::{env, fs};

use rusty_s3::Credentials;
use ureq::tls::{Certificate, PemItem, RootCerts, TlsConfig};

use super::StoreError;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);
/// The time limit of one request, including the transfer of a part.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(5);

/// How S3 is reached.
pub(super) struct Environment {
    pub(super) endpoint: String,
    /// Whether the endpoint is that of AWS itself.
    pub(super) is_aws: bool,
    pub(super) region: String,
    pub(super) keys: Keys,
}

/// Where the credentials come from.
#[derive(Clone)]
pub(super) enum Keys {
    Fixed(Credentials),
    /// A profile in a file, which is read for each request so that it can be rotated.
    File(PathBuf, String),
}

impl Environment {
    pub(super) fn read() -> Result<Self, StoreError> {
        let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
        let endpoint = variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL"));
        let is_aws = endpoint.is_none();
        let endpoint = endpoint.or_else(|| region.as_ref().map(|region| format!("https://s3.{region}.amazonaws.com")));
        let endpoint = endpoint.ok_or_else(|| invalid("set AWS_REGION, or AWS_ENDPOINT_URL for another service"))?;
        let keys = match (variable("AWS_ACCESS_KEY_ID"), variable("AWS_SECRET_ACCESS_KEY")) {
            (Some(key), Some(secret)) => Keys::Fixed(credentials(key, secret, variable("AWS_SESSION_TOKEN"))),
            (None, None) => {
                let in_home = || PathBuf::from(variable("HOME").unwrap_or_default()).join(".aws/credentials");
                let path = variable("AWS_SHARED_CREDENTIALS_FILE").map_or_else(in_home, PathBuf::from);
                Keys::File(path, variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned()))
            }
            _ => return Err(invalid("set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")),
        };
        keys.current()?;
        Ok(Self { endpoint, is_aws, region: region.unwrap_or_else(|| "us-east-1".to_owned()), keys })
    }

    pub(super) fn agent(&self) -> Result<ureq::Agent, StoreError> {
        let authorities = if self.endpoint.starts_with("http://") { Vec::new() } else { authorities()? };
        let config = ureq::Agent::config_builder()
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_recv_response(Some(RESPONSE_TIMEOUT))
            .timeout_global(Some(REQUEST_TIMEOUT))
            .max_redirects(0)
            .max_redirects_will_error(false)
            .http_status_as_error(false)
            .user_agent("portcullis")
            .tls_config(TlsConfig::builder().root_certs(RootCerts::Specific(authorities.into())).build());
        Ok(config.build().new_agent())
    }
}

impl Keys {
    pub(super) fn current(&self) -> Result<Credentials, StoreError> {
        let (path, profile) = match self {
            Self::Fixed(credentials) => return Ok(credentials.clone()),
            Self::File(path, profile) => (path, profile),
        };
        let found = fs::read_to_string(path).map_err(|error| error.to_string());
        let found = found.and_then(|text| in_profile(&text, profile).ok_or_else(|| "it has no such keys".to_owned()));
        found.map_err(|cause| {
            invalid(&format!(
                "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or put the keys of profile `{profile}` in `{}` ({cause})",
                path.display()
            ))
        })
    }
}

fn in_profile(text: &str, profile: &str) -> Option<Credentials> {
    let heading = format!("[{profile}]");
    let value = |name: &str| {
        let lines = text.lines().map(str::trim).skip_while(|line| *line != heading).skip(1);
        let mut pairs = lines.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
        pairs.find(|(key, _)| key.trim().eq_ignore_ascii_case(name)).map(|(_, value)| value.trim().to_owned())
    };
    Some(credentials(value("aws_access_key_id")?, value("aws_secret_access_key")?, value("aws_session_token")))
}

fn credentials(key: String, secret: String, token: Option<String>) -> Credentials {
    match token {
        Some(token) => Credentials::new_with_token(key, secret, token),
        None => Credentials::new(key, secret),
    }
}

fn authorities() -> Result<Vec<Certificate<'static>>, StoreError> {
    let found: Vec<_> = if let Some(path) = variable("AWS_CA_BUNDLE") {
        let pem = fs::read(&path).map_err(|error| invalid(&format!("cannot read AWS_CA_BUNDLE `{path}`: {error}")))?;
        let certificate = |item| if let Ok(PemItem::Certificate(found)) = item { Some(found) } else { None };
        ureq::tls::parse_pem(&pem).filter_map(certificate).collect()
    } else {
        let system = rustls_native_certs::load_native_certs().certs;
        system.iter().map(|certificate| Certificate::from_der(certificate).to_owned()).collect()
    };
    if found.is_empty() {
        return Err(invalid("no CA certificate was found: install the system's, or set AWS_CA_BUNDLE to a PEM file"));
    }
    Ok(found)
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
}

pub(super) fn invalid(remedy: &str) -> StoreError {
    StoreError::Configuration(remedy.to_owned())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_profile_ends_at_the_next_heading() {
        let text = "[a]\naws_access_key_id=A\n[b]\r\naws_access_key_id = B\naws_secret_access_key = s=\n";
        assert!(super::in_profile(text, "a").is_none());
        let found = super::in_profile(text, "b").unwrap();
        assert_eq!((found.key(), found.secret(), found.token()), ("B", "s=", None));
    }
}
