//! Assembles a verifiable export of the audit log from the calls of `portcullis.v1.Audit`.
//!
//! The command line makes those calls over the network, and the console in process. Both write the same file.

use std::collections::HashSet;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use portcullis_audit::{Hash, Leaf, Opening, export, record};
use portcullis_wire::v1::audit_record::Verification;
use portcullis_wire::v1::{self, read_leaves_request, read_records_request};

use crate::Error;

/// Number of written openings (names and reasons) that are tracked to skip duplicates.
const OPENED_MAX: usize = 100_000;
/// Number of leaves that are held in memory while their records are read.
const BATCH_LEAVES: u64 = 2_000;

pub type Messages<T, E> = BoxStream<'static, Result<T, E>>;
pub type Pending<'a, T, E> = BoxFuture<'a, Result<T, E>>;

/// The calls that an export makes, and its destination.
pub trait Io<E>: Send + Sync {
    fn get_tree_head(&self) -> Pending<'_, v1::GetTreeHeadResponse, E>;
    fn read_leaves(&self, request: v1::ReadLeavesRequest) -> Pending<'_, Messages<v1::ReadLeavesResponse, E>, E>;
    fn read_records(&self, request: v1::ReadRecordsRequest) -> Pending<'_, Messages<v1::ReadRecordsResponse, E>, E>;
    fn prove_inclusion(&self, request: v1::ProveInclusionRequest) -> Pending<'_, v1::ProveInclusionResponse, E>;
    /// Appends a line, which includes its line break.
    fn write(&mut self, line: Vec<u8>) -> Pending<'_, (), E>;
}

/// A node's response is incomplete or malformed.
#[derive(Debug, thiserror::Error)]
pub enum ResponseError {
    #[error("the stream ended before the last {0}: retry")]
    Ended(&'static str),
    #[error("the node returned {0}")]
    Malformed(&'static str),
    /// A record has a verification state of a later version.
    #[error("record {0} is in an unknown form: upgrade this program")]
    UnknownForm(u64),
    /// Nothing explains a modified record.
    #[error("a record was modified, but no erasure follows it: export from another node")]
    NoErasure,
}

impl From<ResponseError> for Error {
    fn from(error: ResponseError) -> Self {
        Self::internal(error.to_string())
    }
}

/// Writes the leaves from index `from` up to `to` or the end. Zero stands for the first leaf that has not been pruned. Returns the
/// index of the first, and the head that signs them.
pub async fn write<E: From<ResponseError> + Send + 'static>(
    io: &mut dyn Io<E>,
    (from, to): (u64, Option<u64>),
    with_records: bool,
) -> Result<(u64, v1::TreeHead), E> {
    let from = if from == 0 { first_leaf(io).await? } else { from };
    let mut writer = Writer { io, opened: HashSet::new(), needs_erasure: false };
    let (head, before) =
        if with_records { writer.leaves_and_records(from, to).await? } else { writer.leaves(from, to, None).await? };
    writer.line(export::last_line(&head.checkpoint, &hashes(&before)?)).await?;
    Ok((from, head))
}

async fn first_leaf<E: From<ResponseError> + Send + 'static>(io: &dyn Io<E>) -> Result<u64, E> {
    let mut messages = io.read_leaves(v1::ReadLeavesRequest::default()).await?;
    let first = messages.try_next().await?.ok_or(ResponseError::Ended("leaf"))?;
    Ok(first.next_index.saturating_sub(first.leaves.len() as u64))
}

/// Joins the parts of large records, so that each message holds only whole ones.
pub fn join_parts<E: From<ResponseError> + Send + 'static>(
    messages: Messages<v1::ReadRecordsResponse, E>,
) -> Messages<v1::ReadRecordsResponse, E> {
    let joined = stream::try_unfold((messages, None::<v1::AuditRecord>), |(mut messages, mut begun)| async move {
        let Some(mut message) = messages.try_next().await? else {
            return if begun.is_none() { Ok(None) } else { Err(E::from(ResponseError::Ended("part of a record"))) };
        };
        for part in std::mem::take(&mut message.records) {
            let record = match begun.take() {
                Some(mut record) => {
                    record.json.push_str(&part.json);
                    record.evidence.extend(part.evidence);
                    v1::AuditRecord { continued: part.continued, ..record }
                }
                None => part,
            };
            if record.continued {
                begun = Some(record);
            } else {
                message.records.push(record);
            }
        }
        Ok(Some((message, (messages, begun))))
    });
    joined.boxed()
}

pub fn hashes(hashes: &[Vec<u8>]) -> Result<Vec<Hash>, ResponseError> {
    let hash = |hash: &Vec<u8>| hash.as_slice().try_into().map_err(|_| ResponseError::Malformed("an invalid hash"));
    hashes.iter().map(hash).collect()
}

