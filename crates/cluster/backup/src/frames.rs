//! The container of backups and archive segments, as `docs/operate/backup.md` describes it.
//!
//! Each frame's checksums continue from those of the previous frame, so a frame cannot be dropped, repeated or moved. A
//! frame's header has a checksum of its own, so a damaged length is not mistaken for truncation. The last frame is an
//! end marker, so truncation at a frame boundary is detected too.

use std::io::{self, Cursor, Read, Write};

use age::stream::StreamWriter;
use age::{DecryptError, Decryptor, Encryptor};
use crc32c::{crc32c, crc32c_append};
use flate2::Compression;
use flate2::bufread::DeflateDecoder;
use flate2::write::DeflateEncoder;

use crate::keys::{Identities, Identity, Recipient, Recipients};

/// The maximum size of a frame's payload, in bytes, before and after compression.
const FRAME_BYTES_MAX: usize = 256 * 1_024 * 1_024;
const PREAMBLE_BYTES: usize = 12;
const AGE_MAGIC: &[u8; PREAMBLE_BYTES] = b"age-encrypti";
const END: u8 = 0;

/// A kind of file.
#[derive(Clone, Copy, Debug)]
pub struct Format {
    /// The first bytes of the file.
    pub magic: [u8; 8],
    /// The version that this build writes, and the newest that it reads.
    pub version: u32,
    /// What messages call the file.
    pub name: &'static str,
}

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The folder or bucket failed.
    #[error(transparent)]
    Io(io::Error),
    #[error("the file is truncated: copy it again, or use another one")]
    Truncated,
    #[error("the file is damaged ({0}): copy it again, or use another one")]
    Damaged(&'static str),
    #[error("the file is not a Portcullis {0}")]
    Foreign(&'static str),
    /// The file was written by a newer release.
    #[error("the file has {what} {found}, and this build supports up to {supported}: use a newer `portcullis`")]
    Newer {
        /// The kind of version.
        what: &'static str,
        found: u32,
        /// The newest version that this build reads.
        supported: u32,
    },
    #[error("the file is encrypted: give its key with `--identity-file`")]
    NeedsIdentity,
    /// None of the keys decrypts the file. age cannot tell a wrong key from a damaged recipient stanza.
    #[error(
        "the identity is the wrong key for this file, or the file's age header is damaged: give the identity of one of \
         its recipients, or use another copy"
    )]
    WrongIdentity,
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::Truncated,
            // age cannot tell a block that was cut short from one that was changed.
            io::ErrorKind::InvalidData => Self::Damaged("an encrypted block was changed or truncated"),
            _ => Self::Io(error),
        }
    }
}

/// Writes a file. It is incomplete, and no reader accepts it, until [`FrameWriter::finish`] returns.
pub struct FrameWriter<W: Write> {
    out: Output<W>,
    checksum: u32,
}

enum Output<W: Write> {
    Plain(W),
    Encrypted(Box<StreamWriter<W>>),
}

pub struct FrameReader {
    input: Box<dyn Read + Send>,
    checksum: u32,
    is_encrypted: bool,
    has_ended: bool,
}

impl<W: Write> FrameWriter<W> {
    /// Starts a file, which is encrypted if there are recipients.
    pub fn new(out: W, format: Format, recipients: &Recipients) -> io::Result<Self> {
        let out = if recipients.is_empty() {
            Output::Plain(out)
        } else {
            let recipients = recipients.0.iter().map(Recipient::as_age);
            let encryptor =
                Encryptor::with_recipients(recipients).map_err(|error| io::Error::other(error.to_string()))?;
            Output::Encrypted(Box::new(encryptor.wrap_output(out)?))
        };
        let preamble = [&format.magic[..], &format.version.to_be_bytes()].concat();
        let mut writer = Self { out, checksum: crc32c(&preamble) };
        writer.write(&preamble)?;
        Ok(writer)
    }

