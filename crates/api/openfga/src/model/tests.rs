use portcullis_wire::openfga::from_json;

use super::*;

/// Translates a model with the types `user` and `doc`. Each relation is its name, its rewrite and the types that it allows.
fn translated(relations: &[(&str, &str, &str)], conditions: &str) -> Result<String, Error> {
    let join = |part: &dyn Fn(&(&str, &str, &str)) -> String| relations.iter().map(part).collect::<Vec<_>>().join(",");
    let rewrites = join(&|(name, rewrite, _)| format!(r#""{name}": {rewrite}"#));
    let metadata = join(&|(name, _, allowed)| format!(r#""{name}": {{"directly_related_user_types": [{allowed}]}}"#));
    let model = format!(
        r#"{{"schema_version": "1.1", "conditions": {{{conditions}}}, "type_definitions": [{{"type": "user"}},
        {{"type": "doc", "relations": {{{rewrites}}}, "metadata": {{"relations": {{{metadata}}}}}}}]}}"#
    );
    let model = from_json(&model).unwrap();
    check_fields(&model)?;
    Ok(translate(&model)?.text)
}

const THIS: &str = r#"{"this": {}}"#;
const USER: &str = r#"{"type": "user"}"#;

fn computed(name: &str) -> String {
    format!(r#"{{"computedUserset": {{"relation": "{name}"}}}}"#)
}

fn condition(name: &str, expression: &str) -> String {
    let parameters = r#"{"ip": {"type_name": "TYPE_NAME_IPADDRESS"}}"#;
    format!(r#""{name}": {{"name": "{name}", "expression": "{expression}", "parameters": {parameters}}}"#)
}

#[test]
fn a_relation_with_tuples_and_a_rewrite_becomes_two_members() {
    let viewer = format!(r#"{{"difference": {{"base": {THIS}, "subtract": {}}}}}"#, computed("isBanned"));
    let allowed = r#"{"type": "user", "wildcard": {}, "condition": "doc"}, {"type": "doc", "relation": "viewer"}"#;
    let conditions = condition("doc", "ip != ipaddress('10.0.0.1')");
    assert_eq!(
        translated(&[("viewer", &viewer, allowed), ("isBanned", THIS, USER)], &conditions).unwrap(),
        "use openfga\n\ndefinition user {}\n\ndefinition doc {\n\trelation x__is_banned: user\n\
         \trelation viewer__direct: user:* with doc | doc#viewer\n\tpermission viewer = viewer__direct - x__is_banned\n}\n\n\
         caveat doc(ip ipaddress) {\n\tip != ipaddress('10.0.0.1')\n}\n"
    );
}

#[test]
fn words_of_the_schema_language_are_ordinary_names() {
    let words =
        "definition caveat relation permission nil with use partial import expiration granted and any all openfga a";
    for word in words.split(' ') {
        let allowed = format!(r#"{{"type": "user", "condition": "{word}"}}"#);
        let relations = [(word, THIS, &*allowed), ("other", &computed(word), "")];
        translated(&relations, &condition(word, "true")).unwrap_or_else(|error| panic!("{word}: {error}"));
    }
}

#[test]
fn an_expression_cannot_declare_anything() {
    for expression in ["true } definition x {", r"true }\ncaveat y(a int) { a > 0", "1", ""] {
        assert_eq!(translated(&[], &condition("c", expression)).unwrap_err().code, Code::InvalidModel, "{expression}");
    }
    assert!(translated(&[], &condition("c", "'}' != '' // }")).is_ok());
}

#[test]
fn what_openfga_refuses_is_refused() {
    type Relations<'a> = &'a [(&'a str, &'a str, &'a str)];
    let arrow = r#"{"tupleToUserset": {"tupleset": {"relation": "a"}, "computedUserset": {"relation": "a"}}}"#;
    let own = r#"{"type": "doc", "relation": "a"}"#;
    let long = "A".repeat(50);
    let cases: [(Relations<'_>, &str); 9] = [
        (&[("a", THIS, "")], "allows no type"),
        (&[("a", THIS, own)], "no user can have `doc#a`"),
        (&[("a", &computed("b"), ""), ("b", &computed("a"), "")], "no user can have"),
        (&[("a", &computed("b"), "")], "`b` is not defined"),
        (&[("a", THIS, USER), ("b", arrow, "")], "no type of `a` has"),
        (&[("a", THIS, own), ("b", arrow, "")], "without usersets"),
        (&[("self", THIS, USER)], "reserved"),
        (&[("a", THIS, r#"{"type": "user", "condition": "$expression"}"#)], "inline expressions"),
        (&[(&long, THIS, USER)], "too long once escaped"),
    ];
    for (relations, expected) in cases {
        let error = translated(relations, "").unwrap_err();
        assert!(error.code == Code::InvalidModel && error.message.contains(expected), "{error}");
    }
}
