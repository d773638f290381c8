//! The operations of a replica, grouped by their users. A facet only borrows its [`Node`].

use crate::node::Node;

macro_rules! facets {
    ($($(#[$doc:meta])* $accessor:ident: $name:ident,)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy)]
        pub struct $name<'a> {
            pub(crate) node: &'a Node,
        }

        impl Node {
            pub fn $accessor(&self) -> $name<'_> {
                $name { node: self }
            }
        }
    )*};
}

facets! {
    /// Checks, lookups and expansions, and their revalidation.
    checks: Checks,
    /// Lists and single records.
    reads: Reads,
    /// The write path.
    writes: Writes,
    /// Streams of changes.
    watches: Watches,
    /// The callers' credentials and rights.
    auth: Auth,
    /// Tenants' usage and quotas.
    metering: Metering,
    /// Membership, leadership and trust.
    admin: Admin,
    /// The audit log, backups, the archive, pruning and erasure.
    history: History,
    /// Webhooks and the alerts of detection rules.
    events: Events,
    /// Health, alarms and the progress of replication.
    monitor: Monitor,
    /// The directory of shards, and the calls between them.
    shards: Shards,
}
