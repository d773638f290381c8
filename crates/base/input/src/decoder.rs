//! Converts a stream to UTF-8 with `\n` line endings.

use std::io::{self, BufRead, Read};

use crate::invalid;

/// Bytes read from the source at a time. Even, so that a chunk never splits a UTF-16 code unit.
const CHUNK_BYTES: usize = 64 * 1_024;

/// A reader that removes the byte order mark, converts UTF-16 to UTF-8, and turns `\r\n` and `\r` into `\n`. It does not validate
/// UTF-8, so that a verifier sees damaged bytes as they are.
pub struct Decoder<R> {
    source: R,
    encoding: Option<Encoding>,
    /// Bytes that were read but not decoded yet: the first half of a surrogate pair.
    raw: Vec<u8>,
    text: Vec<u8>,
    consumed: usize,
    last: Option<u8>,
    is_at_end: bool,
    /// With [`Decoder::with_one_final_newline`], the number of line endings that are held back until more text follows.
    held_back: Option<usize>,
}

#[derive(Clone, Copy)]
enum Encoding {
    Utf8,
    Utf16(fn([u8; 2]) -> u16),
}

impl<R: Read> Decoder<R> {
    /// Wraps a source. The encoding is detected on the first read.
    pub fn new(source: R) -> Self {
        let raw = Vec::new();
        let text = Vec::new();
        Self { source, encoding: None, raw, text, consumed: 0, last: None, is_at_end: false, held_back: None }
    }

    /// Ends a text that is not empty with exactly one line ending, for formats that allow neither more nor fewer.
    pub fn with_one_final_newline(self) -> Self {
        Self { held_back: Some(0), ..self }
    }

    fn decode_chunk(&mut self) -> io::Result<()> {
        self.is_at_end = self.source.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut self.raw)? < CHUNK_BYTES;
        let encoding = if let Some(encoding) = self.encoding { encoding } else { detect(&mut self.raw)? };
        self.encoding = Some(encoding);
        let bytes = match encoding {
            Encoding::Utf8 => std::mem::take(&mut self.raw),
            Encoding::Utf16(unit) => self.take_utf16(unit)?.into_bytes(),
        };
        self.text.clear();
        self.consumed = 0;
        for byte in bytes {
            match (self.last.replace(byte), byte, &mut self.held_back) {
                (Some(b'\r'), b'\n', _) => {}
                (_, b'\r' | b'\n', Some(count)) if *count < CHUNK_BYTES => *count += 1,
                (_, b'\r' | b'\n', _) => self.text.push(b'\n'),
                (_, _, held_back) => {
                    self.text.extend(std::iter::repeat_n(b'\n', held_back.as_mut().map_or(0, std::mem::take)));
                    self.text.push(byte);
                }
            }
        }
        if self.is_at_end && self.held_back.is_some() && self.last.is_some() {
            self.text.push(b'\n');
        }
        Ok(())
    }

    fn take_utf16(&mut self, unit: fn([u8; 2]) -> u16) -> io::Result<String> {
        let damaged = || invalid("the file begins as UTF-16 but continues otherwise: save it as UTF-8 text");
        let (pairs, odd) = self.raw.as_chunks::<2>();
        if !odd.is_empty() {
            return Err(damaged());
        }
        let mut units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        if !self.is_at_end {
            units.pop_if(|last| (0xd800..0xdc00).contains(&*last));
        }
        self.raw.drain(..2 * units.len());
        String::from_utf16(&units).map_err(|_| damaged())
    }
}

/// Detects the encoding from the first bytes, and removes the byte order mark.
fn detect(start: &mut Vec<u8>) -> io::Result<Encoding> {
    let (encoding, mark_bytes) = match start[..] {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            return Err(invalid("the file is UTF-32: save it as UTF-8 text"));
        }
        [b'P', b'K', 3, 4, ..] => {
            return Err(invalid("the file is a workbook or a ZIP archive: save it as CSV, or unpack it"));
        }
        [0x1f, 0x8b, ..] => return Err(invalid("the file is compressed with gzip: unpack it")),
        [0xef, 0xbb, 0xbf, ..] => (Encoding::Utf8, 3),
        [0xff, 0xfe, ..] => (Encoding::Utf16(u16::from_le_bytes), 2),
        [0xfe, 0xff, ..] => (Encoding::Utf16(u16::from_be_bytes), 2),
        [1..=0x7f, 0, 1..=0x7f, 0, ..] => (Encoding::Utf16(u16::from_le_bytes), 0),
        [0, 1..=0x7f, 0, 1..=0x7f, ..] => (Encoding::Utf16(u16::from_be_bytes), 0),
        _ => (Encoding::Utf8, 0),
    };
    start.drain(..mark_bytes);
    Ok(encoding)
}

impl<R: Read> BufRead for Decoder<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed == self.text.len() && !self.is_at_end {
            self.decode_chunk()?;
        }
        Ok(&self.text[self.consumed..])
    }

    fn consume(&mut self, amount: usize) {
        self.consumed += amount;
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(bytes: &[u8]) -> io::Result<String> {
        io::read_to_string(Decoder::new(bytes))
    }

    /// The padding moves a surrogate pair and a line ending across the end of a chunk.
    #[test]
    fn every_encoding_and_line_ending_gives_the_same_text() {
        let around = |edge: usize| edge - 8..edge;
        for padding in around(CHUNK_BYTES / 2).chain(around(CHUNK_BYTES)) {
            let expected = format!("{}😀\né\n\nend", "x".repeat(padding));
            for (mark, ending) in [("", "\n"), ("\u{feff}", "\r\n"), ("", "\r\n"), ("\u{feff}", "\r")] {
                let text = format!("{mark}{}", expected.replace('\n', ending));
                let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
                let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
                for bytes in [text.into_bytes(), little, big] {
                    assert!(decoded(&bytes).unwrap() == expected, "{padding} {mark:?} {ending:?}");
                }
            }
        }
    }

    #[test]
    fn files_that_are_not_text_are_named() {
        let refused = |bytes: &[u8]| decoded(bytes).unwrap_err().to_string();
        assert!(refused(b"PK\x03\x04").contains("workbook"));
        assert!(refused(b"\x1f\x8b\x08").contains("gzip"));
        assert!(refused(b"\xff\xfe\0\0a\0\0\0").contains("UTF-32"));
        assert!(refused(b"\xff\xfea\0b").contains("UTF-16"));
        assert!(refused(b"\xff\xfea\0\x3d\xd8").contains("UTF-16"));
    }

    #[test]
    fn the_final_newline_can_be_normalised() {
        for (text, expected) in [("", ""), ("a", "a\n"), ("a\r\n\r\nb\r\n\r\n\n", "a\n\nb\n")] {
            assert_eq!(io::read_to_string(Decoder::new(text.as_bytes()).with_one_final_newline()).unwrap(), expected);
        }
    }
}
