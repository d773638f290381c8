//! Explanations as values, for the stored schema or for a draft.

use std::collections::BTreeMap;
use std::convert::Infallible;

use portcullis_eval::{ExplainedStep, Statement};
use portcullis_machine::command::WriteSchema;
use portcullis_machine::elevation::effective_permissions;
use portcullis_model::{Permission, PermissionPattern, RoleId, TenantId};
use portcullis_node::CheckQuery;
use portcullis_schema::{Edition, Schema, Shared};
use portcullis_wire::{self as wire, v1};
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::authorization::{explain_in_steps, explanation, question};
use crate::{Call, CallContext, Error, Guarded, Request, Service, error};

pub struct Explained {
    pub response: v1::ExplainResponse,
    pub steps: Vec<ExplainedStep>,
    /// The roles that include the permission.
    pub roles: Vec<RoleId>,
}

impl Service {
    /// Like [`Service::explain`].
    pub async fn explain_in_steps(&self, request: Request<v1::ExplainRequest>) -> Result<Guarded<Explained>, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let explained = explain_in_steps(&call).await?;
        let roles =
            roles_with(&call, call.message.consistency.as_ref(), &tenant, &question(call.message.item.as_ref())?)
                .await?;
        Ok(explained.map(|(response, steps)| Explained { response, steps, roles }))
    }

    pub async fn validate_schema(
        &self,
        request: Request<v1::ValidateSchemaRequest>,
    ) -> Result<v1::ValidateSchemaResponse, Error> {
        if request.message.item.is_some() {
            let explanation = Some(self.explain_draft(request).await?.response);
            return Ok(v1::ValidateSchemaResponse { explanation, warnings: Vec::new() });
        }
        let call = Call::new(self, request).await?;
        dry_run(&call).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let old = call.published_schema(&tenant);
        let warnings = call.schema_warnings(&tenant, (old.as_ref(), &call.message.schema), true).await;
        let unknown = || vec!["cannot compare the schema with the tenant: that needs the right `read`".to_owned()];
        Ok(v1::ValidateSchemaResponse { explanation: None, warnings: warnings.unwrap_or_else(unknown) })
    }

    /// Explains a check on the current data as if the schema had been written, or fails as that write would. The result decides no
    /// access, so it is neither guarded nor recorded.
    pub async fn explain_draft(&self, request: Request<v1::ValidateSchemaRequest>) -> Result<Explained, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let question = question(call.message.item.as_ref())?;
        dry_run(&call).await?;
        let text = call.message.schema.clone();
        let compile = move || Shared::compile(Edition::LATEST, &text).schema().map_err(ToString::to_string);
        // A large schema takes seconds to compile. The simulation has one thread, and another would make it nondeterministic.
        let compiled = match Handle::current().runtime_flavor() {
            RuntimeFlavor::CurrentThread => Ok(compile()),
            _ => tokio::task::spawn_blocking(compile).await,
        };
        let compiled = compiled.map_err(|problem| Error::internal(problem.to_string()))?;
        let schema = compiled.map_err(|problems| error::invalid("schema", &problems))?;
        let roles = roles_with(&call, None, &tenant, &question).await?;
        let why = call.node.checks().explain_with_schema(&tenant, schema, question, call.deadline).await;
        let why = why.map_err(|problem| call.record_failure(error::decide(&problem)))?;
        Ok(Explained { response: explanation(&why), steps: why.steps, roles })
    }
}

async fn dry_run(call: &Call<v1::ValidateSchemaRequest>) -> Result<(), Error> {
    let tenant = wire::tenant(&call.message.tenant)?;
    let write = call.write_request(tenant, None, WriteSchema { text: call.message.schema.clone() }).await?;
    call.dry_run(write.untyped()).await.map(drop)
}

/// Names each relation of an OpenFGA model as its relationships do.
pub(crate) fn use_stored_names(schema: Option<&Schema>, steps: &mut [ExplainedStep]) {
    let Some(schema) = schema.filter(|schema| schema.is_model()) else { return };
    for step in steps {
        if let Statement::Member { userset, .. }
        | Statement::Has { userset, .. }
        | Statement::Arrow { from: userset, .. } = &mut step.statement
        {
            let stored = schema.stored_name(userset).to_owned();
            *userset = stored.into();
        }
    }
}

async fn roles_with(
    call: &CallContext,
    consistency: Option<&v1::Consistency>,
    tenant: &TenantId,
    question: &CheckQuery,
) -> Result<Vec<RoleId>, Error> {
    let source = call.source(tenant, consistency).await?;
    let roles = call.node.reads().roles(&source, tenant, None, usize::MAX)?.found.items;
    let roles: BTreeMap<&RoleId, _> = roles.iter().map(|role| (&role.id, role)).collect();
    let object_type = &question.resource.object_type;
    let named =
        PermissionPattern::One(Permission { object_type: object_type.clone(), name: question.permission.clone() });
    let all = PermissionPattern::All(object_type.clone());
    let includes = |id: &RoleId| {
        let Ok(found) = effective_permissions(id, |id| Ok::<_, Infallible>(roles.get(id).map(|role| (*role).clone())));
        found.contains(&named) || found.contains(&all)
    };
    Ok(roles.keys().copied().filter(|id| includes(id)).cloned().collect())
}
