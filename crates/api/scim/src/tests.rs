use portcullis_model::Timestamp;
use serde_json::{Value, json};

use super::*;
use crate::schema::{ENTERPRISE, PORTCULLIS};

const CUSTOM: &str = "urn:example:2.0:User";

fn parsed(kind: Kind, body: &Value) -> Result<(Document, Members), Error> {
    Document::parse(kind, body.to_string().as_bytes())
}

fn user() -> Resource {
    let body = json!({
        "userName": "Ann", "externalId": "X1", "active": true, "name": {"givenName": "Ann", "familyName": "Lee"},
        "emails": [{"type": "work", "value": "Ann@x.org", "primary": true}, {"type": "home", "value": "a@y.org"}],
        ENTERPRISE: {"manager": {"value": "m1"}}, CUSTOM: {"level": 3},
    });
    let (document, time) = (parsed(Kind::User, &body).unwrap().0, Timestamp(1_000_000_000_000));
    Resource {
        id: "u1".into(),
        subject: "user:Ann".into(),
        document,
        created: time,
        modified: time,
        groups: Vec::new(),
    }
}

fn patched(document: Document, operations: &Value) -> Result<(Document, Members), Error> {
    Patch::parse(json!({ "Operations": operations }).to_string().as_bytes())?.apply(document)
}

