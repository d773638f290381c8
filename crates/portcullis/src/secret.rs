//! What is not shown: secret settings, and secrets that were given where they do not belong.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

use portcullis_identity::api_key::ApiKey;
use portcullis_pki::JoinSecret;
use serde::{Deserialize, Serialize, Serializer};

/// What is shown in place of a secret.
const SHOWN: &str = "(set)";

/// A text that is neither printed nor logged.
#[derive(Clone, Deserialize)]
pub(crate) struct Secret(String);

/// What to say of an argument that is an API key or a join token, without repeating it.
pub(crate) fn misplaced(argument: &str) -> Option<String> {
    let value = argument.split_once('=').map_or(argument, |(_, value)| value);
    let (what, remedy) = if let Ok(key) = ApiKey::parse(value) {
        (
            "an API key",
            format!("name its file by `--api-key-file`; to rotate or revoke it, give its id, `{}`", key.id()),
        )
    } else {
        value.parse::<JoinSecret>().ok()?;
        let remedy =
            "name its file by `--join-token-file`; to revoke it, give the id that `cluster join-token list` shows";
        ("a join token", remedy.to_owned())
    };
    Some(format!("{what} was given on the command line, which other users of this machine can see: {remedy}"))
}

impl Secret {
    /// The text itself, for whoever has to compare with it.
    pub(crate) fn reveal(&self) -> &str {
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
