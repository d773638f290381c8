//! Gives each replica of a simulated node its services, as the server does.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use futures::future::BoxFuture;
use portcullis_model::GroupId;
use portcullis_node::{Node, ROOT_GROUP};
use portcullis_service::{Backups, Callers, Dependencies, Error, EventSender, Request, Router, Service, Webhooks};
use portcullis_transport::{Dispatcher, Handlers, InlineRequest, Replicas};
use portcullis_wire::{Message, v1};
use tokio::sync::watch;

/// The bytes before a gRPC message: its flags and its length.
const PREFIX_BYTES: usize = 5;

pub(super) struct Served {
    this: Weak<Self>,
    root: Arc<Node>,
    dispatcher: Arc<Dispatcher>,
    callers: Callers,
    stopped: watch::Receiver<bool>,
    started: Mutex<BTreeMap<GroupId, (Service, Arc<Handlers>)>>,
}

impl Served {
    pub(super) fn new(
        root: &Arc<Node>,
        dispatcher: Arc<Dispatcher>,
        callers: Callers,
        stopped: watch::Receiver<bool>,
    ) -> Arc<Self> {
        let root = Arc::clone(root);
        Arc::new_cyclic(|this| Self {
            this: this.clone(),
            root,
            dispatcher,
            callers,
            stopped,
            started: Mutex::default(),
        })
    }

    pub(super) fn find(&self, shard: GroupId) -> Option<(Service, Arc<Handlers>)> {
        let replica =
            |shard| if shard == ROOT_GROUP { Some(Arc::clone(&self.root)) } else { self.root.process().replica(shard) };
        let mut started = self.started.lock().expect("INVARIANT: nothing panics while holding the services");
        started.retain(|shard, _| replica(*shard).is_some());
        let node = replica(shard)?;
        Some(started.entry(shard).or_insert_with(|| self.start(&node)).clone())
    }

    fn start(&self, node: &Arc<Node>) -> (Service, Arc<Handlers>) {
        let dependencies = Dependencies {
            backups: Backups::new(<_>::default(), None),
            callers: self.callers.clone(),
            gateway_users: Callers::unauthenticated(),
            credentials: None,
            decisions: portcullis_decisions::Log::default(),
            denials: None,
            post: EventSender::new(node, Webhooks::default(), None),
            readiness: <_>::default(),
            stopped: self.stopped.clone(),
        };
        let service = Service::new(node, dependencies).with_router(self.this.clone());
        let hosts = portcullis_api_http::Hosts::new(([127, 0, 0, 1], 0).into(), true, &[]);
        let handlers = Handlers {
            grpc: portcullis_api_grpc::apis(&service, None).prepare(),
            inline: portcullis_api_grpc::inline_methods(&service, None),
            http: portcullis_api_http::handler(axum::Router::new(), service.clone(), <_>::default(), hosts),
        };
        (service, Arc::new(handlers))
    }
}

impl Replicas for Served {
    fn handlers(&self, shard: GroupId) -> Option<Arc<Handlers>> {
        Some(self.find(shard)?.1)
    }
}

impl Router for Served {
    fn service(&self, shard: GroupId) -> Option<Service> {
        self.root.process().answering_replica(shard)?;
        Some(self.find(shard)?.0)
    }

    fn forward_check(
        &self,
        to: portcullis_service::Redirect,
        Request { mut headers, connection, message }: Request<v1::CheckRequest>,
    ) -> BoxFuture<'_, Result<v1::CheckResponse, Error>> {
        // That is the timeout of the whole stream.
        Arc::make_mut(&mut headers).remove("grpc-timeout");
        let request = InlineRequest { headers, connection, message: message.encode_to_vec().into() };
        Box::pin(async move {
            let frame = self.dispatcher.unary(to, portcullis_api_grpc::INLINE_PATHS[0], request).await;
            let frame = frame.map_err(|status| portcullis_api_grpc::from_status(&status))?;
            Ok(v1::CheckResponse::decode(&frame[PREFIX_BYTES..]).expect("INVARIANT: the host answers a check"))
        })
    }
}
