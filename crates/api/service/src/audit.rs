//! `portcullis.v1.Audit`.

pub(crate) mod decisions;
pub(crate) mod erasure;
mod pruning;
mod records;
mod signing;
pub(crate) mod tls_migration;
mod witnessing;

use futures::{StreamExt, stream};
use portcullis_audit::{Opening, Signer};
use portcullis_model::{Revision, TenantId};
use portcullis_node::{AdministerError, AuditLog, AuditLogError, Since};
use portcullis_wire::v1::read_leaves_request::From;
use portcullis_wire::{self as wire, v1};

use crate::call::{Call, CallContext, position};
use crate::{Error, Request, Service, Stream, error, reason, size};
use signing::Signing;

/// The number of leaves that one call searches for a name.
const SEARCHED_MAX: usize = 10_000;
const LEAVES: usize = 500;

/// A snapshot of the audit log and the signer of its tree heads.
struct Signed {
    evidence: AuditLog,
    signing: Signing,
    signer: Signer,
}

impl Service {
    pub async fn get_tree_head(
        &self,
        request: Request<v1::GetTreeHeadRequest>,
    ) -> Result<v1::GetTreeHeadResponse, Error> {
        let call = Call::new(self, request).await?;
        let log = self.log(&call, call.message.consistency.as_ref()).await?;
        let size = log.evidence.size_of(call.message.tree_size)?;
        let head = log.head(size)?;
        Ok(v1::GetTreeHeadResponse { head: Some(head) })
    }

    pub async fn read_leaves(
        &self,
        request: Request<v1::ReadLeavesRequest>,
    ) -> Result<Stream<v1::ReadLeavesResponse>, Error> {
        let call = Call::streamed(self, request).await?;
        let log = self.log(&call, call.message.consistency.as_ref()).await?;
        let since = match call.message.from {
            None => Since::Index(log.evidence.floor().index),
            Some(From::Index(index)) => Since::Index(index),
            Some(From::Revision(revision)) => Since::Revision(Revision(revision)),
            Some(From::Time(time)) => Since::Time(wire::timestamp("time", &time)?),
        };
        let (from, to) = log.evidence.size_of(call.message.to).and_then(|to| Ok((log.evidence.first(since)?, to)))?;
        if from > to {
            return Err(error::invalid(
                "to",
                &format!("`{to}` is before the first requested leaf, {from}: specify a later end"),
            ));
        }
        let mut next = Some(from);
        let messages = stream::iter(std::iter::from_fn(move || {
            let at = next?;
            let page = log.leaves_page(from, at, to).map_err(Error::from);
            next = match &page {
                Ok(page) if at < to => Some(page.next_index),
                _ => None,
            };
            Some(page)
        }));
        Ok(call.while_admitted(messages.boxed()))
    }

    pub async fn prove_inclusion(
        &self,
        request: Request<v1::ProveInclusionRequest>,
    ) -> Result<v1::ProveInclusionResponse, Error> {
        let call = Call::new(self, request).await?;
        let log = self.log(&call, call.message.consistency.as_ref()).await?;
        let proof = log.inclusion(call.message.index, call.message.tree_size);
        Ok(proof?)
    }

    pub async fn prove_consistency(
        &self,
        request: Request<v1::ProveConsistencyRequest>,
    ) -> Result<v1::ProveConsistencyResponse, Error> {
        let call = Call::new(self, request).await?;
        let log = self.log(&call, call.message.consistency.as_ref()).await?;
        let proof = log.consistency(call.message.from, call.message.to);
        Ok(proof?)
    }

    pub async fn list_signing_keys(
        &self,
        request: Request<v1::ListSigningKeysRequest>,
    ) -> Result<v1::ListSigningKeysResponse, Error> {
        let call = Call::new(self, request).await?;
        let log = self.log(&call, call.message.consistency.as_ref()).await?;
        Ok(v1::ListSigningKeysResponse { keys: log.signing.listed(log.evidence.signing_keys()) })
    }

