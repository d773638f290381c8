//! One-line calls for the most common operations. The message-based methods offer every option.

use std::time::Duration;

use portcullis_wire::v1;

use crate::client::Client;
use crate::error::{Error, Kind};

impl Client {
    /// Returns whether `subject` has `permission` on `resource`. The check is linearizable.
    ///
    /// A conditional decision is `false`; pass a context with [`Client::check`]. Treat an error as a denial.
    ///
    /// # Errors
    ///
    /// Those of [`Client::check`]. A denial is not an error.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: portcullis_client::Client) -> Result<(), portcullis_client::Error> {
    /// if client.is_allowed("user:alice", "view", "document:plan").await? {
    ///     println!("access allowed");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn is_allowed(&self, subject: &str, permission: &str, resource: &str) -> Result<bool, Error> {
        self.is_allowed_with(subject, permission, resource, Vec::new()).await
    }

    /// Like [`Client::is_allowed`], with relationships that hold for this check only, such as the groups in a token.
    ///
    /// # Errors
    ///
    /// Those of [`Client::check_contextual`].
    pub async fn is_allowed_with(
        &self,
        subject: &str,
        permission: &str,
        resource: &str,
        relationships: Vec<String>,
    ) -> Result<bool, Error> {
        let item = v1::CheckItem {
            subject: subject.to_owned(),
            permission: permission.to_owned(),
            resource: resource.to_owned(),
            context: String::new(),
        };
        let request = v1::CheckRequest { item: Some(item), ..Default::default() };
        let checked = if relationships.is_empty() {
            self.check(request).await?
        } else {
            self.check_contextual(request.with_relationships(relationships)).await?
        };
        Ok(checked.decision() == v1::Decision::Allow)
    }

    /// Grants `role` on `scope` to `subject`, for `duration` or without an end, and returns the grant's id.
    ///
    /// # Errors
    ///
    /// `ROLE_NOT_FOUND` if the role does not exist, and the others of [`Client::create_grant`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: portcullis_client::Client) -> Result<(), portcullis_client::Error> {
    /// let hour = std::time::Duration::from_secs(3_600);
    /// let id = client.grant("user:alice", "viewer", "document:plan", Some(hour)).await?;
    /// println!("created grant {id}");
    /// # Ok(())
    /// # }
    /// ```
    pub async fn grant(
        &self,
        subject: &str,
        role: &str,
        scope: &str,
        duration: Option<Duration>,
    ) -> Result<String, Error> {
        // The server refuses a duration that is too long.
        let longest = portcullis_wire::Duration { seconds: i64::MAX, nanos: 0 };
        let request = v1::CreateGrantRequest {
            subject: subject.to_owned(),
            role: role.to_owned(),
            scope: scope.to_owned(),
            until: duration
                .map(|duration| v1::create_grant_request::Until::Duration(duration.try_into().unwrap_or(longest))),
            ..Default::default()
        };
        let grant = self.create_grant(request).await?.grant.ok_or_else(|| Error::Answered {
            kind: Kind::Internal,
            reason: String::new(),
            message: "the response contains no grant".to_owned(),
            retry_after: None,
        })?;
        Ok(grant.id)
    }

    /// Revokes a grant. Once this returns `Ok`, no node allows access through it.
    ///
    /// # Errors
    ///
    /// `GRANT_NOT_FOUND` if the grant never existed. Also the [common errors](Error#common-errors).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: portcullis_client::Client) -> Result<(), portcullis_client::Error> {
    /// let id = client.grant("user:alice", "viewer", "document:plan", None).await?;
    /// client.revoke(&id).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn revoke(&self, grant: &str) -> Result<(), Error> {
        self.revoke_grants(v1::RevokeGrantsRequest { ids: vec![grant.to_owned()], ..Default::default() }).await?;
        Ok(())
    }
}
