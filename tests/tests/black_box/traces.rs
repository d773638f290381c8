//! OpenTelemetry traces, received by a collector in the test.

use std::sync::{Arc, Mutex};

use anyhow::Context;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{TraceService, TraceServiceServer};
use opentelemetry_proto::tonic::collector::trace::v1::{ExportTraceServiceRequest, ExportTraceServiceResponse};
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::requests::{grant, question, role};
use portcullis_tests::{Cluster, ports, wait};
use portcullis_wire::v1::roles_client::RolesClient;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

use crate::curl;
use crate::shell::run_in;

/// Keeps each span with the id of the node that sent it, and adds the attributes of its resource to it.
#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Vec<(String, Span)>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        for batch in request.into_inner().resource_spans {
            let resource = batch.resource.unwrap_or_default();
            let Some(Value::StringValue(node)) = attribute(&resource.attributes, "service.instance.id") else {
                return Err(Status::invalid_argument("the resource names no node"));
            };
            let spans = batch.scope_spans.into_iter().flat_map(|scope| scope.spans);
            self.0.lock().unwrap().extend(spans.map(|mut span| {
                span.attributes.extend(resource.attributes.clone());
                (node.clone(), span)
            }));
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

impl Collector {
    /// Waits for a span with this name and parent, and returns it with its node.
    async fn child(&self, parent: &[u8], name: &str) -> anyhow::Result<(String, Span)> {
        wait::until(name, WAIT_TIMEOUT, async || {
            let spans = self.0.lock().unwrap();
            Ok(spans.iter().find(|(_, span)| span.name.ends_with(name) && span.parent_span_id == parent).cloned())
        })
        .await
    }
}

