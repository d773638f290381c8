//! Calls a node's HTTP listener with `curl`.

use std::process::Stdio;

use anyhow::{Context, ensure};
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

pub(crate) const JSON: [&str; 2] = ["-H", "Content-Type: application/json"];

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    /// The status line and the headers, in lower case.
    pub(crate) head: String,
    pub(crate) body: String,
}

impl Reply {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Returns the body of a response that must have succeeded.
    pub(crate) fn ok(&self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        self.json()
    }

    pub(crate) fn lines(&self) -> Vec<Value> {
        self.body.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    #[track_caller]
    pub(crate) fn assert_refused(&self, status: u16, says: &str) {
        assert!(self.status == status && self.body.contains(says), "expected {status} and `{says}`: {self:.600?}");
    }
}

/// Sends a POST request with a JSON body.
pub(crate) async fn post(url: &str, body: &Value) -> anyhow::Result<Reply> {
    send(url, &JSON, Some(body.to_string().as_bytes())).await
}

/// Sends a POST request if there is a body, and a GET request otherwise.
pub(crate) async fn send(url: &str, args: &[&str], body: Option<&[u8]>) -> anyhow::Result<Reply> {
    let mut curl = Command::new("curl");
    curl.args(["--disable", "--silent", "--show-error", "--include", "--noproxy", "*", "--max-time", "60"]);
    curl.args(args).args(body.map_or(&[][..], |_| &["--data-binary", "@-"])).arg(url);
    let child = curl.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = child.context("cannot run `curl`: install it")?;
    child.stdin.take().context("curl has no input")?.write_all(body.unwrap_or_default()).await?;
    let output = child.wait_with_output().await?;
    ensure!(output.status.success(), "curl failed: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    let text = text.strip_prefix("HTTP/1.1 100 Continue\r\n\r\n").unwrap_or(&text);
    let (head, body) = text.split_once("\r\n\r\n").context("the response has no head")?;
    let status = head.split(' ').nth(1).context("the response has no status")?.parse()?;
    Ok(Reply { status, head: head.to_lowercase(), body: body.to_owned() })
}
