//! Recognizes decisions that differ because a subject was erased after they were made.
//!
//! An erasure replaces a name with a pseudonym throughout the history, and the cluster forgets which name that was. A difference
//! is attributed to an erasure only if the history now treats the name like an unknown one, and the recorded decision is
//! reproduced with the pseudonym of a later erasure.

use std::collections::BTreeMap;

use anyhow::Context as _;
use futures::TryStreamExt;
use portcullis_audit::Leaf;
use portcullis_client::v1;
use portcullis_model::{ConsistencyToken, Object, Relationship, Revision, Subject};
use portcullis_node::ROOT_GROUP;

use super::{LoggedDecision, Replay, ReplayResult, SkipReason};
use crate::command::all_shards;

/// A pseudonym that belongs to no subject.
const UNKNOWN_KEY: &str = "~0000000000000000000000000000000000000000";

impl Replay {
    /// Marks the differences that an erasure explains as erased.
    pub(super) async fn mark_erased(&self, results: &mut [(LoggedDecision, ReplayResult)]) -> anyhow::Result<()> {
        let mut differing: Vec<_> =
            results.iter_mut().filter(|(_, came)| matches!(came, ReplayResult::Differs(_))).collect();
        let first = differing.iter().map(|(made, _)| &made.recorded).min_by_key(|recorded| recorded.revision);
        // All decisions of a log were made in one shard.
        let Some(first) = first
            .map(|first| ConsistencyToken { group: self.group_of(&first.tenant), revision: Revision(first.revision) })
        else {
            return Ok(());
        };
        let erasures = match self.erasures_since(first).await {
            Ok(erasures) => erasures,
            Err(error) => {
                eprintln!("warning: erasures are not considered, because the audit log cannot be read: {error}");
                return Ok(());
            }
        };
        for (made, came) in &mut differing {
            let ReplayResult::Differs(now) = &*came else { continue };
            if self.is_erased(made, now, &erasures).await? {
                *came = ReplayResult::Unasked(SkipReason::Erased);
            }
        }
        Ok(())
    }

    /// Returns the pseudonyms of the subjects erased from a revision on, each with the last revision of its erasure.
    async fn erasures_since(&self, since: ConsistencyToken) -> anyhow::Result<BTreeMap<Object, u64>> {
        let shards = if since.group == ROOT_GROUP {
            vec![all_shards::root()]
        } else {
            all_shards::list(&self.client, &[]).await?
        };
        let shard = shards.iter().find(|shard| shard.group == since.group);
        let client = shard.context("finding the shard's name needs `read` on `tenant:system`")?.client(&self.client);
        let from = Some(v1::read_leaves_request::From::Revision(since.revision.0));
        let mut messages = client.read_leaves(v1::ReadLeavesRequest { from, ..Default::default() }).await?;
        let mut erasures = BTreeMap::new();
        while let Some(message) = messages.try_next().await? {
            for leaf in &message.leaves {
                let leaf = Leaf::from_bytes(leaf.as_bytes())?;
                if leaf.command == "EraseSubject" {
                    let erased = leaf.changes.iter().filter_map(|change| change.split_once(" erased")?.0.parse().ok());
                    erasures.extend(erased.map(|pseudonym| (pseudonym, leaf.revision)));
                }
            }
        }
        Ok(erasures)
    }

    async fn is_erased(
        &self,
        made: &LoggedDecision,
        now: &str,
        erasures: &BTreeMap<Object, u64>,
    ) -> anyhow::Result<bool> {
        let names = [&made.recorded.subject, &made.recorded.resource];
        for name in names.into_iter().filter_map(|name| name.split('#').next()?.parse::<Object>().ok()) {
            let later = erasures.iter().filter(|(pseudonym, revision)| {
                pseudonym.object_type == name.object_type && **revision > made.recorded.revision
            });
            let later: Vec<&Object> = later.map(|(pseudonym, _)| pseudonym).collect();
            if later.is_empty() {
                continue;
            }
            let unknown = format!("{}:{UNKNOWN_KEY}", name.object_type).parse()?;
            if !matches!(self.ask_renamed(made, &name, &unknown).await?, Some(ReplayResult::Differs(answer)) if answer == now)
            {
                continue;
            }
            for pseudonym in later {
                if matches!(self.ask_renamed(made, &name, pseudonym).await?, Some(ReplayResult::Same)) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Replays a decision with one name replaced.
    async fn ask_renamed(
        &self,
        made: &LoggedDecision,
        from: &Object,
        to: &Object,
    ) -> anyhow::Result<Option<ReplayResult>> {
        let mut recorded = made.recorded.clone();
        for text in [&mut recorded.subject, &mut recorded.resource] {
            if let Some(rest) = text.strip_prefix(&from.to_string())
                && (rest.is_empty() || rest.starts_with('#'))
            {
                *text = format!("{to}{rest}");
            }
        }
        for text in &mut recorded.relationships {
            let Ok(mut relationship) = text.parse::<Relationship>() else { continue };
            let subject = match &mut relationship.subject {
                Subject::Object(object) | Subject::Userset { object, .. } => Some(object),
                Subject::Wildcard(_) => None,
            };
            for object in subject.into_iter().chain([&mut relationship.resource]).filter(|object| **object == *from) {
                object.clone_from(to);
            }
            *text = relationship.to_string();
        }
        let renamed = LoggedDecision { number: made.number, time: made.time.clone(), recorded };
        Ok(self.ask(renamed.recorded.replay_point(), vec![renamed]).await?.pop().map(|(_, came)| came))
    }
}
