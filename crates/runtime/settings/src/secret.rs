//! Redacts secret settings, and detects secrets passed on the command line.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

use portcullis_identity::api_key::ApiKey;
use portcullis_pki::JoinSecret;
use serde::{Deserialize, Serialize, Serializer};

/// The placeholder for a secret.
const SHOWN: &str = "(set)";

/// A string that is never printed or logged.
#[derive(Clone, Deserialize)]
pub struct Secret(String);

/// Returns an error message if the argument is an API key or a join token, without echoing it.
pub fn misplaced(argument: &str) -> Option<String> {
    let value = argument.split_once('=').map_or(argument, |(_, value)| value);
    let (what, remedy) = if let Ok(key) = ApiKey::parse(value) {
        (
            "an API key",
            format!("pass it in a file with `--api-key-file`; to rotate or revoke it, give its id, `{}`", key.id()),
        )
    } else {
        value.parse::<JoinSecret>().ok()?;
        let remedy = "pass it in a file with `--join-token-file`; to revoke it, give the id that `cluster join-token \
             list` shows";
        ("a join token", remedy.to_owned())
    };
    Some(format!("{what} was given on the command line, which other users of this machine can see: {remedy}"))
}

impl Secret {
    /// Returns the secret itself, for comparison.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl FromStr for Secret {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self(text.to_owned()))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(SHOWN)
    }
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(SHOWN)
    }
}

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(SHOWN)
    }
}
