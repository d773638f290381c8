//! One request from a browser, before its user is known.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use portcullis_service::{Error, error};
use portcullis_transport::ConnectionInfo;

use crate::Console;
use crate::cookies::{self, Jar};
use crate::params::{self, Params};
use crate::prefix::Prefix;
use crate::ui::Tone;

/// The header with which the console's script marks its requests.
const SCRIPT: &str = "portcullis-script";
/// Replaces `Location` for the script, which cannot see a redirect without following it.
const SCRIPT_LOCATION: &str = "portcullis-location";
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(30);
const MESSAGE_CHARS_MAX: usize = 600;

pub(crate) struct Visit {
    pub(crate) console: Arc<Console>,
    pub(crate) head: Parts,
    pub(crate) query: Params,
    pub(crate) form: Params,
    pub(crate) jar: Jar,
    pub(crate) prefix: Prefix,
}

impl Visit {
    pub(crate) fn new(console: Arc<Console>, head: Parts, prefix: Prefix) -> Result<Self, Error> {
        let is_secure = head.extensions.get::<ConnectionInfo>().is_some();
        let jar = Jar::new(&console.service.cookie_key()?, is_secure, console.service.wall_time());
        let query = Params::parse(head.uri.query().unwrap_or_default().as_bytes());
        Ok(Self { console, head, query, form: Params::default(), jar, prefix })
    }

    pub(crate) fn is_post(&self) -> bool {
        self.head.method == Method::POST
    }

    pub(crate) fn is_scripted(&self) -> bool {
        self.head.headers.contains_key(SCRIPT)
    }

    pub(crate) fn connection(&self) -> Option<&ConnectionInfo> {
        self.head.extensions.get()
    }

    /// Returns the URL of a path of the console. Empty fields are left out.
    pub(crate) fn url(&self, path: &str, fields: &[(&str, &str)]) -> String {
        self.prefix.before(&params::url(path, fields))
    }

    /// Returns the path and the query, without the prefix.
    pub(crate) fn target(&self) -> &str {
        self.head.uri.path_and_query().map_or(crate::HOME, |target| target.as_str())
    }

    /// Reads the form of a `POST`.
    pub(crate) async fn receive(&mut self, body: Body, bytes_max: usize) -> Result<(), Error> {
        const FORM: &str = "application/x-www-form-urlencoded";
        if !self.is_post() {
            return Ok(());
        }
        if !self.head.headers.get(CONTENT_TYPE).is_some_and(|given| given.as_bytes().starts_with(FORM.as_bytes())) {
            return Err(error::invalid("Content-Type", &format!("the console accepts only `{FORM}`")));
        }
        let Ok(Ok(bytes)) = tokio::time::timeout(RECEIVE_TIMEOUT, axum::body::to_bytes(body, bytes_max)).await else {
            return Err(error::invalid(
                "form",
                &format!("it is incomplete or exceeds {bytes_max} bytes: send a smaller one"),
            ));
        };
        // Each field costs far more memory than its one byte.
        if bytes.split(|byte| *byte == b'&').nth(portcullis_model::limit::PAGE_MAX).is_some() {
            return Err(error::invalid("form", "it has too many fields: select fewer items"));
        }
        self.form = Params::parse(&bytes);
        Ok(())
    }

    pub(crate) fn redirect(&self, url: &str) -> Response {
        let (status, name) = if self.is_scripted() {
            (StatusCode::NO_CONTENT, SCRIPT_LOCATION)
        } else {
            (StatusCode::SEE_OTHER, "location")
        };
        let mut response = status.into_response();
        let url = HeaderValue::try_from(url).or_else(|_| self.url(crate::HOME, &[]).try_into());
        response.headers_mut().insert(name, url.expect("INVARIANT: a prefix is printable"));
        response
    }

    /// Leaves a message for the next page.
    pub(crate) fn leave_message(&self, tone: Tone, text: &str, response: &mut HeaderMap) {
        let text: String = text.chars().take(MESSAGE_CHARS_MAX).collect();
        let fields = [("tone", tone.class()), ("text", text.as_str())];
        if self.jar.write(&cookies::MESSAGE, &fields, response).is_err() {
            let text: String = text.chars().take(MESSAGE_CHARS_MAX / 3).collect();
            drop(self.jar.write(&cookies::MESSAGE, &[fields[0], ("text", &format!("{text}…"))], response));
        }
    }

    /// Takes the message that the previous page left. A background refresh leaves it for the next page.
    pub(crate) fn take_message(&self, response: &mut HeaderMap) -> Option<(Tone, String)> {
        if self.is_scripted() {
            return None;
        }
        let fields = self.jar.read(&cookies::MESSAGE, &self.head.headers)?;
        self.jar.clear(&cookies::MESSAGE, response);
        let tone = [Tone::Good, Tone::Warn, Tone::Bad].into_iter().find(|tone| tone.class() == fields.get("tone"));
        Some((tone.unwrap_or(Tone::Info), fields.get("text").to_owned()))
    }
}
