//! A store in an S3 bucket.
//!
//! Every request transfers at most one part, so each can be retried by itself. Signed URLs carry credentials, and never
//! appear in errors.

use std::io::{self, Cursor, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use rusty_s3::actions::{CreateMultipartUpload, ListObjectsV2};
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use ureq::http;

use super::aws::{Environment, Keys, invalid};
use super::{Entry, Existing, Pending, StoreError};

/// The size of the first parts of an upload, and of every range of a download.
const PART_BYTES: usize = 8 * 1_024 * 1_024;
/// The number of parts after which they are eight times as large, so that S3's 10,000 parts hold 500 GiB.
const SMALL_PARTS: usize = 2_000;
const RESPONSE_BYTES_MAX: u64 = 4 * PART_BYTES as u64;
/// How much of its end identifies a file.
const TAIL_BYTES: usize = 1_024;
const ATTEMPTS: u32 = 6;
/// The pause before the second attempt, which doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
/// How long a signature is valid.
const VALID_FOR: Duration = Duration::from_mins(15);

/// A bucket and the prefix of all keys.
pub(super) struct Prefix {
    bucket: Bucket,
    /// Empty, or ends with a slash.
    path: String,
    keys: Keys,
    agent: ureq::Agent,
}

struct Request<'a> {
    action: &'static str,
    name: &'a str,
    method: &'static str,
    headers: &'a [(&'static str, &'a str)],
    body: &'a [u8],
    /// Returns the signed URL for a key.
    sign: &'a dyn Fn(&Credentials, &str) -> String,
}

type Response = http::Response<Vec<u8>>;

/// An upload, which becomes a multipart upload once it exceeds one part.
pub(super) struct Multipart {
    prefix: Arc<Prefix>,
    name: String,
    buffer: Vec<u8>,
    written: u64,
    /// The id of a multipart upload that has not been completed.
    id: Option<String>,
    etags: Vec<String>,
}

/// A download in ranges, all of one version of the object.
pub(super) struct Download {
    prefix: Arc<Prefix>,
    name: String,
    range: Cursor<Vec<u8>>,
    etag: Option<String>,
    fetched: u64,
    size: u64,
}

impl Prefix {
    /// Parses `BUCKET/PREFIX`.
    pub(super) fn new(location: &str, environment: &Environment) -> Result<Self, StoreError> {
        let (name, path) = location.split_once('/').unwrap_or((location, ""));
        let path = path.trim_end_matches('/');
        let is_name =
            !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
        if !is_name || (!path.is_empty() && path.split('/').any(|part| ["", ".", ".."].contains(&part))) {
            return Err(StoreError::Location(format!("s3://{location}")));
        }
        // The certificates of AWS do not cover host names of buckets with dots.
        let style = if environment.is_aws && !name.contains('.') { UrlStyle::VirtualHost } else { UrlStyle::Path };
        let bucket = environment.endpoint.parse().ok();
        let bucket = bucket.and_then(|url| Bucket::new(url, style, name.to_owned(), environment.region.clone()).ok());
        let bucket = bucket
            .ok_or_else(|| invalid(&format!("the endpoint `{}` is not an http or https URL", environment.endpoint)))?;
        let path = if path.is_empty() { String::new() } else { format!("{path}/") };
        Ok(Self { bucket, path, keys: environment.keys.clone(), agent: environment.agent()? })
    }

    pub(super) fn locate(&self, name: &str) -> String {
        format!("s3://{}/{}{name}", self.bucket.name(), self.path)
    }

