use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use super::*;

const TAKEN: &str = "HTTP/1.1 204 No Content\r\n\r\n";

fn sender(allowed: &[&str]) -> Sender {
    Sender::new(Allowed::new(allowed.iter().map(|range| range.parse().unwrap())))
}

fn message() -> Message {
    Message { id: "c-7-0".to_owned(), timestamp_s: 1_800_000_000, body: Bytes::from_static(b"{\"a\":1}") }
}

fn secret() -> Secrets {
    crate::Secret::generate([7; 32]).into()
}

/// Reads a request, writes the response, and returns the request.
async fn serve(mut stream: impl AsyncRead + AsyncWrite + Unpin, answer: &str) -> String {
    let mut received = Vec::new();
    while !received.ends_with(b"{\"a\":1}") {
        assert!(stream.read_buf(&mut received).await.unwrap() > 0, "the request ends early");
    }
    stream.write_all(answer.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    String::from_utf8(received).unwrap()
}

/// Starts a loopback endpoint that serves one request, and returns its URL.
async fn endpoint(answer: &'static str) -> (WebhookUrl, JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/hook?a=b", listener.local_addr().unwrap()).parse().unwrap();
    (url, tokio::spawn(async move { serve(listener.accept().await.unwrap().0, answer).await }))
}

#[tokio::test]
async fn a_text_is_published_unchanged() {
    let (url, received) = endpoint(TAKEN).await;
    sender(&["127.0.0.0/8"]).publish(&url, "{\"a\":1}".to_owned()).await.unwrap();
    let received = received.await.unwrap();
    assert!(received.starts_with("POST /hook?a=b HTTP/1.1\r\n"), "{received}");
    assert!(received.contains("\r\ncontent-type: text/plain; charset=utf-8\r\n"), "{received}");
    assert!(!received.contains("webhook-"), "{received}");
}

#[tokio::test]
async fn an_event_is_sent_whole_and_signed() {
    let (url, received) = endpoint(TAKEN).await;
    sender(&["127.0.0.0/8"]).send(&url, message(), &secret()).await.unwrap();
    let received = received.await.unwrap();
    let signature = secret().sign("c-7-0", 1_800_000_000, b"{\"a\":1}");
    assert!(received.starts_with("POST /hook?a=b HTTP/1.1\r\n"), "{received}");
    for line in [
        "content-type: application/cloudevents+json",
        "content-length: 7",
        "webhook-id: c-7-0",
        "webhook-timestamp: 1800000000",
        &format!("webhook-signature: {signature}"),
    ] {
        assert!(received.contains(&format!("\r\n{line}\r\n")), "`{line}` is not in {received}");
    }
}

#[tokio::test]
async fn only_2xx_succeeds_and_no_redirect_is_followed() {
    for (answer, expected) in [
        ("HTTP/1.1 200 OK\r\ncontent-length: 1000000\r\n\r\nthe rest is not waited for", None),
        ("HTTP/1.1 302 Found\r\nlocation: http://127.0.0.1:1/\r\n\r\n", Some(302)),
        ("HTTP/1.1 410 Gone\r\n\r\n", Some(410)),
        ("HTTP/1.1 503 Service Unavailable\r\n\r\n", Some(503)),
    ] {
        let (url, received) = endpoint(answer).await;
        let status = match sender(&["127.0.0.0/8"]).send(&url, message(), &secret()).await {
            Ok(_) => None,
            Err(SendError::Status(reply)) => Some(reply.status.as_u16()),
            Err(other) => panic!("{other:?}"),
        };
        assert_eq!(status, expected);
        received.await.unwrap();
    }
    let (url, received) = endpoint("this is no HTTP\r\n\r\n").await;
    let refused = sender(&["127.0.0.0/8"]).send(&url, message(), &secret()).await.unwrap_err();
    assert!(matches!(refused, SendError::Ended(_)), "{refused:?}");
    received.await.unwrap();
}

#[tokio::test]
async fn a_forbidden_address_is_never_connected_to_under_any_name() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    for host in ["127.0.0.1", "localhost", "[::ffff:127.0.0.1]"] {
        for scheme in ["http", "https"] {
            let url = format!("{scheme}://{host}:{port}/").parse().unwrap();
            let refused = sender(&[]).send(&url, message(), &secret()).await.unwrap_err();
            assert!(matches!(refused, SendError::Forbidden(Forbidden::Inside { .. })), "{url}: {refused:?}");
        }
    }
    let nobody = tokio::select! {
        biased;
        _ = listener.accept() => false,
        () = std::future::ready(()) => true,
    };
    assert!(nobody, "a connection was made");
}

