//! The age keys that encrypt and decrypt files. They are of the post-quantum hybrid kind, ML-KEM-768 with X25519.

use std::fmt;

use age::pq;
use age::secrecy::ExposeSecret;

/// The maximum number of recipients of a file.
const RECIPIENTS_MAX: usize = 32;
const IDENTITY_PREFIX: &str = "AGE-SECRET-KEY-";

/// A key that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The text is not a post-quantum recipient. It is abbreviated.
    #[error(
        "`{0}` is not a post-quantum age recipient: give the `age1pq1…` key from `portcullis backup keygen` or \
         `age-keygen -pq`"
    )]
    Recipient(String),
    /// A secret key was given in place of a public one. It is not repeated.
    #[error("a secret age key was given as a recipient: give its public key, which starts with `age1`")]
    SecretAsRecipient,
    /// There are too many recipients.
    #[error("{0} recipients were given, and the limit is {RECIPIENTS_MAX}")]
    TooMany(usize),
    /// A line of an identity file is not a post-quantum identity.
    #[error("line {0} is not a post-quantum age identity: give the file that `portcullis backup keygen` wrote")]
    Identity(usize),
    /// An identity file has only comments.
    #[error("the file has no age identity: give the file that `portcullis backup keygen` wrote")]
    NoIdentity,
}

/// The public keys for which a file is encrypted. Without any, it is not encrypted.
#[derive(Clone, Default)]
pub struct Recipients(pub(crate) Vec<pq::Recipient>);

/// The secret keys with which a file may be decrypted.
#[derive(Clone, Default)]
pub struct Identities(pub(crate) Vec<pq::Identity>);

impl Recipients {
    /// Parses `age1pq1…` keys.
    pub fn parse(texts: &[String]) -> Result<Self, KeyError> {
        if texts.len() > RECIPIENTS_MAX {
            return Err(KeyError::TooMany(texts.len()));
        }
        let parse = |text: &String| {
            if text.to_ascii_uppercase().contains(IDENTITY_PREFIX) {
                return Err(KeyError::SecretAsRecipient);
            }
            text.trim().parse().map_err(|_| KeyError::Recipient(abbreviate(text)))
        };
        texts.iter().map(parse).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the public keys in full.
    pub fn texts(&self) -> Vec<String> {
        self.0.iter().map(ToString::to_string).collect()
    }

    /// Whether no recipient is a classic key. True if there are none.
    pub fn is_post_quantum(&self) -> bool {
        true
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
        let keys = keys.map(|(number, line)| line.parse().map_err(|_| KeyError::Identity(number)));
        let keys: Vec<pq::Identity> = keys.collect::<Result<_, _>>()?;
        if keys.is_empty() { Err(KeyError::NoIdentity) } else { Ok(Self(keys)) }
    }
}

impl fmt::Debug for Recipients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(|key| abbreviate(&key.to_string())).collect::<Vec<_>>().join(","))
    }
}

impl fmt::Debug for Identities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Identities(…)")
    }
}

/// Shortens a recipient, which has about 2,000 characters, for a message.
fn abbreviate(text: &str) -> String {
    text.char_indices().nth(32).map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

/// Generates a key pair, and returns the text of its identity file and its recipient.
pub fn generate_identity() -> (String, String) {
    let identity = pq::Identity::generate();
    let recipient = identity.to_public().to_string();
    (format!("# public key: {recipient}\n{}\n", identity.to_string().expose_secret()), recipient)
}
