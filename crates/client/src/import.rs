//! Imports, whose requests are streams.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt, TryStreamExt};
use portcullis_wire::v1;
use portcullis_wire::v1::credentials_client::CredentialsClient;
use portcullis_wire::v1::relationships_client::RelationshipsClient;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::calls::Messages;
use crate::client::{Client, is_retryable};
use crate::error::Error;
use crate::failover::{LOOKUP_SHARE, Policy};
use crate::identity::is_mismatch;

/// The deadline of an import, which has no natural length. The server ends one after a minute without progress.
const IMPORT_TIMEOUT: Duration = Duration::from_hours(7 * 24);

impl Client {
    /// Touches every relationship in a stream and reports progress. Each relationship may appear only once.
    ///
    /// The import is sent to a node that has just responded, and is not retried. Relationships reported as imported are
    /// written, and touching them again is safe. The import runs for as long as it makes progress.
    ///
    /// # Errors
    ///
    /// The [schema errors](Error#schema-errors). Batches that were written before an error stay written. Also the
    /// [common errors](Error#common-errors).
    pub fn import_relationships(
        &self,
        messages: impl Stream<Item = v1::ImportRelationshipsRequest> + Send + 'static,
    ) -> BoxFuture<'static, Result<Messages<v1::ImportRelationshipsResponse>, Error>> {
        let tenant = self.options.tenant.clone();
        let messages = messages.map(move |mut message| {
            if message.tenant.is_empty() {
                message.tenant.clone_from(&tenant);
            }
            message
        });
        let client = self.clone();
        async move {
            let channel = client.responsive_channel().await?;
            let request = client.request(messages, IMPORT_TIMEOUT);
            let opened = RelationshipsClient::new(channel).import_relationships(request).await;
            let stream = opened.map_err(|status| Error::answered(&status))?.into_inner();
            Ok(stream.map_err(|status| Error::answered(&status)).boxed())
        }
        .boxed()
    }

    /// Like [`Client::import_relationships`], with a choice of what happens to existing relationships, and a mode that only validates.
    ///
    /// # Errors
    ///
    /// Those of [`Client::import_relationships`], and `RELATIONSHIP_EXISTS` if `on_conflict` forbids an existing
    /// relationship.
    pub fn load_relationships(
        &self,
        messages: impl Stream<Item = v1::LoadRelationshipsRequest> + Send + 'static,
    ) -> BoxFuture<'static, Result<Messages<v1::ImportRelationshipsResponse>, Error>> {
        let tenant = self.options.tenant.clone();
        let messages = messages.map(move |mut message| {
            if message.tenant.is_empty() {
                message.tenant.clone_from(&tenant);
            }
            message
        });
        let client = self.clone();
        async move {
            let channel = client.responsive_channel().await?;
            let request = client.request(messages, IMPORT_TIMEOUT);
            let opened = RelationshipsClient::new(channel).load_relationships(request).await;
            let stream = opened.map_err(|status| Error::answered(&status))?.into_inner();
            Ok(stream.map_err(|status| Error::answered(&status)).boxed())
        }
        .boxed()
    }

    /// Returns the channel to a node that has just responded, for a request stream, which cannot be sent twice.
    fn responsive_channel(&self) -> BoxFuture<'_, Result<Channel, Error>> {
        async move {
            self.check_credential()?;
            self.endpoints.resolve(self.options.timeout / LOOKUP_SHARE).await;
            if self.endpoints.nodes().len() == 1 {
                return Ok(self.channel());
            }
            let request = v1::WhoAmIRequest { tenant: self.options.tenant.clone() };
            let (node, ()) = self.about(&request.tenant).call_with(&request, &probe, Policy::UNARY).await?;
            Ok(node.channel.clone())
        }
        .boxed()
    }
}

/// Succeeds if a node responds. A refusal is left for the real call to report.
async fn probe(channel: Channel, request: Request<v1::WhoAmIRequest>) -> Result<Response<()>, Status> {
    match CredentialsClient::new(channel).who_am_i(request).await {
        Ok(response) => Ok(response.map(drop)),
        Err(status) if is_retryable(&status) || is_mismatch(&status) => Err(status),
        Err(_) => Ok(Response::new(())),
    }
}
