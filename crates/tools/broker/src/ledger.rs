//! The cluster's record of one target.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context;
use portcullis_client::{Client, Error, v1};
use tokio::runtime::Handle;

use crate::access::{ActiveGrant, Mapping};

/// What the cluster knows about a target.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Record {
    /// The reported error, empty for none. `None` if the target is missing, or has other selectors.
    pub(crate) error: Option<String>,
    /// The last report on each grant that may be present.
    pub(crate) grants: BTreeMap<String, v1::GrantReport>,
    /// The grants that may have had access when the record was read.
    pub(crate) active: Vec<ActiveGrant>,
}

/// Reads and writes a [`Record`]. `timeout` limits each call to the cluster.
pub(crate) trait Records: Send {
    fn read(&self, timeout: Duration) -> anyhow::Result<Record>;

    /// Returns the grants whose report was recorded.
    fn report(&self, error: &str, reports: &[v1::GrantReport], timeout: Duration) -> anyhow::Result<Vec<String>>;
}

/// The record in a real cluster.
pub(crate) struct Ledger {
    client: Client,
    id: String,
    selectors: Vec<v1::TargetSelector>,
    runtime: Handle,
}

impl Ledger {
    pub(crate) fn new(client: Client, mapping: &Mapping) -> Self {
        let selectors = mapping.selectors().into_iter().map(|(role, scope)| v1::TargetSelector { role, scope });
        Self { client, id: mapping.name.clone(), selectors: selectors.collect(), runtime: Handle::current() }
    }

    fn call<T>(&self, timeout: Duration, call: impl Future<Output = Result<T, Error>>) -> anyhow::Result<T> {
        let result = self.runtime.block_on(async { tokio::time::timeout(timeout, call).await });
        Ok(result.ok().context("the cluster did not answer in time")??)
    }
}

impl Records for Ledger {
    fn read(&self, timeout: Duration) -> anyhow::Result<Record> {
        let targets = self.call(timeout, self.client.list_targets(v1::ListTargetsRequest::default()))?.targets;
        let Some(target) = targets.into_iter().find(|target| target.id == self.id) else {
            return Ok(Record::default());
        };
        let is_same = target.selectors.len() == self.selectors.len()
            && target.selectors.iter().all(|selector| self.selectors.contains(selector));
        let mut record = Record { error: is_same.then_some(target.error), ..Record::default() };
        let mut request = v1::ListTargetGrantsRequest { id: self.id.clone(), ..v1::ListTargetGrantsRequest::default() };
        loop {
            let page = self.call(timeout, self.client.list_target_grants(request.clone()))?;
            for row in page.grants {
                let Some(report) = row.report else { continue };
                // A failed grant counts too, because another of its rules may have given access.
                record.active.extend(row.grant.as_ref().map(ActiveGrant::in_any_state));
                record.grants.insert(report.grant_id.clone(), report);
            }
            if page.next_page_token.is_empty() {
                return Ok(record);
            }
            request.page_token = page.next_page_token;
        }
    }

    fn report(&self, error: &str, reports: &[v1::GrantReport], timeout: Duration) -> anyhow::Result<Vec<String>> {
        let request = v1::ReportTargetRequest {
            id: self.id.clone(),
            selectors: self.selectors.clone(),
            error: error.to_owned(),
            reports: reports.to_vec(),
            ..v1::ReportTargetRequest::default()
        };
        Ok(self.call(timeout, self.client.report_target(request))?.recorded)
    }
}
