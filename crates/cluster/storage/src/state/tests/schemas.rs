//! Counts the compiling that applying a command does, since every other tenant waits for it.

use portcullis_machine::command::WriteSchema;
use portcullis_machine::{Command, Envelope, VERSION_SUPPORTED};
use portcullis_schema::bytes_compiled_on_this_thread;

use super::{Bench, create_tenant, envelope, tenant, touch, write};

fn write_schema(name: &str, version: u32, text: &str) -> Envelope {
    Envelope { version, ..envelope(&tenant(name), Command::WriteSchema(WriteSchema { text: text.to_owned() })) }
}

#[test]
fn applying_a_precompiled_schema_compiles_nothing() {
    let mut bench = Bench::new();
    bench.done(create_tenant("acme"));
    for version in [8, VERSION_SUPPORTED] {
        for (subject, is_valid) in [("user", true), ("unknown", false)] {
            let text = format!("definition user {{}} definition precompiled{version} {{ relation member: {subject} }}");
            let start = bytes_compiled_on_this_thread();
            let _held = WriteSchema::precompile(version, &text);
            let before = bytes_compiled_on_this_thread();
            assert!(before > start);
            assert_eq!(bench.apply(write_schema("acme", version, &text)).result.is_ok(), is_valid);
            assert_eq!(bytes_compiled_on_this_thread(), before, "{text}");
        }
    }
}

#[test]
fn stored_schemas_are_not_compiled_again() {
    let mut bench = Bench::new();
    // More tenants than the writer's cache holds.
    let names: Vec<String> = (0..120).map(|n| format!("stored{n}")).collect();
    for name in &names {
        bench.done(create_tenant(name));
        let text = format!("definition {name} {{}} definition user {{}} definition group {{ relation member: user }}");
        bench.done(write_schema(name, VERSION_SUPPORTED, &text));
    }
    let before = bytes_compiled_on_this_thread();
    for name in &names {
        bench.done(Envelope {
            version: VERSION_SUPPORTED,
            ..write(&tenant(name), vec![touch("group:g#member@user:u")])
        });
    }
    assert_eq!(bytes_compiled_on_this_thread(), before);
}
