//! SCIM filters, resources and PATCH requests.

use portcullis_model::Timestamp;
use portcullis_scim::{Document, Filter, Key, Kind, Patch, Projection, Query, Resource};

const USER: &str =
    r#"{"userName":"Ann","externalId":"x","emails":[{"type":"work","value":"Ann@x.org"}],"urn:a:b":{"c":[1]}}"#;
const GROUP: &str = r#"{"displayName":"Ann","externalId":"x"}"#;

pub(crate) fn run(input: &[u8]) {
    for (kind, sample) in [(Kind::User, USER), (Kind::Group, GROUP)] {
        let (sample, _) = Document::parse(kind, sample.as_bytes()).unwrap();
        if let Some(filter) = crate::text(input).and_then(|text| Filter::parse(kind, text).ok()) {
            indexes_find_every_match(&filter, &sample);
        }
        let mut query = Query::default();
        let projection = query.set_from_body(input).map_or_default(|()| query.projection);
        let patched = Patch::parse(input).and_then(|patch| patch.apply(sample.clone()));
        for result in [Document::parse(kind, input), patched] {
            match result {
                Ok((document, members)) => {
                    assert!(members.add.is_disjoint(&members.remove));
                    is_storable(kind, &document, &projection);
                }
                Err(error) => assert!(!error.detail.is_empty() && error.detail.len() < 2_000, "{error}"),
            }
        }
        is_storable(kind, &sample, &projection);
    }
}

fn resource(document: &Document) -> Resource {
    let (id, subject, time) = ("i".to_owned(), "user:a".to_owned(), Timestamp(0));
    Resource { id, subject, document: document.clone(), created: time, modified: time, groups: Vec::new() }
}

fn indexes_find_every_match(filter: &Filter, document: &Document) {
    let finds = |key: &Key| match key {
        Key::Id(id) => id == "i",
        Key::Name(name) => name == "ann",
        Key::ExternalId(id) => id == "x",
        Key::Email(address) => document.emails().contains(address),
    };
    let is_found = filter.keys().is_none_or(|keys| keys.iter().any(finds));
    assert!(is_found || !filter.matches(&resource(document).to_object("", &[])), "{filter:?}");
}

/// A document has a name and no password, survives storage, and is sent as JSON.
fn is_storable(kind: Kind, document: &Document, projection: &Projection) {
    let text = document.to_text();
    let has_password =
        ["{", ","].iter().any(|start| text.to_ascii_lowercase().contains(&format!(r#"{start}"password":"#)));
    assert!(!document.name().is_empty() && !has_password, "{text}");
    assert_eq!(Document::stored(kind, &text), *document);
    let mut sent = String::new();
    resource(document).write("", projection, &[(Kind::User, "m".to_owned())], &mut sent);
    assert_eq!(Document::stored(kind, &sent).text("id"), Some("i"), "{sent}");
}
