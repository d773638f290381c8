//! Backup files and change archives: their format, their encryption, and the folders and S3 buckets that hold them.
