//! Gives each replica of the process its services and background workers.

use std::collections::BTreeMap;
use std::sync::{Arc, RwLock, Weak};

use futures::future::BoxFuture;
use portcullis_api_http::Hosts;
use portcullis_decisions::Log;
use portcullis_model::GroupId;
use portcullis_node::{Node, ROOT_GROUP};
use portcullis_service::{Backups, Dependencies, Error, EventSender, Redirect, Request, Router, Service};
use portcullis_transport::{
    Dispatcher, Handlers, HttpHandler, InlineRequest, Readiness, Replicas, Services, require_own_cluster,
};
use portcullis_wire::{Message, v1};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tonic::service::Routes;

use crate::serving::Serving;
use crate::{archive, backup_schedule, http, pruning, webhook_delivery};

/// The bytes before a gRPC message: its flags and its length.
const PREFIX_BYTES: usize = 5;

/// Starts the decision log of a replica other than the root's.
pub type DecisionLogs = Arc<dyn Fn(&Arc<Node>) -> Result<Log, String> + Send + Sync>;

/// What the replicas of a process share.
pub(crate) struct Shared {
    pub(crate) serving: Serving,
    pub(crate) dispatcher: Arc<Dispatcher>,
    /// The gRPC services that do not belong to a replica.
    pub(crate) health: Routes,
    /// The monitoring routes, with the root's service.
    pub(crate) watched: http::Watched,
    pub(crate) hosts: Hosts,
    pub(crate) clients: Handle,
    /// Whether the listeners for clients have begun to stop.
    pub(crate) stopped: watch::Receiver<bool>,
}

pub(crate) struct Hosted {
    this: Weak<Self>,
    shared: Shared,
    /// The root and the hosted shards.
    served: RwLock<BTreeMap<GroupId, Served>>,
}

#[derive(Clone)]
struct Served {
    service: Service,
    handlers: Arc<Handlers>,
    decisions: Log,
}

impl Hosted {
    /// Serves the root's replica, and each other one from when it starts.
    pub(crate) fn start(shared: Shared) -> Arc<Self> {
        let hosted = Arc::new_cyclic(|this| Self { this: this.clone(), shared, served: RwLock::default() });
        let Shared { serving, dispatcher, watched, .. } = &hosted.shared;
        let root = hosted.serve(&watched.node, serving, watched.service.clone());
        hosted.served.write().expect("INVARIANT: nothing panics while holding the replicas").insert(ROOT_GROUP, root);
        dispatcher.serve(hosted.this.clone());
        let this = Arc::downgrade(&hosted);
        let mut changed = watched.node.process().replicas_changed();
        tokio::spawn(async move {
            loop {
                let Some(()) = this.upgrade().map(|this| this.reconcile()) else { return };
                if changed.changed().await.is_err() {
                    return;
                }
            }
        });
        hosted
    }

    /// Returns the services of the client listener and the handler of the HTTP listener.
    pub(crate) fn listeners(&self) -> (Services, Arc<dyn HttpHandler>) {
        let Shared { serving, dispatcher, watched, .. } = &self.shared;
        let Served { service, handlers, .. } =
            self.find(ROOT_GROUP).expect("INVARIANT: the root is served from the start");
        let inline = portcullis_api_grpc::inline_methods(&service, serving.authzed_key.as_deref());
        let inline = dispatcher.inline(portcullis_api_grpc::INLINE_PATHS.into_iter().zip(inline).collect());
        let services = Services::of_clients(&watched.node, dispatcher.grpc(handlers.grpc.clone()), inline);
        (services, dispatcher.http(Arc::clone(&handlers.http)))
    }

    /// Writes out the decision logs of the replicas other than the root's.
    pub(crate) fn stop(&self) {
        let served = self.served.read().expect("INVARIANT: nothing panics while holding the replicas");
        served.iter().filter(|(id, _)| **id != ROOT_GROUP).for_each(|(_, served)| served.decisions.stop());
    }

    fn find(&self, shard: GroupId) -> Option<Served> {
        let read =
            || self.served.read().expect("INVARIANT: nothing panics while holding the replicas").get(&shard).cloned();
        read().or_else(|| {
            self.reconcile();
            read()
        })
    }

