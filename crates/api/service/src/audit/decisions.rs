//! `ListDecisions`: one query over the decision logs of all members of a shard. [`portcullis_decisions::query`] has the protocol.

mod erased;
mod members;
mod messages;
mod scope;

use std::collections::BTreeMap;

use futures::future::join_all;
use futures::{StreamExt, stream};
use portcullis_decisions::query::{self, Cause, Merge, Period, Reply};
use portcullis_model::{NodeId, Timestamp};
use portcullis_wire::v1;

use crate::call::{CallContext, Caller};
use crate::{Error, Request, Service, Stream, reason};
use erased::ErasedNames;
use members::ask;
pub(crate) use members::serve;
pub use scope::access;
use scope::{Scope, Viewer};

/// The most decisions in a message, and the size at which a message ends.
const MESSAGE_DECISIONS: usize = 1_000;
const MESSAGE_BYTES: usize = 1_024 * 1_024;

struct Query {
    call: CallContext,
    scope: Scope,
    /// The members that have answered.
    members: Vec<NodeId>,
    merge: Merge,
    erased: ErasedNames,
    /// Present until the first message.
    rules: Option<Vec<v1::RecordingRules>>,
    /// Whether the last message left matches that are ready.
    has_more: bool,
}

impl Service {
    pub async fn list_decisions(
        &self,
        request: Request<v1::ListDecisionsRequest>,
    ) -> Result<Stream<v1::ListDecisionsResponse>, Error> {
        let given = &request.message.tenant;
        let tenant = if given.is_empty() { self.default_tenant(&request, true).await? } else { given.clone() };
        let tenant = portcullis_wire::tenant(&tenant)?;
        self.route_records(&request, tenant.as_str(), "").await?;
        let is_selected = request.headers.contains_key(portcullis_wire::SHARD_HEADER);
        let (caller, message) = Caller::new(self, request).await?;
        let (call, scope) = Box::pin(Scope::admit(caller, tenant, &message, is_selected)).await?;
        // The members are asked once the stream is polled, so that a slow one does not make this node look unresponsive.
        let messages = stream::once(Query::start(call.clone(), scope)).flat_map(|query| {
            stream::try_unfold(query, |mut query: Query| async move {
                Ok(query.next().await?.map(|message| (message, query)))
            })
        });
        Ok(call.while_admitted(messages.boxed()))
    }
}

impl Query {
    async fn start(call: CallContext, scope: Scope) -> Self {
        let request = query::Request::Outline(scope.filter.clone());
        let members: Vec<NodeId> = call.node.group_status().nodes.iter().map(|member| member.id).collect();
        let replies = join_all(members.iter().map(|member| ask(&call.node, *member, &request))).await;
        let outline = |reply| match reply {
            Some(Reply::Outline(outline)) => Ok(outline),
            Some(Reply::Off) => Err(Cause::NotRecording),
            Some(Reply::Part(_) | Reply::Erasures(_)) | None => Err(Cause::Unreachable),
        };
        let outlines: BTreeMap<_, _> = members.into_iter().zip(replies.into_iter().map(outline)).collect();
        let mut merge = Merge::new(scope.filter.clone(), &outlines);
        if let Some(arrived) = call.node.shards().arrival_time(&scope.filter.tenant) {
            merge.add_gap(NodeId(0), Period { since: Timestamp::MIN, until: arrived }, Cause::Moved);
        }
        let answered = outlines.iter().filter_map(|(node, outline)| Some((*node, outline.as_ref().ok()?)));
        let rules =
            answered.clone().flat_map(|(node, outline)| messages::rules(node, outline, &scope.filter)).collect();
        let members = answered.map(|(node, _)| node).collect();
        Self { call, scope, members, merge, erased: ErasedNames::default(), rules: Some(rules), has_more: false }
    }

    async fn next(&mut self) -> Result<Option<v1::ListDecisionsResponse>, Error> {
        let node = &self.call.node;
        if self.rules.is_some() {
            self.erased.refresh(node, &self.members).await?;
            self.merge.filter.unknown_erasure = self.erased.unknown;
        } else if self.merge.is_done() {
            return Ok(None);
        } else if !self.has_more {
            let reads = self.merge.reads();
            let replies = join_all(reads.iter().map(|(member, request)| ask(node, *member, request))).await;
            for ((member, _), reply) in reads.iter().zip(replies) {
                self.merge.add(*member, reply);
            }
        }
        // Both follow the reads, which may have seen anything up to now.
        self.erased.refresh(node, &self.members).await?;
        if self.erased.unknown > self.merge.filter.unknown_erasure || !self.scope.has_same_tenant(node) {
            let message = "an erasure, or a move or deletion of the tenant, interrupted the query: repeat it";
            return Err(reason::NOT_FRESH.error(message.to_owned()));
        }
        let decisions = self.take_decisions();
        let shows_counts = self.scope.viewer == Viewer::ClusterAuditor;
        let gaps = self.merge.take_gaps().into_iter().map(|gap| messages::gap(gap, shows_counts)).collect();
        Ok(Some(v1::ListDecisionsResponse { decisions, gaps, rules: self.rules.take().unwrap_or_default() }))
    }

    fn take_decisions(&mut self) -> Vec<v1::LoggedDecision> {
        let mut decisions = Vec::new();
        let mut bytes = 0;
        self.has_more = false;
        while !self.has_more
            && let Some(mut found) = self.merge.pop()
        {
            self.erased.mask(&mut found.recorded);
            // A search for an erased name must not find its entries.
            if self.merge.filter.has_names_of(&found.recorded) {
                self.scope.redact(&mut found.recorded);
                // The numbers count the entries of all tenants.
                if self.scope.viewer != Viewer::ClusterAuditor {
                    found.number = 0;
                }
                let decision = messages::decision(found);
                bytes += portcullis_wire::Message::encoded_len(&decision);
                decisions.push(decision);
            }
            self.has_more = decisions.len() == MESSAGE_DECISIONS || bytes >= MESSAGE_BYTES;
        }
        decisions
    }
}
