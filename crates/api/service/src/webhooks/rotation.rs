//! `portcullis.v1.Webhooks/RotateWebhookSecret`.

use std::time::Duration;

use portcullis_machine::command::RotateWebhookSecret;
use portcullis_model::WebhookUrl;
use portcullis_webhook::Secrets;
use portcullis_wire::{self as wire, v1};

use super::post::{Destination, EventSender};
use super::{cluster, given_or_generated, read_status, slack};
use crate::call::{Call, position};
use crate::{Error, error};

/// How long the previous secret signs too, by default and at most.
const OVERLAP: Duration = Duration::from_hours(24);
const OVERLAP_MAX: Duration = Duration::from_hours(30 * 24);

pub(super) async fn rotate(
    post: &EventSender,
    call: &Call<v1::RotateWebhookSecretRequest>,
) -> Result<v1::RotateWebhookSecretResponse, Error> {
    let message = &call.message;
    let tenant = wire::tenant(&message.tenant)?;
    let webhook = read_status(call, &message.tenant, &message.id).await?.found.webhook;
    let (secret, made) = if slack::is_slack(&webhook) {
        (slack_url(post, message, &webhook.url)?, String::new())
    } else {
        let overlap = message.overlap.map_or(Some(OVERLAP), |overlap| Duration::try_from(overlap).ok());
        let Some(overlap) = overlap.filter(|overlap| *overlap <= OVERLAP_MAX) else {
            let given = message.overlap.unwrap_or_default();
            return Err(error::invalid("overlap", &format!("`{given}` is out of range: give up to 30 days, or 0")));
        };
        let now_s = call.node.wall().reading.0.div_euclid(1_000);
        let until_s = (!overlap.is_zero()).then(|| now_s.saturating_add_unsigned(overlap.as_secs()));
        let (new, made) = given_or_generated(call, &message.secret)?;
        let secrets = match post.open(cluster(call)?, &webhook) {
            Some(Destination::Signed(old)) => old.rotated(new, until_s),
            // A secret that cannot be decrypted signs nothing, so replacing it is the remedy.
            Some(Destination::Slack(_)) | None => Secrets::from(new),
        };
        (secrets.to_bytes(), made)
    };
    let sealed_secret = post.seal(cluster(call)?, &secret);
    let command = RotateWebhookSecret { id: webhook.id, previous_sealed_secret: webhook.sealed_secret, sealed_secret };
    let mut request = call.write_request(tenant, message.options.as_ref(), command).await?;
    // As for a new webhook, the generated key covers a leader change.
    request.idempotency_key.get_or_insert_with(|| call.node.process().new_key());
    let written = call.execute(request).await.map_err(|problem| call.record_failure(error::write(&problem)))?;
    Ok(v1::RotateWebhookSecretResponse { secret: made, position: Some(position(&call.node, &written)) })
}

/// Returns the new URL of a Slack webhook, which is its secret. Errors do not repeat it.
fn slack_url(
    post: &EventSender,
    message: &v1::RotateWebhookSecretRequest,
    placeholder: &WebhookUrl,
) -> Result<Vec<u8>, Error> {
    if message.overlap.is_some() {
        return Err(error::invalid("overlap", "a Slack webhook posts to one URL at a time: omit the overlap"));
    }
    let url = message.secret.parse::<WebhookUrl>().ok().filter(|url| slack::placeholder(url) == *placeholder);
    let problem = "the secret of a Slack webhook is its URL: give the new one, on the same host";
    let url = url.ok_or_else(|| error::invalid("secret", problem))?;
    post.sender().check(&url).map_err(|problem| error::webhook_url(&problem))?;
    Ok(url.as_str().as_bytes().to_vec())
}
