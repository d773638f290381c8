//! Checks over HTTP/1.1, against a handler that reads the body and returns a constant.

use std::sync::Arc;

use anyhow::{Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use http::header::{CONTENT_TYPE, HOST};
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;

use crate::cluster::{Check, Dataset, parts};
use crate::compare::Schedule;
use crate::drive::{CALLERS, Load};
use crate::process::Process;
use crate::report::Row;

/// The argument that makes this program the empty handler.
pub(crate) const SERVE_EMPTY: &str = "serve-empty-http";

#[derive(Clone, Copy)]
struct Protocol {
    name: &'static str,
    path: &'static str,
    body: fn(&Check) -> Value,
    is_allow: fn(&Value) -> bool,
}

const PROTOCOLS: [Protocol; 2] = [
    Protocol {
        name: "`Check` as JSON",
        path: "portcullis.v1.Authorization/Check",
        body: |check| json!({"item": {"subject": check.subject, "permission": "view", "resource": check.resource}}),
        is_allow: |response| response["decision"] == "DECISION_ALLOW",
    },
    Protocol {
        name: "AuthZEN evaluation",
        path: "access/v1/evaluation",
        body: |check| json!({"subject": entity(&check.subject), "action": {"name": "view"}, "resource": entity(&check.resource)}),
        is_allow: |response| response["decision"] == true,
    },
];

pub(crate) async fn run(address: &str, dataset: &Arc<Dataset>, schedule: Schedule) -> Result<Vec<Row>> {
    let (_empty, empty) = Process::listening(&std::env::current_exe()?, SERVE_EMPTY).await?;
    let mut rows = Vec::new();
    for protocol in PROTOCOLS {
        let (checks, reference) =
            (load(address, dataset, protocol, true).await?, load(&empty, dataset, protocol, false).await?);
        rows.push(Row::rates(
            protocol.name,
            schedule.compare(&checks, &reference, CALLERS).await?,
            "an empty HTTP handler",
        ));
    }
    Ok(rows)
}

async fn load(address: &str, dataset: &Arc<Dataset>, protocol: Protocol, is_verified: bool) -> Result<Load> {
    let connections = try_join_all((0..CALLERS).map(|_| connect(address))).await?;
    let (dataset, host) = (Arc::clone(dataset), address.to_owned());
    Ok(Load::new(connections, move |connection, nth| {
        let request = Request::post(format!("/t/{}/{}", dataset.tenant, protocol.path));
        let request = request.header(HOST, &host).header(CONTENT_TYPE, "application/json");
        let dataset = Arc::clone(&dataset);
        async move {
            let check = dataset.nth(nth);
            let mut connection = connection.lock().await;
            connection.ready().await?;
            let response = connection.send_request(request.body((protocol.body)(check).to_string().into())?).await?;
            let (head, body) = response.into_parts();
            let body: Value = serde_json::from_slice(&body.collect().await?.to_bytes())?;
            ensure!(head.status.is_success(), "{}: {body}", head.status);
            if is_verified { check.verify((protocol.is_allow)(&body)) } else { Ok(()) }
        }
    }))
}

async fn connect(address: &str) -> Result<Arc<Mutex<SendRequest<Full<Bytes>>>>> {
    let socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;
    let (sender, connection) = handshake(TokioIo::new(socket)).await?;
    tokio::spawn(connection);
    Ok(Arc::new(Mutex::new(sender)))
}

fn entity(object: &str) -> Value {
    let (object_type, id) = parts(object);
    json!({"type": object_type, "id": id})
}

/// Prints a loopback address, and answers every request to it.
pub(crate) async fn serve_empty() -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);
    loop {
        let (socket, _) = listener.accept().await?;
        socket.set_nodelay(true)?;
        let handler = hyper::service::service_fn(answer);
        tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), handler));
    }
}

async fn answer(request: Request<Incoming>) -> Result<Response<Full<Bytes>>> {
    request.into_body().collect().await?;
    Ok(Response::builder().header(CONTENT_TYPE, "application/json").body(r#"{"decision":false}"#.into())?)
}
