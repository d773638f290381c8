//! Tells the rows that a lock passes through from the many that it does not.
//!
//! While any folder is locked, the cluster says of every `parent` that it may both give and take access, so a backlog of new documents
//! would have to fit in one write. The same holds for memberships while any group is locked. But a new row only gives access, and its
//! deletion only takes it, if no lock passes through it and nothing else restricts through the relation.
//!
//! A queued row may extend a lock. Whenever one is found, the rows that were sorted without knowing of it are examined again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use portcullis_client::v1;
use portcullis_machine::Impact;
use portcullis_machine::command::Update;
use portcullis_machine::membership::LockReach;
use portcullis_model::{Lock, Object, Relationship, Subject};

use crate::order::classify;
use crate::remote::{self, Remote, bare_lock};
use crate::session::Session;
use crate::step::Change;

/// After this time a batch leaves its other rows to the next one, so that removals do not wait for the search.
const SEARCH_TIME: Duration = Duration::from_secs(2);
/// How long the search for one row may take.
const SEARCH_TIMEOUT: Duration = Duration::from_mins(2);

/// What the queued rows add to the reach of the locks.
#[derive(Default)]
pub(crate) struct Entering {
    /// The containers that a queued link places inside a lock. They count as locked.
    containers: BTreeSet<Object>,
    /// Whether a queued row makes a locked userset take members from somewhere else.
    extends_userset: bool,
    /// The rows that an unfinished search could not narrow, each with whether it is deleted.
    found: BTreeSet<(Relationship, bool)>,
}

#[derive(PartialEq, Eq)]
pub(crate) enum Narrowed {
    All,
    /// The other rows may extend a lock, so only what takes access may be written.
    Some,
    /// The batch must be read again.
    Outdated,
}

impl Session<'_> {
    /// Narrows the impacts of the rows outside all locks.
    pub(crate) async fn narrow_links(&mut self, changes: &mut [Change]) -> anyhow::Result<Narrowed> {
        let mut rows: Vec<(&Update, &mut Impact)> = Vec::new();
        for Change { update, impact, .. } in changes.iter_mut().filter(|change| change.impact == Impact::Both) {
            let is_open =
                |update: &&Update| !self.entering.found.contains(&(update.relationship().clone(), is_delete(update)));
            rows.extend(update.as_ref().filter(is_open).map(|update| (update, impact)));
        }
        // A subtracted row keeps its impact, and matters only if it can extend a lock.
        rows.retain(|(it, _)| {
            !(self.relations.is_subtracted(it.relationship()) && self.relations.is_personal(it.relationship()))
        });
        rows.sort_by_key(|(update, _)| !is_delete(update));
        let locks = if rows.is_empty() { Vec::new() } else { remote::locks(&self.sync.client).await? };
        if locks.is_empty() {
            self.entering.found.clear();
            return Ok(Narrowed::All);
        }
        let of_strict = self.relations.read_by(&self.strict_usersets().await?);
        let of_locks = self.relations.read_by(locks.iter().map(|lock| lock.target.as_subject()));
        let links: Vec<Relationship> = rows.iter().map(|(update, _)| update.relationship().clone()).collect();
        let targets = self.targets_through(locks, links.clone()).await?;
        let deletions: Vec<Update> = links.into_iter().take(targets.len()).map(Update::Delete).collect();
        let of_deletions = classify(&self.sync.client, &deletions).await?;
        let is_whole = targets.len() == rows.len();
        let mut is_outdated = false;
        for (((update, impact), targets), of_deletion) in rows.into_iter().zip(targets).zip(of_deletions) {
            let link = update.relationship();
            let is_deletion = is_delete(update);
            for target in targets.iter().filter(|_| !is_deletion && !self.relations.is_personal(link)) {
                is_outdated |= if matches!(target, Subject::Userset { .. }) {
                    !std::mem::replace(&mut self.entering.extends_userset, true)
                } else {
                    self.relations.can_contain(&link.resource.object_type)
                        && self.entering.containers.insert(link.resource.clone())
                };
            }
            let is_free =
                targets.is_empty() && !self.relations.is_subtracted(link) && !of_strict.contains(&link.into());
            let may_enter = self.entering.extends_userset && of_locks.contains(&link.into());
            if is_free && is_deletion {
                *impact = Impact::Takes;
            } else if is_free && !may_enter && of_deletion == Impact::None {
                *impact = Impact::Gives;
            } else {
                self.entering.found.insert((link.clone(), is_deletion));
            }
        }
        if is_outdated || is_whole {
            self.entering.found.clear();
        }
        if is_outdated {
            self.commit(&self.reexamine_links_sql()).await?;
            return Ok(Narrowed::Outdated);
        }
        Ok(if is_whole { Narrowed::All } else { Narrowed::Some })
    }

    pub(crate) fn reexamine_links_sql(&self) -> String {
        format!("SELECT portcullis.reexamine({});", self.relations.taking())
    }

    /// Returns the usersets whose members keep strict grants.
    async fn strict_usersets(&self) -> anyhow::Result<BTreeSet<Subject>> {
        let mut usersets = BTreeSet::new();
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

    /// Returns the targets of the locks that pass through each of the first rows, for as many as there is time.
    async fn targets_through(
        &self,
        mut locks: Vec<Lock>,
        links: Vec<Relationship>,
    ) -> anyhow::Result<Vec<Vec<Subject>>> {
        for container in &self.entering.containers {
            locks.push(bare_lock("entering", container.to_string().parse()?)?);
        }
        let began = Instant::now();
        let remote =
            Remote::new(self.sync.client.clone(), self.relations.schemas.clone(), None, began + SEARCH_TIMEOUT);
        let tenant = self.sync.tenant.clone();
        let search = move || {
            let reach = LockReach::new(&remote, &tenant, Arc::new(locks.into_iter().collect()), &[])?;
            let mut found = Vec::new();
            for link in &links {
                let through = reach.through(&remote, link)?;
                // One of each kind is enough.
                let mut targets: Vec<Subject> = through.iter().map(|lock| lock.target.as_subject().clone()).collect();
                targets.dedup_by_key(|target| matches!(target, Subject::Userset { .. }));
                found.push(targets);
                if began.elapsed() > SEARCH_TIME {
                    break;
                }
            }
            Ok(found)
        };
        tokio::task::spawn_blocking(search).await?
    }
}

fn is_delete(update: &Update) -> bool {
    matches!(update, Update::Delete(_))
}
