//! Reads the parts of a tenant that a report needs, at a single revision.

use anyhow::{Context, anyhow};
use portcullis_client::{Client, Error, v1};
use portcullis_model::{Subject, Tuple};
use portcullis_schema::Schema;
use v1::consistency::Mode;

use crate::args::AsOf;

/// A tenant at one point in history.
pub(super) struct TenantSnapshot<'a> {
    pub(super) client: &'a Client,
    pub(super) when: v1::Consistency,
}

impl<'a> TenantSnapshot<'a> {
    /// Uses the requested point in history, or pins the current revision.
    pub(super) async fn at(client: &'a Client, as_of: &AsOf) -> anyhow::Result<Self> {
        if let Some(when) = super::super::as_of(as_of)? {
            return Ok(Self { client, when });
        }
        let request = v1::ListRolesRequest { page_size: 1, ..v1::ListRolesRequest::default() };
        let position =
            client.list_roles(request).await?.position.context("the node did not report the revision that it read")?;
        Ok(Self { client, when: v1::Consistency { mode: Some(Mode::AtExact(position.token)) } })
    }

    /// Returns the grants that had not ended.
    pub(super) async fn grants(&self) -> Result<Vec<v1::Grant>, Error> {
        all(async |page_token| {
            let consistency = Some(self.when.clone());
            let request = v1::ListGrantsRequest { active_only: true, consistency, page_token, ..Default::default() };
            let page = self.client.list_grants(request).await?;
            Ok((page.grants, page.next_page_token))
        })
        .await
    }

    pub(super) async fn roles(&self) -> Result<Vec<v1::Role>, Error> {
        all(async |page_token| {
            let consistency = Some(self.when.clone());
            let page = self.client.list_roles(v1::ListRolesRequest { consistency, page_token, ..Default::default() });
            let page = page.await?;
            Ok((page.roles, page.next_page_token))
        })
        .await
    }

    pub(super) async fn entitlements(&self) -> Result<Vec<v1::Entitlement>, Error> {
        all(async |page_token| {
            let consistency = Some(self.when.clone());
            let request = v1::ListEntitlementsRequest { consistency, page_token, ..Default::default() };
            let page = self.client.list_entitlements(request).await?;
            Ok((page.entitlements, page.next_page_token))
        })
        .await
    }

    pub(super) async fn requests(&self) -> Result<Vec<v1::AccessRequest>, Error> {
        all(async |page_token| {
            let consistency = Some(self.when.clone());
            let request = v1::ListAccessRequestsRequest { consistency, page_token, ..Default::default() };
            let page = self.client.list_access_requests(request).await?;
            Ok((page.requests, page.next_page_token))
        })
        .await
    }

    pub(super) async fn external_subjects(&self) -> Result<Vec<v1::ExternalSubject>, Error> {
        all(async |page_token| {
            let consistency = Some(self.when.clone());
            let request = v1::ListExternalSubjectsRequest { consistency, page_token, ..Default::default() };
            let page = self.client.list_external_subjects(request).await?;
            Ok((page.external_subjects, page.next_page_token))
        })
        .await
    }

    /// Returns the subjects of the matching relationships.
    pub(super) async fn subjects(&self, filter: v1::RelationshipFilter) -> Result<Vec<Subject>, Error> {
        let relationships = all(async |page_token| {
            let (filter, consistency) = (Some(filter.clone()), Some(self.when.clone()));
            let request = v1::ReadRelationshipsRequest { filter, consistency, page_token, ..Default::default() };
            let page = self.client.read_relationships(request).await?;
            Ok((page.relationships, page.next_page_token))
        });
        let tuples = relationships.await?.into_iter().filter_map(|text| text.parse::<Tuple>().ok());
        Ok(tuples.map(|tuple| tuple.relationship.subject).collect())
    }

    /// Returns whether any relationship matches.
    pub(super) async fn has_relationship(&self, filter: v1::RelationshipFilter) -> Result<bool, Error> {
        let (filter, consistency) = (Some(filter), Some(self.when.clone()));
        let request = v1::ReadRelationshipsRequest { filter, consistency, page_size: 1, ..Default::default() };
        Ok(!self.client.read_relationships(request).await?.relationships.is_empty())
    }

    /// Returns the schema, if there was one.
    pub(super) async fn schema(&self) -> anyhow::Result<Option<Schema>> {
        let request = v1::ReadSchemaRequest { consistency: Some(self.when.clone()), ..Default::default() };
        match self.client.read_schema(request).await {
            Ok(answer) => {
                let schema = portcullis_schema::compile(&answer.schema);
                Ok(Some(schema.map_err(|problems| anyhow!("the stored schema is invalid: {problems}"))?))
            }
            Err(error) if error.reason() == "SCHEMA_NOT_FOUND" => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// Collects all pages of a list.
pub(super) async fn all<T>(
    mut page: impl AsyncFnMut(String) -> Result<(Vec<T>, String), Error>,
) -> Result<Vec<T>, Error> {
    let (mut items, mut next) = page(String::new()).await?;
    while !next.is_empty() {
        let (more, after) = page(next).await?;
        items.extend(more);
        next = after;
    }
    Ok(items)
}
