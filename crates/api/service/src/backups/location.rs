//! Whether the cluster's present state could be restored from its backup location.
//!
//! Nodes cannot decrypt what they wrote, so they compare the location with the leader's receipt, and both with their own history.

use std::error::Error;
use std::time::Duration;

use portcullis_backup::archive::Archive;
use portcullis_backup::{Depth, Receipt, Recipients, StoreError, catalog};
use portcullis_model::ClusterId;
use portcullis_node::Node;
use portcullis_pki::tls::Credentials;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::BackupSchedule;
use super::job::in_background;

/// The time limit for confirming that the node's history is current.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

/// A cluster's backup location, and the keys that a backup would have now.
#[derive(Clone)]
pub struct Location {
    pub cluster: ClusterId,
    pub schedule: BackupSchedule,
    /// A digest of the recipients, the cluster key, and whether the state needs that key.
    pub keys: [u8; 32],
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The present state can be restored, apart from the archive's lag.
    Restorable,
    /// It cannot be restored, for this reason. A new backup mends that.
    Defect(String),
    /// The location holds another history, so the cluster must not add to it.
    Forked {
        /// The text of the alarm.
        why: String,
        /// Whether only a revision shows the fork, and will stop doing so once the cluster has passed it.
        is_fleeting: bool,
    },
}

impl Location {
    pub fn of(
        node: &Node,
        schedule: &BackupSchedule,
        recipients: &Recipients,
        credentials: Option<&Credentials>,
    ) -> Option<Self> {
        let mut recipients = recipients.texts();
        recipients.sort();
        let mut keys =
            Sha256::new().chain_update("backup keys").chain_update([u8::from(node.history().has_authority())]);
        if let Some(credentials) = credentials {
            keys.update(credentials.node_credentials().cluster_key.reveal());
        }
        let keys = keys.chain_update(recipients.join(",")).finalize().into();
        Some(Self { cluster: node.history().series()?, schedule: schedule.clone(), keys })
    }

    /// Returns the archive, whether or not this node writes it.
    pub fn archive(&self) -> Archive {
        Archive::new(self.schedule.store.clone(), self.cluster)
    }

    pub fn forked(location: &str) -> String {
        format!(
            "`{location}` holds changes that this cluster lacks, as after a data folder was put back, so it may allow access \
             that was revoked, and nothing is added there: see \"A folder was put back\" in the guide to disaster recovery"
        )
    }

    /// Examines the location. Fails if it cannot be read.
    pub async fn examine(&self, node: &Node, depth: Depth) -> Result<Finding, Box<dyn Error + Send + Sync>> {
        let store = self.schedule.store.clone();
        let cluster = self.cluster;
        let archive = self.schedule.archives.then(|| self.archive());
        let archived = self.schedule.archives.then(|| node.history().archived().unwrap_or_default());
        let (receipt, points, was_behind) = in_background(move || {
            let receipt = Receipt::read(&store, cluster)?;
            let mut points = Vec::from_iter(receipt.as_ref().map(|receipt| (receipt.revision, Some(receipt.audit))));
            points.extend(catalog::list_of(&store, cluster)?.last().map(|newest| (newest.revision, None)));
            points.extend(archive.map_or(Ok(None), |archive| archive.head())?.map(|head| (head.revision, head.audit)));
            points.sort_by_key(|(_, mark)| mark.is_none());
            Ok::<_, StoreError>((receipt, points, Receipt::was_behind(&store, cluster)?))
        })?
        .await??;
        let forked =
            |is_fleeting| Ok(Finding::Forked { why: Self::forked(&self.schedule.store.to_string()), is_fleeting });
        if was_behind {
            return forked(false);
        }
        for (revision, mark) in points {
            if !node.history().continues(revision, mark, Instant::now() + CONFIRM_TIMEOUT).await? {
                return forked(mark.is_none());
            }
        }
        let store = self.schedule.store.clone();
        let defect = match receipt {
            None => Some(format!("`{store}` has no receipt of a scheduled backup")),
            Some(receipt) if receipt.keys != self.keys => {
                Some("the recipients or the cluster's keys have changed since the last scheduled backup".to_owned())
            }
            Some(receipt) => in_background(move || receipt.defect(&store, archived, depth))?.await??,
        };
        Ok(defect.map_or(Finding::Restorable, Finding::Defect))
    }
}
