//! The faults that can be injected into the simulation, and how each is undone.

use std::sync::Arc;
use std::time::Duration;

use portcullis_lease::Roster;
use portcullis_machine::command::ConfigureLeases;

use portcullis_fault::Point;

use crate::clocks::{ClockKind, PauseKind};
use crate::failpoints::FailpointAction;
use crate::host::{Order, name};
use crate::world::World;

/// Identifies the event for a power loss that discarded data.
pub const LOST: &str = "has lost";

/// An injected fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Partitions a node in both directions. Messages in flight are lost.
    Isolate(u64),
    /// A node can send but not receive.
    Deafen(u64),
    /// A node can receive but not send.
    Mute(u64),
    /// Partitions two nodes from each other.
    Split(u64, u64),
    /// Messages to and from a node are held, then delivered all at once.
    Hold(u64),
    /// A node crashes, losing its unsynced data, and restarts when the fault ends.
    Crash(u64),
    /// Triggers an action if a node passes a failpoint before the fault ends. A machine that crashed restarts when the
    /// fault ends.
    At(u64, Point, FailpointAction, u64),
    /// A node shuts down gracefully, and restarts when the fault ends.
    Stop(u64),
    /// A process is stopped or its machine is suspended. It does nothing, and time has passed when it resumes.
    Suspend(u64, PauseKind),
    /// One of a node's clocks steps by this many milliseconds.
    Jump(u64, ClockKind, i64),
    /// A node's wall clock is set so that its error is this many milliseconds.
    SetWall(u64, i64),
    /// All of a node's elapsed-time clocks step back by this many milliseconds.
    JumpBack(u64, i64),
    /// A node's clocks run at another rate, in parts per million.
    Rate(u64, i64),
    /// A time daemon slews a node's `CLOCK_MONOTONIC`, in parts per million.
    Steer(u64, i64),
    /// Syncs take up to this many milliseconds.
    SlowDisk(u64, u64),
    /// A node is asked to transfer leadership.
    Transfer(u64),
    /// A node is promoted to voter, if it is a learner.
    Promote(u64),
    /// A node is removed permanently.
    Remove(u64),
    /// The lease length is set to this many milliseconds through a node.
    Length(u64, u64),
    /// A node is removed from the roster until the fault ends.
    Unroster(u64),
}

/// A fault's effect on the messages between nodes.
enum Way {
    CutOff(u64),
    CutTo(u64),
    CutFrom(u64),
    CutBetween(u64, u64),
    Held(u64),
}

impl Fault {
    /// Returns the target node.
    pub fn node(self) -> u64 {
        match self {
            Self::Isolate(node)
            | Self::Deafen(node)
            | Self::Mute(node)
            | Self::Split(node, _)
            | Self::Hold(node)
            | Self::Crash(node)
            | Self::At(node, ..)
            | Self::Stop(node)
            | Self::Suspend(node, _)
            | Self::Jump(node, ..)
            | Self::SetWall(node, _)
            | Self::JumpBack(node, _)
            | Self::Rate(node, _)
            | Self::Steer(node, _)
            | Self::SlowDisk(node, _)
            | Self::Transfer(node)
            | Self::Promote(node)
            | Self::Remove(node)
            | Self::Length(node, _)
            | Self::Unroster(node) => node,
        }
    }

    /// Whether the fault drops the messages from one node to another.
    pub fn cuts(self, from: u64, to: u64) -> bool {
        match self.on_the_way() {
            Some(Way::CutOff(node)) => node == from || node == to,
            Some(Way::CutTo(node)) => node == to,
            Some(Way::CutFrom(node)) => node == from,
            Some(Way::CutBetween(one, other)) => [(one, other), (other, one)].contains(&(from, to)),
            Some(Way::Held(_)) | None => false,
        }
    }

    /// Whether the fault holds the messages between two nodes.
    pub fn holds(self, one: u64, other: u64) -> bool {
        matches!(self.on_the_way(), Some(Way::Held(node)) if node == one || node == other)
    }

