//! Finds the most specific route rule for a request.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use super::request::{Segment, check_name, folded, trimmed};
use super::template::Part;
use super::{Route, RouteId, RouteRequest};
use crate::Object;
use crate::route::unrouted::Unrouted;

/// The route rules of a tenant.
#[derive(Clone, Debug, Default)]
pub struct RouteTable {
    routes: BTreeMap<RouteId, Arc<Route>>,
    /// A tree of paths for each host pattern, without its `*`. It is built by the first match after a change.
    hosts: OnceLock<BTreeMap<String, Tree>>,
}

/// The rule that applies to a request, and the resource that it names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteMatch<'a> {
    /// The rule.
    pub route: &'a Route,
    /// The resource.
    pub resource: Object,
}

/// What the rule that applies to a request requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Routed<'a> {
    /// The user must have the rule's permission on the resource.
    Checked(RouteMatch<'a>),
    /// The request passes without a user.
    Public(&'a Route),
}

#[derive(Clone, Debug, Default)]
struct Tree {
    /// By the folded segment.
    literals: BTreeMap<String, Tree>,
    /// The most specific first.
    affixed: BTreeMap<Affixes, Tree>,
    variable: Option<Box<Tree>>,
    /// The rules whose path ends here.
    exact: Vec<Arc<Route>>,
    /// The rules that match any rest of the path.
    rest: Vec<Arc<Route>>,
}

/// The folded text around a variable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Affixes {
    /// The length of both, and that of the prefix.
    lengths: Reverse<(usize, usize)>,
    prefix: String,
    suffix: String,
}

/// How a segment is compared with the literal text of rules.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reading {
    Folded,
    /// A segment that is not ASCII also matches any other text, because servers map such characters in many ways.
    Lossy,
}

/// Receives rules with the same host and path, and returns whether the search is over.
type Visit<'v, 'a> = &'v mut dyn FnMut(&'a [Arc<Route>]) -> bool;

impl RouteTable {
    /// Adds a rule, or replaces the one with its ID.
    pub fn put(&mut self, route: Route) {
        self.routes.insert(route.id.clone(), Arc::new(route));
        self.hosts.take();
    }

    /// Removes a rule, if it exists.
    pub fn delete(&mut self, id: &RouteId) {
        self.routes.remove(id);
        self.hosts.take();
    }

