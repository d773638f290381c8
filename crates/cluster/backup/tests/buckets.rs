//! Tests stores in buckets against a mock on loopback, which checks no signatures, and both kinds of age keys.
//!
//! A store reads the environment, so each test runs again in a child process that has only the test's variables.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, BufRead, BufReader, Cursor, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard};
use std::{env, fs, thread};

use age::secrecy::ExposeSecret;
use portcullis_backup::archive::Archive;
use portcullis_backup::{
    Format, FrameReader, FrameWriter, Identities, KeyError, Recipients, Store, StoreError, generate_identity,
};
use portcullis_model::{ClusterId, Revision};

const S3: &str = "AWS_ENDPOINT_URL=http://MOCK";
const KEYS: &str = "AWS_ACCESS_KEY_ID=KEY AWS_SECRET_ACCESS_KEY=secret AWS_SESSION_TOKEN=hidden";
const INSTANCE: &str = "PORTCULLIS_BACKUP_INSTANCE_CREDENTIALS=true";
/// Every metadata service is the mock, so that not even a fault in the product reaches a real one.
const METADATA: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT=http://MOCK GCE_METADATA_HOST=MOCK GCE_METADATA_IP=MOCK \
                        IDENTITY_ENDPOINT=http://MOCK/token";
const GOOGLE: &str = "GOOGLE_BASE_URL=http://MOCK";
const AZURE: &str = "AZURE_STORAGE_ENDPOINT=http://MOCK AZURE_STORAGE_ACCOUNT_NAME=account";
const LARGE_BYTES: usize = (8 << 20) + 5_000;

#[test]
fn keys_are_verbatim_and_listings_are_narrow() {
    let Some(mock) = Mock::start(&[S3, KEYS]) else { return };
    let store = Store::open("s3://bucket/a b+c/100%#é~*").unwrap();
    for name in ["backup-1", "backup-2", "backup-3", "archive/x/1", "archive/x/2", "archive/y/1", "archive/z"] {
        store.put(name, b"data").unwrap();
    }
    assert!(mock.state().objects.contains_key("a b+c/100%#é~*/backup-1"));
    for foreign in ["backup-folder/", "backup-a//b", "archive//c"] {
        mock.state().objects.insert(format!("a b+c/100%#é~*/{foreign}"), Vec::new());
    }
    let names: Vec<_> = store.list("backup-").unwrap().into_iter().map(|entry| entry.name).collect();
    assert_eq!(names, ["backup-1", "backup-2", "backup-3"]);
    assert_eq!(mock.state().seen.last().unwrap().query["prefix"], "a b+c/100%#é~*/backup-");
    assert_eq!(store.folders("archive/").unwrap(), ["x", "y"]);
    assert!(store.folders("missing/").unwrap().is_empty());
    store.delete("backup-1").unwrap();
    assert!(matches!(store.get("backup-1"), Err(StoreError::NotFound(_))));
    store.put("empty", b"").unwrap();
    assert!(store.exists("empty").unwrap() && read(&store, "empty").is_empty());
}

#[test]
fn only_the_tail_of_an_archive_is_listed() {
    let Some(mock) = Mock::start(&[S3, KEYS]) else { return };
    let cluster = ClusterId([1; 16]);
    let archive = Archive::new(Store::open("s3://bucket/prefix").unwrap(), cluster);
    let name = |upto: u64| format!("prefix/archive/{cluster}/{upto:020}-{:020}.changes", upto - 1);
    let head = format!("prefix/archive/{cluster}/head");
    mock.state().objects.extend((1..=30).map(|upto| (name(upto), vec![0])));
    mock.state().objects.insert(head.clone(), b"30\n".to_vec());
    let end = |start| {
        let chain = archive.chain(Revision(start), &Identities::default()).unwrap().unwrap();
        chain.check_complete().ok().map(|()| chain.end().0)
    };
    assert_eq!([end(28), end(35)], [Some(30), Some(35)]);
    assert!(mock.state().seen.len() <= 10, "a page has one name");

    mock.fault(|request| request.query.contains_key("start-after").then(|| error(400, "InvalidRequest")));
    assert_eq!(end(28), Some(30));
    mock.state().objects.remove(&name(29));
    assert_eq!([end(28), end(29)], [None, Some(30)]);
    mock.state().objects.remove(&head);
    assert_eq!((end(35), archive.end().unwrap()), (None, Revision(30)));
}

