//! A running node without any transport: the operations that listeners expose, as async functions.
//!
//! A node owns its data folder, its Raft group member and its clocks. Checks and lists are served from the local
//! replica, at a version that meets the requested freshness (`view.rs`). Writes are forwarded to the leader.

mod access_reviews;
mod accounts;
mod address;
mod administer;
mod bucket;
mod check;
mod compare;
mod config;
mod decide;
mod draft;
mod elevation;
mod entropy;
mod erasure;
mod evidence;
mod expand;
mod handover;
mod health;
mod identity;
mod internal;
mod lane;
mod list;
mod lookup;
mod moment;
mod node;
mod over;
mod past;
mod placement;
mod proofs;
mod quorum;
mod quota;
mod recovery;
mod replication;
mod retention;
mod rights;
mod settle;
mod signals;
mod start;
mod supervise;
mod suspended;
mod time;
mod timekeeper;
mod trace;
mod turnstile;
mod upgrade;
mod view;
mod walled;
mod watch;
mod webhooks;
mod write;
mod write_budget;

#[cfg(test)]
mod frozen;

pub use address::Occupant;
pub use administer::{AdministerError, Newcomer};
pub use check::{Answer, CheckError, Decision, Pair, Permissions, Question, Why};
pub use config::{ClockSync, Config, Databases};
pub use decide::DecideError;
pub use draft::{Action, Draft};
pub use elevation::{Concern, MembershipError, Origin, Reviewer};
pub use entropy::{Entropy, SystemEntropy};
pub use erasure::{Erasing, ErasureError};
pub use evidence::{Evidence, EvidenceError, Since};
pub use health::{Alarm, LowDisk};
pub use list::{Listed, Source};
pub use lookup::{
    Asked, Beginning, Cursor, CursorError, Found, Held, Lookback, LookbackError, Lookup, Point, Sought, Spell, When,
    Who,
};
pub use node::{Lease, MemberStatus, Node};
pub use quota::{Measured, OverQuota};
pub use recovery::Recovery;
pub use replication::{ReplicationAlarm, ReplicationReport};
pub use rights::{Admission, Claim, Holding, Remembered, Request, RightsError};
pub use start::{Seams, StartError};
pub use time::{TimeFinding, TimeReport};
pub use trace::Traced;
pub use turnstile::Crowded;
pub use view::{Freshness, Served, ServedBy, ViewError};
pub use walled::Walled;
pub use watch::{ChangeKind, Commit, Records, Told, Wanted, WatchError, Watched, Watcher};
pub use webhooks::{Confirmation, Standing};
pub use write::{WriteError, Written};
