//! The connection on which a call arrived.

use std::any::Any;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use portcullis_model::NodeId;
use rustls::pki_types::CertificateDer;

#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    /// The remote address.
    pub from: Option<IpAddr>,
    /// Whether the remote end is on this machine.
    pub is_local: bool,
    /// Whether another node accepted the connection. It has verified the certificate only by its own settings.
    pub is_forwarded: bool,
    /// The client certificate, if any. Its chain has been verified.
    pub certificate: Option<CertificateDer<'static>>,
    /// The other certificates that the client sent.
    pub intermediates: Arc<[CertificateDer<'static>]>,
    /// The node id in the certificate, if it is a node certificate.
    pub node: Option<NodeId>,
    /// Empty at first; see [`ConnectionInfo::state`].
    pub state: Arc<OnceLock<Box<dyn Any + Send + Sync>>>,
}

impl ConnectionInfo {
    /// Describes a connection within this process, which has no certificate.
    pub fn in_process() -> Self {
        let from = Some(std::net::Ipv4Addr::LOCALHOST.into());
        let intermediates = Arc::default();
        Self {
            from,
            is_local: true,
            is_forwarded: false,
            certificate: None,
            intermediates,
            node: None,
            state: Arc::default(),
        }
    }

    /// Returns the state that the calls of this connection share, and creates it on first use.
    ///
    /// # Panics
    ///
    /// If the connection already has state of another type.
    pub fn state<T: Any + Default + Send + Sync>(&self) -> &T {
        let state = self.state.get_or_init(|| Box::new(T::default()));
        (**state).downcast_ref().expect("INVARIANT: a connection has one type of state")
    }
}