#[test]
fn files_are_never_replaced_with_or_without_conditional_writes() {
    let Some(mock) = Mock::start(&[S3, KEYS]) else { return };
    let store = Store::open("s3://bucket").unwrap();
    mock.fault(|request| {
        let lacks_checksum = request.method == "PUT" && !request.headers.contains_key("x-amz-checksum-sha256");
        (lacks_checksum || request.method == "GET").then(|| error(403, "AccessDenied"))
    });
    for bytes in [10, LARGE_BYTES] {
        write(&store, &format!("blind{bytes}"), &vec![1; bytes]).unwrap();
        assert!(matches!(write(&store, &format!("blind{bytes}"), &vec![2; bytes]), Err(StoreError::Exists(_))));
    }
    mock.fault(|request| request.headers.contains_key("if-none-match").then(|| error(501, "NotImplemented")));
    for bytes in [10, LARGE_BYTES] {
        check_creation(&store, bytes);
    }
}

#[test]
fn lost_responses_are_retried() {
    let Some(mock) = Mock::start(&[S3, KEYS]) else { return };
    mock.state().loses_every_other_response = true;
    let store = Store::open("s3://bucket").unwrap();
    for bytes in [10, LARGE_BYTES] {
        let data: Vec<u8> = (0..251).cycle().take(bytes).collect();
        write(&store, &bytes.to_string(), &data).unwrap();
        assert!(read(&store, &bytes.to_string()) == data);
    }
}

#[tokio::test]
async fn an_upload_that_is_dropped_inside_a_runtime_is_aborted() {
    let Some(mock) = Mock::start(&[S3, KEYS]) else { return };
    Store::open("s3://bucket").unwrap().create("a").unwrap().write_all(&vec![0; LARGE_BYTES]).unwrap();
    let methods: Vec<_> = mock.state().seen.iter().map(|request| request.method.clone()).collect();
    assert_eq!(methods, ["POST", "PUT", "DELETE"]);
}

#[test]
fn errors_have_the_servers_words_and_no_secret() {
    let Some(mock) = Mock::start(&[S3, KEYS]) else { return };
    let store = Store::open("s3://bucket").unwrap();
    for (status, code, says) in [
        (403, "InvalidToken", "status 403 (InvalidToken: Token … is <bad>): check the credentials"),
        (404, "NoSuchBucket", "create the bucket"),
        (301, "PermanentRedirect", "AWS_REGION"),
    ] {
        mock.fault(move |_| Some(error(status, code)));
        for error in [store.list("").unwrap_err(), store.exists("a").unwrap_err(), store.put("a", b"").unwrap_err()] {
            assert!(error.to_string().contains(says), "{error}");
        }
    }
}

#[test]
fn a_bucket_may_have_its_own_region() {
    let keys = "AWS_ACCESS_KEY_ID=k AWS_SECRET_ACCESS_KEY=s AWS_REGION=us-east-2";
    let Some(mock) = Mock::start(&[S3, keys, "PORTCULLIS_BACKUP_S3_REGIONS=other=ap-south-1,bucket=eu-west-1"]) else {
        return;
    };
    mock.check_authorization(&Store::open("s3://bucket").unwrap(), "/eu-west-1/s3/");
}

#[test]
fn the_credentials_file_is_read_for_each_request() {
    let Some(mock) = Mock::start(&[S3, "AWS_SHARED_CREDENTIALS_FILE=keys AWS_PROFILE=own"]) else { return };
    let rotate = |key| fs::write("keys", format!("[own]\naws_access_key_id={key}\naws_secret_access_key=s")).unwrap();
    rotate("FIRST");
    let store = Store::open("s3://bucket").unwrap();
    rotate("SECOND");
    mock.check_authorization(&store, "Credential=SECOND/");
}

