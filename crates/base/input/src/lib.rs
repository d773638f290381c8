//! Reads the files that users supply, however their editor or shell saved them.
//!
//! Every function returns UTF-8 without a byte order mark and with `\n` line endings. Input may be UTF-8 or UTF-16, with any line
//! ending. Other encodings cannot be told apart, so they are refused. Errors do not name the file: the caller adds that.
//!
//! The files that a node writes for itself are not read through this crate, because they must be exact.
//!
//! This crate is internal: its API may change in any release.

mod decoder;
mod excerpt;

use std::fs::File;
use std::io::{self, BufRead, ErrorKind, Read};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

pub use decoder::Decoder;
pub use excerpt::{TomlError, abridged, toml};

/// The size limit of a configuration file, a key, a token or a bundle of certificates.
pub const SMALL_BYTES_MAX: usize = 4 * 1_024 * 1_024;
/// The length limit of a line in a file that is streamed.
pub const LINE_BYTES_MAX: usize = 1_024 * 1_024;

/// Returns whether the path is `-`, which stands for standard input.
pub fn is_stdin(path: &Path) -> bool {
    path == Path::new("-")
}

/// Reads a whole file of at most `bytes_max` bytes, or standard input if the path is `-`.
pub fn read(path: &Path, bytes_max: usize) -> io::Result<String> {
    if is_stdin(path) { read_from(stdin()?, bytes_max) } else { read_file(path, bytes_max) }
}

/// Like [`read`], for a path that another file names, where `-` has no special meaning.
pub fn read_file(path: &Path, bytes_max: usize) -> io::Result<String> {
    let file = File::open(path)?;
    if file.metadata()?.len() > bytes_max as u64 {
        return Err(too_large(bytes_max));
    }
    read_from(file, bytes_max)
}

/// Opens a file of any size for streaming, or standard input if the path is `-`.
pub fn open(path: &Path) -> io::Result<Decoder<Box<dyn Read>>> {
    let source: Box<dyn Read> = if is_stdin(path) { Box::new(stdin()?) } else { Box::new(File::open(path)?) };
    Ok(Decoder::new(source))
}

/// Returns the lines of a text with their numbers, which start at 1. Items after an error are meaningless.
pub fn lines(text: impl BufRead) -> impl Iterator<Item = io::Result<(u64, String)>> {
    lines_up_to(text, LINE_BYTES_MAX)
}

/// Like [`lines`], with another limit on the length of a line.
pub fn lines_up_to(mut text: impl BufRead, bytes_max: usize) -> impl Iterator<Item = io::Result<(u64, String)>> {
    (1_u64..).map_while(move |number| Some(line(&mut text, number, bytes_max).transpose()?.map(|line| (number, line))))
}

fn line(text: &mut impl BufRead, number: u64, bytes_max: usize) -> io::Result<Option<String>> {
    let mut bytes = Vec::new();
    if text.by_ref().take(bytes_max as u64 + 1).read_until(b'\n', &mut bytes)? == 0 {
        return Ok(None);
    }
    if bytes.len() > bytes_max {
        return Err(invalid(format!("line {number} is longer than {bytes_max} bytes: put one item on each line")));
    }
    let line = String::from_utf8(bytes).map_err(|_| not_utf8(number))?;
    // Files that were concatenated keep their byte order marks.
    Ok(Some(line.trim_start_matches('\u{feff}').trim_end_matches('\n').to_owned()))
}

/// Like [`read`], for a stream. Pipes and devices report no size, so the limit is enforced while reading.
pub fn read_from(source: impl Read, bytes_max: usize) -> io::Result<String> {
    let mut limited = source.take(bytes_max as u64 + 1);
    let mut bytes = Vec::new();
    let decoded = Decoder::new(&mut limited).read_to_end(&mut bytes);
    if limited.limit() == 0 {
        return Err(too_large(bytes_max));
    }
    decoded?;
    String::from_utf8(bytes).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        not_utf8(valid.split(|byte| *byte == b'\n').count() as u64)
    })
}

/// Refuses a second use, which would otherwise read an empty file.
fn stdin() -> io::Result<io::Stdin> {
    static IS_USED: AtomicBool = AtomicBool::new(false);
    if IS_USED.swap(true, Ordering::Relaxed) {
        return Err(io::Error::other("standard input can be read only once: give `-` for one file only"));
    }
    Ok(io::stdin())
}

fn too_large(bytes_max: usize) -> io::Error {
    io::Error::new(ErrorKind::FileTooLarge, format!("the file is longer than {bytes_max} bytes, which is the limit"))
}

fn not_utf8(line: u64) -> io::Error {
    invalid(format!("line {line} is neither UTF-8 nor UTF-16: save the file as UTF-8 text"))
}

fn invalid(problem: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, problem.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_applies_to_files_and_to_streams() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "12345").unwrap();
        assert_eq!(read(file.path(), 5).unwrap(), "12345");
        assert_eq!(read(file.path(), 4).unwrap_err().kind(), ErrorKind::FileTooLarge);
        assert_eq!(read_from(io::repeat(b'x'), 100_000).unwrap_err().kind(), ErrorKind::FileTooLarge);
    }

    #[test]
    fn another_encoding_is_refused_by_line() {
        let latin1: &[u8] = b"a\r\nb\r\ncaf\xe9\r\n";
        assert!(read_from(latin1, 100).unwrap_err().to_string().starts_with("line 3 is neither UTF-8"));
        let error = lines(Decoder::new(latin1)).find_map(Result::err).unwrap();
        assert!(error.to_string().starts_with("line 3 is neither UTF-8"));
    }

    #[test]
    fn lines_are_numbered_and_bounded() {
        let found: Vec<_> = lines("a\n\n\u{feff}b".as_bytes()).map(Result::unwrap).collect();
        assert_eq!(found, [(1, "a".to_owned()), (2, String::new()), (3, "b".to_owned())]);
        let error = lines(Decoder::new(io::repeat(b'x'))).next().unwrap().unwrap_err();
        assert!(error.to_string().starts_with("line 1 is longer than"));
    }
}
