//! The request and the grant of `portcullis exec`.
//!
//! They are polled, because a watch needs the right `read`, and a holder needs none to read its own.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use portcullis_cli::Global;
use portcullis_cli::connect::credential;
use portcullis_client::v1::access_request::State as RequestState;
use portcullis_client::v1::grant_target::State as TargetState;
use portcullis_client::{Client, Error, Kind, v1};
use portcullis_model::Timestamp;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::group::say;
use crate::command::{grants, request_state_text, target};

/// The interval between reads of the request, the grant and its targets.
const POLL: Duration = Duration::from_millis(200);
/// The number of keep-alives within the time after which the grant would lapse.
const KEEP_ALIVES_PER_PERIOD: u32 = 4;
/// How long the cluster may be silent before the grant is left to lapse instead of being given back.
const GIVE_BACK_TIMEOUT: Duration = Duration::from_secs(3);

/// The caller, with its request and the grant of the same id.
pub(super) struct Holder<'a> {
    pub(super) client: Client,
    pub(super) global: &'a Global,
    pub(super) id: String,
}

/// What is known about the end of the grant.
pub(super) struct Lease {
    /// When the last successful keep-alive was sent.
    sent: Cell<Instant>,
    /// How long the grant lasts after a keep-alive, unless its agreed end comes first.
    period: Cell<Duration>,
    /// The first end, by this machine's clock and by the cluster's, which relates the two.
    first_end: (Instant, Timestamp),
    /// The end in the newest version of the grant that was seen, and the revision of that version.
    end: Cell<(u64, Timestamp)>,
    /// The revision that created the grant. It changes when the tenant moves, and revisions then start afresh.
    created: Cell<u64>,
}

impl Lease {
    /// Returns how long the grant lasts without another keep-alive.
    pub(super) fn remaining(&self) -> Duration {
        let (local, first) = self.first_end;
        let (_, end) = self.end.get();
        let difference = Duration::from_millis(end.0.abs_diff(first.0));
        let ends = if end < first { local.checked_sub(difference) } else { local.checked_add(difference) };
        let ends = ends.map(|ends| ends.min(self.sent.get() + self.period.get()));
        // If the agreed end had already cut the first keep-alive short, that relation is too late by an unknown time.
        let by_wall_clock = Duration::from_millis(u64::try_from(end.0 - crate::command::now().0).unwrap_or(0));
        ends.map_or(Duration::ZERO, |ends| ends.saturating_duration_since(Instant::now())).min(by_wall_clock)
    }

    fn see(&self, grant: &v1::Grant) {
        let before = self.end.get();
        let seen = (grant.modified_revision, end_of(grant));
        let has_moved = self.created.replace(grant.created_revision) != grant.created_revision;
        self.end.set(if has_moved { seen } else { before.max(seen) });
        // An edit of the entitlement has shortened the time between keep-alives.
        if self.end.get().1 < before.1 && grant.end != grant.agreed_end {
            self.period.set(self.remaining());
            self.sent.set(Instant::now());
        }
    }
}

fn end_of(grant: &v1::Grant) -> Timestamp {
    grant.end.and_then(|end| portcullis_wire::timestamp("end", &end).ok()).unwrap_or(Timestamp::MAX)
}

