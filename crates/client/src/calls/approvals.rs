//! The methods with which an approver reads a request, and approves what it has read.

use futures::future::BoxFuture;
use portcullis_wire::v1;

use crate::client::Client;
use crate::error::Error;

impl Client {
    method!(
        /// Returns an access request, why it cannot be approved, and the digest of its permissions.
        ///
        /// # Errors
        ///
        /// Those of [`Client::get_access_request`].
        get_approval_status: AccessRequests, GetAccessRequestRequest => GetApprovalStatusResponse, tenant
    );
    method!(
        /// Lists access requests, each as [`Client::get_approval_status`] returns it.
        ///
        /// # Errors
        ///
        /// Only the [common errors](Error#common-errors).
        list_approval_statuses: AccessRequests, ListAccessRequestsRequest => ListApprovalStatusesResponse, tenant
    );
    method!(
        /// Approves an access request for the permissions that the approver was shown.
        ///
        /// # Errors
        ///
        /// `PERMISSIONS_CHANGED` if the role has other permissions now, and those of [`Client::review_access_request`]. A
        /// duration that is longer than the request's is invalid.
        approve_access_request: AccessRequests, ApproveAccessRequestRequest => ReviewAccessRequestResponse, tenant
    );
}
