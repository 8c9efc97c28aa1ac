//! Which CPUs the shards run on, and which memory they use.

use std::path::Path;
use std::{fs, io};

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::{Code, Result};

const NODES_MAX: usize = 1024;

/// Where one shard runs. The default leaves it to the kernel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// The CPU that its thread is pinned to.
    pub cpu: Option<usize>,
    /// The NUMA node that its memory is bound to.
    pub node: Option<usize>,
}

impl Placement {
    pub(super) fn apply(self) -> io::Result<()> {
        if let Some(cpu) = self.cpu {
            let mut set = CpuSet::new();
            set.set(cpu);
            sched_setaffinity(None, &set)?;
        }
        let Some(node) = self.node else { return Ok(()) };
        let mut mask = [0_u64; NODES_MAX / 64];
        mask[node / 64] = 1 << (node % 64);
        // SAFETY: the kernel reads one bit fewer than the count says, which is exactly the mask.
        let result = unsafe { libc::syscall(libc::SYS_set_mempolicy, libc::MPOL_BIND, mask.as_ptr(), NODES_MAX + 1) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }
}

struct Cpu {
    id: usize,
    node: usize,
    /// The lowest id among the hyperthreads of its core.
    core: usize,
}

/// The CPUs that this process may use.
pub struct Topology(Vec<Cpu>);

impl Topology {
    /// Reads it from the kernel.
    pub fn current() -> Result<Self> {
        let allowed = sched_getaffinity(None)?;
        let describe = |id: usize| {
            let folder = Path::new("/sys/devices/system/cpu").join(format!("cpu{id}"));
            let mut entries = fs::read_dir(&folder).into_iter().flatten().flatten();
            let node = entries.find_map(|entry| entry.file_name().to_str()?.strip_prefix("node")?.parse().ok());
            let siblings = fs::read_to_string(folder.join("topology/thread_siblings_list")).unwrap_or_default();
            let core = siblings.split(['-', ',', '\n']).next().and_then(|first| first.parse().ok());
            Cpu { id, node: node.unwrap_or(0), core: core.unwrap_or(id) }
        };
        Ok(Self((0..CpuSet::MAX_CPU).filter(|id| allowed.is_set(*id)).map(describe).collect()))
    }

    /// The shards of an allocation mode: `auto` (one, not pinned), `all`, a count, a range `a..b` of CPUs, `numa:auto`,
    /// or `numa:nodes=0,1;cores=4;no_ht=true`.
    pub fn allocate(&self, mode: &str) -> Result<Vec<Placement>> {
        self.parse(mode).filter(|shards| !shards.is_empty()).ok_or_else(|| {
            let ids: Vec<_> = self.0.iter().map(|cpu| cpu.id).collect();
            let modes = "auto, all, a count, a range such as 0..2, numa:auto or numa:nodes=0;cores=2;no_ht=true";
            Code::InvalidConfig.because(format!("expected shards to be {modes}, within the CPUs {ids:?}, got {mode:?}"))
        })
    }

    fn parse(&self, mode: &str) -> Option<Vec<Placement>> {
        let pinned = |cpu: &Cpu| Placement { cpu: Some(cpu.id), node: None };
        match (mode, mode.strip_prefix("numa:"), mode.split_once("..")) {
            ("auto", ..) => Some(vec![Placement::default()]),
            ("all", ..) => Some(self.0.iter().map(pinned).collect()),
            (_, Some("auto"), _) => self.by_node("no_ht=true"),
            (_, Some(options), _) => self.by_node(options),
            (_, _, Some((from, to))) => (from.parse().ok()?..to.parse().ok()?)
                .map(|id: usize| self.0.iter().find(|cpu| cpu.id == id).map(pinned))
                .collect(),
            _ => Some(self.0.iter().cycle().take(mode.parse::<u8>().ok()?.into()).map(pinned).collect()),
        }
    }

    fn by_node(&self, options: &str) -> Option<Vec<Placement>> {
        let mut nodes: std::collections::BTreeSet<_> = self.0.iter().map(|cpu| cpu.node).collect();
        let (mut cores, mut skips_hyperthreads) = (None, false);
        for option in options.split(';') {
            match option.split_once('=')? {
                ("nodes", list) => nodes = list.split(',').map(|node| node.parse().ok()).collect::<Option<_>>()?,
                ("cores", count) => cores = Some(count.parse().ok()?),
                ("no_ht", flag) => skips_hyperthreads = flag.parse().ok()?,
                _ => return None,
            }
        }
        let is_usable =
            |cpu: &&Cpu| !skips_hyperthreads || self.0.iter().all(|other| other.core != cpu.core || other.id >= cpu.id);
        let mut shards = Vec::new();
        for node in nodes {
            let cpus: Vec<_> = self.0.iter().filter(|cpu| cpu.node == node).filter(is_usable).collect();
            shards.extend(
                cpus.get(..cores.unwrap_or(cpus.len().max(1)))?
                    .iter()
                    .map(|cpu| Placement { cpu: Some(cpu.id), node: Some(node) }),
            );
        }
        Some(shards)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_choose_cpus_on_two_nodes_with_hyperthreads() {
        let machine = Topology((0..8).map(|id| Cpu { id, node: id % 4 / 2, core: id % 4 }).collect());
        let cpus = |mode| machine.allocate(mode).unwrap().iter().filter_map(|shard| shard.cpu).collect::<Vec<_>>();
        assert_eq!(cpus("all").len(), 8);
        assert_eq!(cpus("2"), [0, 1]);
        assert_eq!(cpus("5..7"), [5, 6]);
        assert_eq!(cpus("numa:auto"), [0, 1, 2, 3]);
        assert_eq!(cpus("numa:nodes=1;cores=3"), [2, 3, 6]);
        assert_eq!(machine.allocate("numa:cores=1").unwrap()[1], Placement { cpu: Some(2), node: Some(1) });
        for mode in ["", "0", "-1", "7..9", "3..3", "numa:nodes=2", "numa:cores=3;no_ht=true", "numa:x=1"] {
            assert!(machine.allocate(mode).is_err(), "{mode}");
        }
    }
}
