//! Accepted tokens and the identities that they map to.

use portcullis_identity::Method;
use portcullis_model::Timestamp;

use crate::fixture::{NOW, ONE, TokenBuilder, give, verified, verifier, verifier_of};
use crate::keys::{self, ED25519, P256, P384, RSA, Signer};

/// Returns a token with the claims that the second issuer requires.
fn of_the_second() -> TokenBuilder {
    TokenBuilder::good().claim("iss", r#""https://two.example.org""#).claim("org", r#""acme""#).claim("iat", "1200")
}

#[test]
fn every_algorithm_is_verified() {
    let all = ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"];
    let verifier = verifier_of(
        &format!(
            "[[issuers]]\nissuer = \"{ONE}\"\naudiences = [\"portcullis\"]\nalgorithms = {all:?}\njwks-file = \"/a\"\nsubject = \"user:{{sub}}\""
        ),
        100,
    );
    give(&verifier, 0, &keys::set(&[("rsa", &RSA[0]), ("p256", &P256[0]), ("p384", &P384[0]), ("ed", &ED25519[0])]));
    for algorithm in all {
        let (id, [right, wrong]): (&str, &[Signer; 2]) = match algorithm {
            "ES256" => ("p256", &P256),
            "ES384" => ("p384", &P384),
            "EdDSA" => ("ed", &ED25519),
            _ => ("rsa", &RSA),
        };
        let header = |id: &str| TokenBuilder::good().header("alg", &format!("{algorithm:?}")).header("kid", id);
        for id in [format!("{id:?}"), String::new()] {
            let builder = header(&id);
            let identity = verified(&verifier, &builder.signed(right, algorithm), &NOW).unwrap();
            assert_eq!(identity.subject.to_string(), "user:alice", "{algorithm} {id}");
            let refused = verified(&verifier, &builder.signed(wrong, algorithm), &NOW).unwrap_err();
            assert!(refused.starts_with("the signature of the token is wrong"), "{algorithm} {id}: {refused}");
        }
    }
}

#[test]
fn a_token_without_a_key_id_needs_exactly_one_matching_key() {
    let verifier = verifier();
    let token = TokenBuilder::good().header("kid", "").token();
    assert!(verified(&verifier, &token, &NOW).is_ok());
    give(&verifier, 0, &keys::set(&[("a", &ED25519[0]), ("b", &ED25519[1]), ("c", &RSA[0])]));
    let refused = verified(&verifier, &token, &NOW).unwrap_err();
    assert!(
        refused.starts_with(&format!("the token names no key, and `{ONE}` does not have exactly one for EdDSA")),
        "{refused}"
    );
}

#[test]
fn a_key_with_an_algorithm_is_restricted_to_it() {
    let verifier = verifier();
    let set = format!(r#"{{"keys":[{{"kid":"rsa","alg":"RS256",{}}}]}}"#, RSA[0].jwk());
    give(&verifier, 0, &set);
    let builder = TokenBuilder::good().header("kid", r#""rsa""#);
    assert!(verified(&verifier, &builder.clone().header("alg", r#""RS256""#).signed(&RSA[0], "RS256"), &NOW).is_ok());
    let refused = verified(&verifier, &builder.header("alg", r#""PS256""#).signed(&RSA[0], "PS256"), &NOW).unwrap_err();
    assert!(refused.starts_with("the token is signed with PS256, which the key `rsa`"), "{refused}");
}

#[test]
fn types_and_audiences_have_several_spellings() {
    let (verifier, good) = (verifier(), TokenBuilder::good());
    for builder in [
        good.clone().header("typ", ""),
        good.clone().header("typ", r#""jwt""#),
        good.clone().header("typ", r#""at+jwt""#),
        good.clone().header("typ", r#""application/at+JWT""#),
        good.clone().header("x5t", r#""abc""#).header("extra", "{}"),
        good.clone().claim("aud", r#"["x", "other"]"#),
        good.clone().claim("aud", r#""other""#),
        good.clone().claim("exp", "1999.5").claim("nbf", "").claim("iat", ""),
    ] {
        assert!(verified(&verifier, &builder.token(), &NOW).is_ok());
    }
}

#[test]
fn claims_become_an_identity() {
    let token = TokenBuilder::good()
        .claim("groups", r#"["eng", "ops", "eng"]"#)
        .claim("acr", r#""gold""#)
        .claim("amr", r#"["pwd", "otp"]"#)
        .claim("auth_time", "1400")
        .claim("department", r#"{"name": "R&D", "floors": [1, 2.5]}"#)
        .claim("secret", r#""not for conditions""#)
        .token();
    let identity = verified(&verifier(), &token, &NOW).unwrap();
    assert_eq!(identity.subject.to_string(), "user:alice");
    assert_eq!(identity.groups.iter().map(ToString::to_string).collect::<Vec<_>>(), ["group:eng", "group:ops"]);
    let context = r#"{"acr":"gold","amr":["pwd","otp"],"auth_time":"1970-01-01T00:23:20Z","department":{"floors":[1,2.5],"name":"R&D"}}"#;
    assert_eq!(identity.context.to_string(), context);
    assert_eq!(identity.method, Method::Jwt { issuer: ONE.into() });
    assert_eq!((identity.issued_at, identity.expires), (Some(Timestamp(1_000_000)), Some(Timestamp(2_000_000))));
}

#[test]
fn each_issuer_has_its_own_rules() {
    let verifier = verifier();
    let token = |builder: TokenBuilder| builder.signed(&ED25519[1], "EdDSA");
    let identity = verified(&verifier, &token(of_the_second().claim("groups", r#"["eng"]"#)), &NOW).unwrap();
    assert_eq!(identity.subject.to_string(), "service:acme/alice");
    assert!(identity.groups.is_empty() && identity.context.is_empty());
    // `max-age` limits the lifetime to 600 s from 1200, regardless of `exp`.
    assert_eq!(identity.expires, Some(Timestamp(1_800_000)));
    for (builder, expected) in [
        (
            of_the_second().claim("org", r#""acme/x""#),
            "the token has no valid subject: `org` is `acme/x`, which contains",
        ),
        (of_the_second().claim("org", ""), "the token has no valid subject: `org` is missing"),
        (of_the_second().claim("iat", ""), "the token has no `iat`, and"),
        (of_the_second().claim("iat", "900"), "the token expired at 1970-01-01T00:25:00Z"),
        (of_the_second().claim("aud", r#""other""#), "the token is for the audience `other`"),
        (of_the_second().header("alg", r#""RS256""#), "the token is signed with RS256, which is not among"),
    ] {
        let refused = verified(&verifier, &token(builder), &NOW).unwrap_err();
        assert!(refused.starts_with(expected), "{refused}");
    }
}

#[test]
fn an_unverified_email_address_cannot_be_a_subject() {
    let verifier = verifier_of(
        &format!(
            "[[issuers]]\nissuer = \"{ONE}\"\naudiences = [\"portcullis\"]\nalgorithms = [\"EdDSA\"]\njwks-file = \"/a\"\nsubject = \"user:{{email}}\""
        ),
        100,
    );
    give(&verifier, 0, &keys::set(&[("ed", &ED25519[0])]));
    let builder = TokenBuilder::good().claim("email", r#""alice@example.org""#);
    for (is_verified, taken) in [("true", true), ("false", false), (r#""true""#, false), ("", false)] {
        let identity = verified(&verifier, &builder.clone().claim("email_verified", is_verified).token(), &NOW);
        assert_eq!(identity.is_ok(), taken, "{is_verified}");
        assert!(taken || identity.unwrap_err().contains("`email_verified` is not true"));
    }
    for (edov, taken) in [("true", true), (r#""1""#, true), (r#""true""#, true), ("false", false), (r#""0""#, false)] {
        let entra = builder.clone().claim("xms_edov", edov);
        assert_eq!(verified(&verifier, &entra.token(), &NOW).is_ok(), taken, "{edov}");
        assert!(verified(&verifier, &entra.claim("email_verified", "false").token(), &NOW).is_err());
    }
}

#[test]
fn any_name_maps_to_one_object() {
    for (sub, expected) in [
        (r#""o'brien@x.org""#, "user:o%27brien@x.org"),
        (r#""*""#, "user:%2A"),
        (r#""x#member""#, "user:x%23member"),
        (r#""a%3Ab""#, "user:a%253Ab"),
    ] {
        let token = TokenBuilder::good().claim("sub", sub).claim("groups", r#"["Domain Users", "CORP\\ops"]"#).token();
        let identity = verified(&verifier(), &token, &NOW).unwrap();
        assert_eq!(identity.subject.to_string(), expected);
        let groups: Vec<_> = identity.groups.iter().map(|group| group.key.unescape()).collect();
        assert!(groups[0].ends_with("Domain Users") && groups[1].ends_with(r"CORP\ops"), "{groups:?}");
    }
}

#[test]
fn google_has_two_names() {
    let names = ["accounts.google.com", "https://accounts.google.com"];
    for configured in names {
        let verifier = verifier_of(
            &format!(
                "[[issuers]]\nissuer = \"{configured}\"\naudiences = [\"portcullis\"]\nalgorithms = [\"EdDSA\"]\nsubject = \"user:{{sub}}\""
            ),
            100,
        );
        give(&verifier, 0, &keys::set(&[("ed", &ED25519[0])]));
        let is_taken = |iss: &str| {
            verified(&verifier, &TokenBuilder::good().claim("iss", &format!("{iss:?}")).token(), &NOW).is_ok()
        };
        assert_eq!(names.map(is_taken), [true, true]);
        assert!(!is_taken("http://accounts.google.com"));
    }
}
