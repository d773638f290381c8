//! Fetching keys from a URL or a file.

#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests need not be pure")]

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use portcullis_identity::jwt::{FETCHED_BYTES_MAX, JwksRefresher, SET_BYTES_MAX, Verifier};
use portcullis_model::Timestamp;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::fixture::{NOW, TokenBuilder, reasons, verified, verifier_of};
use crate::keys::{self, ED25519};

fn verifier(source: &str) -> Verifier {
    verifier_of(
        &format!(
            "[[issuers]]\nissuer = \"https://one.example.org\"\naudiences = [\"portcullis\"]\nalgorithms = [\"EdDSA\"]\n{source}\nsubject = \"user:{{sub}}\""
        ),
        100,
    )
}

fn refresher(verifier: &Verifier) -> JwksRefresher {
    JwksRefresher::new(verifier.trusted()[0].clone()).unwrap()
}

/// Runs one step and returns `nothing`, `same`, `other` or the error.
fn step(refresher: &mut JwksRefresher, seconds: u64) -> String {
    match refresher.step(Duration::from_secs(seconds), Timestamp(i64::try_from(seconds).unwrap())) {
        None => "nothing".to_owned(),
        Some(Ok(false)) => "same".to_owned(),
        Some(Ok(true)) => "other".to_owned(),
        Some(Err(error)) => reasons(&error),
    }
}

fn answer(status: &str, headers: &str, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\nconnection: close\r\n{headers}\r\n{body}", body.len())
}

/// Serves the responses in order, with or without TLS. The thread returns the requested paths.
fn serve(listener: TcpListener, tls: Option<Arc<ServerConfig>>, answers: Vec<String>) -> JoinHandle<Vec<String>> {
    fn exchange(mut stream: impl Read + Write, answer: &str) -> Option<String> {
        let mut received = Vec::new();
        while !received.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte).ok()?;
            received.push(byte[0]);
        }
        // The client may disconnect before it has read the whole response.
        let _ = stream.write_all(answer.as_bytes()).and_then(|()| stream.flush());
        Some(String::from_utf8(received).unwrap().split(' ').nth(1).unwrap().to_owned())
    }
    thread::spawn(move || {
        let received = answers.iter().filter_map(|answer| {
            let (stream, _) = listener.accept().unwrap();
            match &tls {
                None => exchange(stream, answer),
                Some(config) => {
                    exchange(StreamOwned::new(ServerConnection::new(Arc::clone(config)).unwrap(), stream), answer)
                }
            }
        });
        received.collect()
    })
}

fn listener() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

#[test]
fn a_token_with_an_unknown_key_gets_the_fetch_after_a_pause() {
    let good = answer("200 OK", "", &keys::set(&[("ed", &ED25519[0])]));
    let (listener, port) = listener();
    let server = serve(listener, None, vec![good; 3]);
    let verifier = verifier(&format!("jwks-url = \"http://127.0.0.1:{port}/keys\""));
    let mut refresher = refresher(&verifier).with_pause(Duration::from_secs(30));
    // At 35 s, a valid token must not use up the fetch that was refused at 20 s.
    for (seconds, is_unknown, expected) in
        [(0, false, "other"), (1, true, "same"), (20, true, "nothing"), (35, false, "nothing"), (40, true, "same")]
    {
        if is_unknown {
            refresher.demand_now(Duration::from_secs(seconds));
        }
        assert_eq!(step(&mut refresher, seconds), expected, "at {seconds}");
    }
    server.join().unwrap();
}

#[test]
fn the_last_good_keys_stay_while_none_can_be_fetched() {
    let good = keys::set(&[("ed", &ED25519[0])]);
    let (listener, port) = listener();
    let redirect = format!("location: http://127.0.0.1:{port}/elsewhere\r\n");
    let server = serve(
        listener,
        None,
        vec![
            answer("503 Service Unavailable", "", ""),
            answer("200 OK", "", &good),
            answer("302 Found", &redirect, &good),
            answer("500 Internal Server Error", "", &good),
            answer("200 OK", "", "<html>"),
            "HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\n{".to_owned(),
            answer("200 OK", "", &good),
            answer("200 OK", "", &keys::set(&[("ed", &ED25519[1])])),
        ],
    );
    let verifier = verifier(&format!("jwks-url = \"http://127.0.0.1:{port}/keys\""));
    let (mut refresher, token) = (refresher(&verifier), TokenBuilder::good().token());
    for (seconds, expected, fetched, taken) in [
        (0, "the response has status 503", None, false),
        (1, "other", Some(1), true),
        (300, "nothing", Some(1), true),
        (301, "the response has status 302", Some(1), true),
        (302, "cannot be fetched", Some(1), true),
        (303, "nothing", Some(1), true),
        (304, "it is not valid JSON", Some(1), true),
        (308, "cannot be fetched", Some(1), true),
        (316, "same", Some(316), true),
        (616, "other", Some(616), false),
    ] {
        let found = step(&mut refresher, seconds);
        assert!(found.contains(expected), "at {seconds}: {found}");
        assert_eq!(refresher.trusted().keys.fetched(), fetched.map(Timestamp), "at {seconds}");
        assert_eq!(verified(&verifier, &token, &NOW).is_ok(), taken, "at {seconds}");
    }
    assert_eq!(server.join().unwrap(), vec!["/keys"; 8]);
    // The server has stopped listening.
    assert!(step(&mut refresher, 916).contains("cannot be fetched"));
}