    pub(super) fn exists(&self, name: &str) -> Result<bool, StoreError> {
        // Unlike HEAD, GET explains a failure in its body.
        match self.get(name, "bytes=0-0") {
            Ok(_) | Err(StoreError::Refused { status: 416, .. }) => Ok(true),
            Err(StoreError::NotFound(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    pub(super) fn delete(&self, name: &str) -> Result<(), StoreError> {
        let sign = |keys: &Credentials, key: &str| self.bucket.delete_object(Some(keys), key).sign(VALID_FOR).into();
        match self.send(&Request { action: "delete", name, method: "DELETE", headers: &[], body: &[], sign: &sign }) {
            Ok(_) | Err(StoreError::NotFound(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub(super) fn list(&self, name: &str) -> Result<Vec<Entry>, StoreError> {
        let (mut entries, mut token) = (Vec::new(), None::<String>);
        loop {
            let sign = |keys: &Credentials, key: &str| {
                let mut action = self.bucket.list_objects_v2(Some(keys));
                action.with_prefix(key);
                if let Some(token) = &token {
                    action.with_continuation_token(token.as_str());
                }
                action.sign(VALID_FOR).into()
            };
            let response =
                self.send(&Request { action: "list", name, method: "GET", headers: &[], body: &[], sign: &sign })?;
            let page = ListObjectsV2::parse_response(&String::from_utf8_lossy(response.body()));
            let page = page.map_err(|_| self.malformed("list", name))?;
            entries.extend(page.contents.into_iter().filter_map(|object| {
                let name = object.key.strip_prefix(&self.path).filter(|name| !name.ends_with('/'))?;
                Some(Entry { name: name.to_owned(), bytes: object.size.unwrap_or_default() })
            }));
            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(entries);
            }
        }
    }

    fn get(&self, name: &str, range: &str) -> Result<Response, StoreError> {
        let sign = |keys: &Credentials, key: &str| self.bucket.get_object(Some(keys), key).sign(VALID_FOR).into();
        self.send(&Request {
            action: "read",
            name,
            method: "GET",
            headers: &[("range", range)],
            body: &[],
            sign: &sign,
        })
    }

    /// Sends a request, and repeats it after failures of the network or the server.
    fn send(&self, request: &Request<'_>) -> Result<Response, StoreError> {
        let (action, location) = (request.action, || self.locate(request.name));
        let mut attempt = 0;
        loop {
            let url = (request.sign)(&self.keys.current()?, &format!("{}{}", self.path, request.name));
            let (error, is_transient) = match self.exchange(request, &url) {
                Ok(response) => {
                    let status = response.status().as_u16();
                    // Completing an upload can fail after the status has been sent.
                    let may_fail = !response.status().is_success() || request.method == "POST";
                    let code = may_fail.then(|| error_code(response.body())).flatten();
                    if response.status().is_success() && code.is_none() {
                        return Ok(response);
                    }
                    let is_transient = matches!(status, 200 | 408 | 409 | 429 | 500 | 502..=504)
                        || code.as_deref() == Some("RequestTimeout");
                    (refusal(action, location(), status, code.as_deref()), is_transient)
                }
                Err(error) => {
                    let cause = match error {
                        ureq::Error::BadUri(_) => "the URL is invalid".to_owned(),
                        error => error.to_string(),
                    };
                    let host = self.bucket.base_url().origin().ascii_serialization();
                    let cause = io::Error::other(format!("the request to `{host}` failed: {cause}"));
                    (StoreError::Io { action, location: location(), cause }, true)
                }
            };
            attempt += 1;
            if !is_transient || attempt == ATTEMPTS {
                return Err(error);
            }
            std::thread::sleep(FIRST_PAUSE * (1 << (attempt - 1)));
        }
    }

    fn exchange(&self, request: &Request<'_>, url: &str) -> Result<Response, ureq::Error> {
        let mut builder = http::Request::builder().method(request.method).uri(url);
        for (name, value) in request.headers {
            builder = builder.header(*name, *value);
        }
        let response = match request.method {
            "PUT" | "POST" => self.agent.run(builder.body(request.body)?)?,
            _ => self.agent.run(builder.body(())?)?,
        };
        let (parts, mut body) = response.into_parts();
        Ok(Response::from_parts(parts, body.with_config().limit(RESPONSE_BYTES_MAX).read_to_vec()?))
    }

    fn malformed(&self, action: &'static str, name: &str) -> StoreError {
        let cause = io::Error::other("the response is not one of S3: check the endpoint");
        StoreError::Io { action, location: self.locate(name), cause }
    }
}

fn error_code(body: &[u8]) -> Option<String> {
    let code = std::str::from_utf8(body).ok()?.split_once("<Code>")?.1.split_once("</Code>")?.0;
    Some(code.chars().filter(char::is_ascii_alphanumeric).take(64).collect())
}

fn refusal(action: &'static str, location: String, status: u16, code: Option<&str>) -> StoreError {
    let remedy = match (status, code) {
        (404, Some("NoSuchKey")) => return StoreError::NotFound(location),
        (412, _) => return StoreError::Exists(location),
        (_, Some("NoSuchBucket")) => ": create the bucket",
        (301 | 307, _) | (_, Some("AuthorizationQueryParametersError")) => ": set AWS_REGION to the bucket's region",
        (401 | 403, _) => ": check the credentials, their permissions and this machine's clock",
        _ => "",
    };
    let code = code.map(|code| format!(" ({code})")).unwrap_or_default();
    StoreError::Refused { action, location, status, detail: code + remedy }
}

fn header<'a>(response: &'a Response, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

impl Multipart {
    pub(super) fn new(prefix: Arc<Prefix>, name: &str) -> Self {
        Self { prefix, name: name.to_owned(), buffer: Vec::new(), written: 0, id: None, etags: Vec::new() }
    }

    fn send(
        &self,
        method: &'static str,
        headers: &[(&'static str, &str)],
        body: &[u8],
        sign: &dyn Fn(&Credentials, &str) -> String,
    ) -> Result<Response, StoreError> {
        self.prefix.send(&Request { action: "write", name: &self.name, method, headers, body, sign })
    }

    fn send_part(&mut self) -> Result<(), StoreError> {
        let (bucket, malformed) = (&self.prefix.bucket, || self.prefix.malformed("write", &self.name));
        let id = if let Some(id) = &self.id {
            id.clone()
        } else {
            let response = self.send("POST", &[], &[], &|keys, key| {
                bucket.create_multipart_upload(Some(keys), key).sign(VALID_FOR).into()
            })?;
            let created = CreateMultipartUpload::parse_response(&String::from_utf8_lossy(response.body()));
            created.map_err(|_| malformed())?.upload_id().to_owned()
        };
        self.id = Some(id.clone());
        // S3 refuses the number long before it saturates.
        let number = u16::try_from(self.etags.len() + 1).unwrap_or(u16::MAX);
        let response = self.send("PUT", &[], &self.buffer, &|keys, key| {
            bucket.upload_part(Some(keys), key, number, &id).sign(VALID_FOR).into()
        })?;
        let etag = header(&response, "etag").ok_or_else(malformed)?.to_owned();
        self.etags.push(etag);
        self.buffer.clear();
        Ok(())
    }

    /// Whether the object has this upload's size and last bytes, which include a checksum of the whole file.
    fn is_stored(&self, tail: &[u8]) -> bool {
        let range = format!("bytes={}-{}", self.written - tail.len() as u64, self.written);
        !tail.is_empty() && self.prefix.get(&self.name, &range).is_ok_and(|response| response.body() == tail)
    }

    fn complete(&mut self, existing: Existing) -> Result<(), StoreError> {
        let headers: &[_] = if existing == Existing::Keep { &[("if-none-match", "*")] } else { &[] };
        let prefix = Arc::clone(&self.prefix);
        let Some(id) = self.id.clone() else {
            let sign = |keys: &Credentials, key: &str| prefix.bucket.put_object(Some(keys), key).sign(VALID_FOR).into();
            return self.send("PUT", headers, &self.buffer, &sign).map(drop);
        };
        self.send_part()?;
        let etags = || self.etags.iter().map(String::as_str);
        let body = prefix.bucket.complete_multipart_upload(None, "", &id, etags()).body();
        self.send("POST", headers, body.as_bytes(), &|keys, key| {
            prefix.bucket.complete_multipart_upload(Some(keys), key, &id, etags()).sign(VALID_FOR).into()
        })?;
        self.id = None;
        Ok(())
    }

    fn part_bytes(&self) -> usize {
        if self.etags.len() < SMALL_PARTS { PART_BYTES } else { 8 * PART_BYTES }
    }
}

impl Write for Multipart {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == self.part_bytes() && !bytes.is_empty() {
            self.send_part().map_err(io::Error::other)?;
        }
        let taken = bytes.len().min(self.part_bytes() - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..taken]);
        self.written += taken as u64;
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Pending for Multipart {
    fn finish(&mut self, existing: Existing) -> Result<(), StoreError> {
        let tail = self.buffer[self.buffer.len().saturating_sub(TAIL_BYTES)..].to_vec();
        let Err(error) = self.complete(existing) else { return Ok(()) };
        // If a response was lost, the retry finds the name taken or the upload gone.
        let is_ambiguous = matches!(error, StoreError::Exists(_) | StoreError::Refused { status: 404, .. });
        if is_ambiguous && self.is_stored(&tail) { Ok(()) } else { Err(error) }
    }
}

impl Drop for Multipart {
    fn drop(&mut self) {
        if let Some(id) = &self.id {
            // Parts that stay behind are invisible, and a lifecycle rule removes them.
            let _ = self.send("DELETE", &[], &[], &|keys, key| {
                self.prefix.bucket.abort_multipart_upload(Some(keys), key, id).sign(VALID_FOR).into()
            });
        }
    }
}

impl Download {
    pub(super) fn start(prefix: Arc<Prefix>, name: &str) -> Result<Self, StoreError> {
        let mut download =
            Self { prefix, name: name.to_owned(), range: Cursor::default(), etag: None, fetched: 0, size: 0 };
        match download.fetch() {
            // An empty object has no range.
            Ok(()) | Err(StoreError::Refused { status: 416, .. }) => Ok(download),
            Err(error) => Err(error),
        }
    }

    fn fetch(&mut self) -> Result<(), StoreError> {
        let range = format!("bytes={}-{}", self.fetched, self.fetched + PART_BYTES as u64 - 1);
        let response = self.prefix.get(&self.name, &range)?;
        let etag = header(&response, "etag").map(str::to_owned);
        let length = response.body().len() as u64;
        if self.fetched == 0 {
            let size = header(&response, "content-range").and_then(|range| range.rsplit_once('/')?.1.parse().ok());
            (self.size, self.etag) = (size.unwrap_or(length), etag);
        } else if etag != self.etag || length == 0 {
            let cause = io::Error::other("it was replaced meanwhile");
            return Err(StoreError::Io { action: "read", location: self.prefix.locate(&self.name), cause });
        }
        self.fetched += length;
        self.range = Cursor::new(response.into_body());
        Ok(())
    }
}

impl Read for Download {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if self.range.position() == self.range.get_ref().len() as u64 && self.fetched < self.size {
            self.fetch().map_err(io::Error::other)?;
        }
        self.range.read(bytes)
    }
}
