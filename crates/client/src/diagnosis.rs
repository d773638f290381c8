//! Diagnoses failed connections to a node. The errors of the intermediate layers lose the detail that the user needs to
//! fix the problem.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use rustls::{CertificateError, Error};

/// The cause of a failed connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ConnectionProblem {
    /// The node requires TLS, but the client does not use it.
    #[error(
        "the node speaks TLS only: a client needs `--ca-file FILE` or `Options::trust`, and a joining node `--tls` and \
         `--join-token-file FILE`"
    )]
    WantsTls,
    /// The client uses TLS, but the node does not.
    #[error("the node does not speak TLS: omit `--ca-file` or `Options::trust`, or start the node with `--tls`")]
    HasNoTls,
    /// The node's certificate is signed by an untrusted authority.
    #[error(
        "the node's certificate is signed by an authority that is not trusted: use the `tls/ca.crt` of a node \
         of this cluster, or the CA that issued the node's `tls-cert-file`"
    )]
    UnknownAuthority,
    /// The certificate is for another host.
    #[error(
        "the node's certificate is not for the host of this address: {0}; choose one of its names with `--tls-server-name`"
    )]
    OtherHost(String),
    /// The certificate is invalid for another reason.
    #[error("the node's certificate is not accepted: {0}")]
    Certificate(String),
}

/// The problem with the latest connection to a node, if any.
#[derive(Debug, Default)]
pub(crate) struct LastProblem {
    problem: Mutex<Option<ConnectionProblem>>,
    /// The number of plaintext connections ever opened, except those that the node answered with a TLS alert.
    usable: AtomicUsize,
}

impl LastProblem {
    pub(crate) fn note(&self, trouble: Option<ConnectionProblem>) {
        *self.problem.lock().unwrap_or_else(PoisonError::into_inner) = trouble;
    }

    pub(crate) fn opened_plaintext(&self) {
        self.usable.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn refused_plaintext(&self) {
        self.note(Some(ConnectionProblem::WantsTls));
        self.usable.fetch_sub(1, Ordering::SeqCst);
    }

    /// Returns whether the node has refused every connection for lack of TLS, so that it cannot have read any request. The latest
    /// connection alone does not show that, because the node may have applied a write and then restarted with TLS.
    pub(crate) fn has_refused_all(&self) -> bool {
        self.usable.load(Ordering::SeqCst) == 0 && self.newest() == Some(ConnectionProblem::WantsTls)
    }

    pub(crate) fn newest(&self) -> Option<ConnectionProblem> {
        self.problem.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl ConnectionProblem {
    /// Classifies a handshake error.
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
