//! `portcullis route`: the rules by which gateways map requests to checks.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};
use portcullis_model::{Object, Route, RouteId, RouteMatch, RouteRequest, RouteSpec, RouteTable, Routed};
use portcullis_schema::Schema;
use serde::Deserialize;
use serde_json::{Value, json};

use super::write_options;
use crate::args::{AsOf, Write};

const STANDARD_METHODS: [&str; 10] =
    ["CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "QUERY", "TRACE"];

/// `portcullis route`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create or replace a rule; returns once no node uses the previous rules.
    #[command(visible_alias = "add")]
    Set {
        #[command(flatten)]
        rule: Rule,
        #[command(flatten)]
        write: Write,
    },
    /// Replace all rules of the tenant with those in a file, in one step.
    Apply {
        /// TOML file with one `[[routes]]` table for each rule, or `-` for standard input.
        file: PathBuf,
        #[command(flatten)]
        write: Write,
    },
    /// List the rules.
    List {
        #[command(flatten)]
        as_of: AsOf,
    },
    /// Delete rules, in one step.
    Delete {
        /// Rule ids.
        #[arg(required = true)]
        ids: Vec<RouteId>,
        #[command(flatten)]
        write: Write,
    },
    /// Explain which rule applies to a request. Exit status: 0 a rule applies (and allows `--subject`), 1 denied, 2 error.
    Test(Test),
}

/// A route rule.
#[derive(Debug, Args)]
pub(crate) struct Rule {
    /// Rule id.
    id: String,
    /// Host name, or `*.` and a domain; by default any host.
    #[arg(long)]
    host: Option<String>,
    /// Methods, comma-separated; `GET` includes `HEAD`. By default any method.
    #[arg(long, value_name = "METHOD,…", value_delimiter = ',')]
    method: Vec<String>,
    /// Path template, such as `/documents/{id}` or `/files/{id}.pdf`; a final `{*name}` matches the rest of the path.
    #[arg(long, value_name = "TEMPLATE")]
    path: String,
    /// Permission to check, such as `view`; `@public` passes requests without a user, and `@preflight` CORS preflights.
    #[arg(long)]
    permission: String,
    /// Resource to check, with variables of the path, such as `document:{id}`; none with `@public` and `@preflight`.
    #[arg(long, value_name = "TEMPLATE")]
    resource: Option<String>,
}

/// A request to explain.
#[derive(Debug, Args)]
pub(crate) struct Test {
    /// Method, such as `GET`.
    method: String,
    /// URL as a client would send it, such as `https://app.example.org/documents/plan`. A path alone has the host `localhost`.
    url: String,
    /// Also check the permission for this subject, without the groups of a token.
    #[arg(long)]
    subject: Option<Object>,
    /// Treat an `OPTIONS` request as a CORS preflight.
    #[arg(long)]
    preflight: bool,
    /// Use the rules in this file instead of the tenant's.
    #[arg(long)]
    file: Option<PathBuf>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    routes: Vec<Route>,
}

pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<ExitCode> {
    let mut request = v1::WriteRoutesRequest::default();
    let (text, write) = match command {
        Command::Set { rule: Rule { id, host, method, path, permission, resource }, write } => {
            let host = host.unwrap_or_default();
            let resource = resource.unwrap_or_default();
            let spec = RouteSpec { id, host, methods: method, path, permission, resource };
            let route = Route::try_from(spec)?;
            let text = describe(&route);
            warn_of_mistakes(client, std::slice::from_ref(&route)).await;
            // The caller may lack the right to list the rules.
            let mut all = stored(client).await.unwrap_or_default();
            all.retain(|other| other.id() != route.id());
            all.push(route.clone());
            output::warnings(&exposures(&all, &[]));
            request.routes.push(portcullis_wire::wire_route(route));
            (text, write)
        }
        Command::Apply { file, write } => {
            let routes = read(&file)?;
            warn_of_mistakes(client, &routes).await;
            output::warnings(&exposures(&routes, &[]));
            request.routes = routes.into_iter().map(portcullis_wire::wire_route).collect();
            request.replace_all = true;
            (format!("route rules in force: {}", request.routes.len()), write)
        }
        Command::Delete { ids, write } => {
            request.delete_ids = ids.iter().map(ToString::to_string).collect();
            output::warnings(&exposures(&stored(client).await.unwrap_or_default(), &request.delete_ids));
            (format!("route rules deleted: {}", request.delete_ids.join(", ")), write)
        }
        Command::List { as_of } => {
            let request =
                v1::ListRoutesRequest { tenant: String::new(), consistency: super::as_of(client, &as_of).await? };
            let header = ["id", "methods", "host", "path", "permission", "resource"];
            output::many(output, &client.list_routes(request).await?.routes, &header, |route| {
                let v1::Route { id, host, methods, path, permission, resource } = route.clone();
                vec![id, or_any(&methods.join(",")).to_owned(), or_any(&host).to_owned(), path, permission, resource]
            });
            return Ok(ExitCode::SUCCESS);
        }
        Command::Test(test) => return explain(client, output, test).await,
    };
    request.options = Some(write_options(write));
    output::one(output, &client.write_routes(request).await?, |_| text);
    Ok(ExitCode::SUCCESS)
}

