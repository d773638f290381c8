//! What is wrong between a client and a node whose connections come to nothing: what their user has to do about it is lost in the
//! errors of the layers in between.

use std::io;
use std::sync::{Mutex, PoisonError};

use rustls::{CertificateError, Error};

/// What is wrong.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Trouble {
    /// The client does not encrypt, and the node does.
    #[error(
        "the node speaks TLS only: a client needs `--ca-file FILE` or `Options::trust`, and a joining node `--tls` and \
         `--join-token-file FILE`"
    )]
    WantsTls,
    /// The client encrypts, and the node does not.
    #[error("the node does not speak TLS: leave `--ca-file` or `Options::trust` out, or start the node with `--tls`")]
    HasNoTls,
    /// Somebody else has signed the node's certificate.
    #[error(
        "the node's certificate is signed by an authority that is not trusted: take the `tls/ca.crt` of a node of this cluster"
    )]
    UnknownAuthority,
    /// The certificate is for another host.
    #[error("the node's certificate is not for the host of this address: {0}")]
    OtherHost(String),
    /// The certificate is of no use for some other reason.
    #[error("the node's certificate is not accepted: {0}")]
    Certificate(String),
}

/// What was wrong with the newest connection to a node, if anything.
#[derive(Debug, Default)]
pub(crate) struct Troubles(Mutex<Option<Trouble>>);

impl Troubles {
    pub(crate) fn note(&self, trouble: Option<Trouble>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = trouble;
    }

    pub(crate) fn newest(&self) -> Option<Trouble> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Trouble {
    /// What a handshake that failed says.
    pub(crate) fn of_handshake(error: &io::Error) -> Option<Self> {
        match error.get_ref()?.downcast_ref::<Error>()? {
            Error::InvalidMessage(_) => Some(Self::HasNoTls),
            Error::InvalidCertificate(CertificateError::UnknownIssuer) => Some(Self::UnknownAuthority),
            Error::InvalidCertificate(
                why @ (CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. }),
            ) => Some(Self::OtherHost(why.to_string())),
            Error::InvalidCertificate(why) => Some(Self::Certificate(why.to_string())),
            _ => None,
        }
    }
}
