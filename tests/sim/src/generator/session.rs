//! The generator's state between the steps of the simulation: the calls in flight, the ledger, and what was found.

mod judge;

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use portcullis_model::GroupId;
use portcullis_node::ROOT_GROUP;
use portcullis_storage::state::ArchivedChange;
use portcullis_wire::openfga::ID_HEADER;
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};

use super::api::Method;
use super::call::{Call, Failure, Reply, text};
use super::callers::Callers;
use super::coverage::Coverage;
use super::features::Features;
use super::idp;
use super::ledger::{Ledger, State};
use super::model::SYSTEM;
use super::port::{Incoming, Outgoing};
use super::probes::Probes;
use super::request::{Draw, Memory};
use super::shards::{self, Ledgers, Revisions};
use super::values::METADATA;
use super::webhooks::Undelivered;
use crate::clocks::Clocks;
use crate::world::World;

/// The deadline of a call.
const TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long after its deadline a client gives up on a call, because its node may have crashed.
const GRACE: Duration = Duration::from_millis(200);
/// The size at which a client stops reading any response but a tenant's export.
const READ_BYTES_MAX: usize = 32 * 1_024;

/// A broken rule.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Finding {
    /// The name of the rule.
    pub rule: String,
    /// The method or the command that broke it.
    pub culprit: String,
    /// What happened.
    pub detail: String,
}

/// A call, and its reply once it has one.
pub(super) struct Flight {
    id: u64,
    pub(super) call: Call,
    invoked: Duration,
    /// The last revisions that were visible or acknowledged anywhere when the call began.
    first: Revisions,
    pub(super) landed: OnceCell<Landing>,
    /// The earlier call that this one repeats.
    repeats: Option<Rc<Flight>>,
}

pub(super) struct Landing {
    pub(super) reply: Reply,
    returned: Duration,
    /// The last revisions that the reply can reflect.
    last: Revisions,
}

#[derive(Clone, Copy)]
pub(super) struct Mode {
    /// Whether the history is printed as it happens, so that a panic loses none of it.
    pub(super) prints: bool,
    /// Whether each write has metadata exactly if it was drawn without.
    pub(super) inverts_metadata: bool,
    /// Whether the tenants are placed in a shard.
    pub(super) has_shards: bool,
}

pub(super) struct Session {
    pub(super) world: Arc<World>,
    pub(super) rng: StdRng,
    pub(super) features: Features,
    pub(super) callers: Callers,
    pub(super) ledgers: Ledgers,
    /// The present state of the root, with the tenants of all shards.
    pub(super) latest: Arc<State>,
    pub(super) probes: Probes,
    pub(super) undelivered: Undelivered,
    pub(super) coverage: Coverage,
    pub(super) findings: Vec<Finding>,

    /// The result of each call and command, without anything that metadata may change.
    pub(super) results: Vec<String>,
    pub(super) archive: Vec<(GroupId, ArchivedChange)>,
    /// Whether the lease length has changed since this was last taken.
    pub(super) is_reconfigured: bool,
    pub(super) mode: Mode,
    memory: Memory,
    sent: u64,
    in_flight: BTreeMap<u64, Rc<Flight>>,
    /// The calls that may reflect a revision that no running node has shown yet.
    unjudged: Vec<Rc<Flight>>,
    by_reason: BTreeMap<String, Rc<Flight>>,
    acknowledged: Revisions,
    /// Runs the node's reads of its own disk, which never wait.
    runtime: Runtime,
}

impl Flight {
    /// Returns the reply of a call that has returned.
    pub(super) fn reply(&self) -> &Reply {
        &self.landed.get().expect("INVARIANT: the call was awaited").reply
    }
}

impl Session {
    pub(super) fn new(world: &Arc<World>, mode: Mode) -> Result<Self> {
        let mut rng = StdRng::seed_from_u64(world.seed ^ 0x6E6E);
        Ok(Self {
            world: Arc::clone(world),
            features: Features::draw(&mut rng, &[], false),
            rng,
            callers: Callers::new(),
            ledgers: [(ROOT_GROUP, Ledger::new())].into(),
            latest: Arc::default(),
            probes: Probes::default(),
            undelivered: Undelivered::default(),
            coverage: Coverage::default(),
            findings: Vec::new(),

            results: Vec::new(),
            archive: Vec::new(),
            is_reconfigured: false,
            mode,
            memory: Memory::default(),
            sent: 0,
            in_flight: BTreeMap::new(),
            unjudged: Vec::new(),
            by_reason: BTreeMap::new(),
            acknowledged: Revisions::new(),
            runtime: Builder::new_current_thread().build()?,
        })
    }

