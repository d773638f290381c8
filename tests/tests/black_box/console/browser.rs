//! A browser without a script: `curl` with a cookie jar.

use std::fmt::Write;

use anyhow::{Context, ensure};
use portcullis_tests::Cluster;
use tempfile::NamedTempFile;

use crate::curl::{Reply, send};

pub(crate) struct Browser {
    origin: String,
    args: Vec<String>,
    csrf: String,
    jar: NamedTempFile,
}

impl Browser {
    /// Returns a browser that has not signed in.
    pub(crate) fn new(origin: String, args: Vec<String>) -> anyhow::Result<Self> {
        Ok(Self { origin, args, csrf: String::new(), jar: NamedTempFile::new()? })
    }

    /// Picks a user at a node that does not authenticate callers.
    pub(crate) async fn acting_as(http_address: &str, subject: &str) -> anyhow::Result<Self> {
        Self::new(format!("http://{http_address}"), Vec::new())?.sign_in(("subject", subject)).await
    }

    /// Signs in at node 1 of a secured cluster.
    pub(crate) async fn with_key(cluster: &Cluster, key: &str) -> anyhow::Result<Self> {
        Self::of_secured(cluster)?.sign_in(("key", key)).await
    }

    pub(crate) fn of_secured(cluster: &Cluster) -> anyhow::Result<Self> {
        let trust = vec!["--cacert".to_owned(), cluster.authorities(1).display().to_string()];
        Self::new(format!("https://{}", cluster.node(1).http_address), trust)
    }

    /// Returns a browser with a copy of this one's cookies, at another node of the same host.
    pub(crate) fn copy_to(&self, http_address: &str) -> anyhow::Result<Self> {
        let (scheme, _) = self.origin.split_once("://").context("the origin has no scheme")?;
        let copy = Self::new(format!("{scheme}://{http_address}"), self.args.clone())?;
        std::fs::copy(self.jar.path(), copy.jar.path())?;
        Ok(Self { csrf: self.csrf.clone(), ..copy })
    }

    pub(crate) async fn get(&self, target: &str) -> anyhow::Result<Reply> {
        self.send(target, &[], None).await
    }

    /// Posts a form with the CSRF token and a new idempotency key, unless `fields` has its own.
    pub(crate) async fn post(&self, target: &str, fields: &[(&str, &str)]) -> anyhow::Result<Reply> {
        let key = rand::random::<u64>().to_string();
        let fields = [fields, &[("_csrf", self.csrf.as_str()), ("_key", key.as_str())]].concat();
        self.send(target, &[], Some(&fields)).await
    }

    /// Posts a form that must succeed, and returns the page that follows.
    pub(crate) async fn submit(&self, target: &str, fields: &[(&str, &str)]) -> anyhow::Result<Reply> {
        let key = rand::random::<u64>().to_string();
        let fields = [fields, &[("_csrf", self.csrf.as_str()), ("_key", key.as_str())]].concat();
        let mut reply = self.send(target, &["--location"], Some(&fields)).await?;
        ensure!(reply.status == 303, "{target} was refused: {reply:?}");
        let (head, body) = reply.body.split_once("\r\n\r\n").context("the redirect led nowhere")?;
        ensure!(head.starts_with("HTTP/1.1 200"), "{target} led to an error: {reply:?}");
        (reply.status, reply.body) = (200, body.to_owned());
        Ok(reply)
    }

    /// Sends exactly these fields, with additional arguments for `curl`.
    pub(crate) async fn send(
        &self,
        target: &str,
        more: &[&str],
        fields: Option<&[(&str, &str)]>,
    ) -> anyhow::Result<Reply> {
        let jar = self.jar.path().display().to_string();
        let mut args = vec!["--cookie", &jar, "--cookie-jar", &jar, "--globoff"];
        args.extend(self.args.iter().map(String::as_str).chain(more.iter().copied()));
        let encode = |(name, value): &(&str, &str)| format!("{name}={}", escape(value));
        let body = fields.map(|fields| fields.iter().map(encode).collect::<Vec<_>>().join("&"));
        send(&format!("{}{target}", self.origin), &args, body.as_ref().map(String::as_bytes)).await
    }

    async fn sign_in(mut self, field: (&str, &str)) -> anyhow::Result<Self> {
        let home = self.submit("/ui/sign-in", &[field]).await?.body;
        let (_, rest) = home.split_once(r#"name="_csrf" value=""#).context("the page has no CSRF token")?;
        rest.split('"').next().unwrap_or_default().clone_into(&mut self.csrf);
        Ok(self)
    }
}

/// Percent-encodes a value of a query or a form.
pub(crate) fn escape(value: &str) -> String {
    value.bytes().fold(String::new(), |mut text, byte| {
        if byte.is_ascii_alphanumeric() {
            text.push(byte.into());
        } else {
            write!(text, "%{byte:02X}").unwrap();
        }
        text
    })
}
