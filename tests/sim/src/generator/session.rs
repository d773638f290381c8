//! The generator's state between the steps of the simulation: the calls in flight, the ledger, and what was found.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use portcullis_machine::Change;
use portcullis_model::{Revision, Verified};
use portcullis_storage::state::ArchivedChange;
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};

use super::api::Method;
use super::call::{Call, Failure, Reply};
use super::callers::Callers;
use super::checks::{self, Answered, Applied};
use super::coverage::Coverage;
use super::features::Features;
use super::ledger::{Ledger, is_bookkeeping};
use super::model::SYSTEM;
use super::port::{Incoming, Outgoing};
use super::probes::Probes;
use super::request::{Draw, Memory};
use super::values::METADATA;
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
    /// The last revision that was visible or acknowledged anywhere when the call began.
    first: u64,
    pub(super) landed: OnceCell<Landing>,
    /// The earlier call that this one repeats.
    repeats: Option<Rc<Flight>>,
}

pub(super) struct Landing {
    pub(super) reply: Reply,
    returned: Duration,
    /// The last revision that the reply can reflect.
    last: u64,
}

#[derive(Clone, Copy)]
pub(super) struct Mode {
    /// Whether the history is printed as it happens, so that a panic loses none of it.
    pub(super) prints: bool,
    /// Whether each write has metadata exactly if it was drawn without.
    pub(super) inverts_metadata: bool,
}

pub(super) struct Session {
    pub(super) world: Arc<World>,
    pub(super) rng: StdRng,
    pub(super) features: Features,
    pub(super) callers: Callers,
    pub(super) ledger: Ledger,
    pub(super) probes: Probes,
    pub(super) coverage: Coverage,
    pub(super) findings: Vec<Finding>,

