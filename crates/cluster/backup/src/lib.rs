//! Backup files and change archives: their format, their encryption, and the folders and S3 buckets that hold them.
//!
//! A file is a sequence of checksummed [frames](FrameWriter), optionally inside an age envelope. A backup's frames hold
//! a [`Manifest`] and the rows of the state. A [`Store`] makes a file visible only once it is complete. All I/O blocks.
//!
//! This crate is internal: its API may change in any release. The file format is stable.

pub mod archive;
pub mod catalog;
mod checksum;
mod file;
mod frames;
mod keys;
mod manifest;
mod receipt;
pub mod source;
mod store;

pub use checksum::Checksum;
pub use file::{BackupReader, BackupWriter, Totals, WriteError};
pub use frames::{Format, FrameReader, FrameWriter, ReadError};
pub use keys::{Identities, KeyError, Recipients, generate_identity};
pub use manifest::{BackedUpShard, Manifest, Secret};
pub use receipt::{Depth, Receipt};
pub use store::{Entry, Store, StoreError, Upload};