#[test]
fn a_proxy_is_used() {
    let Some(mock) = Mock::start(&[S3, KEYS, "HTTPS_PROXY=http://a:b%40c@MOCK NO_PROXY=127.1."]) else { return };
    Store::open("s3://bucket").unwrap().put("a", b"").unwrap();
    let request = &mock.state().seen[0];
    assert_eq!((&*request.method, &*request.headers["proxy-authorization"]), ("CONNECT", "Basic YTpiQGM="));
}

#[test]
fn a_prefix_of_the_address_bypasses_the_proxy() {
    let Some(mock) = Mock::start(&[S3, KEYS, "HTTPS_PROXY=http://MOCK no_proxy=other,127.0."]) else { return };
    Store::open("s3://bucket").unwrap().put("a", b"").unwrap();
    assert_eq!(mock.state().seen[0].path, "/bucket/a");
}

#[test]
fn a_socks_proxy_is_not_used() {
    let Some(mock) = Mock::start(&[S3, KEYS, "ALL_PROXY=socks5://MOCK"]) else { return };
    Store::open("s3://bucket").unwrap().put("a", b"").unwrap();
    assert_eq!(mock.state().seen[0].path, "/bucket/a");
}

#[test]
fn web_identity_is_exchanged_for_keys() {
    let role = "AWS_WEB_IDENTITY_TOKEN_FILE=token AWS_ROLE_ARN=role AWS_ENDPOINT_URL_STS=http://MOCK/sts";
    let Some(mock) = Mock::start(&[S3, role]) else { return };
    fs::write("token", "hidden").unwrap();
    let store = Store::open("s3://bucket").unwrap();
    mock.fault(|_| Some(error(404, "NoSuchKey")));
    let error = store.exists("a").unwrap_err().to_string();
    assert!(error.contains("cannot get credentials") && !error.contains("hidden"), "{error}");
    mock.fault(|_| None);
    mock.check_authorization(&store, "Credential=WEB/");
    mock.check_authorization(&store, "Credential=WEB/");
    assert_eq!(mock.state().seen.iter().filter(|request| request.path == "/sts").count(), 2);
}

#[test]
fn a_container_presents_its_token() {
    let agent = "AWS_CONTAINER_CREDENTIALS_FULL_URI=http://MOCK/role AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=token";
    let Some(mock) = Mock::start(&[S3, agent]) else { return };
    fs::write("token", "hidden").unwrap();
    mock.check_authorization(&Store::open("s3://bucket").unwrap(), "Credential=ROLE/");
    assert_eq!(mock.state().seen[0].headers["authorization"], "hidden");
}

#[test]
fn instance_credentials_are_used_when_asked_for() {
    let Some(mock) = Mock::start(&[S3, GOOGLE, AZURE, INSTANCE]) else { return };
    for (url, says) in [("s3://bucket", "Credential=ROLE/"), ("gs://bucket", "Bearer T"), ("az://bucket", "Bearer T")] {
        mock.check_authorization(&Store::open(url).unwrap(), says);
    }
}

#[test]
fn without_credentials_the_choices_are_named_at_once() {
    let Some(mock) = Mock::start(&[S3, GOOGLE, AZURE]) else { return };
    for url in ["s3://bucket", "gs://bucket", "az://bucket"] {
        let error = Store::open(url).unwrap_err().to_string();
        assert!(Store::is_url(url) && error.contains(INSTANCE), "{error}");
    }
    assert!(mock.state().seen.is_empty());
}

#[test]
fn google_and_azure_store_files() {
    let keys = "GOOGLE_BEARER_TOKEN=T AZURE_STORAGE_ACCOUNT_KEY=a2V5";
    let Some(_mock) = Mock::start(&[GOOGLE, AZURE, keys]) else { return };
    for url in ["gs://bucket/g s", "az://bucket/a z"] {
        let store = Store::open(url).unwrap();
        for bytes in [10, LARGE_BYTES] {
            check_creation(&store, bytes);
        }
        store.put("archive/x/1", b"1").unwrap();
        assert_eq!(store.list("").unwrap().len(), 3);
        assert_eq!(store.folders("archive/").unwrap(), ["x"]);
    }
}

