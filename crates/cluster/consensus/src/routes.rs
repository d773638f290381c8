//! Sends each message to the address at which its receiver runs now.
//!
//! openraft keeps a member's address for as long as a replication stream lasts, and a member that has moved may be needed for the
//! majority that commits its new address. Both cases are handled by a table in memory that overrides the caller's address.

use std::collections::BTreeMap;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use futures::future::BoxFuture;
use portcullis_model::NodeId;

use crate::leadership::Leadership;
use crate::transport::{Traffic, Transport, TransportError};

type Reply = BoxFuture<'static, Result<Vec<u8>, TransportError>>;

/// A transport that knows the members that have moved since this node started.
pub(crate) struct Routes {
    pub(crate) transport: Arc<dyn Transport>,
    moved: RwLock<BTreeMap<NodeId, Arc<str>>>,
}

impl Routes {
    pub(crate) fn new(transport: Arc<dyn Transport>) -> Arc<Self> {
        Arc::new(Self { transport, moved: RwLock::default() })
    }

    /// Applies each change of a member's peer address, until consensus stops.
    pub(crate) fn follow(self: &Arc<Self>, mut leadership: Leadership) {
        let routes = Arc::clone(self);
        tokio::spawn(async move {
            let mut known = BTreeMap::new();
            loop {
                let membership = leadership.borrow().membership_config.clone();
                for (id, peer) in membership.nodes() {
                    if known.insert(*id, peer.peer.clone()).is_some_and(|before| before != peer.peer) {
                        routes.set(NodeId(*id), &peer.peer);
                    }
                }
                if leadership.changed().await.is_err() {
                    return;
                }
            }
        });
    }

    pub(crate) fn set(&self, id: NodeId, address: &str) {
        self.moved.write().expect("INVARIANT: nothing panics while holding the routes").insert(id, address.into());
    }

    pub(crate) fn get(&self, id: NodeId) -> Option<Arc<str>> {
        self.moved.read().expect("INVARIANT: nothing panics while holding the routes").get(&id).cloned()
    }
}

impl Transport for Routes {
    fn call(&self, to: NodeId, address: &str, message: Vec<u8>, timeout: Duration) -> Reply {
        self.transport.call(to, self.get(to).as_deref().unwrap_or(address), message, timeout)
    }

    fn enqueue(&self, to: NodeId, address: &str, traffic: Traffic, message: Vec<u8>) -> Reply {
        self.transport.enqueue(to, self.get(to).as_deref().unwrap_or(address), traffic, message)
    }

    fn chunks_delivered(&self, to: NodeId, address: &str) -> u64 {
        self.transport.chunks_delivered(to, self.get(to).as_deref().unwrap_or(address))
    }

    fn connect(&self, to: NodeId, address: &str) {
        self.transport.connect(to, self.get(to).as_deref().unwrap_or(address));
    }

    fn send(&self, to: NodeId, address: &str, note: Vec<u8>) {
        self.transport.send(to, self.get(to).as_deref().unwrap_or(address), note);
    }
}