pub fn leaf(json: &str) -> Result<Leaf, ResponseError> {
    Leaf::from_bytes(json.as_bytes()).map_err(|_| ResponseError::Malformed("an invalid leaf"))
}

struct Writer<'a, E> {
    io: &'a mut dyn Io<E>,
    opened: HashSet<String>,
    /// Whether a record was omitted as erased, and no erasure has been written since.
    needs_erasure: bool,
}

impl<E: From<ResponseError> + Send + 'static> Writer<'_, E> {
    /// Writes a range of leaves, or collects them in `buffer`. Returns their head and the hashes before them.
    async fn leaves(
        &mut self,
        from: u64,
        to: Option<u64>,
        mut buffer: Option<&mut Vec<String>>,
    ) -> Result<(v1::TreeHead, Vec<Vec<u8>>), E> {
        let from = Some(read_leaves_request::From::Index(from));
        let mut messages = self.io.read_leaves(v1::ReadLeavesRequest { from, to, consistency: None }).await?;
        while let Some(message) = messages.try_next().await? {
            for v1::Opening { stands, salt, value } in message.openings {
                // Duplicates are harmless, and the full set may not fit in memory.
                if self.opened.len() == OPENED_MAX {
                    self.opened.clear();
                }
                if self.opened.insert(stands.clone()) {
                    let opening = Opening { stands: stands.into(), salt: salt.into(), value: value.into() };
                    self.line(export::opening_line(&opening)).await?;
                }
            }
            for leaf in message.leaves {
                match &mut buffer {
                    Some(buffer) => buffer.push(leaf),
                    None => self.line(export::leaf_line(leaf.as_bytes())).await?,
                }
            }
            if let Some(head) = message.head {
                return Ok((head, message.before));
            }
        }
        Err(ResponseError::Ended("leaf").into())
    }

    async fn leaves_and_records(&mut self, from: u64, to: Option<u64>) -> Result<(v1::TreeHead, Vec<Vec<u8>>), E> {
        let to = match to {
            Some(to) => to,
            None => self.io.get_tree_head().await?.head.unwrap_or_default().tree_size,
        };
        let (mut signed, before) = self.leaves(from, Some(from.min(to)), None).await?;
        while signed.tree_size < to {
            let start = signed.tree_size;
            let end = to.min(signed.tree_size + BATCH_LEAVES);
            let mut buffer = Vec::new();
            signed = self.leaves(start, Some(end), Some(&mut buffer)).await?.0;
            let from = Some(read_records_request::From::Index(start));
            let request = v1::ReadRecordsRequest { from, to: Some(end), evidence: true, ..Default::default() };
            let mut messages = join_parts(self.io.read_records(request).await?);
            let mut leaves = buffer.into_iter();
            while let Some(message) = messages.try_next().await? {
                for record in message.records {
                    let leaf = leaves.next().ok_or(ResponseError::Malformed("too many records"))?;
                    self.record(&leaf, &record).await?;
                }
            }
            if leaves.next().is_some() {
                return Err(ResponseError::Ended("record").into());
            }
        }
        if self.needs_erasure {
            self.later_erasure(to).await?;
        }
        Ok((signed, before))
    }

    async fn record(&mut self, json: &str, whole: &v1::AuditRecord) -> Result<(), E> {
        self.line(export::leaf_line(json.as_bytes())).await?;
        self.needs_erasure &= !record::is_erasure(&leaf(json)?);
        let line = match whole.verification() {
            Verification::Verifiable => record::record_line(&whole.json, &whole.evidence),
            Verification::Secret => record::SECRET_LINE.to_vec(),
            Verification::Erased => {
                self.needs_erasure = true;
                record::ERASED_LINE.to_vec()
            }
            Verification::Unspecified => return Err(ResponseError::UnknownForm(whole.index).into()),
        };
        self.line(line).await
    }

    /// Writes the proof of an erasure after the exported range, which explains the omitted records.
    async fn later_erasure(&mut self, to: u64) -> Result<(), E> {
        let from = Some(read_records_request::From::Index(to));
        let command = record::ERASE_COMMAND.to_owned();
        let mut messages = self.io.read_records(v1::ReadRecordsRequest { from, command, ..Default::default() }).await?;
        let mut found = None;
        while let Some(message) = messages.try_next().await? {
            for erasure in message.records {
                if record::is_erasure(&leaf(&erasure.leaf)?) {
                    found = Some(erasure.index);
                }
            }
        }
        let index = found.ok_or(ResponseError::NoErasure)?;
        let proof = self.io.prove_inclusion(v1::ProveInclusionRequest { index, ..Default::default() }).await?;
        let head = proof.head.ok_or(ResponseError::Malformed("no signed head"))?;
        self.line(record::erasure_line(&proof.leaf, &hashes(&proof.path)?, &head.checkpoint)).await
    }

    async fn line(&mut self, mut line: Vec<u8>) -> Result<(), E> {
        line.push(b'\n');
        self.io.write(line).await
    }
}