    /// Returns the rule that applies to a request, and what it requires. For a CORS preflight, the rules with
    /// `@preflight` come before all others.
    pub fn resolve(&self, request: &RouteRequest<'_>) -> Result<Routed<'_>, Unrouted> {
        let route = match self.most_specific(request) {
            Err(Unrouted::NoRule) if request.is_preflight => {
                return self.resolve(&RouteRequest { is_preflight: false, ..request.clone() });
            }
            found => found?,
        };
        if !route.path.0.iter().zip(&request.segments).all(|(part, segment)| part.is_spelled_by(segment)) {
            return Err(Unrouted::Spelling(route.id.clone()));
        }
        let Some(resource) = &route.resource else {
            return self.check_public(route, request).map(|()| Routed::Public(route));
        };
        let resource = resource.fill(&route.path, &request.segments);
        let resource = resource.map_err(|error| Unrouted::Resource(route.id.clone(), error.into()))?;
        Ok(Routed::Checked(RouteMatch { route, resource }))
    }

    /// Like [`RouteTable::resolve`], for callers that always check a permission. A public rule gives [`Unrouted::NoRule`].
    pub fn find(&self, request: &RouteRequest<'_>) -> Result<RouteMatch<'_>, Unrouted> {
        match self.resolve(request)? {
            Routed::Checked(found) => Ok(found),
            Routed::Public(_) => Err(Unrouted::NoRule),
        }
    }

    /// Returns the rules whose host and path match a request, most specific first, and whether each covers its method.
    pub fn candidates(&self, request: &RouteRequest<'_>) -> Vec<(&Route, bool)> {
        let mut found = Vec::new();
        let plain = RouteRequest { is_preflight: false, ..request.clone() };
        self.walk(request, Reading::Folded, &mut |routes| {
            let rank = |route: &Route| route.method_rank(request).or_else(|| route.method_rank(&plain));
            let mut ranked: Vec<_> = routes.iter().map(|route| (&**route, rank(route))).collect();
            ranked.sort_by_key(|(_, rank)| Reverse(*rank));
            found.extend(ranked.into_iter().map(|(route, rank)| (route, rank.is_some())));
            false
        });
        found
    }

    fn most_specific(&self, request: &RouteRequest<'_>) -> Result<&Route, Unrouted> {
        let mut found = Err(Unrouted::NoRule);
        self.walk(request, Reading::Folded, &mut |routes| {
            let best = routes.iter().filter_map(|route| route.method_rank(request)).max();
            let mut tied = routes.iter().filter(|route| best.is_some() && route.method_rank(request) == best);
            let Some(route) = tied.next() else { return false };
            found = tied.next().map_or(Ok(&**route), |other| Err(Unrouted::Tie(route.id.clone(), other.id.clone())));
            true
        });
        found
    }

    /// Refuses a request for a public rule if a server that converts its non-ASCII characters could find another path in it.
    fn check_public(&self, public: &Route, request: &RouteRequest<'_>) -> Result<(), Unrouted> {
        // Windows converts these characters to slashes, and reads `a::$DATA` as the file `a`.
        let is_converted = |name: &str| name.contains(['\u{2044}', '\u{2215}', '\u{2216}']) || name.contains("::$");
        if request.segments.iter().any(|segment| is_converted(&segment.name)) {
            return Err(Unrouted::Ambiguous("a path segment contains a character that resembles a slash, or `::$`"));
        }
        let mut converted = request.segments.iter().filter(|segment| !segment.name.is_ascii()).peekable();
        if converted.peek().is_none() {
            return Ok(());
        }
        converted.try_for_each(|segment| check_name(&folded(&segment.name))).map_err(Unrouted::Ambiguous)?;
        let mut hidden = None;
        self.walk(request, Reading::Lossy, &mut |routes| {
            if routes.iter().any(|route| route.id == public.id) {
                return true;
            }
            hidden = routes.iter().find(|route| !route.is_public() && route.method_rank(request).is_some());
            hidden.is_some()
        });
        hidden.map_or(Ok(()), |route| Err(Unrouted::Spelling(route.id.clone())))
    }

    fn walk<'a>(&'a self, request: &RouteRequest<'_>, reading: Reading, visit: Visit<'_, 'a>) {
        let hosts = self.hosts.get_or_init(|| {
            let mut hosts = BTreeMap::<String, Tree>::new();
            for route in self.routes.values() {
                hosts.entry(route.spec.host.trim_start_matches('*').to_owned()).or_default().add(route);
            }
            hosts
        });
        let host = &*request.host;
        let domains = host.match_indices('.').map(|(at, _)| &host[at..]);
        for pattern in [host].into_iter().chain(domains).chain([""]) {
            if hosts.get(pattern).is_some_and(|tree| tree.walk(&request.segments, reading, visit)) {
                return;
            }
        }
    }
}

impl PartialEq for RouteTable {
    fn eq(&self, other: &Self) -> bool {
        self.routes == other.routes
    }
}

impl Eq for RouteTable {}

impl FromIterator<Route> for RouteTable {
    fn from_iter<I: IntoIterator<Item = Route>>(routes: I) -> Self {
        let mut table = Self::default();
        routes.into_iter().for_each(|route| table.put(route));
        table
    }
}

impl Tree {
    fn add(&mut self, route: &Arc<Route>) {
        let mut tree = self;
        for part in &route.path.0 {
            tree = match part {
                Part::Literal(text) => tree.literals.entry(trimmed(&folded(text)).to_owned()).or_default(),
                Part::Affixed { prefix, suffix, .. } => {
                    let prefix = folded(prefix).into_owned();
                    let suffix = folded(suffix).into_owned();
                    let lengths = Reverse((prefix.len() + suffix.len(), prefix.len()));
                    tree.affixed.entry(Affixes { lengths, prefix, suffix }).or_default()
                }
                Part::Variable(_) => tree.variable.get_or_insert_default(),
                Part::Rest(_) => return tree.rest.push(Arc::clone(route)),
            };
        }
        tree.exact.push(Arc::clone(route));
    }

    fn walk<'a>(&'a self, segments: &[Segment<'_>], reading: Reading, visit: Visit<'_, 'a>) -> bool {
        let Some((first, others)) = segments.split_first() else { return visit(&self.exact) || visit(&self.rest) };
        let name = if self.literals.is_empty() && self.affixed.is_empty() { "".into() } else { folded(&first.name) };
        let is_lossy = reading == Reading::Lossy && !first.name.is_ascii();
        let lookalikes = self.literals.iter().take_while(|_| is_lossy).filter(|(text, _)| *text != trimmed(&name));
        // S3 and some routers read a plus sign as a space.
        let spaced = name.contains('+').then(|| name.replace('+', " "));
        let affixed = self.affixed.iter().filter(|(Affixes { prefix, suffix, .. }, _)| {
            let matches = |name: &str| name.starts_with(prefix) && trimmed(name).ends_with(suffix);
            is_lossy || matches(&name) || spaced.as_deref().is_some_and(matches)
        });
        let literals = [trimmed(&name)].into_iter().chain(spaced.as_deref()).filter_map(|name| self.literals.get(name));
        let literals = literals.chain(lookalikes.map(|(_, tree)| tree));
        let mut trees = literals.chain(affixed.map(|(_, tree)| tree)).chain(self.variable.as_deref());
        trees.any(|tree| tree.walk(others, reading, visit)) || visit(&self.rest)
    }
}
