//! `portcullis.v1.RiskScores`.

use portcullis_machine::command::SetRisk;
use portcullis_model::{Object, RiskScore};
use portcullis_node::Action;
use portcullis_wire::v1::risk_scores_server::RiskScores;
use portcullis_wire::{self as wire, FieldError, v1};
use tonic::{Request, Response, Status};

use crate::call::{Call, position};
use crate::callers::AuthGate;
use crate::{error, paging};

pub(crate) struct Service {
    pub(crate) gate: AuthGate,
}

#[tonic::async_trait]
impl RiskScores for Service {
    async fn set_risk_score(
        &self,
        request: Request<v1::SetRiskScoreRequest>,
    ) -> Result<Response<v1::SetRiskScoreResponse>, Status> {
        let call = Call::new(&self.gate, request).await?;
        let subject: Object = wire::field("subject", &call.message.subject).map_err(error::field)?;
        let score = RiskScore::try_from(call.message.score)
            .map_err(|problem| error::field(FieldError::new("score", problem.to_string())))?;
        let position = set(&call, (&call.message.tenant, call.message.options.as_ref()), subject, Some(score)).await?;
        Ok(Response::new(v1::SetRiskScoreResponse { position: Some(position) }))
    }

    async fn get_risk_score(
        &self,
        request: Request<v1::GetRiskScoreRequest>,
    ) -> Result<Response<v1::GetRiskScoreResponse>, Status> {
        let call = Call::new(&self.gate, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let subject: Object = wire::field("subject", &call.message.subject).map_err(error::field)?;
        let source = call.source(call.message.consistency.as_ref()).await?;
        let read = call.node.risk(&source, &tenant, &subject).map_err(|error| error::view(&error))?;
        let risk = read.found.ok_or_else(|| {
            error::not_found("RISK_SCORE_NOT_FOUND", format!("`{subject}` has no risk score: see `risk list`"))
        })?;
        let position = Some(wire::position(call.node.group_id(), read.revision));
        Ok(Response::new(v1::GetRiskScoreResponse { risk_score: Some(wire::wire_risk(&risk)), position }))
    }

    async fn list_risk_scores(
        &self,
        request: Request<v1::ListRiskScoresRequest>,
    ) -> Result<Response<v1::ListRiskScoresResponse>, Status> {
        let call = Call::new(&self.gate, request).await?;
        let message = &call.message;
        let tenant = wire::tenant(&message.tenant).map_err(error::field)?;
        let (most, after) = paging::parse("risk-scores", message.page_size, &message.page_token)?;
        let source = call.source(message.consistency.as_ref()).await?;
        call.require_tenant(&source, &tenant).await?;
        let read = call.node.risks(&source, &tenant, after.as_deref(), most).map_err(|error| error::view(&error))?;
        Ok(Response::new(v1::ListRiskScoresResponse {
            risk_scores: read.found.items.iter().map(wire::wire_risk).collect(),
            next_page_token: paging::token(&call, "risk-scores", read.found.next.as_deref()),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        }))
    }

    async fn delete_risk_score(
        &self,
        request: Request<v1::DeleteRiskScoreRequest>,
    ) -> Result<Response<v1::DeleteRiskScoreResponse>, Status> {
        let call = Call::new(&self.gate, request).await?;
        let subject: Object = wire::field("subject", &call.message.subject).map_err(error::field)?;
        let position = set(&call, (&call.message.tenant, call.message.options.as_ref()), subject, None).await?;
        Ok(Response::new(v1::DeleteRiskScoreResponse { position: Some(position) }))
    }
}

/// Sets a risk score, or deletes it if `score` is `None`.
async fn set<T>(
    call: &Call<T>,
    (tenant, options): (&str, Option<&v1::WriteOptions>),
    subject: Object,
    score: Option<RiskScore>,
) -> Result<v1::Position, Status> {
    let tenant = wire::tenant(tenant).map_err(error::field)?;
    let written = call.write(tenant, options, Action::SetRisk(SetRisk { subject, score })).await?;
    Ok(position(&call.node, &written))
}
