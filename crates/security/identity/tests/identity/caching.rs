//! The token cache.

use crate::fixture::{NOW, TokenBuilder, give, verified, verifier};
use crate::keys::{self, ED25519, RSA};

#[test]
fn a_cached_token_is_invalidated_when_the_keys_change() {
    let (verifier, token) = (verifier(), TokenBuilder::good().token());
    let before = keys::set(&[("ed", &ED25519[0])]);
    for (set, expected) in [
        (before.clone(), ""),
        (before.clone(), ""),
        // A different key with the same ID.
        (keys::set(&[("ed", &ED25519[1])]), "the signature of the token is wrong"),
        (before.clone(), ""),
        (keys::set(&[("rsa", &RSA[0])]), "the token is signed with the key `ed`"),
        (before, ""),
    ] {
        give(&verifier, 0, &set);
        for _ in 0..2 {
            let found = verified(&verifier, &token, &NOW).map(drop).err().unwrap_or_default();
            assert!(found.starts_with(expected) && found.is_empty() == expected.is_empty(), "{found}");
        }
    }
}

#[test]
fn another_issuers_keys_do_not_invalidate_the_cache() {
    let (verifier, token) = (verifier(), TokenBuilder::good().token());
    let first = verifier.verify(&token, &NOW, |_| None).unwrap();
    give(&verifier, 1, &keys::set(&[("new", &ED25519[1])]));
    // The same allocation, so it came from the cache.
    assert!(std::sync::Arc::ptr_eq(&first, &verifier.verify(&token, &NOW, |_| None).unwrap()));
}

#[test]
fn memory_is_bounded() {
    let verifier = verifier();
    for number in 0..500 {
        let token = TokenBuilder::good().claim("jti", &format!("\"{number}\"")).token();
        assert!(verified(&verifier, &token, &NOW).is_ok());
        assert!(verifier.cached_tokens() <= 112, "{} after {number}", verifier.cached_tokens());
    }
}
