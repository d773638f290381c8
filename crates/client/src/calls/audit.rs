//! The methods for the audit log and for reports.

use futures::future::BoxFuture;
use portcullis_wire::v1;

use super::Messages;
use crate::client::Client;
use crate::error::Error;

impl Client {
    method!(
        /// Returns the audit log's signed tree head: its size and root hash.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        get_tree_head: Audit, GetTreeHeadRequest => GetTreeHeadResponse
    );
    method!(
        /// Streams audit log leaves in order, followed by the signed tree head.
        ///
        /// # Errors
        ///
        /// `TREE_SMALLER` if the requested range ends beyond the size of the log. Also the
        /// [common errors](Error#common-errors).
        read_leaves: Audit, ReadLeavesRequest => stream ReadLeavesResponse
    );
    method!(
        /// Streams the audit records that match a filter. An empty tenant means all, for an auditor of the cluster.
        ///
        /// # Errors
        ///
        /// `CHANGES_PRUNED` if a change record that the read needs has been pruned. Also the
        /// [common errors](Error#common-errors).
        read_records: Audit, ReadRecordsRequest => stream ReadRecordsResponse
    );
    method!(
        /// Streams the calls that one node refused for lack of rights. An empty tenant means all, for an auditor of the cluster.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_refused_calls: Audit, ListRefusedCallsRequest => stream ListRefusedCallsResponse
    );
    method!(
        /// Streams the matching entries of all nodes' decision logs, and the gaps in them. The answer is complete only if no
        /// message has a gap.
        ///
        /// # Errors
        ///
        /// `REQUEST_NOT_FOUND` or `GRANT_NOT_FOUND`. Also the [common errors](Error#common-errors).
        list_decisions: Audit, ListDecisionsRequest => stream ListDecisionsResponse, tenant
    );
    method!(
        /// Returns a proof that a leaf is in the audit log.
        ///
        /// # Errors
        ///
        /// `LEAF_NOT_FOUND` or `TREE_SMALLER` if the log has not reached the index or the size. Also the
        /// [common errors](Error#common-errors).
        prove_inclusion: Audit, ProveInclusionRequest => ProveInclusionResponse
    );
    method!(
        /// Returns a proof that the audit log was only appended to between two sizes.
        ///
        /// # Errors
        ///
        /// `TREE_SMALLER` if the log has not reached a size, and `INVALID_FIELD` if the sizes are in the wrong order.
        /// Also the [common errors](Error#common-errors).
        prove_consistency: Audit, ProveConsistencyRequest => ProveConsistencyResponse
    );
    method!(
        /// Lists the keys that have signed audit log heads.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_signing_keys: Audit, ListSigningKeysRequest => ListSigningKeysResponse
    );
    method!(
        /// Rotates the key that signs audit log heads. It is not repeated after a lost response.
        ///
        /// # Errors
        ///
        /// `TOO_MANY` at the limit of signing keys. Also the [common errors](Error#common-errors).
        rotate_signing_key: Audit, RotateSigningKeyRequest => RotateSigningKeyResponse
    );
    method!(
        /// Takes the next step of pruning the audit log.
        ///
        /// # Errors
        ///
        /// `NOT_PRUNABLE` unless the export covers the leaves and their records are pruned. Also the
        /// [common errors](Error#common-errors).
        prune_audit_log: Audit, PruneAuditLogRequest => PruneAuditLogResponse
    );
    method!(
        /// Erases subjects from the audit log and the history. Call it again with the returned cursor until that is empty.
        ///
        /// # Errors
        ///
        /// `SUBJECT_IN_USE` if any of them still has data. Also the [common errors](Error#common-errors).
        erase_subjects: Audit, EraseSubjectsRequest => EraseSubjectsResponse
    );
    method!(
        /// Searches some of the leaves for a name that an erasure cannot remove.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_leaves_with_name: Audit, ListLeavesWithNameRequest => ListLeavesWithNameResponse
    );
    method!(
        /// Stores the head of another audit log. The call is idempotent.
        ///
        /// # Errors
        ///
        /// `LOG_FORKED` if the head contradicts the last witnessed one, `WITNESSED_HEAD_MOVED` if the proof does not
        /// start there, and `WITNESSED_KEY_MISSING` if that head's signing key is not given. Also the
        /// [common errors](Error#common-errors).
        witness_head: Audit, WitnessHeadRequest => WitnessHeadResponse
    );
    method!(
        /// Lists the latest witnessed heads of other audit logs.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_witnessed_heads: Audit, ListWitnessedHeadsRequest => ListWitnessedHeadsResponse
    );

    method!(
        /// Lists unused roles, entitlements or API keys.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        report_unused: Reports, ReportUnusedRequest => stream ReportFindingsResponse, tenant
    );
    method!(
        /// Lists records that refer to something missing.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        report_orphans: Reports, ReportOrphansRequest => stream ReportFindingsResponse, tenant
    );
    method!(
        /// Lists all permissions of a subject, or all subjects with access to a resource.
        ///
        /// # Errors
        ///
        /// `TYPE_NOT_FOUND` if the schema lacks a requested type. Also the [common errors](Error#common-errors).
        report_access: Reports, ReportAccessRequest => stream ReportAccessResponse, tenant
    );
}
