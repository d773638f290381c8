//! `--all-tenants`, which repeats a write in each tenant.

use anyhow::{Context, bail};
use portcullis_client::{Client, Error, v1};

/// The tenant that holds the rights of callers.
pub(super) const SYSTEM: &str = "system";

/// Lists the tenants. `system` is first, because a restriction there stops a caller everywhere.
pub(super) async fn list(client: &Client) -> anyhow::Result<Vec<String>> {
    let mut request = v1::ListTenantsRequest::default();
    let mut tenants = vec![SYSTEM.to_owned()];
    loop {
        let page = client.list_tenants(request.clone()).await.context("--all-tenants: cannot list the tenants")?;
        tenants.extend(page.tenants.into_iter().map(|tenant| tenant.id).filter(|id| id != SYSTEM));
        if page.next_page_token.is_empty() {
            return Ok(tenants);
        }
        request.page_token = page.next_page_token;
    }
}

/// The tenants in which a write failed. One failure does not keep the write from the other tenants.
#[derive(Default)]
pub(super) struct Tenants {
    failed: Vec<String>,
}

impl Tenants {
    /// Reports a failure, unless the tenant has been deleted since it was listed.
    pub(super) fn failed(&mut self, tenant: String, error: Error) {
        if error.reason() != "TENANT_NOT_FOUND" {
            let problem = format!("{:#}", anyhow::Error::new(error));
            eprintln!("error: tenant `{tenant}`: {}", portcullis_cli::output::block(&problem));
            self.failed.push(tenant);
        }
    }

    /// Fails if the write failed in any tenant.
    pub(super) fn finish(self) -> anyhow::Result<()> {
        if !self.failed.is_empty() {
            bail!("the command failed in `{}` and succeeded in the other tenants: repeat it", self.failed.join("`, `"));
        }
        Ok(())
    }
}
