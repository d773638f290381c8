//! What a process does for shards: it follows the directory, hosts the replicas that the directory assigns to it, and reaches
//! the shards that it does not host.
//!
//! Every process has a replica of the root, which owns the others and carries the messages between shards. On a node that is no
//! member of the root, that replica stays empty and serves no call.
//!
//! INVARIANT: the directory only says where to look. A call is authorized and answered by the state of the replica that it
//! reaches, so a stale directory costs a detour and never an access.

mod copy;
mod deletion;
mod directory;
mod follow;
mod health;
mod history;
mod host;
mod incarnation;
mod locate;
mod manage;
mod messages;
pub(crate) mod moves;
mod recovered;
mod recovery;
mod remote;
mod replace;
mod root_write;
mod serving;

pub(crate) use copy::{CopyState, keep_copying};
pub use directory::Directory;
pub(crate) use follow::follow_directory;
pub use health::ShardHealth;
pub(crate) use host::{Host, folder};
pub(crate) use incarnation::superseded_by;
pub use locate::{Location, Residence, Whereabouts};
pub use manage::CopyStatus;
pub(crate) use manage::follow_addresses;
pub(crate) use messages::{Reply, Request, Suspect};
pub(crate) use moves::{MoveReply, MoveRequest, Obstacles, run_moves};
pub use moves::{MoveStatus, Position};
pub use recovered::ShardIdentity;
pub(crate) use recovery::run_recovery;
pub use remote::{ShardError, Unconfirmed};
pub use serving::{CallScope, Upgrading};
