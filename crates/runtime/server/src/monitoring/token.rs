//! The monitoring token. Its file is read for each request, so replacing or deleting the file takes effect at once.

use std::path::{Path, PathBuf};

use portcullis_identity::api_key;
use subtle::ConstantTimeEq;

/// 128 bits, in hexadecimal.
const CHARACTERS_MIN: usize = 32;
const FILE_BYTES_MAX: usize = 4_096;

/// A file that held a valid token when it was opened.
#[derive(Clone, Debug)]
pub struct TokenFile(PathBuf);

/// An unusable token file. No message contains the file's contents.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error("cannot read `{}`", .0.display())]
    Unreadable(PathBuf, #[source] std::io::Error),
    /// The file holds an API key.
    #[error(
        "`{}` contains an API key, which would still be accepted after it is revoked: create a token with `openssl rand -hex 32`",
        .0.display()
    )]
    ApiKey(PathBuf),
    /// The file holds something else.
    #[error(
        "`{}` must contain one token of at least {CHARACTERS_MIN} letters, digits or `_-+/=`: create it with `openssl rand -hex 32`",
        .0.display()
    )]
    Malformed(PathBuf),
}

impl TokenFile {
    /// Fails unless the file holds a valid token.
    pub fn open(path: &Path) -> Result<Self, TokenError> {
        read(path).map(|_| Self(path.to_owned()))
    }

    /// Returns whether `presented` is the token that the file holds now.
    pub(crate) fn holds(&self, presented: &str) -> Result<bool, TokenError> {
        Ok(read(&self.0)?.as_bytes().ct_eq(presented.as_bytes()).into())
    }
}

fn read(path: &Path) -> Result<String, TokenError> {
    let text = portcullis_input::read_file(path, FILE_BYTES_MAX);
    let text = text.map_err(|error| TokenError::Unreadable(path.to_owned(), error))?;
    let token = text.trim();
    if token.starts_with(api_key::PREFIX) {
        return Err(TokenError::ApiKey(path.to_owned()));
    }
    // Without dots, it cannot be a JSON Web Token either.
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-+/=".contains(&byte);
    if token.len() < CHARACTERS_MIN || !token.bytes().all(is_allowed) {
        return Err(TokenError::Malformed(path.to_owned()));
    }
    Ok(token.to_owned())
}