    pub async fn rotate_signing_key(
        &self,
        request: Request<v1::RotateSigningKeyRequest>,
    ) -> Result<v1::RotateSigningKeyResponse, Error> {
        let call = Call::new(self, request).await?;
        let Signed { signing, .. } = self.log(&call, None).await?;
        let seed = call.node.process().secret();
        let command = signing.rotation(&seed);
        let written = call.write(TenantId::system(), call.message.options.as_ref(), command).await?;
        Ok(v1::RotateSigningKeyResponse {
            public_key: signing.public_key(&seed).to_string(),
            position: Some(position(&call.node, &written)),
        })
    }

    pub async fn erase_subjects(
        &self,
        request: Request<v1::EraseSubjectsRequest>,
    ) -> Result<v1::EraseSubjectsResponse, Error> {
        let call = Call::new(self, request).await?;
        erasure::erase(&call, &call.message).await
    }

    pub async fn list_leaves_with_name(
        &self,
        request: Request<v1::ListLeavesWithNameRequest>,
    ) -> Result<v1::ListLeavesWithNameResponse, Error> {
        let call = Call::new(self, request).await?;
        let subject = wire::field("subject", &call.message.subject)?;
        let log = self.log(&call, None).await?.evidence;
        let search = || {
            let from = log.first(Since::Index(call.message.from.max(log.floor().index)))?;
            let size = log.size_of(None)?;
            let count = usize::try_from(size - from).map_or(SEARCHED_MAX, |left| left.min(SEARCHED_MAX));
            let next = Some(from + count as u64).filter(|next| *next < size);
            Ok::<_, Error>(v1::ListLeavesWithNameResponse {
                indexes: log.leaves_with_name(&subject, from, count)?,
                next,
            })
        };
        search()
    }

    pub async fn witness_head(
        &self,
        request: Request<v1::WitnessHeadRequest>,
    ) -> Result<v1::WitnessHeadResponse, Error> {
        let call = Call::new(self, request).await?;
        let command = witnessing::verified(&call.message)?;
        // Invalid options are refused even if there is nothing to write.
        call.write_request(TenantId::system(), call.message.options.as_ref(), command.clone()).await?;
        call.whole_source_of_now(None).await?;
        let kept = call.node.history().witnessed_heads()?;
        if !witnessing::is_news(&command, &kept)? {
            return Ok(v1::WitnessHeadResponse { position: None });
        }
        let written = call.write(TenantId::system(), call.message.options.as_ref(), command).await?;
        Ok(v1::WitnessHeadResponse { position: Some(position(&call.node, &written)) })
    }

    pub async fn list_witnessed_heads(
        &self,
        request: Request<v1::ListWitnessedHeadsRequest>,
    ) -> Result<v1::ListWitnessedHeadsResponse, Error> {
        let call = Call::new(self, request).await?;
        call.whole_source_of_now(call.message.consistency.as_ref()).await?;
        let heads = call.node.history().witnessed_heads()?;
        Ok(v1::ListWitnessedHeadsResponse { heads: heads.iter().map(witnessing::wire_head).collect() })
    }
}

impl Service {
    /// Returns the audit log once it is as fresh as `consistency` requires.
    async fn log(&self, call: &CallContext, consistency: Option<&v1::Consistency>) -> Result<Signed, Error> {
        call.whole_source_of_now(consistency).await?;
        let cluster = call
            .node
            .history()
            .original_cluster()
            .ok_or_else(|| error::administer(&AdministerError::NotInitialised))?;
        // During a migration to TLS, the new cluster key would derive a signing key that was never published.
        if self.credentials.is_some() && call.node.is_root() && call.node.admin().trust_here()?.authorities.is_empty() {
            let message = "the cluster has not installed its certificate authority yet: retry";
            return Err(reason::NOT_INITIALISED.error(message.to_owned()));
        }
        let signing = Signing::new(self.credentials.as_ref(), cluster).in_shard(call.node.group_id());
        let evidence = call.node.history().evidence()?;
        let signer = signing.signer(evidence.signing_keys())?;
        Ok(Signed { evidence, signing, signer })
    }
}

