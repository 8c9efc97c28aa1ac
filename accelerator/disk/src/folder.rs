//! The real disk.

use std::fs;
use std::io::{Error, ErrorKind, Result};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::{Disk, File};

/// A directory, locked against other users of this type until it is dropped.
pub struct Folder {
    path: PathBuf,
    handle: fs::File,
}

impl Folder {
    /// Creates the directory durably if necessary, and locks it.
    pub fn lock(path: &Path) -> Result<Self> {
        let path = std::path::absolute(path)?;
        let missing = path.ancestors().take_while(|folder| !folder.exists()).count();
        fs::create_dir_all(&path).map_err(|error| Error::new(error.kind(), format!("{}: {error}", path.display())))?;
        for parent in path.ancestors().skip(1).take(missing) {
            fs::File::open(parent)?.sync_all()?;
        }
        let handle = fs::File::open(&path)?;
        rustix::fs::flock(&handle, rustix::fs::FlockOperation::NonBlockingLockExclusive).map_err(|_| {
            let text = format!("{} is in use; stop the process that holds it, or use another folder", path.display());
            Error::new(ErrorKind::ResourceBusy, text)
        })?;
        Ok(Self { path, handle })
    }
}

impl Disk for Folder {
    fn path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    fn list(&self) -> Result<Vec<String>> {
        fs::read_dir(&self.path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn open(&self, name: &str) -> Result<Box<dyn File>> {
        Ok(Box::new(fs::File::options().read(true).write(true).create(true).truncate(false).open(self.path(name))?))
    }

    fn read(&self, name: &str) -> Result<Option<Vec<u8>>> {
        match fs::read(self.path(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            other => other.map(Some),
        }
    }

    fn rename(&self, from: &str, to: &str) -> Result<()> {
        fs::rename(self.path(from), self.path(to))
    }

    fn remove(&self, name: &str) -> Result<()> {
        fs::remove_file(self.path(name))
    }

    fn sync(&self) -> Result<()> {
        self.handle.sync_all().map_err(Error::other)
    }
}

impl File for fs::File {
    fn read_at(&self, position: u64, buffer: &mut [u8]) -> Result<()> {
        self.read_exact_at(buffer, position)
    }

    fn write_at(&self, position: u64, bytes: &[u8]) -> Result<()> {
        self.write_all_at(bytes, position)
    }

    fn truncate(&self, length: u64) -> Result<()> {
        self.set_len(length)
    }

    fn sync(&self) -> Result<()> {
        self.sync_data().map_err(Error::other)
    }
}