/// Warns of rules that are valid but probably mistyped, because their requests would fall to a less specific rule.
async fn warn_of_mistakes(client: &Client, routes: &[Route]) {
    // The caller may lack the right to read the schema, and the write reports any other failure.
    let schema = client.read_schema(v1::ReadSchemaRequest::default()).await.ok();
    let schema = schema.and_then(|read| portcullis_schema::compile(&read.schema).ok());
    print_mistakes(routes, schema.as_ref());
}

/// Prints every warning about a tenant's complete rules.
pub(super) fn warn_about_all(routes: &[Route], schema: Option<&Schema>) {
    print_mistakes(routes, schema);
    output::warnings(&exposures(routes, &[]));
}

fn print_mistakes(routes: &[Route], schema: Option<&Schema>) {
    for route in routes {
        let mistakes = mistakes(route.spec(), schema.filter(|schema| schema.definitions().count() > 0));
        output::warnings(
            &mistakes.iter().map(|text| format!("route rule `{}`: {text}", route.id())).collect::<Vec<_>>(),
        );
    }
}

fn mistakes(RouteSpec { methods, path, permission, resource, .. }: &RouteSpec, schema: Option<&Schema>) -> Vec<String> {
    let unusual = methods.iter().filter(|method| !STANDARD_METHODS.contains(&method.as_str()));
    let mut found: Vec<_> =
        unusual.map(|method| format!("`{method}` is not a standard method: check its spelling")).collect();
    let names = path.split('/').filter_map(|segment| segment.strip_prefix(':'));
    found.extend(names.map(|name| format!("`:{name}` is literal text: for a variable, write `{{{name}}}`")));
    let object_type = resource.split(':').next().unwrap_or_default();
    let defines = |schema: &Schema| {
        let definition = object_type.parse().ok().and_then(|name| schema.definition(&name));
        definition.is_some_and(|definition| definition.members().any(|member| member.name() == permission))
    };
    if !resource.is_empty() && schema.is_some_and(|schema| !defines(schema)) {
        found.push(format!(
            "`{object_type}#{permission}` is not in the schema: unless a role names it, correct the name"
        ));
    }
    found
}

/// Warns of each protected path that a broader public rule opens for other methods or on some host.
/// The rules in `deleted` no longer protect their paths.
fn exposures(routes: &[Route], deleted: &[String]) -> Vec<String> {
    let is_deleted = |route: &Route| deleted.contains(&route.spec().id);
    let table: RouteTable = routes.iter().filter(|route| !is_deleted(route)).cloned().collect();
    let (public, protected): (Vec<&Route>, Vec<&Route>) = routes.iter().partition(|route| route.is_public());
    let public_hosts: BTreeSet<&str> = public.iter().map(|route| route.spec().host.as_str()).collect();
    let exposure = |route: &Route| {
        let RouteSpec { id, host, path, .. } = route.spec();
        let target = example_of(path);
        let covers =
            |other: &&str| host.is_empty() || host.strip_prefix('*').is_some_and(|domain| other.ends_with(domain));
        let hosts: BTreeSet<&str> = public_hosts.iter().copied().filter(covers).chain([host.as_str()]).collect();
        let mut requests = hosts.iter().flat_map(|host| STANDARD_METHODS.map(|method| (host, method)));
        requests.find_map(|(host, method)| {
            let host = or_any(host).replace('*', "example");
            let Ok(Routed::Public(open)) = table.resolve(&RouteRequest::parse(&host, method, &target).ok()?) else {
                return None;
            };
            let is_deliberate = example_of(&open.spec().path) == target && !open.spec().methods.is_empty();
            (!is_deliberate).then(|| {
                let open = open.id();
                let remedy = if is_deleted(route) { "keep" } else { "widen" };
                format!("the public rule `{open}` passes `{method} {path}`, the path of rule `{id}`: narrow it, or {remedy} `{id}`")
            })
        })
    };
    protected.into_iter().filter_map(exposure).collect()
}

