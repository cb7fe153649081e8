//! A file in memory, for a writer of files whose output is sent instead of stored.
//!
//! Invariant: every name leads to the same content.

use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::RwLock;

use super::vfs::{FileId, Files, RawFile};

/// The file, and the directory that has only this file. Clones share the content.
#[derive(Clone, Default)]
pub(crate) struct MemoryFile(Arc<RwLock<Vec<u8>>>);

impl MemoryFile {
    /// Takes all that was written.
    pub(crate) fn take(&self) -> Vec<u8> {
        std::mem::take(&mut self.0.write())
    }
}

fn unsupported<T>() -> io::Result<T> {
    Err(io::ErrorKind::Unsupported.into())
}

impl RawFile for MemoryFile {
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        let content = self.0.read();
        let stored = content.get(offset as usize..offset as usize + bytes.len());
        bytes.copy_from_slice(stored.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut content = self.0.write();
        let end = offset as usize + bytes.len();
        if content.len() < end {
            content.resize(end, 0);
        }
        content[offset as usize..end].copy_from_slice(bytes);
        Ok(())
    }

    fn allocate(&self, _: u64) -> io::Result<()> {
        unsupported()
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.read().len() as u64)
    }

    fn id(&self) -> io::Result<FileId> {
        unsupported()
    }
}

impl Files for MemoryFile {
    fn dir_path(&self) -> &Path {
        Path::new("memory")
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn RawFile>> {
        self.0.write().clear();
        self.open(name)
    }

    fn open(&self, _: &str) -> io::Result<Box<dyn RawFile>> {
        Ok(Box::new(self.clone()))
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        unsupported()
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        unsupported()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        unsupported()
    }

    fn id_of(&self, _: &str) -> io::Result<FileId> {
        unsupported()
    }

    fn sync_dir(&self) -> io::Result<()> {
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<Option<u64>> {
        Ok(None)
    }
}
