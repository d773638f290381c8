//! Compiles schema text.

use portcullis_caveat::Edition;

use crate::check::check;
use crate::excerpt::Diagnostics;
use crate::limit;
use crate::location::Location;
use crate::parse::parse;
use crate::problem::{ProblemKind, Problems};
use crate::schema::Schema;

/// Parses and checks a schema. On failure there is no partial result; correct the text and compile it again.
pub fn compile(text: &str) -> Result<Schema, Problems> {
    compile_in(Edition::LATEST, text)
}

/// Like [`compile`], but rejects language features added after `edition`.
pub fn compile_in(edition: Edition, text: &str) -> Result<Schema, Problems> {
    let mut found = Diagnostics::new();
    let mut schema = None;
    if text.len() > limit::TEXT_BYTES_MAX {
        let kind = ProblemKind::TextTooLong { length: text.len(), max: limit::TEXT_BYTES_MAX };
        found.add(Location::default(), kind);
    } else {
        let file = parse(edition, text, &mut found);
        schema = check(edition, file, &mut found);
    }
    found.into_result(text)?;
    // INVARIANT: if no schema was produced, a problem was reported.
    Ok(schema.expect("what is not a schema has a problem"))
}