/// Returns a request target that a path template matches.
fn example_of(template: &str) -> String {
    let mut segments = template.split('{');
    let start = segments.next().unwrap_or_default().to_owned();
    let path =
        segments.fold(start, |path, part| path + "example" + part.split_once('}').map_or("", |(_, after)| after));
    let escaped =
        |byte: u8| if byte.is_ascii_graphic() { char::from(byte).to_string() } else { format!("%{byte:02X}") };
    path.bytes().map(escaped).collect()
}

async fn stored(client: &Client) -> anyhow::Result<Vec<Route>> {
    let listed = client.list_routes(v1::ListRoutesRequest::default()).await?;
    Ok(listed.routes.into_iter().map(portcullis_wire::route).collect::<Result<_, _>>()?)
}

async fn explain(client: &Client, output: Output, test: Test) -> anyhow::Result<ExitCode> {
    let routes = if let Some(file) = &test.file { read(file)? } else { stored(client).await? };
    let table: RouteTable = routes.into_iter().collect();
    let method = test.method.to_ascii_uppercase();
    let (host, target) = split(&test.url);
    let request = RouteRequest::parse(host, &method, &target);
    let request = if test.preflight { request.map(RouteRequest::with_preflight_headers) } else { request };
    let candidates = request.as_ref().map_or_default(|request| table.candidates(request));
    let found = request.and_then(|request| table.resolve(&request));
    let mut report = json!({"matched": found.is_ok()});
    let mut lines = Vec::new();
    let mut is_allowed = found.is_ok();
    match &found {
        Err(why) => {
            report["reason"] = why.to_string().into();
            lines.push(format!("DENY  ({why})"));
        }
        Ok(Routed::Public(route)) => {
            report["route"] = route.id().as_str().into();
            report["public"] = true.into();
            lines.push("ALLOW  (needs no user)".to_owned());
        }
        Ok(Routed::Checked(found)) => {
            let permission = found.route.permission().to_string();
            let resource = found.resource.to_string();
            report["route"] = found.route.id().as_str().into();
            report["permission"] = permission.as_str().into();
            report["resource"] = resource.as_str().into();
            lines.push(format!("needs `{permission}` on `{resource}`"));
            if let Some(subject) = &test.subject {
                let item = Some(v1::CheckItem { subject: subject.to_string(), permission, resource, ..<_>::default() });
                let checked = client.check(v1::CheckRequest { item, ..<_>::default() }).await;
                let decision =
                    checked.with_context(|| format!("route rule `{}` {}", found.route.id(), lines[0]))?.decision();
                is_allowed = decision == v1::Decision::Allow;
                report["decision"] = decision.as_str_name().into();
                let note = if decision == v1::Decision::Conditional { ", whose access is conditional," } else { "" };
                lines[0] = format!("{}  (`{subject}`{note} {})", if is_allowed { "ALLOW" } else { "DENY" }, lines[0]);
            }
        }
    }
    let mut considered = Vec::<Value>::new();
    for (route, covers_method) in candidates {
        let status = match &found {
            Ok(Routed::Checked(RouteMatch { route: found, .. }) | Routed::Public(found))
                if found.id() == route.id() =>
            {
                "applies"
            }
            _ if !covers_method => "other method",
            Ok(_) => "less specific",
            Err(_) => "not applied",
        };
        lines.push(format!("  {status:13}  {}", describe(route)));
        considered.push(json!({"route": route.id().as_str(), "status": status}));
    }
    report["considered"] = considered.into();
    match output {
        Output::Json => output::line(report),
        Output::Table => output::line(output::joined(&lines)),
        Output::Csv => lines.iter().for_each(|line| output::csv_row(&[line])),
    }
    Ok(if is_allowed { ExitCode::SUCCESS } else { ExitCode::from(output::DENIED) })
}