#[test]
fn a_large_set_is_used_and_one_that_is_too_large_withdraws_the_keys() {
    let padded = |bytes| format!("{}{}", keys::set(&[("ed", &ED25519[0])]), " ".repeat(bytes));
    let sets = [(padded(SET_BYTES_MAX), true), (padded(FETCHED_BYTES_MAX), false), (padded(0), true)];
    let (listener, port) = listener();
    let server = serve(listener, None, sets.iter().map(|(set, _)| answer("200 OK", "", set)).collect());
    let file = tempfile::NamedTempFile::new().unwrap();
    for source in
        [format!("jwks-url = \"http://127.0.0.1:{port}/\""), format!("jwks-file = {:?}", file.path().to_str().unwrap())]
    {
        let verifier = verifier(&source);
        let (mut refresher, token) = (refresher(&verifier), TokenBuilder::good().token());
        for (seconds, (set, is_trusted)) in [0, 400, 800].into_iter().zip(&sets) {
            fs::write(file.path(), set).unwrap();
            step(&mut refresher, seconds);
            assert_eq!(verified(&verifier, &token, &NOW).is_ok(), *is_trusted, "{source} at {seconds}");
            assert_eq!(refresher.defects().is_empty(), *is_trusted);
        }
    }
    server.join().unwrap();
}

#[test]
fn a_demand_for_an_unknown_key_triggers_an_early_fetch() {
    let (listener, port) = listener();
    let sets = [keys::set(&[("old", &ED25519[0])]), keys::set(&[("ed", &ED25519[0])])];
    let server = serve(listener, None, sets.iter().map(|set| answer("200 OK", "", set)).collect());
    let verifier = verifier(&format!("jwks-url = \"http://127.0.0.1:{port}/\""));
    let (mut refresher, token) = (refresher(&verifier), TokenBuilder::good().token());
    assert_eq!(step(&mut refresher, 0), "other");
    assert_eq!(step(&mut refresher, 1), "nothing");
    assert!(verified(&verifier, &token, &NOW).is_err());
    verifier.trusted()[0].keys.demand();
    assert_eq!(step(&mut refresher, 2), "other");
    assert!(verified(&verifier, &token, &NOW).is_ok());
    server.join().unwrap();
}

#[test]
fn a_file_is_read_again_when_it_has_changed() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("keys.json");
    let verifier = verifier(&format!("jwks-file = {:?}", file.to_str().unwrap()));
    let mut refresher = refresher(&verifier);
    let write = |text: &str| {
        // Replace the file atomically, so that a reader never sees half of it.
        fs::write(folder.path().join("new"), text).unwrap();
        fs::rename(folder.path().join("new"), &file).unwrap();
    };
    assert!(step(&mut refresher, 0).ends_with("cannot be read: No such file or directory (os error 2)"));
    write(&keys::set(&[("ed", &ED25519[0])]));
    assert_eq!(step(&mut refresher, 0), "other");
    assert_eq!(step(&mut refresher, 1), "nothing");
    write(&keys::set(&[("ed", &ED25519[1])]));
    assert_eq!(step(&mut refresher, 2), "other");
    write("{}");
    assert!(step(&mut refresher, 3).contains("has no list of objects `keys`"));
    assert_eq!(step(&mut refresher, 3), "nothing");
    fs::remove_file(&file).unwrap();
    assert_eq!(step(&mut refresher, 3), "nothing");
    assert_eq!(refresher.trusted().keys.fetched(), Some(Timestamp(2)));
}