#[test]
fn azure_reports_errors_in_headers_and_inside_batches() {
    let Some(mock) = Mock::start(&[AZURE, "AZURE_STORAGE_ACCOUNT_KEY=a2V5"]) else { return };
    let store = Store::open("az://bucket").unwrap();
    let outcomes = Mutex::new(vec![(409, "SnapshotsPresent"), (404, "BlobNotFound"), (503, "ServerBusy")]);
    mock.fault(move |_| {
        let (status, code) = outcomes.lock().unwrap().pop()?;
        let inner = format!("HTTP/1.1 {status} X\r\nx-ms-error-code: {code}\r\n\r\n<Error><Code>{code}</Code></Error>");
        let body = format!("--b\r\nContent-Type: application/http\r\nContent-ID: 0\r\n\r\n{inner}\r\n--b--\r\n");
        Some(Response { status: 202, headers: "content-type: multipart/mixed; boundary=b\r\n".to_owned(), ..ok(&body) })
    });
    store.delete("a").unwrap();
    assert!(matches!(store.delete("a"), Err(StoreError::Refused { status: 409, .. })));
    mock.fault(|_| Some(Response { status: 409, headers: "x-ms-error-code: BlobArchived\r\n".to_owned(), ..ok("") }));
    assert!(matches!(store.get("a"), Err(StoreError::Offline(_))) && store.exists("a").unwrap());
}

#[test]
fn a_folder_lists_its_subfolders() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::open(folder.path().to_str().unwrap()).unwrap();
    for name in ["a/y/1", "a/x/deep/1", "a/file"] {
        store.put(name, b"").unwrap();
    }
    assert_eq!(store.folders("a/").unwrap(), ["x", "y"]);
    assert!(store.folders("b/").unwrap().is_empty());
}

#[test]
#[expect(deprecated, reason = "classic keys are under test")]
fn keys_of_either_kind_work_and_recipients_are_not_mixed() {
    let format = Format { magic: *b"PCSAMPLE", version: 1, name: "sample" };
    let (classic, (identity, recipient)) = (age::x25519::Identity::generate(), generate_identity());
    let identities = Identities::parse(&format!("{identity}{}", classic.to_string().expose_secret())).unwrap();
    let texts = [recipient, classic.to_public().to_string()];
    assert_eq!(Recipients::parse(&texts).unwrap_err(), KeyError::Mixed);
    for text in texts.chunks(1) {
        let recipients = Recipients::parse(text).unwrap();
        assert_eq!(recipients.texts(), text);
        let file = FrameWriter::new(Vec::new(), format, &recipients).unwrap().finish().unwrap();
        assert!(FrameReader::new(Box::new(Cursor::new(file)), format, &identities).unwrap().is_encrypted());
    }
}

fn check_creation(store: &Store, bytes: usize) {
    let (name, data) = (bytes.to_string(), vec![1; bytes]);
    write(store, &name, &data).unwrap();
    assert!(matches!(write(store, &name, &vec![2; bytes]), Err(StoreError::Exists(_))));
    assert!(read(store, &name) == data);
}

fn write(store: &Store, name: &str, data: &[u8]) -> Result<(), StoreError> {
    let mut upload = store.create(name)?;
    upload.write_all(data).unwrap();
    upload.finish()
}

fn read(store: &Store, name: &str) -> Vec<u8> {
    let mut data = Vec::new();
    store.get(name).unwrap().read_to_end(&mut data).unwrap();
    data
}

#[derive(Clone, Default)]
struct Mock(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Vec<u8>>,
    /// The parts of the one unfinished upload.
    parts: Vec<Vec<u8>>,
    seen: Vec<Request>,
    fault: Option<Fault>,
    loses_every_other_response: bool,
}

type Fault = Box<dyn Fn(&Request) -> Option<Response> + Send>;

struct Request {
    method: String,
    path: String,
    query: BTreeMap<String, String>,
    headers: BTreeMap<String, String>,
}

struct Response {
    status: u16,
    headers: String,
    body: Vec<u8>,
}

