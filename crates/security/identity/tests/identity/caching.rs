//! The token cache, and refreshes triggered by unknown keys.

use portcullis_model::{Clock, Timestamp};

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

#[test]
fn an_unknown_key_triggers_at_most_one_fetch_per_interval() {
    let verifier = verifier();
    let [one, two] = verifier.trusted() else { panic!("two issuers") };
    let unknown = TokenBuilder::good().header("kid", r#""new""#).token();
    for (now, expected) in [(1_500_000, true), (1_501_000, false), (1_529_999, false), (1_530_000, true)] {
        let refused = verified(&verifier, &unknown, &Clock { reading: Timestamp(now), error_ms: 250 }).unwrap_err();
        assert!(refused.starts_with("the token is signed with the key `new`"), "{refused}");
        assert_eq!((one.keys.take_refetch(), two.keys.take_refetch()), (expected, false), "at {now}");
    }
    verified(&verifier, &TokenBuilder::good().token(), &NOW).unwrap();
    assert!(!one.keys.take_refetch());
}
