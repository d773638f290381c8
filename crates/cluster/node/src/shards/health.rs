//! A summary of a shard's status that any node can obtain.

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_model::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Reply, Request};
use crate::facets::Shards;

/// A shard as one of its nodes sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardHealth {
    /// The leader, if that node is in contact with one.
    pub leader: Option<NodeId>,
    /// The members that did not answer it.
    pub unreachable: Vec<NodeId>,
    pub alarms: Vec<(NodeId, String)>,
}

impl<'n> Shards<'n> {
    /// Returns `None` if no node of the shard answers in time.
    pub fn health(self, group: GroupId, deadline: Instant) -> BoxFuture<'n, Option<ShardHealth>> {
        async move {
            if self.node.group_id == group {
                return Some(self.own_health().await);
            }
            let host = tokio::time::timeout_at(deadline, self.ping(group)).await.ok()?.ok()?;
            let Reply::Health(health) = self.call_host(host, group, Request::Health, deadline).await.ok()? else {
                return None;
            };
            Some(health)
        }
        .boxed()
    }

    pub(super) async fn own_health(self) -> ShardHealth {
        let (status, members) = self.node.status().await;
        let alarms = members.iter().flat_map(|member| member.alarms.iter().map(|it| (member.node.id, it.to_string())));
        ShardHealth {
            leader: if self.is_ready() { status.leader } else { None },
            unreachable: members.iter().filter(|member| member.version.is_none()).map(|it| it.node.id).collect(),
            alarms: alarms.collect(),
        }
    }
}