#[test]
fn undeliverable_urls_are_rejected_up_front() {
    let (nothing, own) = (sender(&[]), sender(&["127.0.0.0/8"]));
    for (url, first, second) in [
        ("https://example.org/hook", true, true),
        ("https://127.0.0.1/hook", false, true),
        ("https://[::1]/hook", false, false),
        ("https://169.254.169.254/latest", false, false),
        ("http://192.0.2.7/hook", false, false),
        // The resolved address is checked at connection time.
        ("http://example.org/hook", false, true),
        ("https://example.org:99999/", false, false),
        ("https://exa{mple/", false, false),
    ] {
        let url: WebhookUrl = url.parse().unwrap();
        assert_eq!((nothing.check(&url).is_ok(), own.check(&url).is_ok()), (first, second), "{url}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_endpoint_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
    let late = sender(&["127.0.0.0/8"]).send(&url, message(), &secret()).await.unwrap_err();
    assert!(matches!(late, SendError::Late), "{late:?}");
}

#[tokio::test]
async fn the_server_certificate_is_verified() {
    let keys = rcgen::KeyPair::generate().unwrap();
    let certificate = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap().self_signed(&keys).unwrap();
    let private = PrivateKeyDer::try_from(keys.serialize_der()).unwrap();
    let config = ServerConfig::builder_with_provider(portcullis_http_client::tls_provider());
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = config.with_single_cert(vec![certificate.der().clone()], private).unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://localhost:{}/", listener.local_addr().unwrap().port()).parse().unwrap();
    let served = tokio::spawn(async move {
        let first = acceptor.accept(listener.accept().await.unwrap().0).await;
        assert!(first.is_err(), "an untrusted certificate was accepted");
        let stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
        serve(stream, TAKEN).await
    });
    let stranger = sender(&["127.0.0.0/8", "::1/128"]);
    let _ = stranger.0.tls.set(trusting(RootCertStore::empty()));
    let refused = stranger.send(&url, message(), &secret()).await.unwrap_err();
    assert!(matches!(refused, SendError::Tls(_)), "{refused:?}");
    let knowing = sender(&["127.0.0.0/8", "::1/128"]);
    let mut roots = RootCertStore::empty();
    roots.add(certificate.der().clone()).unwrap();
    let _ = knowing.0.tls.set(trusting(roots));
    knowing.send(&url, message(), &secret()).await.unwrap();
    assert!(served.await.unwrap().starts_with("POST / HTTP/1.1\r\n"));
}

#[tokio::test]
async fn a_url_with_a_query_needs_no_path() {
    let (url, received) = endpoint(TAKEN).await;
    let url = url.as_str().replace("/hook", "").parse().unwrap();
    sender(&["127.0.0.0/8"]).send(&url, message(), &secret()).await.unwrap();
    assert!(received.await.unwrap().starts_with("POST /?a=b HTTP/1.1\r\n"));
}

#[tokio::test]
async fn a_proxy_tunnels_only_to_checked_addresses() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let proxy: Proxy = format!("http://ann:p%40ss@127.0.0.1:{port}").parse().unwrap();
    // The proxy plays the endpoint too.
    let served = tokio::spawn(async move {
        let mut seen = Vec::new();
        for status in [407, 200] {
            let (mut stream, mut head) = (listener.accept().await.unwrap().0, Vec::new());
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(format!("HTTP/1.0 {status} x\r\n\r\n").as_bytes()).await.unwrap();
            seen.push(String::from_utf8(head).unwrap());
            if status == 200 {
                seen.push(serve(stream, TAKEN).await);
            }
        }
        seen
    });
    let url = format!("http://localhost:{port}/hook").parse().unwrap();
    let strict = Sender::with_proxy(Allowed::default(), Some(proxy.clone()));
    let refused = strict.send(&url, message(), &secret()).await.unwrap_err();
    assert!(matches!(refused, SendError::Forbidden(_)), "{refused:?}");
    let sender = Sender::with_proxy(Allowed::new(["127.0.0.1/32".parse().unwrap()]), Some(proxy));
    let literal = format!("http://127.0.0.1:{port}/hook").parse().unwrap();
    let refused = sender.send(&literal, message(), &secret()).await.unwrap_err();
    assert_eq!(refused.to_string(), "the proxy refused the tunnel with status 407");
    sender.send(&url, message(), &secret()).await.unwrap();
    let seen = served.await.unwrap();
    assert!(seen[1].starts_with(&format!("CONNECT 127.0.0.1:{port} HTTP/1.1\r\n")), "{seen:?}");
    assert!(seen[1].contains("\r\nproxy-authorization: Basic YW5uOnBAc3M=\r\n"), "{seen:?}");
    assert!(seen[2].contains(&format!("\r\nhost: localhost:{port}\r\n")) && !seen[2].contains("proxy-"), "{seen:?}");
}

#[test]
fn retry_after_is_a_number_of_seconds_or_a_date() {
    let read = |value: &'static str| {
        let now = HeaderValue::from_static("Sun, 06 Nov 1994 08:49:37 GMT");
        retry_after(&HeaderMap::from_iter([
            (header::RETRY_AFTER, HeaderValue::from_static(value)),
            (header::DATE, now),
        ]))
    };
    assert_eq!(read("120"), Some(Duration::from_mins(2)));
    assert_eq!(read("Sun, 06 Nov 1994 08:50:37 GMT"), Some(Duration::from_mins(1)));
    assert_eq!(["Sun, 06 Nov 1994 08:00:00 GMT", "-1", "soon", ""].map(read), [None; 4]);
}
