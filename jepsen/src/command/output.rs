//! Command output.

use std::fmt::Display;
use std::io::{self, Write};

/// Prints a line. A closed pipe, as with `head`, is neither reported nor allowed to interrupt the command.
pub(super) fn line(text: impl Display) {
    if let Err(error) = writeln!(io::stdout(), "{text}")
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        eprintln!("jepsen: error: standard output cannot be written: {error}");
    }
}
