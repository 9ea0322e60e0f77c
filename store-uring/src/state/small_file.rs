//! Reads and saves a small JSON file in the format and copies that its row gives it. The broker's metadata tables call
//! [`json_table`] themselves, because they have Apache's dialect of JSON, and a damaged one may stop the start.
//!
//! A *row* is a [`StoreFile`], a constant in `store_files.rs`. The file lies at the path `relative` below the store's
//! root, and some have a `second` copy, for when the first is lost or damaged. By its `format`, it is one of these:
//!
//! - `Plain` JSON, or `Sealed` in an *envelope*, which adds a checksum to the same file.
//! - A table, which has its former version in a `.bak` file and its checksums in a `.sum` file. These are the other
//!   formats, except `Folder`, for which nothing here may be called.
use crate::io::Io;
use crate::state::json_table::{self, Broken};
use crate::{StoreError, file_failed};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::Path;
use uringmq_config::store_file::if_usable;
use uringmq_proto::small_file::{Chosen, choose};
use uringmq_proto::store_files::{Format, StoreFile};

#[expect(async_fn_in_trait, reason = "its futures stay on one thread")]
pub trait SmallFile {
    /// Replaces one copy after the other, atomically and durably. Saves of one file must not overlap.
    async fn save<I: Io>(&self, io: &I, root: &Path, value: &impl Serialize) -> Result<(), StoreError>;

    /// Reads a file that has one copy. Returns `None` if it is missing or damaged.
    async fn load<I: Io, T: DeserializeOwned>(&self, io: &I, root: &Path) -> Result<Option<T>, StoreError>;

    /// Reads both copies. If only one is usable, returns that. If both are, `prefers_second` gets the main copy and the
    /// second, and decides.
    async fn load_newer<I: Io, T: DeserializeOwned>(
        &self,
        io: &I,
        root: &Path,
        prefers_second: impl FnOnce(&T, &T) -> bool,
    ) -> Result<Option<Chosen<T>>, StoreError>;
}

impl SmallFile for StoreFile {
    async fn save<I: Io>(&self, io: &I, root: &Path, value: &impl Serialize) -> Result<(), StoreError> {
        let text = self.encode(value).map_err(|error| file_failed("encode", &self.path(root), error))?;
        for path in self.copies(root) {
            match self.format {
                Format::Plain | Format::Sealed(_) => json_table::save_without_backup(io, &path, &text).await?,
                _ => json_table::save(io, &path, &text).await?,
            }
        }
        Ok(())
    }

    async fn load<I: Io, T: DeserializeOwned>(&self, io: &I, root: &Path) -> Result<Option<T>, StoreError> {
        load_copy(self, io, &self.path(root)).await
    }

    async fn load_newer<I: Io, T: DeserializeOwned>(
        &self,
        io: &I,
        root: &Path,
        prefers_second: impl FnOnce(&T, &T) -> bool,
    ) -> Result<Option<Chosen<T>>, StoreError> {
        let main = self.load(io, root).await?;
        let second = match self.second {
            Some(second) => load_copy(self, io, &root.join(second)).await?,
            None => None,
        };
        Ok(choose(main, second, prefers_second))
    }
}

async fn load_copy<I: Io, T: DeserializeOwned>(file: &StoreFile, io: &I, path: &Path) -> Result<Option<T>, StoreError> {
    let parse = |text: &[u8]| file.decode::<T>(text).map_err(|error| error.to_string());
    match file.format {
        Format::Plain | Format::Sealed(_) => {
            Ok(json_table::read(io, path).await?.and_then(|text| if_usable(path, file.decode(&text))))
        }
        Format::PrivateTable => json_table::load_private(io, path, Broken::StartWithout, parse).await,
        _ => json_table::load_or(io, path, Broken::StartWithout, parse).await,
    }
}
