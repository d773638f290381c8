//! Asks a node's HTTP listener whether the node is ready, as a container's health check does.
//!
//! The probe works with and without TLS. Like the kubelet's, it does not verify the node's certificate: it sends no
//! credential, and a new node has no certificate that its container could know in advance.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, SignatureScheme, StreamOwned};

const REQUEST: &[u8] = b"GET /readyz HTTP/1.0\r\n\r\n";
const RESPONSE_BYTES_MAX: u64 = 16 * 1_024;

/// Why a node is not known to be ready.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The node responded, and gave this reason.
    #[error("{0}")]
    Unready(String),
    #[error(transparent)]
    Connection(#[from] io::Error),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    /// Something other than `/readyz` responded.
    #[error("the response is not that of a node's HTTP listener, whose port is 8622 by default")]
    OtherService,
}

/// Succeeds if the node whose HTTP listener is at `address`, a `HOST:PORT`, is ready. Blocks for at most `timeout`.
pub fn ready(address: &str, timeout: Duration) -> Result<(), Error> {
    let (sender, receiver) = mpsc::channel();
    let address = address.to_owned();
    // On its own thread, because name resolution has no timeout.
    std::thread::Builder::new().spawn(move || drop(sender.send(get(&address))))?;
    parse(&receiver.recv_timeout(timeout).map_err(|_| Error::Timeout(timeout))??)
}

/// Tries TLS first, because a node with TLS would log every plain request as a failed handshake.
fn get(address: &str) -> io::Result<String> {
    let stream = TcpStream::connect(address)?;
    let config = ClientConfig::builder_with_provider(portcullis_pki::tls::provider());
    let config = config.with_safe_default_protocol_versions().map_err(io::Error::other)?;
    let config = config.dangerous().with_custom_certificate_verifier(Arc::new(AnyCertificate)).with_no_client_auth();
    let name = ServerName::from(stream.peer_addr()?.ip());
    let connection = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
    exchange(StreamOwned::new(connection, stream)).or_else(|_| exchange(TcpStream::connect(address)?))
}

fn exchange(mut stream: impl Read + Write) -> io::Result<String> {
    stream.write_all(REQUEST)?;
    let mut response = Vec::new();
    match stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response) {
        // A server may close the connection without ending the TLS session.
        Err(error) if error.kind() != ErrorKind::UnexpectedEof || response.is_empty() => Err(error),
        Ok(_) | Err(_) => Ok(String::from_utf8_lossy(&response).into_owned()),
    }
}

fn parse(response: &str) -> Result<(), Error> {
    let (head, body) = response.split_once("\r\n\r\n").ok_or(Error::OtherService)?;
    match (head.split(' ').nth(1), body.trim()) {
        (Some("200"), "ok") => Ok(()),
        (Some("503"), reason) => Err(Error::Unready(reason.replace(char::is_control, " "))),
        _ => Err(Error::OtherService),
    }
}

#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        portcullis_pki::tls::provider().signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_response_of_a_ready_node_passes() {
        assert!(parse("HTTP/1.0 200 OK\r\n\r\nok\n").is_ok());
        assert_eq!(parse("HTTP/1.0 503 Unavailable\r\n\r\nno leader\n").unwrap_err().to_string(), "no leader");
        for other in ["", "HTTP/1.0 200 OK\r\n\r\n<html>", "HTTP/1.0 404 Not Found\r\n\r\nok"] {
            assert!(matches!(parse(other), Err(Error::OtherService)), "{other}");
        }
    }
}