    /// Appends a frame. The tag must not be zero.
    pub fn frame(&mut self, tag: u8, payload: &[u8]) -> io::Result<()> {
        assert_ne!(tag, END, "INVARIANT: only the end marker has tag zero");
        if payload.len() > FRAME_BYTES_MAX {
            return Err(io::Error::other(format!("a frame of {} bytes is too large", payload.len())));
        }
        let mut encoder = DeflateEncoder::new(Vec::with_capacity(payload.len() / 2), Compression::fast());
        encoder.write_all(payload)?;
        let deflated = encoder.finish()?;
        self.stored(tag, payload.len(), if deflated.len() < payload.len() { &deflated } else { payload })
    }

    /// Writes the end marker, and returns the output.
    pub fn finish(mut self) -> io::Result<W> {
        self.stored(END, 0, &[])?;
        match self.out {
            Output::Plain(out) => Ok(out),
            Output::Encrypted(out) => out.finish(),
        }
    }

    fn stored(&mut self, tag: u8, length: usize, stored: &[u8]) -> io::Result<()> {
        let number = |length| u32::try_from(length).expect("INVARIANT: frames are bounded").to_be_bytes();
        let header = [&[tag][..], &number(length), &number(stored.len())].concat();
        for part in [&header, stored] {
            self.checksum = crc32c_append(self.checksum, part);
            self.write(part)?;
            self.write(&self.checksum.to_be_bytes())?;
        }
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.out {
            Output::Plain(out) => out.write_all(bytes),
            Output::Encrypted(out) => out.write_all(bytes),
        }
    }
}

impl FrameReader {
    /// Opens a file, and decrypts it if it is encrypted.
    pub fn new(mut input: Box<dyn Read + Send>, format: Format, identities: &Identities) -> Result<Self, ReadError> {
        let mut preamble = read_up_to(&mut input, PREAMBLE_BYTES)?;
        let is_encrypted = preamble == AGE_MAGIC;
        if is_encrypted {
            input = decrypt(Box::new(Cursor::new(preamble).chain(input)), identities)?;
            preamble = read_up_to(&mut input, PREAMBLE_BYTES)?;
        }
        let begins_like = |magic: &[u8]| preamble.iter().zip(magic).all(|(found, expected)| found == expected);
        if !begins_like(&format.magic) && !begins_like(AGE_MAGIC) {
            return Err(ReadError::Foreign(format.name));
        }
        let version = preamble.get(format.magic.len()..).and_then(|version| version.try_into().ok());
        let found = u32::from_be_bytes(version.ok_or(ReadError::Truncated)?);
        if !begins_like(&format.magic) {
            return Err(ReadError::Foreign(format.name));
        }
        if found > format.version {
            return Err(ReadError::Newer { what: "format version", found, supported: format.version });
        }
        Ok(Self { input, checksum: crc32c(&preamble), is_encrypted, has_ended: false })
    }

    pub fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }

    /// Returns the next frame's tag and payload, or `None` after an end marker that is the end of the file.
    pub fn next_frame(&mut self) -> Result<Option<(u8, Vec<u8>)>, ReadError> {
        if self.has_ended {
            return Ok(None);
        }
        let header = self.checked(9)?;
        let number = |at: usize| header[at..at + 4].iter().fold(0, |number, byte| number << 8 | usize::from(*byte));
        let tag = header[0];
        let length = number(1);
        let stored = number(5);
        if length > FRAME_BYTES_MAX || stored > length {
            return Err(ReadError::Damaged("a frame has an impossible length"));
        }
        let mut payload = self.checked(stored)?;
        if stored < length {
            let inflated = read_up_to(&mut DeflateDecoder::new(payload.as_slice()), length + 1);
            let inflated = inflated.ok().filter(|inflated| inflated.len() == length);
            payload = inflated.ok_or(ReadError::Damaged("a frame cannot be decompressed"))?;
        }
        if tag != END {
            return Ok(Some((tag, payload)));
        }
        if !read_up_to(&mut self.input, 1)?.is_empty() {
            return Err(ReadError::Damaged("data follows its end"));
        }
        self.has_ended = true;
        Ok(None)
    }

    /// Reads bytes and the checksum that follows them.
    fn checked(&mut self, length: usize) -> Result<Vec<u8>, ReadError> {
        let bytes = read_up_to(&mut self.input, length)?;
        let mut checksum = [0; 4];
        if bytes.len() < length {
            return Err(ReadError::Truncated);
        }
        self.input.read_exact(&mut checksum)?;
        self.checksum = crc32c_append(self.checksum, &bytes);
        if checksum == self.checksum.to_be_bytes() { Ok(bytes) } else { Err(ReadError::Damaged("a checksum is wrong")) }
    }
}