    /// Returns the root's last revision that has been read.
    pub(super) fn revision(&self) -> u64 {
        self.ledgers[&ROOT_GROUP].revision
    }

    /// Returns the last revision of each shard that has been read or acknowledged.
    fn revisions(&self) -> Revisions {
        let acknowledged = |group| self.acknowledged.get(group).copied().unwrap_or_default();
        self.ledgers.iter().map(|(group, ledger)| (*group, ledger.revision.max(acknowledged(group)))).collect()
    }

    /// Returns the true time in milliseconds since 1970.
    pub(super) fn now_ms(&self) -> i64 {
        wall_ms(self.world.now())
    }

    /// Begins to draw a request.
    pub(super) fn draw<'a>(&'a mut self, method: &'static Method, tenant: &'a str) -> Draw<'a> {
        let now_ms = self.now_ms();
        let Self { rng, features, memory, callers, latest, .. } = self;
        Draw {
            rng,
            features,
            memory,
            callers,
            state: latest,
            now_ms,
            method,
            tenant,
            owner: None,
            likely: Vec::new(),
            is_vain: false,
        }
    }

    /// Returns the nodes that clients can call.
    pub(super) fn running_nodes(&self) -> Vec<u64> {
        let hosts = self.world.hosts.values();
        hosts.filter(|host| host.node().is_some() && !host.is_suspended()).map(|host| host.id).collect()
    }

    /// Returns whether every call has returned and has been judged.
    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && self.unjudged.is_empty()
    }

    pub(super) fn note(&self, line: fmt::Arguments<'_>) {
        if self.mode.prints {
            println!("{:>8.3}  {line}", self.world.now().as_secs_f64());
        }
    }

    /// Records a broken rule, once for each culprit.
    pub(super) fn found(&mut self, rule: &str, culprit: &str, detail: String) {
        if !self.findings.iter().any(|known| known.rule == rule && known.culprit == culprit) {
            self.note(format_args!("WRONG: {rule}: {detail}"));
            let (rule, culprit) = (rule.to_owned(), culprit.to_owned());
            self.findings.push(Finding { rule, culprit, detail });
        }
    }

    /// Sends a call in the next step.
    pub(super) fn send(&mut self, node: u64, call: Call, repeats: Option<Rc<Flight>>) -> Rc<Flight> {
        self.sent += 1;
        let (id, first) = (self.sent, self.revisions());
        self.note(format_args!("call {id} at node {node}, {call}"));
        let outgoing = self.encode(id, &call).expect("INVARIANT: requests are drawn from their descriptors");
        if self.running_nodes().contains(&node) {
            self.world.hosts[&node].port.queues().calls.push(outgoing);
        }
        let flight = Rc::new(Flight { id, call, invoked: self.world.now(), first, landed: OnceCell::new(), repeats });
        if let Some(reason) = flight.call.reason() {
            self.by_reason.insert(reason.to_owned(), Rc::clone(&flight));
        }
        self.in_flight.insert(id, Rc::clone(&flight));
        flight
    }

    /// Takes in what happened during a step, and judges it.
    pub(super) fn observe(&mut self) -> Result<()> {
        self.read_changes()?;
        let world = Arc::clone(&self.world);
        for host in world.hosts.values() {
            let replies = std::mem::take(&mut host.port.queues().replies);
            for reply in replies {
                self.land(reply);
            }
            let events = std::mem::take(&mut host.port.queues().events);
            for event in events {
                self.undelivered.receive(&event);
                self.coverage.count("check", "Delivery");
            }
        }
        while let Some(oldest) =
            self.in_flight.values().next().filter(|oldest| oldest.invoked + TIMEOUT + GRACE < world.now())
        {
            let error = Some(Failure::unanswered("the client gave up".to_owned()));
            self.land(Incoming { id: oldest.id, error, ..Incoming::default() });
        }
        for flight in std::mem::take(&mut self.unjudged) {
            if !flight.landed.get().is_some_and(|landing| self.has_read(&landing.last) && self.judge(&flight, landing))
            {
                self.unjudged.push(flight);
            }
        }
        Ok(())
    }

    fn encode(&self, id: u64, call: &Call) -> Result<Outgoing> {
        let Call { method, caller, on_behalf_of, tenant, request } = call;
        let service = method.descriptor.parent_service();
        let (head, plain) = if method.is_http {
            let (head, body) = idp::encode(request);
            (head, Some(body))
        } else {
            let head = http::Request::post(format!("http://node/{}/{}", service.full_name(), method.name()));
            (head.header("content-type", "application/grpc"), None)
        };
        let mut head = head
            .header("grpc-timeout", format!("{}m", TIMEOUT.as_millis()))
            .header("authorization", format!("Bearer {}", caller.bearer));
        if let Some(other) = on_behalf_of {
            head = head.header("portcullis-as", other);
        }
        if method.is_authzed {
            head = head.header("portcullis-tenant", tenant);
        }
        let mut request = request.clone();
        if let Some(id) = request.as_object_mut().and_then(|fields| fields.remove(ID_HEADER)) {
            head = head.header(ID_HEADER, text(&id));
        }
        // An erasure refuses metadata, which could identify its subject.
        if self.mode.inverts_metadata
            && method.name() != "EraseSubjects"
            && method.descriptor.input().get_field_by_name("options").is_some()
        {
            let metadata = &mut request["options"]["metadata"];
            *metadata = if metadata.is_null() { METADATA } else { "" }.into();
        }
        let read_bytes_max = if method.name() == "ExportTenant" { usize::MAX } else { READ_BYTES_MAX };
        let body = plain.map_or_else(|| method.encode(&request), Ok)?;
        Ok(Outgoing { id, head: head.body(())?, body: body.into(), read_bytes_max })
    }

    fn land(&mut self, incoming: Incoming) {
        let Incoming { id, body, error, is_complete, is_forwarded, visible } = incoming;
        let Some(flight) = self.in_flight.remove(&id) else { return };
        let Call { method, .. } = &flight.call;
        let decoded = if method.is_http && error.is_none() { idp::decode(&body) } else { method.decode(&body) };
        let messages = decoded.unwrap_or_else(|problem| {
            self.found("every response has a JSON form", &method.path, format!("{problem}: call {id}"));
            Vec::new()
        });
        let reply = Reply { messages, error, is_cut: !is_complete };
        let written = if method.is_write { reply.revision() } else { None };
        let group = shards::named_by(&reply).unwrap_or(ROOT_GROUP);
        let mut last = self.revisions();
        raise(&mut last, ROOT_GROUP, visible);
        raise(&mut last, group, written.unwrap_or_default());
        if self.world.shape.stall_ms_max > 0 {
            // A read that overtakes a long command reflects entries that are declared visible, and that no node has applied.
            let nodes = self.world.hosts.values().filter_map(|host| host.node());
            for replica in nodes.flat_map(|node| node.process().replicas()) {
                last.entry(replica.group_id())
                    .and_modify(|revision| *revision = replica.lease_status().visible.max(*revision));
            }
        }
        if is_acknowledged(&reply) {
            if self.world.hosts.len() == 1 && group == ROOT_GROUP && written > Some(visible) {
                self.coverage.count("check", "Overtaking");
            }
            raise(&mut self.acknowledged, group, written.unwrap_or_default());
        }
        self.note(format_args!("call {id}: {reply}"));
        self.results.push(format!("call {id}, {}: {} {written:?}", method.path, reply.reason()));
        self.coverage.add_call(method, &reply);
        if is_forwarded {
            self.coverage.count("check", "Forwarding");
        }
        self.memory.learn(&flight.call, &reply);
        self.callers.keep_key(reply.message());
        flight.landed.get_or_init(|| Landing { reply, returned: self.world.now(), last });
        self.unjudged.push(flight);
    }

    /// Returns a call by the administrator.
    pub(super) fn by_root(&self, method: &str, request: Value) -> Call {
        let tenant = request["tenant"].as_str().or(request["store_id"].as_str()).unwrap_or(SYSTEM).to_owned();
        Call {
            method: Method::named(method),
            caller: Rc::clone(&self.callers.root),
            on_behalf_of: None,
            tenant,
            request,
        }
    }
}

fn raise(revisions: &mut Revisions, group: GroupId, to: u64) {
    revisions.entry(group).and_modify(|revision| *revision = to.max(*revision)).or_insert(to);
}

fn is_acknowledged(reply: &Reply) -> bool {
    reply.messages.last().is_some_and(|message| message["position"]["acked"] == "ACK_EVERYWHERE")
}

fn wall_ms(time: Duration) -> i64 {
    Clocks::true_wall(u64::try_from(time.as_millis()).expect("INVARIANT: a simulation ends")).0
}
