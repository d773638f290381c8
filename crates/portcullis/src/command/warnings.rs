//! Prints the warnings about roles, grants and locks that do not follow the tenant's schema.
//!
//! They fail a command only with `--fail-on-warn`. A caller without the right `read` gets none about stored data.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures::TryFutureExt;
use portcullis_cli::output;
use portcullis_client::{Client, Kind, v1};
use portcullis_schema::{Schema, compile};
pub(super) use portcullis_service::warnings::{Change, Granted, SEARCH_FAILED, Warnings};
use portcullis_service::warnings::{Read, Relationships, Tenant};

/// How long a command waits for the stored schema, which it needs only for warnings.
const SCHEMA_TIMEOUT: Duration = Duration::from_secs(2);

/// A tenant in a cluster.
pub(super) struct Remote<'a>(pub(super) &'a Client);

pub(super) async fn print(client: &Client, change: Change<'_>) {
    print_once(&find(client, change).await);
}

/// Prints warnings that fail no command. With many tenants, each would repeat them.
pub(super) fn print_once(warnings: &[String]) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut printed = PRINTED.lock().unwrap_or_else(PoisonError::into_inner);
    for warning in warnings.iter().filter(|warning| printed.insert((*warning).clone())) {
        // The command goes on if nobody reads its warnings.
        writeln!(io::stderr(), "warning: {}", output::block(warning)).ok();
    }
}

/// The option of the commands that change or test a model.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Strictness {
    /// Write nothing, and fail, if there is a warning about the model.
    #[arg(long)]
    fail_on_warn: bool,
}

impl Strictness {
    pub(super) fn is_strict(self) -> bool {
        self.fail_on_warn
    }

    /// Fails if the option is given and a warning has been printed.
    pub(super) fn check(self) -> anyhow::Result<()> {
        anyhow::ensure!(
            !self.fail_on_warn || output::warned() == 0,
            "nothing was written, because of the warnings and `--fail-on-warn`: correct their causes"
        );
        Ok(())
    }
}

/// Returns the warnings about a change under the stored schema.
pub(super) async fn find(client: &Client, change: Change<'_>) -> Vec<String> {
    let Ok(Some(schema)) = readable_schema(client).await else { return Vec::new() };
    Warnings::new(&schema).about(&Remote(client), change).await
}

/// Prints the warnings about a schema that is to replace the stored one, and fails if they must stop the write.
pub(super) async fn examine_schema(client: &Client, new: &Schema, strictness: Strictness) -> anyhow::Result<()> {
    let warnings = Warnings::new(new);
    match readable_schema(client).await {
        Ok(old) => output::warnings(&warnings.about(&Remote(client), Change::Schema(old.as_ref())).await),
        Err(why) => {
            let unknown = strictness.fail_on_warn.then(|| format!("cannot compare the schema with the tenant: {why}"));
            output::warnings(&warnings.finish().into_iter().chain(unknown).collect::<Vec<_>>());
        }
    }
    strictness.check()
}

async fn readable_schema(client: &Client) -> anyhow::Result<Option<Schema>> {
    let stored = async {
        // A refused call would be recorded against the caller.
        let caller = client.who_am_i(v1::WhoAmIRequest::default()).await?;
        anyhow::ensure!(caller.rights.iter().any(|right| right == "read"), "that needs the right `read`");
        Ok(super::schema::stored(client).await?.and_then(|text| compile(&text).ok()))
    };
    tokio::time::timeout(SCHEMA_TIMEOUT, Box::pin(stored)).await?
}

/// Returns the result of a read that only serves a warning. If the cluster failed, says so, because silence would suggest that there
/// is nothing to warn of. A refusal is normal: the caller may lack the right to read.
pub(super) fn or_unknown<T: Default>(read: Result<T, portcullis_client::Error>, question: &str) -> T {
    read.unwrap_or_else(|error| {
        if matches!(error.kind(), Kind::Unavailable | Kind::Internal | Kind::TooMuch) {
            eprintln!("warning: cannot tell whether {question}: {error}");
        }
        T::default()
    })
}

impl Relationships for Remote<'_> {
    fn relationships(&self, request: v1::ReadRelationshipsRequest) -> Read<'_, v1::ReadRelationshipsResponse> {
        Box::pin(self.0.read_relationships(request).map_err(|error| error.to_string()))
    }
}

impl Tenant for Remote<'_> {
    fn role(&self, request: v1::GetRoleRequest) -> Read<'_, v1::GetRoleResponse> {
        Box::pin(async move {
            match self.0.get_role(request).await {
                Err(error) if error.reason() == "ROLE_NOT_FOUND" => Ok(v1::GetRoleResponse::default()),
                read => read.map_err(|error| error.to_string()),
            }
        })
    }

    fn roles(&self, request: v1::ListRolesRequest) -> Read<'_, v1::ListRolesResponse> {
        Box::pin(self.0.list_roles(request).map_err(|error| error.to_string()))
    }

    fn entitlements(&self, request: v1::ListEntitlementsRequest) -> Read<'_, v1::ListEntitlementsResponse> {
        Box::pin(self.0.list_entitlements(request).map_err(|error| error.to_string()))
    }

    fn grants(&self, request: v1::ListGrantsRequest) -> Read<'_, v1::ListGrantsResponse> {
        Box::pin(self.0.list_grants(request).map_err(|error| error.to_string()))
    }

    fn locks(&self, request: v1::ListLocksRequest) -> Read<'_, v1::ListLocksResponse> {
        Box::pin(self.0.list_locks(request).map_err(|error| error.to_string()))
    }
}
