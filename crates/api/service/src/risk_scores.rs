//! `portcullis.v1.RiskScores`.

use portcullis_machine::command::SetRisk;
use portcullis_model::{Object, RiskScore};
use portcullis_wire::{self as wire, FieldError, v1};

use crate::call::{Call, CallContext, position};
use crate::{Error, Request, Service, error, paging, reason};

impl Service {
    pub async fn set_risk_score(
        &self,
        request: Request<v1::SetRiskScoreRequest>,
    ) -> Result<v1::SetRiskScoreResponse, Error> {
        let call = Call::new(self, request).await?;
        let subject: Object = wire::field("subject", &call.message.subject)?;
        let score = RiskScore::try_from(call.message.score)
            .map_err(|problem| error::field(FieldError::new("score", problem.to_string())))?;
        let position = set(&call, &call.message.tenant, call.message.options.as_ref(), subject, Some(score)).await?;
        Ok(v1::SetRiskScoreResponse { position: Some(position) })
    }

    pub async fn get_risk_score(
        &self,
        request: Request<v1::GetRiskScoreRequest>,
    ) -> Result<v1::GetRiskScoreResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let subject: Object = wire::field("subject", &call.message.subject)?;
        let source = call.source(&tenant, call.message.consistency.as_ref()).await?;
        let read = call.node.reads().risk(&source, &tenant, &subject)?;
        let risk = read.found.ok_or_else(|| {
            reason::RISK_SCORE_NOT_FOUND.error(format!("`{subject}` has no risk score: see `risk list`"))
        })?;
        let position = Some(wire::position(call.node.group_id(), read.revision));
        Ok(v1::GetRiskScoreResponse { risk_score: Some(wire::wire_risk(&risk)), position })
    }

    pub async fn list_risk_scores(
        &self,
        request: Request<v1::ListRiskScoresRequest>,
    ) -> Result<v1::ListRiskScoresResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let tenant = wire::tenant(&message.tenant)?;
        let list = paging::list("risk-scores", &[tenant.as_str()]);
        let (max, after) = paging::parse(&list, message.page_size, &message.page_token)?;
        let source = call.source(&tenant, message.consistency.as_ref()).await?;
        call.require_tenant(&source, &tenant).await?;
        let read = call.node.reads().risks(&source, &tenant, after.as_deref(), max)?;
        Ok(v1::ListRiskScoresResponse {
            risk_scores: read.found.items.iter().map(wire::wire_risk).collect(),
            next_page_token: paging::token(&list, read.found.next.as_deref()),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        })
    }

    pub async fn delete_risk_score(
        &self,
        request: Request<v1::DeleteRiskScoreRequest>,
    ) -> Result<v1::DeleteRiskScoreResponse, Error> {
        let call = Call::new(self, request).await?;
        let subject: Object = wire::field("subject", &call.message.subject)?;
        let position = set(&call, &call.message.tenant, call.message.options.as_ref(), subject, None).await?;
        Ok(v1::DeleteRiskScoreResponse { position: Some(position) })
    }
}

/// Sets a risk score, or deletes it if `score` is `None`.
async fn set(
    call: &CallContext,
    tenant: &str,
    options: Option<&v1::WriteOptions>,
    subject: Object,
    score: Option<RiskScore>,
) -> Result<v1::Position, Error> {
    let tenant = wire::tenant(tenant)?;
    let written = call.write(tenant, options, SetRisk { subject, score }).await?;
    Ok(position(&call.node, &written))
}
