//! A disk in memory that keeps only the promises of [`Disk`].

use std::collections::BTreeMap;
use std::io::{Error, ErrorKind, Result};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use relay_accel_disk::{Disk, File};

use crate::Random;

enum Change {
    Write(usize, Vec<u8>),
    Truncate(usize),
}

impl Change {
    fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Self::Truncate(length) => content.resize(*length, 0),
            Self::Write(at, bytes) => {
                content.resize(content.len().max(at + bytes.len()), 0);
                content[*at..][..bytes.len()].copy_from_slice(bytes);
            }
        }
    }
}

#[derive(Default)]
struct Inode {
    cached: Vec<u8>,
    durable: Vec<u8>,
    unsynced: Vec<Change>,
}

#[derive(Default)]
struct State {
    inodes: Vec<Inode>,
    names: BTreeMap<String, usize>,
    durable_names: BTreeMap<String, usize>,
    calls_left: Option<u64>,
    is_full: bool,
}

/// The faulty twin of a real folder. Clones share their files.
#[derive(Clone, Default)]
pub struct FaultyDisk {
    state: Arc<Mutex<State>>,
    /// The path of a subdirectory, with a trailing slash.
    prefix: String,
}

impl FaultyDisk {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn full_name(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn call(&self) -> Result<MutexGuard<'_, State>> {
        let mut state = self.state();
        if let Some(left) = &mut state.calls_left {
            *left = left.checked_sub(1).ok_or_else(|| Error::other("simulated disk failure"))?;
        }
        Ok(state)
    }

    /// Lets so many changes succeed and fails all later ones; `None` repairs the disk.
    pub fn fail_after(&self, calls: Option<u64>) {
        self.state().calls_left = calls;
    }

    /// While the disk is full, no write can extend a file.
    pub fn set_full(&self, is_full: bool) {
        self.state().is_full = is_full;
    }

    /// Keeps, tears or loses each unsynced change, independently of the others.
    pub fn cut_power(&self, random: &mut Random) {
        let state = &mut *self.state();
        state.durable_names.retain(|name, _| state.names.contains_key(name) || random.chance(0.5));
        state.durable_names.extend(state.names.clone().into_iter().filter(|_| random.chance(0.5)));
        // A rename is atomic: the old name does not survive beside the new one.
        let kept = state.durable_names.clone();
        let is_renamed = |old: &String, inode: usize| {
            state.names.iter().any(|(new, at)| *at == inode && new != old && kept.get(new) == Some(at))
        };
        state.durable_names.retain(|name, inode| !is_renamed(name, *inode));
        state.names.clone_from(&state.durable_names);
        for inode in &mut state.inodes {
            for mut change in inode.unsynced.drain(..) {
                match (random.below(3), &mut change) {
                    (0, _) => continue,
                    (1, Change::Write(_, bytes)) => bytes.truncate(random.below(bytes.len() as u64) as usize),
                    _ => {}
                }
                change.apply(&mut inode.durable);
            }
            inode.cached.clone_from(&inode.durable);
        }
    }

    /// Flips one bit of one file, or loses the file.
    pub fn damage(&self, random: &mut Random) {
        let state = &mut *self.state();
        let chosen = state.names.iter().nth(random.below(state.names.len() as u64) as usize);
        let Some((name, inode)) = chosen.map(|(name, inode)| (name.clone(), &mut state.inodes[*inode])) else { return };
        if inode.cached.is_empty() || random.chance(0.3) {
            state.names.remove(&name);
            state.durable_names.remove(&name);
        } else {
            let at = random.below(inode.cached.len() as u64) as usize;
            inode.cached[at] ^= 1 << random.below(8);
            inode.durable.clone_from(&inode.cached);
            inode.unsynced.clear();
        }
    }
}

impl Disk for FaultyDisk {
    fn path(&self, name: &str) -> PathBuf {
        self.full_name(name).into()
    }

    fn list(&self) -> Result<Vec<String>> {
        let entry = |name: &String| Some(name.strip_prefix(&self.prefix)?.split('/').next()?.to_owned());
        let mut names: Vec<_> = self.state().names.keys().filter_map(entry).collect();
        names.dedup();
        Ok(names)
    }

    fn open(&self, name: &str) -> Result<Box<dyn File>> {
        let state = &mut *self.call()?;
        let inode = *state.names.entry(self.full_name(name)).or_insert_with(|| {
            state.inodes.push(Inode::default());
            state.inodes.len() - 1
        });
        Ok(Box::new(Handle(self.clone(), inode)))
    }

    fn read(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let state = self.state();
        Ok(state.names.get(&self.full_name(name)).map(|inode| state.inodes[*inode].cached.clone()))
    }

    fn rename(&self, from: &str, to: &str) -> Result<()> {
        let mut state = self.call()?;
        let inode = state.names.remove(&self.full_name(from)).ok_or(ErrorKind::NotFound)?;
        state.names.insert(self.full_name(to), inode);
        Ok(())
    }

    fn remove(&self, name: &str) -> Result<()> {
        self.call()?.names.remove(&self.full_name(name)).map(drop).ok_or(ErrorKind::NotFound.into())
    }

    fn sync(&self) -> Result<()> {
        let state = &mut *self.call()?;
        let is_here = |name: &str| name.strip_prefix(&self.prefix).is_some_and(|rest| !rest.contains('/'));
        state.durable_names.retain(|name, _| !is_here(name));
        state.durable_names.extend(state.names.clone().into_iter().filter(|(name, _)| is_here(name)));
        Ok(())
    }

    fn folder(&self, name: &str) -> Result<Arc<dyn Disk>> {
        Ok(Arc::new(Self { state: self.state.clone(), prefix: self.full_name(name) + "/" }))
    }

    fn remove_folder(&self, name: &str) -> Result<()> {
        let (mut state, prefix) = (self.call()?, self.full_name(name) + "/");
        state.names.retain(|name, _| !name.starts_with(&prefix));
        state.durable_names.retain(|name, _| !name.starts_with(&prefix));
        Ok(())
    }
}

struct Handle(FaultyDisk, usize);

impl Handle {
    fn change(&self, change: Change) -> Result<()> {
        let state = &mut *self.0.call()?;
        let inode = &mut state.inodes[self.1];
        if state.is_full && matches!(&change, Change::Write(at, bytes) if at + bytes.len() > inode.cached.len()) {
            return Err(ErrorKind::StorageFull.into());
        }
        change.apply(&mut inode.cached);
        inode.unsynced.push(change);
        Ok(())
    }
}

impl File for Handle {
    fn length(&self) -> Result<u64> {
        Ok(self.0.state().inodes[self.1].cached.len() as u64)
    }

    fn read_at(&self, position: u64, buffer: &mut [u8]) -> Result<()> {
        let range = position as usize..position as usize + buffer.len();
        buffer.copy_from_slice(self.0.state().inodes[self.1].cached.get(range).ok_or(ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&self, position: u64, bytes: &[u8]) -> Result<()> {
        self.change(Change::Write(position as usize, bytes.to_vec()))
    }

    fn truncate(&self, length: u64) -> Result<()> {
        self.change(Change::Truncate(length as usize))
    }

    fn sync(&self) -> Result<()> {
        let inode = &mut self.0.call()?.inodes[self.1];
        inode.unsynced.drain(..).for_each(|change| change.apply(&mut inode.durable));
        Ok(())
    }
}
