//! The API methods, which are generated from the `.proto` files.
//!
//! Each method takes the request message and fills in the client's tenant if the message has none. Most writes get an
//! idempotency key if the caller gave none, so that they can be retried safely. Futures are boxed so that they are
//! compiled once here instead of in every calling crate.
//!
//! The method's class in its `.proto` file decides how a call is retried. A removal is retried for longer: see
//! [`Client::with_removal_timeout`]. An unrepeatable write is not repeated if it may have been applied.

pub(crate) mod openfga;

use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use portcullis_wire::{rpc, v1};

use crate::client::Client;
use crate::error::Error;
use crate::rpc::Retry;

/// The timeout for a finite response stream.
pub const STREAM_TIMEOUT: Duration = Duration::from_mins(5);

/// The messages of a response stream.
///
/// Only lookups resume by themselves after their first message. The messages before an error are valid, and the last cursor
/// is the position to resume from. The whole stream must finish within [`STREAM_TIMEOUT`].
pub type Messages<T> = BoxStream<'static, Result<T, Error>>;

/// Declares a method. The first arms are the exceptions.
macro_rules! method {
    // Whether these remove access, or can be repeated, depends on the request.
    ($(#[$doc:meta])* write_relationships: $($rest:tt)*) => {
        unary!($(#[$doc])* write_relationships: $($rest)*; crate::write::retry_of_updates);
    };
    ($(#[$doc:meta])* transfer_leader: $($rest:tt)*) => {
        unary!($(#[$doc])* transfer_leader: $($rest)*; crate::write::retry_of_transfer);
    };
    // In these two, an empty tenant means all.
    ($(#[$doc:meta])* read_records: $service:ident, $request:ident => stream $response:ident, tenant) => {
        stream!($(#[$doc])* read_records: $service, $request => $response);
    };
    ($(#[$doc:meta])* list_refused_calls: $service:ident, $request:ident => stream $response:ident, tenant) => {
        stream!($(#[$doc])* list_refused_calls: $service, $request => $response);
    };
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => stream LookupResourcesResponse, tenant) => {
        lookup!($(#[$doc])* $name: $service, $request => LookupResourcesResponse);
    };
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => stream LookupSubjectsResponse, tenant) => {
        lookup!($(#[$doc])* $name: $service, $request => LookupSubjectsResponse);
    };
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => stream $response:ident $(, $tenant:ident)?) => {
        stream!($(#[$doc])* $name: $service, $request => $response $(, $tenant)?);
    };
    ($($row:tt)*) => {
        unary!($($row)*);
    };
}

/// After `;`, a function that refines the method's class for one request.
macro_rules! unary {
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => $response:ident $(, $tenant:ident)? $(; $refine:path)?) => {
        $(#[$doc])*
        pub fn $name(&self, message: v1::$request) -> BoxFuture<'_, Result<v1::$response, Error>> {
            let (client, message) = addressed!(self, message $(, $tenant)?);
            let retry = Retry::of::<v1::$request>();
            $(let retry = $refine(&message, retry);)?
            client.unary(rpc::$service::$name(), message, retry)
        }
    };
}

macro_rules! stream {
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => $response:ident $(, $tenant:ident)?) => {
        $(#[$doc])*
        pub fn $name(&self, message: v1::$request) -> BoxFuture<'_, Result<Messages<v1::$response>, Error>> {
            let (client, message) = addressed!(self, message $(, $tenant)?);
            client.stream(rpc::$service::$name(), message)
        }
    };
}

/// A lookup that is interrupted resumes by itself, at any node.
macro_rules! lookup {
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => $response:ident) => {
        $(#[$doc])*
        pub fn $name(&self, message: v1::$request) -> BoxFuture<'_, Result<Messages<v1::$response>, Error>> {
            let (client, message) = addressed!(self, message, tenant);
            Box::pin(client.lookup(rpc::$service::$name(), message))
        }
    };
}

/// Returns the client for a message, and the message with the client's tenant if it has that field and no value.
macro_rules! addressed {
    ($client:expr, $message:expr) => {
        ($client.clone(), $message)
    };
    ($client:expr, $message:expr, $tenant:ident) => {{
        let mut message = $message;
        if message.$tenant.is_empty() {
            message.$tenant.clone_from(&$client.options.tenant);
        }
        ($client.about(&message.$tenant), message)
    }};
}

/// The methods of `portcullis.v1`.
///
/// # Examples
///
/// ```no_run
/// use portcullis_client::v1;
///
/// # async fn example(client: portcullis_client::Client) -> Result<(), portcullis_client::Error> {
/// let item = v1::CheckItem {
///     subject: "user:alice".into(),
///     permission: "view".into(),
///     resource: "document:plan".into(),
///     context: r#"{"ip": "10.0.0.1"}"#.into(),
///     ..Default::default()
/// };
/// let response = client.check(v1::CheckRequest { item: Some(item), ..Default::default() }).await?;
/// println!("allowed: {}", response.decision() == v1::Decision::Allow);
/// # Ok(())
/// # }
/// ```
///
/// ```no_run
/// use portcullis_client::v1;
///
/// # async fn example(client: portcullis_client::Client) -> Result<(), portcullis_client::Error> {
/// let updates = vec![v1::RelationshipUpdate {
///     operation: v1::relationship_update::Operation::Touch.into(),
///     relationship: "group:eng#member@user:alice".into(),
///     ..Default::default()
/// }];
/// client.write_relationships(v1::WriteRelationshipsRequest { updates, ..Default::default() }).await?;
/// # Ok(())
/// # }
/// ```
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
impl Client {
    portcullis_wire::client_methods!(method);
}
