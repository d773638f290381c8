//! Explanations as values, for the stored schema or for a draft.

use std::collections::BTreeMap;
use std::convert::Infallible;

use portcullis_eval::{ExplainedStep, Statement};
use portcullis_machine::command::WriteSchema;
use portcullis_machine::elevation::effective_permissions;
use portcullis_model::{Contextual, Permission, PermissionPattern, RoleId, TenantId};
use portcullis_node::{CheckQuery, Right};
use portcullis_schema::{Edition, Schema, Shared};
use portcullis_wire::{self as wire, v1};

use crate::authorization::{explain_in_steps, explanation, question};
use crate::{Call, Error, Guarded, Request, Service, error};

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
        let explained = explain_in_steps(&call, Contextual::default()).await?;
        let roles = roles_with(&call, &tenant, &question(call.message.item.as_ref())?).await?;
        let schema = call.published_schema(&tenant);
        Ok(explained.map(|(response, mut steps)| {
            use_stored_names(schema.as_ref(), &mut steps);
            Explained { response, steps, roles }
        }))
    }

    /// Explains a check on the current data as if `schema` had been written. It needs the rights for that write, and fails as the
    /// write would. The result decides no access, so it is neither guarded nor recorded.
    pub async fn explain_draft(&self, request: Request<v1::ExplainRequest>, schema: &str) -> Result<Explained, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        if call.message.consistency.is_some() {
            return Err(error::invalid("consistency", "a draft is checked against the current data: omit the field"));
        }
        let question = question(call.message.item.as_ref())?;
        call.require(&[Right::Define, Right::Escalate], &tenant).await?;
        let text = schema.to_owned();
        let write = call.write_request(tenant.clone(), None, WriteSchema { text: text.clone() }).await?;
        call.dry_run(write.untyped()).await?;
        // A large schema takes seconds to compile.
        let compile = move || Shared::compile(Edition::LATEST, &text).schema().map_err(ToString::to_string);
        let compiled =
            tokio::task::spawn_blocking(compile).await.map_err(|problem| Error::internal(problem.to_string()))?;
        let schema = compiled.map_err(|problems| error::invalid("schema", &problems))?;
        let roles = roles_with(&call, &tenant, &question).await?;
        let why = call.node.checks().explain_with_schema(&tenant, schema, question, call.deadline).await;
        let why = why.map_err(|problem| call.record_failure(error::decide(&problem)))?;
        Ok(Explained { response: explanation(&why), steps: why.steps, roles })
    }
}

/// Names each relation of an OpenFGA model as its relationships do.
pub(crate) fn use_stored_names(schema: Option<&Schema>, steps: &mut [ExplainedStep]) {
    let Some(schema) = schema else { return };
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
    call: &Call<v1::ExplainRequest>,
    tenant: &TenantId,
    question: &CheckQuery,
) -> Result<Vec<RoleId>, Error> {
    let source = call.source(call.message.consistency.as_ref()).await?;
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