    fn on_the_way(self) -> Option<Way> {
        match self {
            Self::Isolate(node) => Some(Way::CutOff(node)),
            Self::Deafen(node) => Some(Way::CutTo(node)),
            Self::Mute(node) => Some(Way::CutFrom(node)),
            Self::Split(one, other) => Some(Way::CutBetween(one, other)),
            Self::Hold(node) | Self::Suspend(node, _) => Some(Way::Held(node)),
            Self::Crash(_)
            | Self::At(..)
            | Self::Stop(_)
            | Self::Jump(..)
            | Self::SetWall(..)
            | Self::JumpBack(..)
            | Self::Rate(..)
            | Self::Steer(..)
            | Self::SlowDisk(..)
            | Self::Transfer(_)
            | Self::Promote(_)
            | Self::Remove(_)
            | Self::Length(..)
            | Self::Unroster(_) => None,
        }
    }

    /// Injects the fault, except for its effect on the network.
    pub fn begin(self, sim: &mut turmoil::Sim<'_>, world: &Arc<World>) {
        let host = &world.hosts[&self.node()];
        match self {
            Self::Isolate(_) | Self::Deafen(_) | Self::Mute(_) | Self::Split(..) | Self::Hold(_) => {}
            Self::Crash(node) => {
                host.trap.die();
                remove_crashed(sim, world, node);
            }
            Self::At(_, point, deed, skips) => host.trap.arm(point, deed, skips),
            Self::Stop(_) => host.order(Order::Stop),
            Self::Suspend(..) => {
                host.suspend(true);
                host.clocks.stand_still();
            }
            Self::SetWall(_, off_ms) => host.clocks.set_wall(off_ms),
            Self::Jump(_, hand, by_ms) => host.clocks.jump(hand, by_ms),
            Self::JumpBack(_, by_ms) => host.clocks.jump_all(-by_ms),
            Self::Rate(_, ppm) => host.clocks.run_at(ppm),
            Self::Steer(_, ppm) => host.clocks.steer(ppm),
            Self::SlowDisk(_, ms_max) => host.disk.slow_down(Some(ms_max)),
            Self::Transfer(_) => host.order(Order::Transfer(None)),
            Self::Promote(node) => host.order(Order::Promote(node)),
            Self::Remove(node) => {
                world.remove(node);
                // The removed node cannot request its own removal.
                world.hosts[&world.members()[0]].order(Order::Remove(node));
            }
            Self::Length(_, ms) => {
                let (length, renewal) = (Duration::from_millis(ms), Duration::from_millis(ms / 20));
                let change =
                    ConfigureLeases { length: Some(length), renewal: Some(renewal), ..ConfigureLeases::default() };
                host.order(Order::Configure(change));
            }
            Self::Unroster(node) => {
                let others = world.shape.nodes().filter(|other| *other != node).collect();
                host.order(Order::Configure(roster(Roster::Only(others))));
            }
        }
    }

    /// Undoes the fault, unless it ends by itself.
    pub fn end(self, sim: &mut turmoil::Sim<'_>, world: &Arc<World>) {
        let host = &world.hosts[&self.node()];
        match self {
            Self::Crash(node) | Self::Stop(node) => sim.bounce(name(node)),
            Self::At(node, ..) => {
                host.trap.disarm();
                if host.trap.is_dead() {
                    sim.bounce(name(node));
                }
            }
            Self::Suspend(_, stood) => {
                host.clocks.go_on(stood);
                host.suspend(false);
            }
            Self::SlowDisk(..) => host.disk.slow_down(None),
            Self::Steer(..) => host.clocks.steer(0),
            Self::Unroster(_) => host.order(Order::Configure(roster(Roster::Everyone))),
            // The network is handled elsewhere, and a stepped clock is not set back.
            Self::Isolate(_)
            | Self::Deafen(_)
            | Self::Mute(_)
            | Self::Split(..)
            | Self::Hold(_)
            | Self::Jump(..)
            | Self::SetWall(..)
            | Self::JumpBack(..)
            | Self::Rate(..)
            | Self::Transfer(_)
            | Self::Promote(_)
            | Self::Remove(_)
            | Self::Length(..) => {}
        }
    }
}

/// Removes a crashed machine from the simulation.
pub(crate) fn remove_crashed(sim: &mut turmoil::Sim<'_>, world: &Arc<World>, node: u64) {
    sim.crash(name(node));
    if let Some(lost) = world.hosts[&node].lose_power() {
        world.event(format!("node {node} {LOST} {lost} bytes of its state"));
    }
}

fn roster(roster: Roster) -> ConfigureLeases {
    ConfigureLeases { roster: Some(roster), ..ConfigureLeases::default() }
}