/// Creates a self-signed certificate, and returns the setting that trusts it and a server configuration that uses it.
fn certified(folder: &Path, name: &str) -> (String, Arc<ServerConfig>) {
    let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(made.signing_key.serialize_der()));
    let config = ServerConfig::builder_with_provider(portcullis_http_client::tls_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key)
        .unwrap();
    let path = folder.join(name);
    let text = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, made.cert.der());
    fs::write(&path, format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")).unwrap();
    (format!("jwks-ca-file = {:?}", path.to_str().unwrap()), Arc::new(config))
}

#[test]
fn a_server_needs_a_certificate_from_a_configured_authority() {
    let folder = tempfile::tempdir().unwrap();
    let good = answer("200 OK", "", &keys::set(&[("ed", &ED25519[0])]));
    let (right, right_server) = certified(folder.path(), "127.0.0.1");
    let (wrong_name, wrong_server) = certified(folder.path(), "elsewhere.example.org");
    for (authority, server, is_taken) in [
        (right.as_str(), &right_server, true),
        (wrong_name.as_str(), &right_server, false),
        (wrong_name.as_str(), &wrong_server, false),
        // The system trust store, if there is one.
        ("", &right_server, false),
    ] {
        let (listener, port) = listener();
        let verifier = verifier(&format!("jwks-url = \"https://127.0.0.1:{port}/keys\"\n{authority}"));
        let Ok(mut refresher) = JwksRefresher::new(verifier.trusted()[0].clone()) else {
            assert!(authority.is_empty());
            continue;
        };
        let server = serve(listener, Some(Arc::clone(server)), vec![good.clone()]);
        let found = step(&mut refresher, 0);
        assert_eq!(found == "other", is_taken, "{found}");
        assert_eq!(server.join().unwrap().len(), usize::from(is_taken));
    }
    fs::write(folder.path().join("empty"), "").unwrap();
    for (file, expected) in [("empty", "contains no CA certificate"), ("missing", "cannot be read")] {
        let path = folder.path().join(file);
        let verifier =
            verifier(&format!("jwks-url = \"https://127.0.0.1/\"\njwks-ca-file = {:?}", path.to_str().unwrap()));
        let refused = JwksRefresher::new(verifier.trusted()[0].clone()).map(drop).unwrap_err().to_string();
        assert!(refused.contains(expected), "{refused}");
    }
}

#[test]
fn keys_are_discovered_through_a_proxy_with_the_current_bearer_token() {
    let (proxy, port) = listener();
    let document = r#"{"issuer": "https://one.example.org", "jwks_uri": "http://localhost:1/keys"}"#;
    let (set, moved) = (keys::set(&[("ed", &ED25519[0])]), document.replace(":1/", ":2/"));
    let bodies = [document.to_owned(), set.clone(), moved, set, document.replace("one.", "two.")];
    // The proxy plays the server too, so nothing connects to the ports in the URLs.
    let requests = thread::spawn(move || {
        bodies.map(|body| {
            let (mut stream, mut seen) = (proxy.accept().unwrap().0, Vec::new());
            while !seen.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                stream.read_exact(&mut byte).unwrap();
                seen.push(byte[0]);
            }
            stream.write_all(answer("200 OK", "", &body).as_bytes()).unwrap();
            String::from_utf8(seen).unwrap()
        })
    });
    let token = tempfile::NamedTempFile::new().unwrap();
    let verifier = verifier(&format!(
        "discovery-url = 'http://localhost:1/document'\njwks-proxy = 'http://127.0.0.1:{port}'\njwks-bearer-file = '{}'",
        token.path().display()
    ));
    let mut refresher = refresher(&verifier);
    assert!(step(&mut refresher, 0).contains("contains no bearer token"));
    assert!(refresher.has_no_keys(Duration::ZERO));
    fs::write(token.path(), "first\n").unwrap();
    assert_eq!(step(&mut refresher, 1), "other");
    assert!(verified(&verifier, &TokenBuilder::good().token(), &NOW).is_ok());
    fs::write(token.path(), "second").unwrap();
    step(&mut refresher, 301);
    assert!(step(&mut refresher, 601).contains("it describes the issuer `https://two.example.org`"));
    let expected = [
        (1, "document", Some("first")),
        (1, "keys", Some("first")),
        (1, "document", Some("second")),
        // Another server does not get the token.
        (2, "keys", None),
        (1, "document", Some("second")),
    ];
    for (request, (port, path, token)) in requests.join().unwrap().iter().zip(expected) {
        assert!(request.starts_with(&format!("GET http://localhost:{port}/{path} ")), "{request}");
        assert_eq!(request.split_once("Bearer ").and_then(|(_, rest)| rest.lines().next()), token, "{request}");
    }
}
