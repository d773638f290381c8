//! Where files are kept: a folder, or a prefix in a bucket.
//!
//! INVARIANT: a name never refers to a partly written file.

mod bucket;
mod environment;
mod folder;
mod http;
mod transfer;

use std::fmt;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use portcullis_model::Timestamp;

/// A folder or a prefix in a bucket. Cheap to clone. Names are relative to it, and separated by `/`.
#[derive(Clone)]
pub struct Store(Backend);

#[derive(Clone)]
enum Backend {
    Folder(PathBuf),
    Bucket(Arc<bucket::Prefix>),
}

/// A file in a store.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    pub name: String,
    pub bytes: u64,
}

/// A file that is being written. Dropping it discards what was written.
pub struct Upload(Box<dyn Pending>);

trait Pending: Write + Send {
    fn finish(&mut self, existing: Existing) -> Result<(), StoreError>;
}

/// What happens to a file that already has the name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Existing {
    Keep,
    Replace,
}

/// A failure of a store. Requests to a bucket have already been retried.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The location cannot be parsed.
    #[error(
        "`{0}` is not a location for backups: give a path, `s3://BUCKET/KEY`, `gs://BUCKET/KEY` or `az://CONTAINER/KEY`"
    )]
    Location(String),
    #[error("the bucket is not configured: {0}")]
    Configuration(String),
    #[error("`{0}` does not exist")]
    NotFound(String),
    #[error("`{0}` already exists: choose another name, or delete it first")]
    Exists(String),
    /// The object is listed, but cannot be read.
    #[error("`{0}` is in an offline storage class, such as Glacier: restore or rehydrate it in the bucket first")]
    Offline(String),
    /// The service will not complete a multipart upload. The parts are not kept, so the caller must write the file again.
    #[error("the upload of `{0}` was aborted, or conflicted with another request: try again")]
    UploadLost(String),
    /// The location holds another history than the cluster's. `backup create` looks for this text in a node's status.
    #[error(
        "`{0}` holds changes that this cluster lacks, as after a data folder was put back, so it may allow access that was \
         revoked, and nothing is added there: see \"A folder was put back\" in the guide to disaster recovery"
    )]
    Forked(String),
    /// It is unknown whether the location holds another history. `backup create` looks for this text too.
    #[error("`{0}` cannot be examined")]
    Unexamined(String),
    #[error("`{0}` has no backup: check the location, or give the path of a file")]
    NoBackup(String),
    /// The newest backup is ambiguous.
    #[error("`{0}` has backups of several clusters: choose a file from `portcullis backup list`")]
    SeveralClusters(String),
    /// The file system, the network or the service failed.
    #[error("cannot {action} `{location}`: {cause}")]
    Io {
        action: &'static str,
        /// The file or folder.
        location: String,
        cause: io::Error,
    },
    /// The service refused a request.
    #[error("cannot {action} `{location}`: the service answered with status {status}{detail}")]
    Refused {
        action: &'static str,
        /// The object or prefix.
        location: String,
        status: u16,
        /// The error code and message of the service, and the remedy, if known.
        detail: String,
    },
}

impl StoreError {
    /// Whether a bucket failed to answer, as opposed to saying that a file is missing, forbidden or offline.
    pub fn is_outage(&self) -> bool {
        // The operating system never reports this kind.
        matches!(self, Self::Io { cause, .. } if cause.kind() == io::ErrorKind::Other)
    }
}

impl Store {
    /// Parses a folder's path or a [bucket's URL](Self::is_url). Reads the service's environment variables, but does
    /// not access the network.
    pub fn open(location: &str) -> Result<Self, StoreError> {
        if let Some((service, path)) = bucket::Service::of(location) {
            return Ok(Self(Backend::Bucket(Arc::new(bucket::Prefix::new(service, path)?))));
        }
        if location.is_empty() || location == "-" || location.contains("://") {
            return Err(StoreError::Location(location.to_owned()));
        }
        Ok(Self(Backend::Folder(location.into())))
    }

