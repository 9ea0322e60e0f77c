//! Simulated shared memory: it survives a kill and is lost in a power cut.
use super::SimIo;
use crate::io::shared::{Region, SharedMemory};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

struct SimRegion {
    io: SimIo,
    path: PathBuf,
}

impl Region for SimRegion {
    fn bytes(&self) -> usize {
        self.io.disk.borrow().regions[&self.path].len()
    }

    fn read(&self, at: usize, out: &mut [u8]) {
        out.copy_from_slice(&self.io.disk.borrow().regions[&self.path][at..at + out.len()]);
    }

    fn write(&mut self, at: usize, bytes: &[u8]) {
        let mut disk = self.io.disk.borrow_mut();
        let region = disk.regions.get_mut(&self.path).expect("nobody writes to a removed region");
        Rc::make_mut(region)[at..at + bytes.len()].copy_from_slice(bytes);
    }

    fn publish(&mut self, at: usize, value: u64) {
        self.write(at, &value.to_le_bytes());
    }
}

impl SharedMemory for SimIo {
    fn create_region(&self, dir: &Path, _: &Path, bytes: usize) -> io::Result<(PathBuf, Box<dyn Region>)> {
        let mut disk = self.disk.borrow_mut();
        let path = dir.join(format!("ring-{:016x}", disk.random()));
        disk.regions.insert(path.clone(), Rc::new(vec![0; bytes]));
        Ok((path.clone(), Box::new(SimRegion { io: self.clone(), path })))
    }

    fn open_region(&self, path: &Path, _: &Path) -> io::Result<Option<Box<dyn Region>>> {
        let exists = self.disk.borrow().regions.contains_key(path);
        Ok(exists.then(|| Box::new(SimRegion { io: self.clone(), path: path.to_owned() }) as _))
    }

    fn remove_region(&self, path: &Path) -> io::Result<()> {
        self.disk.borrow_mut().regions.remove(path).map(drop).ok_or_else(super::disk::not_found)
    }
}