    fn reconcile(&self) {
        let Shared { serving, watched, clients, stopped, .. } = &self.shared;
        let _within = clients.enter();
        let mut served = self.served.write().expect("INVARIANT: nothing panics while holding the replicas");
        let replicas = watched.node.process().replicas();
        served.retain(|id, left| {
            let stays = *id == ROOT_GROUP || replicas.iter().any(|replica| replica.group_id() == *id);
            if !stays {
                left.decisions.stop();
            }
            stays
        });
        watched.forget_left_shards();
        for replica in &replicas {
            if served.contains_key(&replica.group_id()) {
                continue;
            }
            let decisions = match serving.decision_logs.as_ref().map(|start| start(replica)).transpose() {
                Ok(decisions) => decisions.unwrap_or_default(),
                Err(why) => return watched.node.fail_permanently(why),
            };
            let backups = replica.shards().identity().map(|shard| serving.backups.of_shard(&shard));
            let backups = backups.unwrap_or_else(|| Backups::new(serving.backups.recipients.clone(), None));
            let serving =
                Serving { decisions, backups, signals: serving.signals.for_another_replica(), ..serving.clone() };
            served.insert(
                replica.group_id(),
                self.serve(replica, &serving, service(replica, &serving, &watched.ready, stopped)),
            );
        }
    }

    fn serve(&self, node: &Arc<Node>, serving: &Serving, service: Service) -> Served {
        let Shared { health, watched, hosts, .. } = &self.shared;
        if let Some(retention) = serving.change_retention {
            pruning::start(node, retention);
        }
        archive::start(node, serving);
        backup_schedule::start(node, serving, watched.stopping.clone());
        webhook_delivery::start_delivery(node, &post(node, serving));
        serving.signals.run_scanner(node, serving.credentials.clone());
        let service = service.with_router(self.this.clone());
        let key = serving.authzed_key.as_deref();
        let apis = require_own_cluster(node, portcullis_api_grpc::apis(&service, key));
        let mut others = http::router(watched.clone());
        if serving.has_console {
            others = others.merge(crate::console::router(&service, watched.clone(), hosts.clone()));
        }
        let handlers = Handlers {
            grpc: portcullis_api_grpc::add_to(health.clone(), &service, key).prepare(),
            inline: portcullis_api_grpc::inline_methods(&service, key),
            http: portcullis_api_http::handler(others, service.clone(), apis, hosts.clone()),
        };
        Served { service, handlers: Arc::new(handlers), decisions: serving.decisions.clone() }
    }
}

impl Replicas for Hosted {
    fn handlers(&self, shard: GroupId) -> Option<Arc<Handlers>> {
        let served = self.served.read().expect("INVARIANT: nothing panics while holding the replicas");
        let known = served.get(&shard).map(|served| Arc::clone(&served.handlers));
        drop(served);
        known.or_else(|| Some(self.find(shard)?.handlers))
    }
}

impl Router for Hosted {
    fn service(&self, shard: GroupId) -> Option<Service> {
        self.shared.watched.node.process().answering_replica(shard)?;
        Some(self.find(shard)?.service)
    }

    fn forward_check(
        &self,
        to: Redirect,
        Request { mut headers, connection, message }: Request<v1::CheckRequest>,
    ) -> BoxFuture<'_, Result<v1::CheckResponse, Error>> {
        // That is the timeout of the whole stream.
        Arc::make_mut(&mut headers).remove("grpc-timeout");
        let request = InlineRequest { headers, connection, message: message.encode_to_vec().into() };
        Box::pin(async move {
            let frame = self.shared.dispatcher.unary(to, portcullis_api_grpc::INLINE_PATHS[0], request).await;
            let frame = frame.map_err(|status| portcullis_api_grpc::from_status(&status))?;
            let response = frame.get(PREFIX_BYTES..).and_then(|message| v1::CheckResponse::decode(message).ok());
            response
                .ok_or_else(|| portcullis_api_grpc::from_status(&tonic::Status::internal("the response is malformed")))
        })
    }
}

fn post(node: &Arc<Node>, serving: &Serving) -> EventSender {
    EventSender::new(node, serving.webhooks.clone(), serving.credentials.clone())
}

pub(crate) fn service(
    node: &Arc<Node>,
    serving: &Serving,
    readiness: &Readiness,
    stopped: &watch::Receiver<bool>,
) -> Service {
    let dependencies = Dependencies {
        backups: serving.backups.clone(),
        callers: serving.callers.clone(),
        gateway_users: serving.gateway_users.clone(),
        credentials: serving.credentials.clone(),
        decisions: serving.decisions.clone(),
        denials: serving.signals.denials(),
        post: post(node, serving),
        readiness: readiness.clone(),
        stopped: stopped.clone(),
    };
    Service::new(node, dependencies)
}

/// Returns the labels of a replica's metrics about backups. The root's had none before there were shards.
pub(crate) fn labels(node: &Node) -> Vec<metrics::Label> {
    (!node.is_root()).then(|| metrics::Label::new("group", node.group_id().to_string())).into_iter().collect()
}
