//! Lookups of resources and subjects. One that is interrupted resumes by itself, at any node.

use futures::future::BoxFuture;
use portcullis_wire::v1;

use super::Messages;
use crate::client::Client;
use crate::error::Error;

impl Client {
    method!(
        /// Lists the resources of a type on which a subject has a permission, in order, as they are found.
        ///
        /// # Errors
        ///
        /// `CURSOR_INVALID` if the page token is malformed or from another lookup, and the
        /// [evaluation errors](Error#evaluation-errors). Also the [common errors](Error#common-errors).
        ///
        /// # Examples
        ///
        /// ```no_run
        /// use futures::TryStreamExt;
        /// use portcullis_client::v1;
        ///
        /// # async fn example(client: portcullis_client::Client) -> Result<(), portcullis_client::Error> {
        /// let request = v1::LookupResourcesRequest {
        ///     subject: "user:alice".into(),
        ///     permission: "view".into(),
        ///     resource_type: "document".into(),
        ///     ..Default::default()
        /// };
        /// let mut messages = client.lookup_resources(request).await?;
        /// while let Some(message) = messages.try_next().await? {
        ///     // A result with missing caveat parameters is only conditional.
        ///     for found in message.resources.iter().filter(|found| found.missing.is_empty()) {
        ///         println!("{}", found.resource);
        ///     }
        /// }
        /// # Ok(())
        /// # }
        /// ```
        lookup_resources: Authorization, LookupResourcesRequest => lookup LookupResourcesResponse
    );
    method!(
        /// Lists the subjects of a type that have a permission on a resource, in order, as they are found.
        ///
        /// # Errors
        ///
        /// `CURSOR_INVALID` if the page token is malformed or from another lookup, and the
        /// [evaluation errors](Error#evaluation-errors). Also the [common errors](Error#common-errors).
        lookup_subjects: Authorization, LookupSubjectsRequest => lookup LookupSubjectsResponse
    );
    method!(
        /// Like [`Client::lookup_resources`], but can be limited to a scope, and can validate its types.
        ///
        /// # Errors
        ///
        /// Those of [`Client::lookup_resources`]. With `strict`, also `TYPE_NOT_FOUND` and `RELATION_NOT_FOUND`.
        list_resources: Lookups, ListResourcesRequest => lookup LookupResourcesResponse
    );
    method!(
        /// Like [`Client::lookup_subjects`], but can validate its types.
        ///
        /// # Errors
        ///
        /// Those of [`Client::lookup_subjects`]. With `strict`, also `TYPE_NOT_FOUND` and `RELATION_NOT_FOUND`.
        list_subjects: Lookups, ListSubjectsRequest => lookup LookupSubjectsResponse
    );
}
