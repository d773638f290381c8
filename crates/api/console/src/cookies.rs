//! Cookies that only the nodes of this cluster can read or create.

use std::time::Duration;

use axum::http::header::{COOKIE, SET_COOKIE};
use axum::http::{HeaderMap, HeaderValue};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use portcullis_model::Timestamp;
use portcullis_service::{Error, error};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};

use crate::params::{self, Params};

/// Browsers drop a cookie of more than 4,096 bytes, including its name.
const PART_BYTES_MAX: usize = 3_800;
const SALT_BYTES: usize = 24;
const EXPIRES: &str = "_expires";

pub(crate) struct Kind {
    name: &'static str,
    lifetime: Duration,
    /// The number of cookies over which a long value may be split.
    parts: usize,
}

/// The signed-in user. Three parts leave room for the other headers of a request.
pub(crate) const SESSION: Kind = Kind { name: "session", lifetime: Duration::from_hours(12), parts: 3 };
/// A sign-in that is in progress at an identity provider.
pub(crate) const ATTEMPT: Kind = Kind { name: "sign-in", lifetime: Duration::from_mins(10), parts: 1 };
/// A message for the next page.
pub(crate) const MESSAGE: Kind = Kind { name: "message", lifetime: Duration::from_secs(30), parts: 1 };

/// Reads and writes the cookies of one request.
pub(crate) struct Jar {
    key: hmac::Key,
    is_secure: bool,
    now: Timestamp,
}

impl Jar {
    pub(crate) fn new(key: &[u8], is_secure: bool, now: Timestamp) -> Self {
        Self { key: hmac::Key::new(hmac::HMAC_SHA256, key), is_secure, now }
    }

    /// Returns a cookie's fields, unless it is missing, forged or expired.
    pub(crate) fn read(&self, kind: &Kind, request: &HeaderMap) -> Option<Params> {
        let find = |part| value(request, &self.name(kind, part));
        let mut sealed = URL_SAFE_NO_PAD.decode((0..kind.parts).map_while(find).collect::<Vec<_>>().concat()).ok()?;
        let (salt, sealed) = sealed.split_at_mut_checked(SALT_BYTES)?;
        let (cipher, nonce) = self.cipher(salt);
        let fields = Params::parse(cipher.open_in_place(nonce, Aad::from(kind.name), sealed).ok()?);
        (self.now.0 < fields.get(EXPIRES).parse::<i64>().ok()?).then_some(fields)
    }

    /// Sets a cookie. Fails if a browser could not store it.
    pub(crate) fn write(&self, kind: &Kind, fields: &[(&str, &str)], response: &mut HeaderMap) -> Result<(), Error> {
        let expires = self.now.plus_ms(kind.lifetime.as_secs() * 1_000).0.to_string();
        let mut sealed = params::encode(&[fields, &[(EXPIRES, expires.as_str())]].concat()).into_bytes();
        let salt: [u8; SALT_BYTES] = random();
        let (cipher, nonce) = self.cipher(&salt);
        cipher
            .seal_in_place_append_tag(nonce, Aad::from(kind.name), &mut sealed)
            .expect("INVARIANT: a cookie is short");
        let value = URL_SAFE_NO_PAD.encode([salt.as_slice(), &sealed].concat());
        let max = kind.parts * PART_BYTES_MAX;
        if value.len() > max {
            let problem = format!(
                "{} bytes exceed the {max} that fit in cookies: use fewer claims or a shorter link",
                value.len()
            );
            return Err(error::invalid(kind.name, &problem));
        }
        self.set(kind, &value, response);
        Ok(())
    }

    pub(crate) fn clear(&self, kind: &Kind, response: &mut HeaderMap) {
        self.set(kind, "", response);
    }

    fn set(&self, kind: &Kind, mut value: &str, response: &mut HeaderMap) {
        for part in 0..kind.parts {
            let (head, rest) = value.split_at(value.len().min(PART_BYTES_MAX));
            value = rest;
            let age = if head.is_empty() { 0 } else { kind.lifetime.as_secs() };
            let name = self.name(kind, part);
            let secure = if self.is_secure { "; Secure" } else { "" };
            // `Strict` would sign out a user who follows a link from a chat message or returns from the identity provider.
            let line = format!("{name}={head}; Path=/; Max-Age={age}; HttpOnly; SameSite=Lax{secure}");
            response.append(SET_COOKIE, HeaderValue::try_from(line).expect("INVARIANT: a cookie is printable ASCII"));
        }
    }

    /// The prefix keeps other hosts of the same domain from setting the cookie.
    fn name(&self, kind: &Kind, part: usize) -> String {
        format!("{}portcullis-{}-{part}", if self.is_secure { "__Host-" } else { "" }, kind.name)
    }

    /// Each cookie has its own key, because anonymous visitors can have any number of cookies sealed.
    fn cipher(&self, salt: &[u8]) -> (LessSafeKey, Nonce) {
        let key = UnboundKey::new(&CHACHA20_POLY1305, hmac::sign(&self.key, salt).as_ref());
        let key = key.expect("INVARIANT: a key is as long as a hash");
        (LessSafeKey::new(key), Nonce::assume_unique_for_key([0; NONCE_LEN]))
    }
}

/// Returns a cookie as the browser sent it.
pub(crate) fn value<'a>(request: &'a HeaderMap, name: &str) -> Option<&'a [u8]> {
    let cookies = request.get_all(COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    cookies.map(<[u8]>::trim_ascii).find_map(|cookie| cookie.strip_prefix(name.as_bytes())?.strip_prefix(b"="))
}

/// Returns 256 random bits as 43 characters that need no escaping.
pub(crate) fn random_token() -> String {
    URL_SAFE_NO_PAD.encode(random::<32>())
}

fn random<const BYTES: usize>() -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    SystemRandom::new().fill(&mut bytes).expect("INVARIANT: the system has a random number generator");
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cookie_opens_only_unchanged_unexpired_and_with_its_key() {
        let (jar, mut response, long) = (Jar::new(b"key", true, Timestamp(0)), HeaderMap::new(), "x".repeat(8_000));
        jar.write(&SESSION, &[("token", &long)], &mut response).unwrap();
        let lines = response.get_all(SET_COOKIE).iter().map(|line| line.to_str().unwrap().split(';').next().unwrap());
        let line = lines.collect::<Vec<_>>().join("; ");
        let read = |jar: &Jar, line: &str| {
            let request = HeaderMap::from_iter([(COOKIE, line.parse().unwrap())]);
            jar.read(&SESSION, &request).map(|fields| fields.get("token").to_owned())
        };
        assert_eq!(read(&jar, &line), Some(long.clone()));
        assert_eq!(read(&jar, &line.replace("-1=", "-1=AAAA")), None);
        assert_eq!(read(&Jar::new(b"other", true, Timestamp(0)), &line), None);
        assert_eq!(read(&Jar::new(b"key", true, Timestamp(12 * 3_600_000)), &line), None);
        assert!(jar.write(&SESSION, &[("token", &long.repeat(2))], &mut response).is_err());
    }
}
