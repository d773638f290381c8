//! Serves `GET /documents/ID` to the users who may view the document. See `docs/integrate/clients.md`.
//!
//! The client library wraps the generated stubs, and fails over between the nodes.

use std::env;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::get;
use portcullis_client::{Client, Credential, Kind, Options, TrustBundle, v1};
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let (Some(endpoints), Some(port)) = (env::args().nth(1), env::args().nth(2)) else {
        anyhow::bail!("usage: example-service HOST:PORT,HOST:PORT LISTEN_PORT");
    };
    let mut options = Options::new(endpoints.split(','));
    if let Ok(ca_file) = env::var("PORTCULLIS_CA_FILE") {
        options.trust = Some(TrustBundle::Authorities(std::fs::read_to_string(ca_file)?));
        options.credential = Some(Credential::new(env::var("PORTCULLIS_API_KEY")?));
    }
    let routes = Router::new().route("/documents/{id}", get(document)).with_state(Client::new(options)?);
    Ok(axum::serve(TcpListener::bind(format!("127.0.0.1:{port}")).await?, routes).await?)
}

async fn document(State(client): State<Client>, Path(id): Path<String>, headers: HeaderMap) -> (StatusCode, String) {
    // A real service takes the user from its session, or from a proxy that authenticates.
    let user = headers.get("x-user").and_then(|user| user.to_str().ok()).unwrap_or_default();
    if !is_id(&id) {
        return (StatusCode::NOT_FOUND, "no such document\n".to_owned());
    }
    if !is_id(user) {
        return (StatusCode::UNAUTHORIZED, "send the header X-User\n".to_owned());
    }
    let item = v1::CheckItem {
        subject: format!("user:{user}"),
        permission: "view".to_owned(),
        resource: format!("document:{id}"),
        ..Default::default()
    };
    match client.check(v1::CheckRequest { item: Some(item), ..Default::default() }).await {
        Ok(checked) if checked.decision() == v1::Decision::Allow => (StatusCode::OK, format!("the contents of {id}\n")),
        Ok(_) => (StatusCode::FORBIDDEN, "forbidden\n".to_owned()),
        Err(error) => {
            eprintln!("cannot check: {error}");
            if matches!(error.kind(), Kind::Unavailable | Kind::TooMuch) {
                (StatusCode::SERVICE_UNAVAILABLE, "try again later\n".to_owned())
            } else {
                (StatusCode::INTERNAL_SERVER_ERROR, "cannot check access\n".to_owned())
            }
        }
    }
}

/// Other characters, such as `#`, would change the meaning of the check.
fn is_id(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.@-".contains(&byte))
}