    /// Whether a location starts with `s3://`, `gs://` or `az://`.
    pub fn is_url(location: &str) -> bool {
        bucket::Service::of(location).is_some()
    }

    /// Returns a warning about a path that looks like a mistyped bucket, because the backup would stay on this machine.
    pub fn mistyped_bucket(location: &str) -> Option<String> {
        let is_like_bucket =
            ["s3:", "gs:", "az:", "arn:"].iter().any(|start| location.to_lowercase().starts_with(start));
        (is_like_bucket && !location.contains("://")).then(|| {
            format!(
                "`{location}` is a path on this machine: for a bucket, give `s3://`, `gs://` or `az://` before its name"
            )
        })
    }

    /// Splits a file's path or URL into a store and a name.
    pub fn of_object(location: &str) -> Result<(Self, String), StoreError> {
        let (parent, name) = match location.rsplit_once('/') {
            Some(("", name)) => ("/", name),
            Some(parts) => parts,
            None => (".", location),
        };
        if ["", ".", "..", "-"].contains(&name) || parent.ends_with(":/") {
            return Err(StoreError::Location(location.to_owned()));
        }
        let store = Self::open(parent).map_err(|error| match error {
            StoreError::Location(_) => StoreError::Location(location.to_owned()),
            error => error,
        })?;
        Ok((store, name.to_owned()))
    }

    pub fn folder(&self) -> Option<&Path> {
        match &self.0 {
            Backend::Folder(root) => Some(root),
            Backend::Bucket(_) => None,
        }
    }

    /// Starts writing a file, and creates missing folders.
    pub fn create(&self, name: &str) -> Result<Upload, StoreError> {
        Ok(Upload(match &self.0 {
            Backend::Folder(root) => Box::new(folder::Partial::create(root.join(name))?),
            Backend::Bucket(prefix) => Box::new(transfer::Multipart::new(Arc::clone(prefix), name)?),
        }))
    }

    /// Writes a whole file, and replaces any that has the name.
    pub fn put(&self, name: &str, bytes: &[u8]) -> Result<(), StoreError> {
        let mut upload = self.create(name)?;
        upload.write_all(bytes).map_err(|cause| match cause.downcast() {
            Ok(error) => error,
            Err(cause) => StoreError::Io { action: "write", location: self.locate(name), cause },
        })?;
        upload.0.finish(Existing::Replace)
    }

    pub fn get(&self, name: &str) -> Result<Box<dyn Read + Send>, StoreError> {
        Ok(match &self.0 {
            Backend::Folder(root) => Box::new(folder::open(&root.join(name))?),
            Backend::Bucket(prefix) => Box::new(transfer::Download::start(Arc::clone(prefix), name)?),
        })
    }

    pub fn exists(&self, name: &str) -> Result<bool, StoreError> {
        match &self.0 {
            Backend::Folder(root) => folder::exists(&root.join(name)),
            Backend::Bucket(prefix) => prefix.exists(name),
        }
    }

    /// Returns when an [offline](StoreError::Offline) object was written, which a listing still shows.
    pub(crate) fn offline_written_at(&self, name: &str) -> Result<Timestamp, StoreError> {
        let listed = match &self.0 {
            Backend::Folder(_) => None,
            Backend::Bucket(prefix) => prefix.written_at(name)?,
        };
        listed.ok_or_else(|| StoreError::Offline(self.locate(name)))
    }

    /// Lists the files whose names start with `prefix`, at any depth, in order. A missing folder has none.
    pub fn list(&self, prefix: &str) -> Result<Vec<Entry>, StoreError> {
        let mut entries = match &self.0 {
            Backend::Folder(root) => folder::list(root, prefix)?,
            Backend::Bucket(bucket) => bucket.list(prefix)?,
        };
        entries.sort();
        Ok(entries)
    }

