//! The age keys that encrypt and decrypt files. They are post-quantum (ML-KEM-768 with X25519) or classic (X25519).

#![expect(deprecated, reason = "operators have classic keys, which `age-keygen` creates by default")]

use std::fmt;

use age::secrecy::ExposeSecret;
use age::{pq, x25519};

/// The maximum number of recipients of a file.
const RECIPIENTS_MAX: usize = 32;
const IDENTITY_PREFIX: &str = "AGE-SECRET-KEY-";
/// How the X25519 points of small order begin. age parses them, and panics when it encrypts for one.
const SMALL_ORDER: [&str; 7] = [
    "age1qqqqqqqqqqqqqqqqqqqq",
    "age1qyqqqqqqqqqqqqqqqqqq",
    "age1anllllllllllllllllll",
    "age1ahllllllllllllllllll",
    "age1amllllllllllllllllll",
    "age1ur4h5lpmgxu2u9jku0a0",
    "age1t7wft09r2zxzfvwsk92e",
];

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The text is not a recipient. It is abbreviated.
    #[error("`{0}` is not an age recipient: give the `age1…` key from `portcullis backup keygen` or `age-keygen`")]
    Recipient(String),
    /// A secret key was given in place of a public one. It is not repeated.
    #[error("a secret age key was given as a recipient: give its public key, which starts with `age1`")]
    SecretAsRecipient,
    /// The recipients are of both kinds, which age refuses because the classic key would weaken the file.
    #[error("post-quantum (`age1pq1…`) and classic (`age1…`) recipients cannot be mixed: give keys of one kind")]
    Mixed,
    #[error("{0} recipients were given, and the limit is {RECIPIENTS_MAX}")]
    TooMany(usize),
    #[error("line {0} is not an age identity: give the file that `portcullis backup keygen` or `age-keygen` wrote")]
    Identity(usize),
    /// An identity file has only comments.
    #[error("the file has no age identity: give the file that `portcullis backup keygen` wrote")]
    NoIdentity,
}

/// The public keys for which a file is encrypted. Without any, it is not encrypted.
#[derive(Clone, Default)]
pub struct Recipients(pub(crate) Vec<Recipient>);

/// The secret keys with which a file may be decrypted.
#[derive(Clone, Default)]
pub struct Identities(pub(crate) Vec<Identity>);

#[derive(Clone)]
pub(crate) enum Recipient {
    PostQuantum(Box<pq::Recipient>),
    Classic(x25519::Recipient),
}

#[derive(Clone)]
pub(crate) enum Identity {
    PostQuantum(Box<pq::Identity>),
    Classic(x25519::Identity),
}

impl Recipients {
    /// Parses `age1pq1…` keys or `age1…` keys, which must all be of one kind.
    pub fn parse(texts: &[String]) -> Result<Self, KeyError> {
        if texts.len() > RECIPIENTS_MAX {
            return Err(KeyError::TooMany(texts.len()));
        }
        let parse = |text: &String| {
            if text.to_ascii_uppercase().contains(IDENTITY_PREFIX) {
                return Err(KeyError::SecretAsRecipient);
            }
            Recipient::parse(text.trim()).ok_or_else(|| KeyError::Recipient(abbreviate(text)))
        };
        let keys: Vec<_> = texts.iter().map(parse).collect::<Result<_, _>>()?;
        if keys.windows(2).any(|pair| pair[0].is_post_quantum() != pair[1].is_post_quantum()) {
            return Err(KeyError::Mixed);
        }
        Ok(Self(keys))
    }

    /// Returns the public keys in full.
    pub fn texts(&self) -> Vec<String> {
        let text = |key: &Recipient| match key {
            Recipient::PostQuantum(key) => key.to_string(),
            Recipient::Classic(key) => key.to_string(),
        };
        self.0.iter().map(text).collect()
    }

    /// Whether files are left unencrypted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Identities {
    /// Parses an age identity file: one key a line, with blank lines and `#` comments.
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        let lines = (1..).zip(text.lines().map(str::trim));
        let keys = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let keys = keys.map(|(number, line)| Identity::parse(line).ok_or(KeyError::Identity(number)));
        let keys: Vec<_> = keys.collect::<Result<_, _>>()?;
        if keys.is_empty() { Err(KeyError::NoIdentity) } else { Ok(Self(keys)) }
    }
}

impl Recipient {
    fn parse(text: &str) -> Option<Self> {
        if SMALL_ORDER.iter().any(|start| text.to_ascii_lowercase().starts_with(start)) {
            return None;
        }
        text.parse().map(Box::new).map(Self::PostQuantum).ok().or_else(|| text.parse().map(Self::Classic).ok())
    }

    fn is_post_quantum(&self) -> bool {
        matches!(self, Self::PostQuantum(_))
    }

    pub(crate) fn as_age(&self) -> &dyn age::Recipient {
        match self {
            Self::PostQuantum(key) => key.as_ref(),
            Self::Classic(key) => key,
        }
    }
}

impl Identity {
    fn parse(text: &str) -> Option<Self> {
        text.parse().map(Box::new).map(Self::PostQuantum).ok().or_else(|| text.parse().map(Self::Classic).ok())
    }

    pub(crate) fn as_age(&self) -> &dyn age::Identity {
        match self {
            Self::PostQuantum(key) => key.as_ref(),
            Self::Classic(key) => key,
        }
    }
}

impl fmt::Debug for Recipients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.texts().iter().map(|text| abbreviate(text)).collect::<Vec<_>>().join(","))
    }
}

impl fmt::Debug for Identities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Identities(…)")
    }
}

/// Shortens a recipient, which can have about 2,000 characters, for a message.
fn abbreviate(text: &str) -> String {
    text.char_indices().nth(32).map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

/// Generates a key pair, and returns the text of its identity file and its recipient.
pub fn generate_identity() -> (String, String) {
    let identity = pq::Identity::generate();
    let recipient = identity.to_public().to_string();
    (format!("# public key: {recipient}\n{}\n", identity.to_string().expose_secret()), recipient)
}
