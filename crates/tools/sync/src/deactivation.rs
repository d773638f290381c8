//! Keeps an offboarded subject's rows from returning.
//!
//! An offboarding deactivates the subject and deletes its relationships, which suppresses their rows. It cannot delete rows that are
//! queued or in flight, or that are written later, so those are suppressed here.

use std::collections::{BTreeSet, HashSet};

use portcullis_client::v1;
use portcullis_machine::Impact;
use portcullis_model::{ConsistencyToken, Relationship, Tuple};

use crate::Synchronizer;
use crate::database::literal;
use crate::remote::at_exact;
use crate::session::Session;

const REASON: &str = "its subject was deactivated";

impl Synchronizer {
    /// Returns the subjects that were deactivated at a token, or else those that are now.
    pub(crate) async fn deactivated(&self, at: Option<&str>) -> Result<HashSet<String>, portcullis_client::Error> {
        let mut subjects = HashSet::new();
        let mut request = v1::ListDeactivationsRequest { consistency: at.map(at_exact), ..Default::default() };
        loop {
            let page = self.client.list_deactivations(request.clone()).await?;
            subjects.extend(page.deactivations.into_iter().map(|one| one.subject));
            if page.next_page_token.is_empty() {
                return Ok(subjects);
            }
            request.page_token = page.next_page_token;
        }
    }
}

impl Session<'_> {
    pub(crate) async fn is_deactivated(&self, subject: &str) -> anyhow::Result<bool> {
        let request = v1::GetDeactivationRequest { subject: subject.to_owned(), ..Default::default() };
        match self.sync.client.get_deactivation(request).await {
            Err(error) if error.reason() == "DEACTIVATION_NOT_FOUND" => Ok(false),
            found => Ok(found?.deactivation.is_some()),
        }
    }

    /// Notes that a subject is active again since `at`. An erasure ends a deactivation too, and the watch then names a pseudonym.
    pub(crate) async fn reactivated(&mut self, named: &str, at: &str, token: &str) -> anyhow::Result<()> {
        let subjects = if self.history.deactivated.contains(named) {
            vec![named.to_owned()]
        } else {
            self.history.deactivated.difference(&self.sync.deactivated(Some(token)).await?).cloned().collect()
        };
        for subject in subjects {
            self.suppress_queued(&subject, at, token).await?;
            self.history.set_deactivated(subject, false);
        }
        Ok(())
    }

    /// Applies [`Self::suppress`] to the subject's rows that were queued before a time.
    pub(crate) async fn suppress_queued(&mut self, subject: &str, before: &str, token: &str) -> anyhow::Result<()> {
        let sql = format!(
            "SELECT to_json(ARRAY(SELECT DISTINCT format('%s#%s@%s', resource, relation, subject) \
             FROM portcullis.changes WHERE subject = {} AND queued_at < {}))",
            literal(subject),
            literal(before)
        );
        let queued: Vec<String> = self.database.query(&sql).await?;
        let rows: Vec<Relationship> = queued.iter().filter_map(|key| key.parse().ok()).collect();
        if rows.is_empty() { Ok(()) } else { self.suppress(subject, &rows, token).await }
    }

    /// Suppresses those rows of a deactivated subject that the tenant lacked at `token`.
    pub(crate) async fn suppress(&mut self, subject: &str, rows: &[Relationship], token: &str) -> anyhow::Result<()> {
        self.refresh_relations_to(token.parse::<ConsistencyToken>()?.revision.0).await?;
        let stored = self.stored(subject, token).await?;
        for row in rows.iter().filter(|row| !stored.contains(*row)) {
            if matches!(self.relations.impact(row), Some(Impact::Gives | Impact::Both)) {
                self.record_drift(row, "deleted", REASON);
            }
        }
        Ok(())
    }

    async fn stored(&self, subject: &str, token: &str) -> anyhow::Result<BTreeSet<Relationship>> {
        let mut request = v1::ReadRelationshipsRequest {
            filter: Some(v1::RelationshipFilter { subject: subject.to_owned(), ..Default::default() }),
            consistency: Some(at_exact(token)),
            ..Default::default()
        };
        let mut stored = BTreeSet::new();
        loop {
            let page = match self.sync.client.read_relationships(request.clone()).await {
                // The schema may lack the subject's type.
                Err(error) if crate::batch::is_about_rows(&error) => return Ok(stored),
                page => page?,
            };
            for text in page.relationships {
                let Tuple { relationship, qualifier } = text.parse()?;
                stored.extend((!qualifier.is_kept()).then_some(relationship));
            }
            if page.next_page_token.is_empty() {
                return Ok(stored);
            }
            request.page_token = page.next_page_token;
        }
    }
}