    /// Visits the names in `folder`, which ends with `/`, that sort after `after`, in any order and in constant memory. Neither
    /// they nor `after` include the folder. A bucket sends no earlier names, but a file system has to read them.
    pub fn names_after(&self, folder: &str, after: &str, visit: &mut dyn FnMut(&str)) -> Result<(), StoreError> {
        // Some services ignore the start of a listing.
        let mut visit = |name: &str| {
            if name > after {
                visit(name);
            }
        };
        match &self.0 {
            Backend::Folder(root) => folder::names(&root.join(folder), &mut visit),
            Backend::Bucket(bucket) => bucket.names_after(folder, after, &mut visit),
        }
    }

    /// Lists the immediate subfolders of `prefix`, which is empty or ends with `/`, in order. The names have neither the
    /// prefix nor a slash. A missing folder has none.
    pub fn folders(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        let mut names = match &self.0 {
            Backend::Folder(root) => folder::folders(&root.join(prefix))?,
            Backend::Bucket(bucket) => bucket.folders(prefix)?,
        };
        names.sort();
        names.dedup();
        Ok(names)
    }

    /// Deletes a file if it exists.
    pub fn delete(&self, name: &str) -> Result<(), StoreError> {
        match &self.0 {
            Backend::Folder(root) => folder::delete(&root.join(name)),
            Backend::Bucket(prefix) => prefix.delete(name),
        }
    }

    /// Deletes what killed processes left in `folder`, but not below it. In a bucket, that is the job of a lifecycle rule.
    pub fn remove_abandoned(&self, folder: &str) -> Result<(), StoreError> {
        self.folder().map_or(Ok(()), |root| folder::remove_abandoned(&root.join(folder)))
    }

    /// Returns the path or URL of a file.
    pub fn locate(&self, name: &str) -> String {
        match &self.0 {
            Backend::Folder(root) if root == Path::new(".") => name.to_owned(),
            Backend::Folder(root) => root.join(name).display().to_string(),
            Backend::Bucket(prefix) => prefix.locate(name),
        }
    }
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Backend::Folder(root) => write!(f, "{}", root.display()),
            Backend::Bucket(prefix) => f.write_str(&prefix.locate("")),
        }
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Store({self})")
    }
}

impl Upload {
    /// Makes the file durable and visible. Fails with [`StoreError::Exists`] if the name is taken.
    pub fn finish(mut self) -> Result<(), StoreError> {
        self.0.finish(Existing::Keep)
    }
}

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_appears_only_when_it_is_finished_and_never_replaces_another() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path().join("new").to_str().unwrap()).unwrap();
        let names = |prefix| store.list(prefix).unwrap().into_iter().map(|entry| entry.name).collect::<Vec<_>>();
        assert!(names("").is_empty());
        let [mut first, second, abandoned] = ["a/b", "a/b", "a/c"].map(|name| store.create(name).unwrap());
        first.write_all(b"first").unwrap();
        assert!(names("").is_empty());
        first.finish().unwrap();
        assert!(matches!(second.finish(), Err(StoreError::Exists(_))));
        drop(abandoned);
        assert_eq!(std::fs::read_dir(folder.path().join("new/a")).unwrap().count(), 1);
        assert_eq!(io::read_to_string(store.get("a/b").unwrap()).unwrap(), "first");
        store.put("ab", b"").unwrap();
        assert_eq!(names("a"), ["a/b", "ab"]);
        assert_eq!(names("a/"), ["a/b"]);
        store.delete("ab").unwrap();
        assert!(matches!(store.get("ab"), Err(StoreError::NotFound(_))));
    }

    #[test]
    fn other_schemes_are_not_mistaken_for_folders() {
        for location in ["ftp://host/key", "https://host/key", "s3://bucket", "-", "folder/.."] {
            assert!(matches!(Store::of_object(location), Err(StoreError::Location(_))), "{location}");
        }
    }
}