impl Holder<'_> {
    /// Waits for the approval, and sends the first keep-alive.
    pub(super) async fn approved(
        &self,
        mut request: v1::AccessRequest,
        limit: Option<Duration>,
    ) -> anyhow::Result<Lease> {
        let id = &self.id;
        let began = Instant::now();
        let mut is_cut_off = false;
        if request.state() == RequestState::Pending {
            say(&format!("request {id} is waiting for approval: portcullis review approve {id}"));
        }
        while request.state() == RequestState::Pending {
            if let Some(limit) = limit.filter(|limit| began.elapsed() >= *limit) {
                bail!("request `{id}` was not approved within {}", humantime::format_duration(limit));
            }
            sleep(POLL).await;
            let read = v1::GetAccessRequestRequest { id: id.clone(), ..v1::GetAccessRequestRequest::default() };
            match self.client().get_access_request(read).await {
                Ok(answer) => (request, is_cut_off) = (answer.request.unwrap_or_default(), false),
                Err(error) if !is_transient(&error) => return Err(error.into()),
                Err(error) if !std::mem::replace(&mut is_cut_off, true) => {
                    say(&format!("warning: {error}; still waiting"));
                }
                Err(_) => {}
            }
        }
        if request.state() != RequestState::Approved {
            bail!("request `{id}` is {}: see `request get {id}`", request_state_text(&request));
        }
        let grant = self.read().await?;
        self.check(&grant)?;
        let [granted, end] =
            [grant.granted_at, grant.end].map(|time| portcullis_wire::timestamp("time", &time.unwrap_or_default()));
        let period = Duration::from_millis(u64::try_from(end?.0 - granted?.0).unwrap_or(0));
        let sent = Instant::now();
        let grant = self.keep_alive().await.with_context(|| format!("grant `{id}` cannot be kept alive"))?;
        say(&format!("grant {id} is active until {}", grant.agreed_end.as_ref().map_or_default(grants::time)));
        let end = end_of(&grant);
        Ok(Lease {
            sent: Cell::new(sent),
            period: Cell::new(period),
            first_end: (sent + period, end),
            end: Cell::new((grant.modified_revision, end)),
            created: Cell::new(grant.created_revision),
        })
    }

    /// Waits until every target that mirrors the grant has it.
    pub(super) async fn usable(&self, limit: Duration) -> anyhow::Result<()> {
        let began = Instant::now();
        loop {
            let problem = match target::of_grant(&self.client(), &self.id).await {
                Ok(targets) => match targets.iter().find(|status| status.state() != TargetState::Usable) {
                    None => return Ok(()),
                    Some(status) if status.state() == TargetState::Failed => bail!("{}", target::describe(status)),
                    Some(status) => target::describe(status),
                },
                Err(error) if is_transient(&error) => error.to_string(),
                Err(error) => return Err(error.into()),
            };
            if began.elapsed() >= limit {
                bail!("{problem}, after {}: check the broker and `target list`", humantime::format_duration(limit));
            }
            sleep(POLL / 4).await;
        }
    }

    /// Keeps the grant alive. Returns the reason once it is no longer in effect, or may have lapsed.
    pub(super) async fn keep(&self, lease: &Lease) -> anyhow::Error {
        // Separate loops, so that a keep-alive that waits for a leader does not hide a revocation.
        tokio::select! {
            error = self.keep_sending(lease) => error,
            error = self.keep_reading(lease) => error,
        }
    }

    async fn keep_sending(&self, lease: &Lease) -> anyhow::Error {
        loop {
            let sent = lease.sent.get();
            let period = lease.period.get();
            let due = sent + period / KEEP_ALIVES_PER_PERIOD;
            if Instant::now() < due {
                // The period may shrink meanwhile.
                sleep_until(due.min(Instant::now() + POLL)).await;
                continue;
            }
            // The cluster ends a grant early by its margins for clock error.
            let deadline = sent + period * 7 / 8;
            loop {
                let began = Instant::now();
                match timeout_at(deadline, self.keep_alive()).await {
                    Ok(Ok(grant)) => {
                        lease.sent.set(began);
                        lease.see(&grant);
                    }
                    Ok(Err(error)) if !is_transient(&error) => return self.refused(error),
                    Ok(Err(_)) if Instant::now() + POLL < deadline => {
                        sleep(POLL).await;
                        continue;
                    }
                    Ok(Err(_)) | Err(_) => {
                        return anyhow!("the cluster did not confirm grant `{}` before it could lapse", self.id);
                    }
                }
                break;
            }
        }
    }

    async fn keep_reading(&self, lease: &Lease) -> anyhow::Error {
        loop {
            sleep(POLL).await;
            match self.read().await.inspect(|grant| lease.see(grant)).map(|grant| self.check(&grant)) {
                Ok(Err(error)) => return error,
                Err(error) if !is_transient(&error) => return self.refused(error),
                Ok(Ok(())) | Err(_) => {}
            }
        }
    }

    /// Withdraws the request or relinquishes the grant, whichever is open.
    pub(super) async fn give_back(&self) {
        let client = self.client();
        let id = &self.id;
        let give_back = async {
            let read = v1::GetAccessRequestRequest { id: id.clone(), ..v1::GetAccessRequestRequest::default() };
            let found = tokio::time::timeout(GIVE_BACK_TIMEOUT, client.get_access_request(read)).await;
            let withdraw =
                v1::WithdrawAccessRequestRequest { id: id.clone(), ..v1::WithdrawAccessRequestRequest::default() };
            let relinquish = v1::RelinquishGrantRequest { id: id.clone(), ..v1::RelinquishGrantRequest::default() };
            let Ok(found) = found else {
                // The read may be waiting for another tenant's long command, which a removal overtakes.
                let either = async {
                    client.relinquish_grant(relinquish).await.is_ok()
                        || client.withdraw_access_request(withdraw).await.is_ok()
                };
                anyhow::ensure!(
                    tokio::time::timeout(GIVE_BACK_TIMEOUT, either).await == Ok(true),
                    "the cluster did not answer"
                );
                return Ok(());
            };
            let state = found?.request.unwrap_or_default().state();
            // The withdrawal fails if an approval overtakes it.
            let is_granted = state == RequestState::Approved
                || (state == RequestState::Pending && client.withdraw_access_request(withdraw).await.is_err());
            if is_granted && self.read().await?.ended_at.is_none() {
                client.relinquish_grant(relinquish).await?;
            }
            anyhow::Ok(())
        };
        let Err(problem) = give_back.await else { return };
        say(&format!("warning: `{id}` was not given back, and its grant lapses without keep-alives: {problem}"));
    }

    fn check(&self, grant: &v1::Grant) -> anyhow::Result<()> {
        if grant.state() == v1::grant::State::Active {
            return Ok(());
        }
        let reason = if grant.revoke_reason.is_empty() { String::new() } else { format!(": {}", grant.revoke_reason) };
        bail!("grant `{}` is {}{reason}", self.id, grants::state(grant))
    }

    fn refused(&self, error: Error) -> anyhow::Error {
        anyhow::Error::new(error).context(format!("grant `{}` cannot be kept", self.id))
    }

    async fn read(&self) -> Result<v1::Grant, Error> {
        let request = v1::GetGrantRequest { id: self.id.clone(), ..v1::GetGrantRequest::default() };
        Ok(self.client().get_grant(request).await?.grant.unwrap_or_default())
    }

    async fn keep_alive(&self) -> Result<v1::Grant, Error> {
        let request = v1::KeepGrantAliveRequest { id: self.id.clone(), ..v1::KeepGrantAliveRequest::default() };
        Ok(self.client().keep_grant_alive(request).await?.grant.unwrap_or_default())
    }

    /// Returns a client with the credential that is in `--api-key-file` now, because a job can outlast its token.
    fn client(&self) -> Client {
        // A pipe can be read only once.
        let is_file = self.global.api_key_file.as_ref().is_some_and(|path| path.is_file());
        let current = is_file.then(|| credential(self.global).ok().flatten()).flatten();
        current.and_then(|current| self.client.with_credential(current).ok()).unwrap_or_else(|| self.client.clone())
    }
}

fn is_transient(error: &Error) -> bool {
    matches!(error.kind(), Kind::Unavailable | Kind::TooMuch | Kind::Internal)
}
