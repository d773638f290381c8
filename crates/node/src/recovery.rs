//! Giving a cluster an administrator whose own is lost.
//!
//! Whoever can write to the data folders of the nodes that vote may, and nobody else: each has to hold the same file when it is started.
//! Once most voters say that they do, the leader grants `admin` and the key that the file names, which is in the record of changes
//! like any other grant; and the files go.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use portcullis_consensus::{NodeRole, NodeStatus};
use portcullis_machine::command::End;
use portcullis_model::{BuiltInRole, GrantFilter, Object, Reason, Subject, TenantId};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::administer::administrator;
use crate::draft::{Action, Draft};
use crate::node::Node;

/// The file in the data folder of each node.
const FILE: &str = "recovery.json";
/// How long a write may take before it is tried at the next look.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// Who is to administer a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// Who.
    pub admin: Object,
    /// The object that stands for its API key.
    pub key: Object,
}

/// What a node was started with, until it is done.
#[derive(Debug, Default)]
pub(crate) struct Pending(Mutex<Option<Recovery>>);

impl Recovery {
    /// Has the node of a data folder ask for it when it is started. The file gets the folder's owner, so that the node can read
    /// one that root wrote.
    pub fn write(&self, data_dir: &Path) -> io::Result<()> {
        let (path, folder) = (data_dir.join(FILE), fs::metadata(data_dir)?);
        // Always a new file: root must not follow a link that the folder's owner has put there.
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let mut file = fs::File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        if file.metadata()?.uid() != folder.uid() {
            fchown(&file, Some(folder.uid()), Some(folder.gid()))?;
        }
        file.write_all(serde_json::to_string(self)?.as_bytes())?;
        file.sync_all()
    }
}

impl Pending {
    /// Reads what the file of a data folder says. One that is none is said to be, and does nothing.
    pub(crate) fn read(data_dir: &Path) -> Self {
        let text = match fs::read_to_string(data_dir.join(FILE)) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Self::default(),
            Err(error) => {
                tracing::error!(
                    %error,
                    file = FILE,
                    "cannot read the file, so no administrator is recovered: give it to the node's user, and restart"
                );
                return Self::default();
            }
        };
        let recovery = serde_json::from_str(&text);
        if let Err(error) = &recovery {
            tracing::error!(%error, file = FILE, "no administrator is recovered by this file: write it again");
        }
        Self(Mutex::new(recovery.ok()))
    }

    pub(crate) fn get(&self) -> Option<Recovery> {
        self.0.lock().expect("INVARIANT: nothing panics while holding it").clone()
    }

    fn is_done(&self, data_dir: &Path) {
        *self.0.lock().expect("INVARIANT: nothing panics while holding it") = None;
        if let Err(error) = fs::remove_file(data_dir.join(FILE)) {
            tracing::warn!(%error, file = FILE, "an administrator was recovered, and the file that asked for it stays: remove it");
        }
    }
}

/// Goes on with what the node was started with, if there is anything.
pub(crate) async fn go_on(node: &Arc<Node>) {
    let Some(recovery) = node.recovery.get() else { return };
    let status = node.group_status();
    if is_made(node, &recovery) {
        tracing::warn!(admin = %recovery.admin, "an administrator was recovered");
        return node.recovery.is_done(&node.config.data_dir);
    }
    if !status.leads {
        return;
    }
    let voters: Vec<&NodeStatus> = status.nodes.iter().filter(|member| member.role != NodeRole::Learner).collect();
    let others = voters.iter().filter(|member| member.id != node.id()).map(|member| node.ask_for_proofs(member));
    let agree =
        join_all(others).await.into_iter().flatten().filter(|proofs| proofs.recovery.as_ref() == Some(&recovery));
    // This node is one of them.
    if (agree.count() + 1) * 2 > voters.len() {
        make(node, &recovery).await;
    }
}

fn is_made(node: &Node, recovery: &Recovery) -> bool {
    let filter = GrantFilter { subject: Some(Subject::Object(recovery.key.clone())), ..GrantFilter::default() };
    let present = node.reader.present();
    let found = present.and_then(|present| present.grants(&TenantId::system(), &filter, true, None, 1));
    found.is_ok_and(|found| !found.items.is_empty())
}

async fn make(node: &Arc<Node>, recovery: &Recovery) {
    let key = Action::CreateGrant {
        id: key_id(&recovery.key),
        subject: Subject::Object(recovery.key.clone()),
        role: BuiltInRole::Admin.id(),
        scope: recovery.admin.clone(),
        start: None,
        end: End::Never,
    };
    // The key comes last: by it the nodes see that all is done.
    for action in [administrator(recovery.admin.clone()), key] {
        let reason = Reason::new("recovered by the data folders of most voters").ok();
        let draft = Draft { reason, ..node.own_draft(action) };
        if let Err(error) = node.write(draft, Instant::now() + WRITE_TIMEOUT).await {
            return tracing::warn!(%error, "no administrator was recovered yet");
        }
    }
}

/// The id of the grant that the first secret of a key is.
fn key_id(key: &Object) -> Option<portcullis_model::GrantId> {
    let (id, _) = key.key.as_str().split_once('.')?;
    format!("{}.{id}.1", key.object_type).parse().ok()
}
