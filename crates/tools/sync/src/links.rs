//! Tells the links that a lock passes through from the many that it does not.
//!
//! While any folder is locked, the cluster says of every `parent` that it may both give and take access, so a backlog of new documents
//! would have to fit in one write. But a new link only gives access, and its deletion only takes it, if no lock covers the container
//! and nothing else restricts through the relation.
//!
//! A container may itself be about to enter a lock. Such containers count as locked, and whenever one is found, the links that were
//! sorted without knowing of it are examined again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use portcullis_client::v1;
use portcullis_machine::Impact;
use portcullis_machine::command::Update;
use portcullis_machine::membership::LockReach;
use portcullis_model::{Lock, Relationship, Subject};

use crate::order::classify;
use crate::remote::{self, Remote, bare_lock};
use crate::session::Session;
use crate::step::Change;

/// How long the search for one batch may take.
const SEARCH_TIMEOUT: Duration = Duration::from_mins(2);

impl Session<'_> {
    /// Narrows the impacts of the links outside all locks. Returns false if the batch must be read again.
    pub(crate) async fn narrow_links(&mut self, changes: &mut [Change]) -> anyhow::Result<bool> {
        let is_link = |update: &Update| self.relations.is_container(update.relationship());
        let mut links: Vec<(&Update, &mut Impact)> = Vec::new();
        for Change { update, impact, .. } in changes.iter_mut().filter(|change| change.impact == Impact::Both) {
            links.extend(update.as_ref().filter(|update| is_link(update)).map(|update| (update, impact)));
        }
        if links.is_empty() {
            return Ok(true);
        }
        let locks = remote::locks(&self.sync.client).await?;
        let restricting = self.relations.read_by(&self.restricting_usersets(&locks).await?);
        let relationships: Vec<Relationship> = links.iter().map(|(update, _)| update.relationship().clone()).collect();
        let deletions: Vec<Update> = relationships.iter().cloned().map(Update::Delete).collect();
        let (of_deletions, _) = classify(&self.sync.client, &deletions).await?;
        let inside = self.are_inside(locks, relationships).await?;
        let known = self.entering_locks.len();
        for (((update, impact), is_inside), of_deletion) in links.into_iter().zip(inside).zip(of_deletions) {
            let link = update.relationship();
            let is_deletion = matches!(update, Update::Delete(_));
            if is_inside && !is_deletion && self.relations.can_contain(&link.resource.object_type) {
                self.entering_locks.insert(link.resource.clone());
            }
            if is_inside || self.relations.is_subtracted(link) || restricting.contains(&link.into()) {
                continue;
            }
            if is_deletion {
                *impact = Impact::Takes;
            } else if of_deletion == Impact::None {
                *impact = Impact::Gives;
            }
        }
        if self.entering_locks.len() > known {
            self.commit(&self.reexamine_links_sql()).await?;
        }
        Ok(self.entering_locks.len() == known)
    }

    pub(crate) fn reexamine_links_sql(&self) -> String {
        format!("SELECT portcullis.reexamine({});", self.relations.taking())
    }

    /// Returns the locked usersets, and those whose members keep strict grants.
    async fn restricting_usersets(&self, locks: &[Lock]) -> anyhow::Result<BTreeSet<Subject>> {
        let mut usersets: BTreeSet<Subject> = locks.iter().map(|lock| lock.target.as_subject().clone()).collect();
        let mut request = v1::ListEntitlementsRequest::default();
        loop {
            let page = self.sync.client.list_entitlements(request.clone()).await?;
            let strict = page.entitlements.iter().filter(|entitlement| entitlement.strict == Some(true));
            usersets.extend(strict.flat_map(|entitlement| &entitlement.who).filter_map(|who| who.parse().ok()));
            if page.next_page_token.is_empty() {
                return Ok(usersets);
            }
            request.page_token = page.next_page_token;
        }
    }

    async fn are_inside(&self, mut locks: Vec<Lock>, links: Vec<Relationship>) -> anyhow::Result<Vec<bool>> {
        for container in &self.entering_locks {
            locks.push(bare_lock("entering", container.to_string().parse()?)?);
        }
        let deadline = Instant::now() + SEARCH_TIMEOUT;
        let remote = Remote::new(self.sync.client.clone(), self.relations.schemas.clone(), None, deadline);
        let tenant = self.sync.tenant.clone();
        let search = move || {
            let reach = LockReach::new(&remote, &tenant, Arc::new(locks.into_iter().collect()), &[])?;
            links.iter().map(|link| Ok(!reach.around(&remote, link)?.is_empty())).collect()
        };
        tokio::task::spawn_blocking(search).await?
    }
}