/// Returns the host and the request target of a URL. Nothing is normalized.
fn split(url: &str) -> (&str, String) {
    let rest = ["http://", "https://"].iter().find_map(|scheme| url.strip_prefix(scheme)).unwrap_or(url);
    let (host, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let target = if target.starts_with('/') { target.to_owned() } else { format!("/{target}") };
    (if host.is_empty() { "localhost" } else { host }, target)
}

fn read(path: &Path) -> anyhow::Result<Vec<Route>> {
    let name = path.display();
    let text = portcullis_input::read(path, portcullis_input::SMALL_BYTES_MAX);
    let text = text.with_context(|| format!("cannot read `{name}`"))?;
    let File { routes } = portcullis_input::toml(&text).with_context(|| format!("`{name}`"))?;
    ensure!(!routes.is_empty(), "`{name}` has no `[[routes]]` table: add one, or remove rules with `route delete`");
    let mut ids = BTreeSet::new();
    for route in &routes {
        ensure!(ids.insert(route.id()), "`{name}` has two rules with the id `{}`: rename one", route.id());
    }
    Ok(routes)
}

fn describe(route: &Route) -> String {
    let RouteSpec { id, host, methods, path, permission, resource } = route.spec();
    let needs =
        if route.is_public() { format!("is {permission}") } else { format!("needs {permission} on {resource}") };
    format!("{id}: {} {host}{path} {needs}", or_any(&methods.join(",")))
}

fn or_any(text: &str) -> &str {
    if text.is_empty() { "*" } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_public_rule_that_opens_a_protected_path_is_named() {
        let rule = |id: &str, host: &str, methods: &[&str], path: &str| {
            let (permission, resource) = if id == "open" { ("@public", "") } else { ("edit", "doc:a") };
            let [id, host, path, permission, resource] = [id, host, path, permission, resource].map(str::to_owned);
            let methods = methods.iter().map(ToString::to_string).collect();
            Route::try_from(RouteSpec { id, host, methods, path, permission, resource }).unwrap()
        };
        let (post, any) = (rule("edit", "", &["POST"], "/é/{id}.pdf"), rule("edit", "", &[], "/é/{id}.pdf"));
        for (open, protected, count) in [
            (rule("open", "", &[], "/{*rest}"), &post, 1),
            (rule("open", "", &[], "/{*rest}"), &any, 0),
            (rule("open", "*.example.org", &["GET"], "/{*rest}"), &any, 1),
            (rule("open", "", &["GET"], "/é/{name}.pdf"), &post, 0),
            (rule("open", "", &[], "/static/{*rest}"), &post, 0),
        ] {
            assert_eq!(exposures(&[open.clone(), protected.clone()], &[]).len(), count, "{open:?}");
        }
        let on_domain = rule("edit", "*.example.org", &[], "/admin");
        assert_eq!(exposures(&[rule("open", "app.example.org", &[], "/{*rest}"), on_domain], &[]).len(), 1);
        assert_eq!(exposures(&[rule("open", "", &[], "/{*rest}"), any], &["edit".to_owned()]).len(), 1);
    }

    #[test]
    fn likely_mistakes_are_named() {
        let schema = portcullis_schema::compile("definition doc { permission view = nil }").unwrap();
        let found = |method: &str, path: &str, permission: &str, resource: &str| {
            let [path, permission, resource] = [path, permission, resource].map(str::to_owned);
            let spec = RouteSpec { methods: vec![method.to_owned()], path, permission, resource, ..<_>::default() };
            mistakes(&spec, Some(&schema)).join("; ")
        };
        assert_eq!(found("GET", "/docs/{id}/a:b", "view", "doc:{id}"), "");
        assert!(found("GTE", "/", "view", "doc:a").contains("`GTE`"));
        assert!(found("GET", "/docs/:id", "view", "doc:a").contains("`{id}`"));
        assert!(found("GET", "/", "veiw", "doc:a").contains("`doc#veiw`"));
        assert!(found("GET", "/", "view", "dog:a").contains("`dog#view`"));
    }
}
