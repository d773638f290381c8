//! HTTP/1.1 connections that exchange JSON.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST};
use http::request::Builder;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;

/// The connections to one node.
pub struct Pool {
    address: String,
    /// The timeout of a call.
    pub(super) timeout: Duration,
    /// Connections whose last response was read completely.
    idle: Mutex<Vec<SendRequest<Full<Bytes>>>>,
}

impl Pool {
    pub(super) fn new(address: String, timeout: Duration) -> Self {
        Self { address, timeout, idle: Mutex::default() }
    }

    pub(super) async fn post(&self, path: &str, body: &Value) -> anyhow::Result<(StatusCode, Value)> {
        self.send(Request::post(path), body, self.timeout).await
    }

    pub(super) async fn send(
        &self,
        request: Builder,
        body: &Value,
        timeout: Duration,
    ) -> anyhow::Result<(StatusCode, Value)> {
        let request = request
            .header(HOST, &self.address)
            .header(CONTENT_TYPE, "application/json")
            .header("connect-timeout-ms", timeout.as_millis().to_string())
            .body(Full::from(body.to_string()))?;
        tokio::time::timeout(timeout, self.exchange(request)).await?
    }

    async fn exchange(&self, request: Request<Full<Bytes>>) -> anyhow::Result<(StatusCode, Value)> {
        let mut sender = self.connection().await?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        self.idle().push(sender);
        Ok((head.status, serde_json::from_slice(&body)?))
    }

    async fn connection(&self) -> anyhow::Result<SendRequest<Full<Bytes>>> {
        loop {
            let Some(mut sender) = self.idle().pop() else { break };
            if sender.ready().await.is_ok() {
                return Ok(sender);
            }
        }
        let stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(sender)
    }

    fn idle(&self) -> MutexGuard<'_, Vec<SendRequest<Full<Bytes>>>> {
        self.idle.lock().expect("INVARIANT: nothing panics while holding the connections")
    }
}
