//! Connects the web console to the HTTP listener's host rules and to the node's health.

use axum::Router;
use axum::http::HeaderMap;
use futures::future::BoxFuture;
use portcullis_api_http::Hosts;
use portcullis_console::{Health, Listener};

use crate::http::Watched;
use crate::ready;

struct HttpListener {
    watched: Watched,
    hosts: Hosts,
}

pub(crate) fn router(service: &portcullis_service::Service, watched: Watched, hosts: Hosts) -> Router {
    portcullis_console::router(service.pinned(), Box::new(HttpListener { watched, hosts }))
}

impl Listener for HttpListener {
    fn refusal(&self, headers: &HeaderMap) -> Option<String> {
        self.hosts.refusal(headers)
    }

    fn health(&self, headers: Option<HeaderMap>) -> BoxFuture<'_, Health> {
        Box::pin(async move {
            let Watched { node, stopping, .. } = &self.watched;
            let unready = ready::check(node, stopping).await.err().map(|why| why.to_string());
            let mut status = None;
            if let Some(headers) = headers
                && self.watched.admits(headers).await
            {
                status = serde_json::from_str(&crate::monitoring::status::json(node, unready.as_deref())).ok();
            }
            Health { unready, status }
        })
    }
}