fn attribute(attributes: &[KeyValue], key: &str) -> Option<Value> {
    attributes.iter().find(|attribute| attribute.key == key)?.value.clone()?.value
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_follows_a_write_to_the_leader_once_the_collector_is_reachable() -> anyhow::Result<()> {
    let address = format!("127.0.0.1:{}", ports::free()?);
    let endpoint = format!("--otlp-endpoint=http://{address}");
    let cluster = Cluster::start_with(2, &[&endpoint, "--trace-sample-ratio=1"]).await?;
    let (leader, follower) = (cluster.leader().await?, cluster.followers().await?[0]);
    cluster.client(follower).create_role(role("viewer", ["document#view"])).await?;
    cluster.client(follower).create_grant(grant("g", "user:ann", "viewer", "document:plan")).await?;
    let failures = |node| cluster.node(node).log().matches("cannot export traces").count();
    wait::until_true("an export to fail", WAIT_TIMEOUT, async || Ok(failures(follower) > 0)).await?;

    let collector = Collector::default();
    let serving = Server::builder().add_service(TraceServiceServer::new(collector.clone())).serve(address.parse()?);
    let serving = tokio::spawn(serving);
    wait::until_true("both nodes to export traces of their own", WAIT_TIMEOUT, async || {
        for node in [leader, follower] {
            cluster.client(node).check(question("user:ann", "view", "document:plan")).await?;
        }
        let spans = collector.0.lock().unwrap();
        let is_root = |span: &Span| span.name.ends_with("/Check") && span.parent_span_id.is_empty();
        Ok([leader, follower]
            .iter()
            .all(|id| spans.iter().any(|(node, span)| *node == id.to_string() && is_root(span))))
    })
    .await?;

    let mut roles = RolesClient::connect(format!("http://{}", cluster.node(follower).client_address)).await?;
    let mut revision = 0;
    for (trace, flags) in [("aa", "00"), ("bb", "01")] {
        let mut request = Request::new(role(&format!("confidential-{trace}"), ["document#edit"]));
        let traceparent = format!("00-{}-{}-{flags}", trace.repeat(16), "07".repeat(8));
        request.metadata_mut().insert("traceparent", traceparent.parse()?);
        revision = roles.create_role(request).await?.into_inner().position.context("no position")?.revision;
    }
    let call = collector.child(&[7; 8], "portcullis.v1.Roles/CreateRole").await?;
    let forward = collector.child(&call.1.span_id, "write.forward").await?;
    let lead = collector.child(&forward.1.span_id, "write.lead").await?;
    let queue = collector.child(&lead.1.span_id, "write.queue").await?;
    let replicate = collector.child(&lead.1.span_id, "write.replicate").await?;
    for ((node, span), expected) in
        [(&call, follower), (&forward, follower), (&lead, leader), (&queue, leader), (&replicate, leader)]
    {
        assert_eq!((node, &span.trace_id), (&expected.to_string(), &vec![0xbb; 16]), "{span:?}");
    }
    assert_eq!(attribute(&call.1.attributes, "rpc.grpc.status_code"), Some(Value::IntValue(0)));
    assert_eq!(attribute(&replicate.1.attributes, "portcullis.revision"), Some(Value::IntValue(revision.try_into()?)));
    let spans = collector.0.lock().unwrap().clone();
    assert!(spans.iter().all(|(_, span)| span.trace_id != [0xaa; 16]), "the caller did not sample this trace");
    assert!(!format!("{spans:?}").contains("confidential"));
    assert_eq!(failures(follower), 1, "an outage is logged once");
    serving.abort();

    for (flag, says) in [
        ("--otlp-endpoint=https://127.0.0.1:1", "`https` is not supported"),
        ("--otlp-endpoint=127.0.0.1:1", "`127.0.0.1:1` is not the gRPC address"),
        ("--otlp-endpoint=http://127.0.0.1:1/v1/traces", "without a path"),
        ("--trace-sample-ratio=NaN", "from 0 to 1"),
    ] {
        run_in(&[], &["serve", flag]).await?.assert_refused(&[says]);
    }
    cluster.finish()
}

async fn restart_in(cluster: &mut Cluster, environment: &[(&str, &str)]) -> anyhow::Result<()> {
    cluster.terminate(1).await?;
    cluster.restart_adjusted(1, |command| {
        command.envs(environment.iter().copied());
    })?;
    cluster.until_ready(1).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_standard_variables_configure_the_trace_of_a_gateway() -> anyhow::Result<()> {
    let address = format!("127.0.0.1:{}", ports::free()?);
    let collector = Collector::default();
    let server = Server::builder().add_service(TraceServiceServer::new(collector.clone()));
    let serving = tokio::spawn(server.serve_with_incoming(TcpIncoming::bind(address.parse()?)?));
    let endpoint = format!("http://{address}");
    let general = ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str());
    let specific = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", endpoint.as_str());
    let attributes = ("OTEL_RESOURCE_ATTRIBUTES", "service.name=listed, team = a%2Cb");
    let mut cluster = Cluster::start(1).await?;
    for (parent, environment, service, team) in [
        (1_u8, [general, attributes, ("OTEL_SERVICE_NAME", "named")], "named", Some("a,b")),
        (2, [(general.0, "unusable"), specific, attributes], "listed", Some("a,b")),
        (3, [general, (specific.0, ""), (attributes.0, "team=a,malformed")], "portcullis", None),
    ] {
        restart_in(&mut cluster, &environment).await?;
        let header = format!("traceparent: 00-{}-{}-01", "ab".repeat(16), format!("{parent:02x}").repeat(8));
        let url = format!("http://{}/t/default/forward-auth/traefik", cluster.node(1).http_address);
        curl::send(&url, &["--header", &header], None).await?;
        let (_, span) = collector.child(&[parent; 8], "forward-auth/check").await?;
        let text = |text: &str| Value::StringValue(text.to_owned());
        assert_eq!(span.trace_id, [0xab; 16]);
        assert_eq!(attribute(&span.attributes, "service.name"), Some(text(service)));
        assert_eq!(attribute(&span.attributes, "team"), team.map(text));
    }
    let is_tracing = async |cluster: &Cluster| {
        anyhow::Ok(cluster.node(1).http("/metrics").await?.1.contains("portcullis_trace_spans_total{"))
    };
    assert!(is_tracing(&cluster).await?);
    for variable in [
        ("OTEL_SDK_DISABLED", "True"),
        ("OTEL_TRACES_EXPORTER", "none"),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf"),
        (specific.0, "unusable"),
    ] {
        restart_in(&mut cluster, &[general, variable]).await?;
        assert!(!is_tracing(&cluster).await?, "{variable:?}");
        wait::until_true(variable.0, WAIT_TIMEOUT, async || Ok(cluster.node(1).log().contains(variable.0))).await?;
    }
    serving.abort();
    cluster.finish()
}

#[tokio::test]
async fn config_says_how_the_variables_change_tracing() -> anyhow::Result<()> {
    for (name, value) in [("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:1"), ("OTEL_SDK_DISABLED", "true")] {
        let ended = crate::shell::run_in(&[(name, value)], &["config"]).await?;
        assert!(ended.status == Some(0) && ended.stderr.contains(name), "{ended:?}");
    }
    Ok(())
}
