//! What we need of an object store. [`open`] makes the one that the configs name.

pub mod folder;
#[cfg(feature = "s3")]
mod s3;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_metadata::config::broker::BucketConfig;

use crate::error::BucketError;

pub type Call<'a, T> = BoxFuture<'a, Result<T, BucketError>>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listed {
    pub key: String,
    pub bytes: u64,
}

/// A part of a listing.
#[derive(Clone, Debug, Default)]
pub struct ListedPage {
    pub objects: Vec<Listed>,
    /// The token for the next page, if there is one.
    pub next: Option<String>,
}

/// A finished write or deletion shows in all later calls. An object appears whole or not at all.
/// Each call makes one attempt, which fails when it makes no progress, however long it has taken.
pub trait ObjectStore: Send + Sync {
    fn put<'a>(&'a self, key: &'a str, content: Bytes) -> Call<'a, ()>;

    /// Returns less than `range` if the object is shorter.
    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Call<'a, Bytes>;

    /// The objects below `prefix`, which ends with a slash, in the order of their keys.
    fn list<'a>(&'a self, prefix: &'a str, token: Option<&'a str>) -> Call<'a, ListedPage>;

    /// Like [`ObjectStore::list`], with pages of one object if the store lets callers choose.
    fn list_singly<'a>(&'a self, prefix: &'a str, token: Option<&'a str>) -> Call<'a, ListedPage> {
        self.list(prefix, token)
    }

    /// Succeeds if there is no such object.
    fn delete<'a>(&'a self, key: &'a str) -> Call<'a, ()>;
}

/// Checks the settings, and sends no request.
pub fn open(config: &BucketConfig) -> Result<Arc<dyn ObjectStore>, BucketError> {
    if let Some(folder) = config.folder() {
        return Ok(Arc::new(folder::FolderStore::new(folder)));
    }
    let reason = match config.in_s3() {
        #[cfg(feature = "s3")]
        Some((name, prefix)) => return Ok(Arc::new(s3::S3Store::new(name, prefix, &config.s3)?)),
        #[cfg(not(feature = "s3"))]
        Some(_) => {
            "this build of Ottla cannot use S3. Take a package or the image, build it with \"cargo \
             build --release --features s3\", or set bucket.url to a directory"
        }
        None => "no bucket is configured: set bucket.url",
    };
    Err(BucketError::Refused(reason.to_owned()))
}