impl Mock {
    /// Runs the calling test in a child process, and returns the mock only there. `MOCK` stands for its address.
    fn start(variables: &[&str]) -> Option<Self> {
        if env::var_os("IS_CHILD").is_none() {
            let (listener, home) = (TcpListener::bind("127.0.0.1:0").unwrap(), tempfile::tempdir().unwrap());
            let variables = format!("IS_CHILD=1 HOME=. {METADATA} {}", variables.join(" "));
            let variables = variables.replace("MOCK", &listener.local_addr().unwrap().to_string());
            let mut child = Command::new(env::current_exe().unwrap());
            child.args(["--exact", thread::current().name().unwrap()]).current_dir(&home).env_clear();
            child.envs(variables.split(' ').map(|pair| pair.split_once('=').unwrap())).stdin(OwnedFd::from(listener));
            let report = String::from_utf8(child.output().unwrap().stdout).unwrap();
            assert!(report.contains("ok. 1 passed"), "{report}");
            return None;
        }
        let (mock, listener) = (Self::default(), TcpListener::from(io::stdin().as_fd().try_clone_to_owned().unwrap()));
        let server = mock.clone();
        thread::spawn(move || listener.incoming().for_each(|stream| server.serve(&stream.unwrap())));
        Some(mock)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    fn fault(&self, fault: impl Fn(&Request) -> Option<Response> + Send + 'static) {
        self.state().fault = Some(Box::new(fault));
    }

    fn check_authorization(&self, store: &Store, expected: &str) {
        assert!(!store.exists("a").unwrap());
        let found = self.state().seen.last().unwrap().headers["authorization"].clone();
        assert!(found.contains(expected), "{found}");
    }

    fn serve(&self, mut stream: &TcpStream) {
        let mut input = BufReader::new(stream);
        let lines: Vec<_> = input.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        let request = Request::parse(&lines);
        if request.method == "CONNECT" {
            self.state().seen.push(request);
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
            return self.serve(stream);
        }
        let mut body = vec![0; request.headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
        input.read_exact(&mut body).unwrap();
        let mut state = self.state();
        let fault = state.fault.as_ref().and_then(|fault| fault(&request)).or_else(|| credentials(&request));
        let Response { status, headers, body } = fault.unwrap_or_else(|| state.answer(&request, body));
        state.seen.push(request);
        if !state.loses_every_other_response || state.seen.len().is_multiple_of(2) {
            let fixed = "connection: close\r\netag: \"e\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT";
            let head = format!("HTTP/1.1 {status} X\r\n{fixed}\r\n{headers}content-length: {}\r\n\r\n", body.len());
            stream.write_all(&[head.as_bytes(), &body].concat()).unwrap();
        }
    }
}

impl Request {
    fn parse(lines: &[String]) -> Self {
        let words: Vec<_> = lines[0].split(' ').collect();
        let (path, query) = words[1].split_once('?').unwrap_or((words[1], ""));
        let query = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let headers = lines[1..].iter().filter_map(|line| line.split_once(": "));
        Self {
            method: words[0].to_owned(),
            path: decode(path),
            query: query.map(|(name, value)| (name.to_owned(), decode(value))).collect(),
            headers: headers.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect(),
        }
    }
}

impl State {
    fn answer(&mut self, request: &Request, body: Vec<u8>) -> Response {
        let key = request.path.strip_prefix("/bucket/").unwrap_or_default().to_owned();
        let has = |name: &str| request.query.contains_key(name) || request.headers.contains_key(name);
        let is_taken = (has("if-none-match") || has("x-goog-if-generation-match")) && self.objects.contains_key(&key);
        match request.method.as_str() {
            "GET" if key.is_empty() => return self.list(request),
            "GET" => {
                return self.objects.get(&key).map_or_else(|| error(404, "NoSuchKey"), |data| range(request, data));
            }
            "DELETE" if has("uploadId") => self.parts.clear(),
            "DELETE" => drop(self.objects.remove(&key)),
            _ if has("uploads") => return ok("<Result><UploadId>1</UploadId></Result>"),
            _ if has("partNumber") => {
                self.parts.truncate(request.query["partNumber"].parse::<usize>().unwrap() - 1);
                self.parts.push(body);
            }
            _ if has("blockid") => self.parts.push(body),
            _ if is_taken && has("x-ms-version") => return error(409, "BlobAlreadyExists"),
            _ if is_taken => return error(412, "PreconditionFailed"),
            _ if has("uploadId") || has("comp") => {
                drop(self.objects.insert(key, std::mem::take(&mut self.parts).concat()));
            }
            _ => drop(self.objects.insert(key, body)),
        }
        ok("<Result><ETag>e</ETag></Result>")
    }

    /// Lists one row a page.
    fn list(&self, request: &Request) -> Response {
        let parameter = |name: &str| request.query.get(name).map_or("", String::as_str);
        let (prefix, is_azure) = (parameter("prefix"), parameter("comp") == "list");
        let row = |key: &String| {
            let rest = key.strip_prefix(prefix)?;
            let slash = if parameter("delimiter") == "/" { rest.find('/') } else { None };
            Some(match (slash.map(|slash| &key[..=prefix.len() + slash]), is_azure) {
                (Some(folder), false) => format!("<CommonPrefixes><Prefix>{folder}</Prefix></CommonPrefixes>"),
                (Some(folder), true) => format!("<BlobPrefix><Name>{folder}</Name></BlobPrefix>"),
                (None, false) => format!(
                    "<Contents><Key>{key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
                ),
                (None, true) => format!(
                    "<Blob><Name>{key}</Name><Properties><Last-Modified>Thu, 01 Jan 2026 00:00:00 GMT</Last-Modified>\
                     <Content-Length>1</Content-Length><Content-Type>a</Content-Type></Properties></Blob>"
                ),
            })
        };
        let at = parameter(if is_azure { "marker" } else { "continuation-token" }).parse().unwrap_or(0);
        let skipped = self.objects.keys().filter(|key| key.as_str() <= parameter("start-after")).filter_map(row);
        let at = skipped.count().max(at);
        let row = self.objects.keys().filter_map(row).nth(at).unwrap_or_default();
        let mut page = if is_azure { format!("<Blobs>{row}</Blobs>") } else { row.clone() };
        if !row.is_empty() {
            let next = if is_azure { "NextMarker" } else { "NextContinuationToken" };
            write!(page, "<{next}>{}</{next}>", at + 1).unwrap();
        }
        ok(&format!("<Result>{page}</Result>"))
    }
}

fn credentials(request: &Request) -> Option<Response> {
    if request.path.starts_with("/bucket") {
        return None;
    }
    let last = request.path.rsplit('/').next()?;
    Some(ok(match last {
        "sts" => {
            "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>WEB</AccessKeyId>\
             <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>\
             <Expiration>2099-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult></R>"
        }
        "role" => r#"{"AccessKeyId":"ROLE","SecretAccessKey":"s","Token":"t","Expiration":"2099-01-01T00:00:00Z"}"#,
        "token" => r#"{"access_token":"T","expires_in":3600,"expires_on":"4070908800"}"#,
        _ => "role",
    }))
}

fn range(request: &Request, data: &[u8]) -> Response {
    let range = match request.headers.get("range") {
        Some(range) if !data.is_empty() => range,
        Some(_) | None => return Response { body: data.to_vec(), ..ok("") },
    };
    let (first, last) = range.trim_start_matches("bytes=").split_once('-').unwrap();
    let (first, last) = (first.parse().unwrap(), last.parse::<usize>().unwrap().min(data.len() - 1));
    let headers = format!("content-range: bytes {first}-{last}/{}\r\n", data.len());
    Response { status: 206, headers, body: data[first..=last].to_vec() }
}

fn ok(body: &str) -> Response {
    Response { status: 200, headers: String::new(), body: body.into() }
}

fn error(status: u16, code: &str) -> Response {
    Response {
        status,
        ..ok(&format!("<Error><Code>{code}</Code><Message>Token hidden is &lt;bad&gt;</Message></Error>"))
    }
}

fn decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap().as_bytes().to_vec();
    for part in parts {
        bytes.push(u8::from_str_radix(&part[..2], 16).unwrap());
        bytes.extend_from_slice(&part.as_bytes()[2..]);
    }
    String::from_utf8(bytes).unwrap()
}
