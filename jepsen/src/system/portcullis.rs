//! Portcullis as the system under test, accessed through the client library.

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_client::{CheckStream, Client, Error, v1};

use super::{Change, NodeClient, NodeClients, System};
use crate::history::Outcome;
use crate::messages::{Delete, Touch, create_role, grant, may_view, revision, updates};
use crate::outcome;
use crate::traffic::Connections;
use crate::workload::revocation::{Access, INNERMOST, MINUTES, READER, SHELF, Way};

/// The role that is granted and revoked.
pub(super) const VIEWER: &str = "viewer";
const MAY_VIEW: &str = "document#view";
/// The permission that replaces `view` in a role in order to revoke access.
pub(super) const MAY_LIST: &str = "document#list";

/// A Portcullis cluster, and how its nodes are called.
pub struct Portcullis(pub Vec<Connections>, pub fn(Client) -> Box<dyn NodeClient>);

impl System for Portcullis {
    fn nodes(&self) -> Vec<u64> {
        self.0.iter().map(|connections| connections.node).collect()
    }

    fn connect(&self, node: u64) -> anyhow::Result<NodeClients> {
        let found = self.0.iter().find(|connections| connections.node == node);
        let Connections { node, check, write, impatient, last, .. } =
            found.cloned().ok_or_else(|| anyhow::anyhow!("there is no node {node}"))?;
        let [check, write, impatient, last] = [check, write, impatient, last].map(self.1);
        Ok(NodeClients { node, check, write, impatient, last })
    }
}

/// Returns a connection that sends each check as a call of its own.
pub fn unary(client: Client) -> Box<dyn NodeClient> {
    Box::new(Own(client, None))
}

/// Returns a connection that sends its checks over one stream.
pub fn streamed(client: Client) -> Box<dyn NodeClient> {
    let stream = client.check_stream();
    Box::new(Own(client, Some(stream)))
}

/// A connection to one Portcullis node.
struct Own(Client, Option<CheckStream>);

impl NodeClient for Own {
    fn set_up(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        async move { Ok(set_up(&self.0).await?) }.boxed()
    }

    fn prepare(&self, access: Access) -> BoxFuture<'_, ()> {
        prepare(&self.0, access).boxed()
    }

    fn change(&self, access: Access, change: Change) -> BoxFuture<'_, Outcome> {
        async move {
            let changed = match change {
                Change::Grant => give(&self.0, access).await,
                Change::Revoke => take(&self.0, access).await,
            };
            outcome::of_write(changed.map(revision))
        }
        .boxed()
    }

    fn check(&self, access: Access) -> BoxFuture<'_, Outcome> {
        let (subject, resource) = access.question();
        let request = v1::CheckRequest { item: Some(may_view(&subject, &resource)), ..v1::CheckRequest::default() };
        let response = match &self.1 {
            Some(stream) => stream.check(request),
            None => self.0.check(request),
        };
        response.map(outcome::of_check).boxed()
    }
}

/// Creates the data that all accesses share.
pub async fn set_up(client: &Client) -> Result<(), Error> {
    create_role(client, VIEWER, MAY_VIEW).await?;
    let shared = [
        "group:outermost#member@group:middle#member".to_owned(),
        format!("group:middle#member@{INNERMOST}#member"),
        format!("{MINUTES}#parent@folder:team"),
    ];
    client.write_relationships(updates(shared.map(|text| (Touch, text)))).await?;
    client.create_grant(grant("team", "group:outermost#member", VIEWER, "folder:team")).await?;
    client.create_grant(grant("shelf", READER, VIEWER, SHELF)).await?;
    Ok(())
}

/// Creates the prerequisites of an access.
pub async fn prepare(client: &Client, access: Access) {
    match access.way() {
        // Errors are ignored: without the role, the access can be neither granted nor allowed.
        Way::Role => drop(create_role(client, &access.role(), MAY_VIEW).await),
        Way::Direct | Way::Group | Way::Scope | Way::Filter => {}
    }
}

/// Grants an access and returns the write's position.
pub async fn give(client: &Client, access: Access) -> Result<Option<v1::Position>, Error> {
    let create = |role: String| client.create_grant(grant(&access.id(), &access.user(), &role, &access.document()));
    Ok(match access.way() {
        Way::Direct | Way::Filter => create(VIEWER.to_owned()).await?.position,
        Way::Role => create(access.role()).await?.position,
        Way::Group | Way::Scope => client.write_relationships(updates([(Touch, access.link())])).await?.position,
    })
}

/// Revokes an access and returns the write's position.
pub async fn take(client: &Client, access: Access) -> Result<Option<v1::Position>, Error> {
    Ok(match access.way() {
        Way::Direct => {
            let ids = vec![access.id()];
            let request = v1::RevokeGrantsRequest { ids, ..v1::RevokeGrantsRequest::default() };
            client.revoke_grants(request).await?.position
        }
        Way::Filter => {
            let filter = Some(v1::GrantFilter { subject: access.user(), ..v1::GrantFilter::default() });
            let request = v1::RevokeGrantsByFilterRequest { filter, ..v1::RevokeGrantsByFilterRequest::default() };
            client.revoke_grants_by_filter(request).await?.position
        }
        Way::Role => {
            let (id, permissions) = (access.role(), vec![MAY_LIST.to_owned()]);
            let update_mask = Some(portcullis_client::FieldMask { paths: vec!["permissions".to_owned()] });
            let request = v1::EditRoleRequest { id, update_mask, permissions, ..v1::EditRoleRequest::default() };
            client.edit_role(request).await?.position
        }
        Way::Group | Way::Scope => client.write_relationships(updates([(Delete, access.link())])).await?.position,
    })
}
