//! `portcullis.v1.ContextualAuthorization`. Each method authorizes its own request, and continues as the ordinary one.

use portcullis_model::{Contextual, Relationship};
use portcullis_node::CheckQuery;
use portcullis_wire::{self as wire, v1};

use super::{batch, question, response};
use crate::call::{self, Call};
use crate::{Error, Guarded, Request, Service, error};

impl Service {
    pub async fn check_contextual(
        &self,
        request: Request<v1::CheckContextualRequest>,
    ) -> Result<Guarded<v1::CheckResponse>, Error> {
        let (call, contextual) = ordinary(Call::new(self, request).await?, v1::CheckContextualRequest::split)?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let query = CheckQuery { contextual, ..question(call.message.item.as_ref())? };
        let freshness = call::freshness(call.message.consistency.as_ref())?;
        self.decide(&call, tenant, query, freshness, response).await
    }

    pub async fn batch_check_contextual(
        &self,
        request: Request<v1::BatchCheckContextualRequest>,
    ) -> Result<Guarded<v1::BatchCheckResponse>, Error> {
        let (call, contextual) = ordinary(Call::new(self, request).await?, v1::BatchCheckContextualRequest::split)?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let checks = call.message.items.len();
        self.run_batch(call, tenant, checks, |call, tenant| batch(call, tenant, contextual)).await
    }
}

/// Returns the call with the ordinary request. It keeps its admission, so the guard also revalidates `contextualize`.
fn ordinary<T, U>(call: Call<T>, split: fn(T) -> (U, Vec<String>)) -> Result<(Call<U>, Contextual), Error> {
    let (call, message) = call.split();
    let (message, relationships) = split(message);
    Ok((call.with(message), parse(&relationships)?))
}

pub(crate) fn parse(texts: &[String]) -> Result<Contextual, Error> {
    if texts.len() > Contextual::MAX {
        let problem = format!("{} exceed the limit of {}: store the others", texts.len(), Contextual::MAX);
        return Err(error::invalid("relationships", &problem));
    }
    if let Some(index) = texts.iter().position(|text| text.ends_with(']')) {
        let problem = "a contextual relationship cannot have a caveat or an expiration: send it only while it holds";
        return Err(error::invalid(&format!("relationships[{index}]"), problem));
    }
    let relationships: Vec<Relationship> = wire::fields("relationships", texts)?;
    Ok(Contextual::new(relationships))
}
