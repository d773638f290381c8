//! The route matcher.

use portcullis_model::{Route, RouteRequest, RouteSpec, RouteTable};

/// The input is a request, `METHOD HOST TARGET`, and on each further line a rule, `HOST METHODS PATH RESOURCE`.
pub(crate) fn run(input: &[u8]) {
    let Some(text) = crate::text(input) else { return };
    let mut lines = text.split('\n');
    let words: Vec<&str> = lines.next().unwrap_or_default().splitn(3, ' ').collect();
    let routes: Vec<Route> = lines.enumerate().filter_map(|(nth, line)| rule(nth, line)).collect();
    let &[method, host, target] = words.as_slice() else { return };
    let Ok(request) = RouteRequest::parse(host, method, target) else { return };
    let path = target.split('?').next().unwrap_or_default();
    let segments: Vec<&str> = path[1..].split_terminator('/').collect();
    // No common normalization changes a path that is accepted.
    for segment in segments.iter().map(|segment| segment.to_ascii_lowercase().replace("%2e", ".")) {
        assert!(!["", ".", ".."].contains(&segment.as_str()), "{target}");
        assert!(!["%2f", "%5c", "\\", ";", "%3b", "%00", "#"].iter().any(|bad| segment.contains(bad)), "{target}");
    }
    let table: RouteTable = routes.iter().cloned().collect();
    let Ok(found) = table.find(&request) else { return };
    if !routes.iter().all(|route| is_plain(route.spec())) {
        return;
    }
    let rank = |route: &Route| specificity(route.spec(), (method, host, &segments));
    let best = rank(found.route).unwrap_or_else(|| panic!("{:?} does not match", found.route));
    for other in routes.iter().filter(|other| other.id() != found.route.id()) {
        assert!(rank(other).is_none_or(|rank| rank < best), "{other:?} is as specific as {:?}", found.route);
    }
    let resource_type = found.route.spec().resource.split(':').next();
    assert_eq!(Some(found.resource.object_type.as_str()), resource_type);
    assert_eq!(found.resource.to_string().parse().as_ref(), Ok(&found.resource));
}

fn rule(nth: usize, line: &str) -> Option<Route> {
    let words: Vec<String> = line.split(' ').map(|word| if word == "-" { "" } else { word }.to_owned()).collect();
    let [host, methods, path, resource] = words.try_into().ok()?;
    let methods = methods.split_terminator(',').map(str::to_owned).collect();
    let spec = RouteSpec { id: nth.to_string(), host, methods, path, permission: "view".to_owned(), resource };
    let route = Route::try_from(spec).ok()?;
    // A stored rule is parsed again whenever it is read.
    assert_eq!(Route::try_from(route.spec().clone()).as_ref(), Ok(&route));
    Some(route)
}

/// Returns whether a rule has only whole variables and ASCII text, and needs a permission. `specificity` knows no others.
fn is_plain(spec: &RouteSpec) -> bool {
    let is_whole = |segment: &str| !segment.contains('{') || (segment.starts_with('{') && segment.ends_with('}'));
    spec.permission != "@public"
        && spec.path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'%')
        && spec.path.split('/').all(is_whole)
}

/// Compares a rule's text with the request, as the documentation describes it. A greater result is more specific.
fn specificity(rule: &RouteSpec, (method, host, segments): (&str, &str, &[&str])) -> Option<(usize, Vec<u8>, u8)> {
    let name = if host.starts_with('[') { host.split_inclusive(']').next() } else { host.split(':').next() };
    let name = name?.trim_end_matches('.').to_ascii_lowercase();
    let of_host = match rule.host.strip_prefix('*') {
        Some(domain) => name.ends_with(domain).then_some(domain.len())?,
        None if rule.host.is_empty() => 0,
        None => (rule.host == name).then_some(usize::MAX)?,
    };
    let mut of_path = Vec::new();
    for (nth, part) in rule.path[1..].split_terminator('/').map(Some).chain([None]).enumerate() {
        match (part, segments.get(nth)) {
            (Some(part), _) if part.starts_with("{*") => {
                of_path.push(0);
                break;
            }
            (Some(part), Some(_)) if part.starts_with('{') => of_path.push(1),
            (part, segment) if part == segment.copied() => of_path.push(2),
            _ => return None,
        }
    }
    let names = |wanted: &str| rule.methods.iter().any(|own| own == wanted);
    let of_method = [rule.methods.is_empty(), method == "HEAD" && names("GET"), names(method)];
    Some((of_host, of_path, u8::try_from(of_method.iter().rposition(|covers| *covers)?).ok()?))
}