fn read_up_to(input: &mut dyn Read, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(length.min(2 * 1_024 * 1_024));
    input.take(length as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn decrypt(input: Box<dyn Read + Send>, identities: &Identities) -> Result<Box<dyn Read + Send>, ReadError> {
    if identities.0.is_empty() {
        return Err(ReadError::NeedsIdentity);
    }
    let identities = identities.0.iter().map(Identity::as_age);
    match Decryptor::new_buffered(io::BufReader::new(input)).and_then(|decryptor| decryptor.decrypt(identities)) {
        Ok(decrypted) => Ok(Box::new(decrypted)),
        Err(DecryptError::NoMatchingKeys) => Err(ReadError::WrongIdentity),
        Err(DecryptError::Io(error)) => Err(error.into()),
        Err(_) => Err(ReadError::Damaged("its age header is invalid")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generate_identity;

    const FORMAT: Format = Format { magic: *b"PCSAMPLE", version: 1, name: "sample" };

    fn frames() -> Vec<(u8, Vec<u8>)> {
        vec![(1, b"abc".to_vec()), (2, vec![7; 500]), (2, Vec::new())]
    }

    fn write(format: Format, recipients: &Recipients) -> Vec<u8> {
        let mut writer = FrameWriter::new(Vec::new(), format, recipients).unwrap();
        for (tag, payload) in frames() {
            writer.frame(tag, &payload).unwrap();
        }
        writer.finish().unwrap()
    }

    fn read(file: &[u8], identities: &Identities) -> Result<Vec<(u8, Vec<u8>)>, ReadError> {
        let mut reader = FrameReader::new(Box::new(Cursor::new(file.to_vec())), FORMAT, identities)?;
        std::iter::from_fn(|| reader.next_frame().transpose()).collect()
    }

    fn key_pair() -> (Identities, Recipients) {
        let (identity, recipient) = generate_identity();
        (Identities::parse(&identity).unwrap(), Recipients::parse(&[recipient]).unwrap())
    }

    #[test]
    fn every_truncation_extension_and_changed_byte_is_detected() {
        let (identities, recipients) = key_pair();
        for recipients in [Recipients::default(), recipients] {
            let file = write(FORMAT, &recipients);
            assert_eq!(read(&file, &identities).unwrap(), frames());
            assert!(read(&[&file[..], &[0]].concat(), &identities).is_err());
            for at in 0..file.len() {
                let error = read(&file[..at], &identities).unwrap_err();
                assert!(!recipients.is_empty() || matches!(error, ReadError::Truncated), "{at}: {error}");
                let mut changed = file.clone();
                changed[at] ^= 1;
                assert!(read(&changed, &identities).is_err(), "{at}");
            }
        }
    }

    #[test]
    fn wrong_keys_newer_versions_and_other_files_are_told_apart() {
        let (none, plain) = (Identities::default(), Recipients::default());
        let encrypted = write(FORMAT, &key_pair().1);
        assert!(matches!(read(&encrypted, &none), Err(ReadError::NeedsIdentity)));
        assert!(matches!(read(&encrypted, &key_pair().0), Err(ReadError::WrongIdentity)));
        let newer = write(Format { version: 2, ..FORMAT }, &plain);
        assert!(matches!(read(&newer, &none), Err(ReadError::Newer { found: 2, .. })));
        assert!(matches!(read(b"hello", &none), Err(ReadError::Foreign("sample"))));
    }
}
