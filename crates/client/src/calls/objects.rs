//! The writes that follow one change in an application.

use futures::future::BoxFuture;
use portcullis_wire::v1;

use crate::client::Client;
use crate::error::Error;

impl Client {
    method!(
        /// Atomically makes some subjects the only ones in a relation of a resource.
        ///
        /// # Errors
        ///
        /// Those of [`Client::write_relationships`], and `FILTER_TOO_WIDE` if too many would be deleted.
        replace_subjects: Relationships, ReplaceSubjectsRequest => ReplaceSubjectsResponse, tenant
    );
    method!(
        /// Atomically deletes every relationship, and revokes every grant, that names an object on either side.
        ///
        /// # Errors
        ///
        /// `FILTER_TOO_WIDE` if there are too many, and `TYPE_NOT_FOUND` if there are none and the schema lacks the type.
        /// Also the [common errors](Error#common-errors).
        delete_object: Relationships, DeleteObjectRequest => DeleteObjectResponse, tenant
    );
}