    /// The result of each call and command, without anything that metadata may change.
    pub(super) results: Vec<String>,
    pub(super) archive: Vec<ArchivedChange>,
    /// Whether the lease length has changed since this was last taken.
    pub(super) is_reconfigured: bool,
    mode: Mode,
    memory: Memory,
    sent: u64,
    in_flight: BTreeMap<u64, Rc<Flight>>,
    /// The calls that may reflect a revision that no running node has shown yet.
    unjudged: Vec<Rc<Flight>>,
    by_reason: BTreeMap<String, Rc<Flight>>,
    acknowledged: u64,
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
            features: Features::draw(&mut rng, &[]),
            rng,
            callers: Callers::new(),
            ledger: Ledger::new(),
            probes: Probes::default(),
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
            acknowledged: 0,
            runtime: Builder::new_current_thread().build()?,
        })
    }

    /// Returns the true time in milliseconds since 1970.
    pub(super) fn now_ms(&self) -> i64 {
        wall_ms(self.world.now())
    }

    /// Begins to draw a request.
    pub(super) fn draw<'a>(&'a mut self, method: &'static Method, tenant: &'a str) -> Draw<'a> {
        let now_ms = self.now_ms();
        let Self { rng, features, memory, callers, ledger, .. } = self;
        Draw {
            rng,
            features,
            memory,
            callers,
            state: ledger.latest(),
            now_ms,
            method,
            tenant,
            owner: None,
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
        let (id, first) = (self.sent, self.ledger.revision.max(self.acknowledged));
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
        }
        while let Some(oldest) =
            self.in_flight.values().next().filter(|oldest| oldest.invoked + TIMEOUT + GRACE < world.now())
        {
            let error = Some(Failure::unanswered("the client gave up".to_owned()));
            self.land(Incoming { id: oldest.id, error, ..Incoming::default() });
        }
        for flight in std::mem::take(&mut self.unjudged) {
            match flight.landed.get().filter(|landing| landing.last <= self.ledger.revision) {
                Some(landing) => self.judge(&flight, landing),
                None => self.unjudged.push(flight),
            }
        }
        Ok(())
    }

    fn encode(&self, id: u64, call: &Call) -> Result<Outgoing> {
        let Call { method, caller, on_behalf_of, tenant, request } = call;
        let service = method.descriptor.parent_service();
        let mut head = http::Request::post(format!("http://node/{}/{}", service.full_name(), method.name()))
            .header("content-type", "application/grpc")
            .header("grpc-timeout", format!("{}m", TIMEOUT.as_millis()))
            .header("authorization", format!("Bearer {}", caller.bearer));
        if let Some(other) = on_behalf_of {
            head = head.header("portcullis-as", other);
        }
        if method.is_authzed {
            head = head.header("portcullis-tenant", tenant);
        }
        let mut request = request.clone();
        // An erasure refuses metadata, which could identify its subject.
        if self.mode.inverts_metadata
            && method.name() != "EraseSubject"
            && method.descriptor.input().get_field_by_name("options").is_some()
        {
            let metadata = &mut request["options"]["metadata"];
            *metadata = if metadata.is_null() { METADATA } else { "" }.into();
        }
        let read_bytes_max = if method.name() == "ExportTenant" { usize::MAX } else { READ_BYTES_MAX };
        Ok(Outgoing { id, head: head.body(())?, body: method.encode(&request)?.into(), read_bytes_max })
    }

    fn land(&mut self, incoming: Incoming) {
        let Incoming { id, body, error, is_complete, visible } = incoming;
        let Some(flight) = self.in_flight.remove(&id) else { return };
        let Call { method, .. } = &flight.call;
        let messages = method.decode(&body).unwrap_or_else(|problem| {
            self.found("every response has a JSON form", &method.path, format!("{problem}: call {id}"));
            Vec::new()
        });
        let reply = Reply { messages, error, is_cut: !is_complete };
        let written = reply.revision().filter(|_| method.is_write);
        if reply.messages.last().is_some_and(|message| message["position"]["acked"] == "ACK_EVERYWHERE") {
            self.acknowledged = self.acknowledged.max(written.unwrap_or_default());
        }
        self.note(format_args!("call {id}: {reply}"));
        self.results.push(format!("call {id}, {}: {} {written:?}", method.path, reply.reason()));
        self.coverage.add_call(method, &reply);
        self.memory.learn(&flight.call, &reply);
        self.callers.keep_key(reply.message());
        let last =
            [self.ledger.revision, visible, flight.first, written.unwrap_or_default()].into_iter().fold(0, u64::max);
        flight.landed.get_or_init(|| Landing { reply, returned: self.world.now(), last });
        self.unjudged.push(flight);
    }

    fn judge(&mut self, flight: &Flight, landing: &Landing) {
        let answered = Answered {
            call: &flight.call,
            reply: &landing.reply,
            earlier: flight.repeats.as_ref().map(|earlier| earlier.reply()),
            ledger: &self.ledger,
            revisions: (flight.first, landing.last),
            // A node treats something as ended once its own clock, which may be ahead, is within its error bound of the end.
            times: (
                wall_ms(flight.invoked),
                wall_ms(landing.returned + Duration::from_millis(2 * self.world.shape.clock_error_ms)),
            ),
        };
        for (rule, problem) in checks::of_call(&answered) {
            let detail = format!("{problem}: call {}, at revisions {} to {}", flight.id, flight.first, landing.last);
            self.found(rule, &flight.call.method.path, detail);
        }
    }

    /// Reads the new change records as the archive does, so that they are as they were before any erasure.
    fn read_changes(&mut self) -> Result<()> {
        let world = Arc::clone(&self.world);
        let Some(cluster) = world.cluster() else { return Ok(()) };
        for node in world.hosts.values().filter_map(|host| host.node()) {
            let after = Revision(self.ledger.revision);
            if node.visible() <= after {
                continue;
            }
            if node.history().archived().is_none() {
                self.runtime.block_on(node.history().mark_archived(Some((cluster, after))))?;
            }
            let segment = self
                .runtime
                .block_on(node.history().archive_segment(cluster, after))
                .context("cannot read the changes")?;
            for record in segment.into_iter().flat_map(|segment| segment.records) {
                self.apply(&record.change);
                self.archive.push(record);
            }
            self.ledger.revision = node.visible().0;
        }
        Ok(())
    }

    fn apply(&mut self, change: &Change) {
        let before = Arc::clone(self.ledger.latest());
        self.ledger.apply(change);
        let after = Arc::clone(self.ledger.latest());
        let summary =
            format!("revision {} in {}: {}", change.revision.0, change.tenant, self.coverage.add_change(change));
        self.note(format_args!("{summary}"));
        self.results.push(summary);
        let flight = change.reason.as_ref().and_then(|reason| self.by_reason.get(reason.as_str())).cloned();
        // Some commands copy the reason of an earlier call.
        let call = flight.as_ref().map(|flight| &flight.call).filter(|_| change.actor.verified != Verified::Internal);
        for (rule, problem) in checks::of_change(&Applied { change, before: &before, after: &after, call }) {
            self.found(rule, change.command.name(), format!("{problem}: revision {}", change.revision.0));
        }
        if !change.effects.iter().all(is_bookkeeping) {
            self.aim_probes(&before, &after);
            self.is_reconfigured |= before.lease_length != after.lease_length;
        }
    }

    /// Returns a call by the administrator.
    pub(super) fn by_root(&self, method: &str, request: Value) -> Call {
        let tenant = request["tenant"].as_str().unwrap_or(SYSTEM).to_owned();
        Call {
            method: Method::named(method),
            caller: Rc::clone(&self.callers.root),
            on_behalf_of: None,
            tenant,
            request,
        }
    }
}

fn wall_ms(time: Duration) -> i64 {
    Clocks::true_wall(u64::try_from(time.as_millis()).expect("INVARIANT: a simulation ends")).0
}