#[test]
fn filters_match_and_use_indexes() {
    let resource = user().to_object("", &[]);
    for (filter, matches, keys) in [
        (r#"UserName EQ "aNN""#, true, r#"[Name("ann")]"#),
        (r#"urn:ietf:params:scim:schemas:core:2.0:User:userName eq "b""#, false, r#"[Name("b")]"#),
        ("externalId eq X1", true, r#"[ExternalId("X1")]"#),
        (r#"externalId eq "x1""#, false, r#"[ExternalId("x1")]"#),
        (r#"emails[type eq "work"].value eq "ann@X.org""#, true, r#"[Email("ann@x.org")]"#),
        (r#"emails[type eq "work" and value eq "a@y.org"]"#, false, r#"[Email("a@y.org")]"#),
        (r#"id eq "u1" and manager eq "m1""#, true, r#"[Id("u1")]"#),
        (r#"id eq "a" or emails eq "a@y.org""#, true, r#"[Id("a"), Email("a@y.org")]"#),
        (r#"id eq "a" or name.familyName sw "l""#, true, ""),
        (r#"active eq true or title pr and userName eq "b""#, true, ""),
        (r#"(active eq "True" or title pr) and not (userName co "n")"#, false, ""),
        (r#"title eq null and userName ne "b" and emails.value ew ".ORG""#, true, ""),
        (r#"meta.lastModified gt "2001-09-09T03:46:39+02:00""#, true, ""),
        (r#"meta.created lt "2001-09-09T01:46:40Z""#, false, ""),
        (r#"urn:example:2.0:User:level ge 3 and subject eq "user:Ann""#, true, ""),
        (r#"userName eq "a \"]\u00e9""#, false, r#"[Name("a \"]é")]"#),
    ] {
        let parsed = Filter::parse(Kind::User, filter).unwrap();
        assert_eq!(parsed.matches(&resource), matches, "{filter}");
        assert_eq!(parsed.keys().map_or_default(|keys| format!("{keys:?}")), keys, "{filter}");
    }
    let filter = Filter::parse(Kind::Group, r#"members[value eq "a" or value eq "b"] and members eq "c""#).unwrap();
    assert_eq!(filter.members(), ["a", "b", "c"]);
}

#[test]
fn invalid_filters_are_refused() {
    let deep = format!("{}id pr{}", "(".repeat(21), ")".repeat(21));
    let of_users = ["", "id", "id eq", "id is 1", "nick pr", "password pr", "(id pr", "id pr id", "not id pr", &deep];
    let typed = ["active gt true", "active eq 1", "name eq a", "meta.created gt soon", r#"id eq "a"#];
    let of_groups = ["members pr", "members co a", "members[type eq User]", "members[value ne a]", "userName pr"];
    let users = of_users.into_iter().chain(typed).map(|filter| (Kind::User, filter));
    for (kind, filter) in users.chain(of_groups.map(|filter| (Kind::Group, filter))) {
        assert_eq!(Filter::parse(kind, filter).unwrap_err().error_type, ErrorType::InvalidFilter, "{filter}");
    }
}

#[test]
fn operations_change_what_they_name() {
    let work = r#"emails[type eq "work"]"#;
    let department = format!("{ENTERPRISE}:department");
    for (op, path, value, pointer, expected) in [
        ("Replace", "active", json!("False"), "/active".to_owned(), json!(false)),
        ("replace", "", json!({"Active": false, "id": "u1"}), "/active".to_owned(), json!(false)),
        (
            "replace",
            "",
            json!({"name.givenName": "A"}),
            "/name".to_owned(),
            json!({"givenName": "A", "familyName": "Lee"}),
        ),
        ("replace", "name", json!({"givenName": null}), "/name".to_owned(), json!({"familyName": "Lee"})),
        ("add", "", json!({ &department: "R" }), format!("/{ENTERPRISE}/department"), json!("R")),
        (
            "Add",
            "manager",
            json!([{"$ref": null, "value": "m2"}]),
            format!("/{ENTERPRISE}/manager"),
            json!({"value": "m2"}),
        ),
        ("Replace", "manager", json!(""), format!("/{ENTERPRISE}"), Value::Null),
        ("Replace", &format!("{work}.value"), json!("b"), "/emails/0/value".to_owned(), json!("b")),
        (
            "Add",
            r#"roles[primary eq "True"].value"#,
            json!("r"),
            "/roles".to_owned(),
            json!([{"primary": true, "value": "r"}]),
        ),
        ("add", "emails", json!([{"value": "c", "primary": true}]), "/emails/0/primary".to_owned(), json!(false)),
        ("add", "emails", json!([{"type": "home", "value": "a@y.org"}]), "/emails/2".to_owned(), Value::Null),
        ("replace", "emails", json!({"value": "c"}), "/emails".to_owned(), json!([{"value": "c"}])),
        ("remove", work, Value::Null, "/emails/0/type".to_owned(), json!("home")),
        ("Remove", "emails", json!([{"value": "Ann@x.org"}]), "/emails/0/type".to_owned(), json!("home")),
        ("remove", "emails.type", Value::Null, "/emails/1".to_owned(), json!({"value": "a@y.org"})),
        ("add", &format!("{CUSTOM}:tag"), json!("t"), format!("/{CUSTOM}"), json!({"level": 3, "tag": "t"})),
        ("remove", CUSTOM, Value::Null, format!("/{CUSTOM}"), Value::Null),
    ] {
        let (document, _) = patched(user().document, &json!([{"op": op, "path": path, "value": value}])).unwrap();
        let found = Value::Object(document.fields).pointer(&pointer).cloned().unwrap_or_default();
        assert_eq!(found, expected, "{op} {path} {value}");
    }
}

#[test]
fn invalid_operations_are_refused() {
    for (operation, expected) in [
        (json!({"op": "move", "path": "title"}), ErrorType::InvalidSyntax),
        (json!({"op": "remove", "path": "emails", "values": []}), ErrorType::InvalidSyntax),
        (json!({"op": "replace", "value": {"activ": false}}), ErrorType::InvalidSyntax),
        (json!({"op": "replace", "path": "activ", "value": false}), ErrorType::InvalidPath),
        (
            json!({"op": "replace", "path": "urn:ietf:params:scim:schemas:core:2.0:active", "value": false}),
            ErrorType::InvalidPath,
        ),
        (json!({"op": "replace", "path": "active", "value": "no"}), ErrorType::InvalidValue),
        (json!({"op": "replace", "path": "active"}), ErrorType::InvalidValue),
        (json!({"op": "replace", "path": "title", "value": "t".repeat(70_000)}), ErrorType::InvalidValue),
        (json!({"op": "replace", "path": "id", "value": "u2"}), ErrorType::Mutability),
        (json!({"op": "remove", "path": "userName"}), ErrorType::Mutability),
        (json!({"op": "remove"}), ErrorType::NoTarget),
        (json!({"op": "replace", "path": r#"emails[type sw "z"].value"#, "value": "a"}), ErrorType::NoTarget),
    ] {
        assert_eq!(patched(user().document, &json!([operation])).unwrap_err().error_type, expected, "{operation:.200}");
    }
}

#[test]
fn a_user_at_the_size_limit_can_be_deactivated_and_parsed_again() {
    let frame = json!({"title": "", "userName": "a"}).to_string().len();
    let sized = |bytes: usize| parsed(Kind::User, &json!({"title": "t".repeat(bytes - frame), "userName": "a"}));
    assert_eq!(sized(DOCUMENT_BYTES_MAX + 1).unwrap_err().error_type, ErrorType::InvalidValue);
    let full = sized(DOCUMENT_BYTES_MAX).unwrap().0;
    let inactive = patched(full, &json!([{"op": "replace", "path": "active", "value": false}])).unwrap().0;
    assert_eq!(inactive.active(), Some(false));
    assert_eq!(Document::parse(Kind::User, inactive.to_text().as_bytes()).unwrap().0, inactive);
}

#[test]
fn member_operations_have_a_net_effect() {
    let group = || parsed(Kind::Group, &json!({"displayName": "g"})).unwrap().0;
    let add = json!({"op": "Add", "path": "members", "value": [{"$ref": null, "value": "a"}, {"value": "b"}]});
    for (then, replaces, added, removed) in [
        (json!({"op": "Remove", "path": "members", "value": [{"value": "b"}, {"value": "c"}]}), false, "a", "bc"),
        (json!({"op": "remove", "path": "members", "value": []}), false, "ab", ""),
        (json!({"op": "remove", "path": r#"members[value eq "a"]"#}), false, "b", "a"),
        (json!({"op": "remove", "path": "members"}), true, "", ""),
        (json!({"op": "replace", "path": "members", "value": [{"value": "c"}]}), true, "c", ""),
        (json!({"op": "replace", "value": {"id": "g1", "displayName": "g", "members": null}}), false, "ab", ""),
    ] {
        let (document, members) = patched(group(), &json!([add, then])).unwrap();
        let ids = |letters: &str| letters.chars().map(String::from).collect();
        assert_eq!(
            (document, members),
            (group(), Members { replaces, add: ids(added), remove: ids(removed), only_removes: false }),
            "{then}"
        );
    }
}

#[test]
fn passwords_are_discarded_wherever_they_occur() {
    let body = json!({
        "userName": "a", "PassWord": "s3", "urn:ietf:params:scim:schemas:core:2.0:User:password": "s3",
        CUSTOM: {"password": "s3", "more": [{"password": "s3"}]}, format!("{CUSTOM}:password.old"): "s3",
    });
    let (document, _) = parsed(Kind::User, &body).unwrap();
    let (document, _) = patched(document, &json!([{"op": "replace", "path": "password", "value": "s3"}])).unwrap();
    assert_eq!(document.to_text(), r#"{"userName":"a"}"#);
}

#[test]
fn responses_contain_the_selected_attributes() {
    let written = |resource: &Resource, name: &str, names: &str| {
        let (mut query, mut text) = (Query::default(), String::new());
        query.set(name, names).unwrap();
        resource.write("b", &query.projection, &[(Kind::User, "u1".into()), (Kind::Group, "g2".into())], &mut text);
        serde_json::from_str::<Value>(&text).unwrap()
    };
    let only = written(&user(), "attributes", "NAME.givenName,emails.type,nothing");
    let emails = json!([{"type": "work"}, {"type": "home"}]);
    assert_eq!(only, json!({"schemas": [schema::USER], "id": "u1", "name": {"givenName": "Ann"}, "emails": emails}));
    let without = written(&user(), "excludedAttributes", &format!("id,emails,{ENTERPRISE},{CUSTOM}"));
    assert_eq!((&without["id"], &without["emails"]), (&json!("u1"), &Value::Null));
    assert_eq!(without["schemas"], json!([schema::USER]));
    assert_eq!(written(&user(), "attributes", "subject")[PORTCULLIS], json!({"subject": "user:Ann"}));
    let group = Resource { document: parsed(Kind::Group, &json!({"displayName": "g"})).unwrap().0, ..user() };
    assert_eq!(written(&group, "attributes", "")["members"][1], json!({"value": "g2", "type": "Group"}));
    assert_eq!(written(&group, "attributes", "members.value")["members"], json!([{"value": "u1"}, {"value": "g2"}]));
    assert_eq!(written(&group, "excludedAttributes", "members")["members"], Value::Null);
}

#[test]
fn pages_are_clamped_and_unknown_parameters_refused() {
    for (body, page) in
        [("{}", 0..100), (r#"{"startIndex":-3,"count":-1}"#, 0..0), (r#"{"startIndex":5,"count":9999}"#, 4..1004)]
    {
        let mut query = Query::default();
        query.set_from_body(body.as_bytes()).unwrap();
        assert_eq!(query.page(), page);
    }
    assert!(Query::default().set("sortBy", "id").is_err() && Query::default().set("count", "many").is_err());
}

#[test]
fn roles_and_extensions_are_stored_under_their_own_names() {
    let role = json!([{"value": "admin", "display": "Admin"}]);
    let packed = json!([{"value": r#"{"id":"1","value":"admin","displayName":"Admin"}"#}]);
    for given in [json!([{"value": "admin", "displayName": "Admin", "id": "1"}]), packed.clone()] {
        let (document, _) = parsed(Kind::User, &json!({"userName": "a", "roles": given})).unwrap();
        assert_eq!(document.fields["roles"], role);
        let (document, _) = patched(document, &json!([{"op": "Remove", "path": "roles", "value": packed}])).unwrap();
        assert_eq!(document.to_text(), r#"{"userName":"a"}"#);
    }
    for operation in [
        json!({"op": "add", "path": "urn:new:2.0:User", "value": {"desk": {"floor": 1}}}),
        json!({"op": "add", "path": "urn:new:2.0:User:desk", "value": {"floor": 1}}),
        json!({"op": "add", "value": {"urn:new:2.0:User:desk": {"floor": 1}}}),
    ] {
        let (document, _) = patched(user().document, &json!([operation])).unwrap();
        assert_eq!(document.fields.get("urn:new:2.0:User"), Some(&json!({"desk": {"floor": 1}})), "{operation}");
    }
}

#[test]
fn unknown_attributes_are_ignored_unless_they_may_be_meant_to_end_access() {
    for (kind, more, is_accepted) in [
        (Kind::User, json!({"shoeSize": 9, "name": {"nick": "n"}}), true),
        (Kind::User, json!({"active": true, "isContractor": false}), true),
        (Kind::User, json!({"active": false, "activ": false}), true),
        (Kind::User, json!({"active": true, "actvie": false}), false),
        (Kind::User, json!({"isActive": 0}), false),
        (Kind::User, json!({"enabled": "False"}), false),
        (Kind::User, json!({ENTERPRISE: {"active": false}}), false),
        (Kind::Group, json!({"description": "d"}), true),
        (Kind::Group, json!({"member": "m"}), false),
        (Kind::Group, json!({"users": []}), false),
    ] {
        let mut body = more.clone();
        body[kind.name_attribute()] = "a".into();
        assert_eq!(parsed(kind, &body).is_ok(), is_accepted, "{more}");
        let operations = json!([{"op": "replace", "value": body}]);
        let old = parsed(kind, &json!({kind.name_attribute(): "a"})).unwrap().0;
        assert_eq!(patched(old, &operations).is_ok(), is_accepted, "{more}");
    }
}

#[test]
fn the_removals_of_an_invalid_request_are_found() {
    let of =
        |kind, operations: Value| Removals::of_patch(kind, json!({ "Operations": operations }).to_string().as_bytes());
    let off = json!({"op": "replace", "value": {"a[": 1, "active": "False", "addresses": 3}});
    assert_eq!(of(Kind::User, json!([{"op": "move"}, off, 3])), Some(Removals::deactivation()));
    assert_eq!(of(Kind::User, json!([off, {"op": "replace", "path": "active", "value": true}])), None);
    assert_eq!(
        Removals::of_replacement(Kind::User, off["value"].to_string().as_bytes()),
        Some(Removals::deactivation())
    );
    assert_eq!(of(Kind::Group, json!([{"op": "remove", "path": "members", "values": []}])), None);
    let operations = json!([
        {"op": "replace", "path": "members", "value": [{"id": "a"}]},
        {"op": "remove", "path": r#"members[value eq "b"]"#},
        {"op": "remove", "path": "members", "value": [{"display": "d"}, {"value": "c"}]},
    ]);
    let (_, members) = of(Kind::Group, operations).unwrap().apply(user().document);
    let remove = ["b", "c"].map(str::to_owned).into();
    assert_eq!(members, Members { remove, only_removes: true, ..Members::default() });
}
