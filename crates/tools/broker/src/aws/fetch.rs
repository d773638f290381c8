//! The client of the broker's listener.

use std::path::Path;

use anyhow::ensure;

use super::listener::{AS_HEADER, PATH};
use crate::https::Https;

pub struct AwsCredentialsRequest<'a> {
    /// The URL of the broker's listener.
    pub broker: &'a str,
    /// The CA certificates that verify it, instead of the system's.
    pub ca_file: Option<&'a Path>,
    pub target: &'a str,
    /// The grant to use, instead of the one that lasts longest.
    pub grant: Option<&'a str>,
    /// The caller's API key or token.
    pub credential: Option<&'a str>,
    /// The subject on whose behalf the caller acts.
    pub run_as: Option<&'a str>,
}

impl AwsCredentialsRequest<'_> {
    /// Blocks until the broker answers, and returns the JSON that a `credential_process` prints.
    pub fn send(&self) -> anyhow::Result<String> {
        let encode = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
        let query = self.grant.map_or_default(|grant| format!("?grant={}", encode(grant)));
        let bearer = self.credential.map(|credential| format!("Bearer {credential}"));
        let headers = [("authorization", bearer.as_deref()), (AS_HEADER, self.run_as)];
        let headers: Vec<_> = headers.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        let broker = Https::new("--broker", self.broker, self.ca_file, None)?;
        let (status, body) = broker.send("GET", &format!("{PATH}{}{query}", encode(self.target)), &headers, "")?;
        ensure!(status == 200, "the broker answered {status}: {}", body.trim());
        Ok(body)
    }
}