impl Signed {
    fn head(&self, size: u64) -> Result<v1::TreeHead, AuditLogError> {
        let head = self.evidence.head(size)?;
        let time = size.checked_sub(1).map(|last| self.evidence.time(last)).transpose()?.flatten();
        let key = self.signer.public_key();
        let signed = self.signer.sign(head);
        Ok(v1::TreeHead {
            tree_size: size,
            root_hash: head.root.to_vec(),
            signature: signed.signature,
            key_id: format!("{:08x}", key.id()),
            public_key: key.to_string(),
            time: time.map(wire::wire_timestamp),
            checkpoint: signed.checkpoint,
        })
    }

    /// Returns a batch of leaves starting at `at`. Once `at` reaches `to`, returns the tree head at `to` and the hashes
    /// that cover the leaves before `from`.
    fn leaves_page(&self, from: u64, at: u64, to: u64) -> Result<v1::ReadLeavesResponse, AuditLogError> {
        if at == to {
            let before = self.evidence.before(from)?.into_iter().map(|hash| hash.to_vec()).collect();
            return Ok(v1::ReadLeavesResponse {
                next_index: to,
                head: Some(self.head(to)?),
                before,
                leaves: Vec::new(),
                openings: Vec::new(),
            });
        }
        let max = usize::try_from(to - at).map_or(LEAVES, |left| left.min(LEAVES));
        let mut leaves: Vec<String> = self.evidence.leaves(at, max)?.into_iter().map(text).collect();
        loop {
            let openings = self.evidence.openings(at, &leaves)?.into_iter().map(opening).collect();
            let next_index = at + leaves.len() as u64;
            let page = v1::ReadLeavesResponse { next_index, leaves, openings, head: None, before: Vec::new() };
            if page.leaves.len() == 1 || size::fits(&page) {
                return Ok(page);
            }
            leaves = page.leaves;
            leaves.truncate(leaves.len() / 2);
        }
    }

    fn inclusion(&self, index: u64, size: Option<u64>) -> Result<v1::ProveInclusionResponse, AuditLogError> {
        let size = self.evidence.size_of(size)?;
        let path = self.evidence.inclusion(index, size)?.into_iter().map(|hash| hash.to_vec()).collect();
        let leaf = text(self.evidence.leaf(index)?);
        Ok(v1::ProveInclusionResponse { leaf, index, path, head: Some(self.head(size)?) })
    }

    fn consistency(&self, from: u64, to: Option<u64>) -> Result<v1::ProveConsistencyResponse, AuditLogError> {
        let to = self.evidence.size_of(to)?;
        let path = self.evidence.consistency(from, to)?.into_iter().map(|hash| hash.to_vec()).collect();
        Ok(v1::ProveConsistencyResponse { path, from: Some(self.head(from)?), to: Some(self.head(to)?) })
    }
}

fn opening(Opening { stands, salt, value }: Opening<'_>) -> v1::Opening {
    v1::Opening { stands: stands.into_owned(), salt: salt.into_owned(), value: value.into_owned() }
}

fn text(leaf: Vec<u8>) -> String {
    String::from_utf8(leaf).expect("INVARIANT: a leaf is JSON")
}

fn refused(problem: &AuditLogError) -> Error {
    match problem {
        AuditLogError::LeafMissing { .. } => reason::LEAF_NOT_FOUND.error(problem.to_string()),
        AuditLogError::TreeSmaller { .. } => reason::TREE_SMALLER.error(problem.to_string()),
        AuditLogError::Pruned { .. } => reason::CHANGES_PRUNED.error(problem.to_string()),
        AuditLogError::LeavesPruned { .. } => reason::LEAVES_PRUNED.error(problem.to_string()),
        AuditLogError::Backwards { .. } => error::invalid("from", &problem.to_string()),
        AuditLogError::View(problem) => error::view(problem),
    }
}

impl std::convert::From<AuditLogError> for Error {
    fn from(error: AuditLogError) -> Self {
        refused(&error)
    }
}
