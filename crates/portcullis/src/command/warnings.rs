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
use portcullis_service::warnings::{Read, Tenant};

/// How long a command waits for the stored schema, which it needs only for warnings.
const SCHEMA_TIMEOUT: Duration = Duration::from_secs(2);

static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// A tenant in a cluster.
pub(super) struct Remote<'a>(pub(super) &'a Client);

/// Prints the warnings about a change that no single call writes.
pub(super) async fn print(client: &Client, change: Change<'_>) {
    if let Ok(Some(schema)) = readable_schema(client).await {
        print_once(&Warnings::new(&schema).about(&Remote(client), change).await);
    }
}

/// Prints warnings that fail no command. With many tenants, each would repeat them.
pub(super) fn print_once(warnings: &[String]) {
    let mut printed = PRINTED.lock().unwrap_or_else(PoisonError::into_inner);
    for warning in warnings.iter().filter(|warning| printed.insert((*warning).clone())) {
        // The command goes on if nobody reads its warnings.
        writeln!(io::stderr(), "warning: {}", output::block(warning)).ok();
    }
}

/// Prints warnings that count for `--fail-on-warn`. [`print_once`] does not repeat them.
pub(super) fn print_counted(warnings: &[String]) {
    output::warnings(warnings);
    PRINTED.lock().unwrap_or_else(PoisonError::into_inner).extend(warnings.iter().cloned());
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
            "stopped before any change, because of the warnings and `--fail-on-warn`: correct their causes"
        );
        Ok(())
    }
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
