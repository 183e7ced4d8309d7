//! The memory limit of this process's cgroup, version 1 or 2, and how much of it is used.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Version 1 shows "no limit" as the largest multiple of the page size.
const V1_UNLIMITED: u64 = 1 << 62;
/// The entries of `memory.stat` that the kernel cannot reclaim. The page cache is not among them: it fills any limit, and is
/// dropped before a process is killed.
const V1_UNRECLAIMABLE: &[&str] = &["total_rss", "total_shmem"];
const V2_UNRECLAIMABLE: &[&str] = &[
    "anon",
    "shmem",
    "sock",
    "kernel_stack",
    "pagetables",
    "slab_unreclaimable",
];

/// A limit, and the unreclaimable memory of all processes under it, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemoryUse {
    pub limit: u64,
    pub used: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    V1,
    V2,
}

/// The cgroup whose memory controller accounts for this process.
#[derive(Clone, Debug)]
pub struct MemoryCgroup {
    version: Version,
    directory: PathBuf,
    /// The topmost cgroup that is visible.
    mount: PathBuf,
}

impl MemoryCgroup {
    /// `None` if no cgroup file system shows it.
    pub fn of_process() -> Option<Self> {
        let read = |path| Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned());
        Self::find(&read("/proc/self/cgroup")?, &read("/proc/self/mountinfo")?)
    }

    fn find(cgroups: &str, mounts: &str) -> Option<Self> {
        let has_memory = |list: &str| list.split(',').any(|name| name == "memory");
        let path_where = |matches: &dyn Fn(&str) -> bool| {
            cgroups.lines().find_map(|line| {
                let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
                matches(controllers).then_some(Path::new(path))
            })
        };
        // A system with both versions has the controller in version 1.
        let (version, path) = match path_where(&has_memory) {
            Some(path) => (Version::V1, path),
            None => (Version::V2, path_where(&str::is_empty)?),
        };
        // From the last: a later mount hides an earlier one.
        mounts.lines().rev().find_map(|line| {
            let (place, file_system) = line.split_once(" - ")?;
            let is_controller = match (version, &file_system.split(' ').collect::<Vec<_>>()[..]) {
                (Version::V1, ["cgroup", _, options]) => has_memory(options),
                (Version::V2, ["cgroup2", ..]) => true,
                _ => false,
            };
            let mut fields = place.split(' ').skip(3).map(unescape);
            let (root, mount) = (fields.next()?, fields.next()?);
            let below = path.strip_prefix(root).ok().filter(|_| is_controller)?;
            Some(Self {
                version,
                directory: mount.join(below),
                mount,
            })
        })
    }

    /// Of this cgroup and its ancestors, the one with the least memory left; `None` without a limit. Limits can change at any time.
    pub(crate) fn memory(&self) -> Option<MemoryUse> {
        let visible = self.directory.ancestors();
        let visible = visible.take_while(|directory| directory.starts_with(&self.mount));
        let left = |memory: &MemoryUse| memory.limit.saturating_sub(memory.used);
        match self.version {
            // Its limit includes those of the ancestors, so none is above a cgroup without one.
            Version::V1 => visible.map_while(read_v1).min_by_key(left),
            Version::V2 => visible.filter_map(read_v2).min_by_key(left),
        }
    }
}

/// The limit of this process's cgroup, or else the memory of the machine.
pub(crate) fn memory_limit() -> Option<u64> {
    let of_machine = || {
        let text = fs::read_to_string("/proc/meminfo").ok()?;
        let line = text
            .lines()
            .find_map(|line| line.strip_prefix("MemTotal:"))?;
        Some(line.split_whitespace().next()?.parse::<u64>().ok()? * 1024)
    };
    let own = MemoryCgroup::of_process().and_then(|cgroup| cgroup.memory());
    own.map(|memory| memory.limit).or_else(of_machine)
}

fn read_v1(directory: &Path) -> Option<MemoryUse> {
    let stat = fs::read_to_string(directory.join("memory.stat")).ok()?;
    let limit = sum(&stat, &["hierarchical_memory_limit"]);
    (1..V1_UNLIMITED).contains(&limit).then(|| MemoryUse {
        limit,
        used: sum(&stat, V1_UNRECLAIMABLE),
    })
}

fn read_v2(directory: &Path) -> Option<MemoryUse> {
    let read = |name| fs::read_to_string(directory.join(name)).ok();
    Some(MemoryUse {
        // No limit is `max`.
        limit: read("memory.max")?.trim().parse().ok()?,
        used: sum(&read("memory.stat")?, V2_UNRECLAIMABLE),
    })
}

fn sum(stat: &str, keys: &[&str]) -> u64 {
    let entries = stat.lines().filter_map(|line| line.split_once(' '));
    let wanted = entries.filter(|(key, _)| keys.contains(key));
    wanted
        .filter_map(|(_, value)| value.parse::<u64>().ok())
        .sum()
}

/// A path in `mountinfo`. The names of systemd's units can contain backslashes.
fn unescape(path: &str) -> PathBuf {
    path.replace("\\040", " ").replace("\\134", "\\").into()
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    fn write(mount: &TempDir, path: &str, text: &str) {
        let path = mount.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn memory(cgroups: &str, mounts: &str, mount: &TempDir) -> Option<(u64, u64)> {
        let mounts = mounts.replace("MOUNT", mount.path().to_str().unwrap());
        let found = MemoryCgroup::find(cgroups, &mounts).unwrap().memory();
        found.map(|memory| (memory.limit, memory.used))
    }

    #[test]
    fn version_2_takes_the_ancestor_with_the_least_left_and_no_page_cache() {
        let mount = TempDir::new().unwrap();
        let mounts = "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
                      30 22 0:26 / MOUNT ro,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";
        let memory = || memory("0::/iot.slice/mainstay.service\n", mounts, &mount);
        let stat = "anon 100\nfile 800\nshmem 10\nsock 5\nslab_reclaimable 50\nanon_thp 64\n";
        write(&mount, "iot.slice/mainstay.service/memory.stat", stat);
        write(&mount, "iot.slice/mainstay.service/memory.max", "max\n");
        write(&mount, "iot.slice/memory.stat", "anon 1500\n");
        write(&mount, "iot.slice/memory.max", "max\n");
        assert_eq!(memory(), None);
        write(&mount, "iot.slice/mainstay.service/memory.max", "1000\n");
        assert_eq!(memory(), Some((1_000, 115)));
        write(&mount, "iot.slice/memory.max", "2000\n");
        assert_eq!(memory(), Some((2_000, 1_500)));
    }

    #[test]
    fn version_2_in_a_cgroup_namespace_is_the_mount_itself() {
        let mount = TempDir::new().unwrap();
        write(&mount, "memory.max", "1000\n");
        write(&mount, "memory.stat", "anon 100\n");
        let mounts = "30 22 0:26 / MOUNT ro - cgroup2 cgroup rw\n";
        assert_eq!(memory("0::/\n", mounts, &mount), Some((1_000, 100)));
    }

    #[test]
    fn version_1_is_found_beside_version_2_and_below_the_root_of_a_mount() {
        let mount = TempDir::new().unwrap();
        let cgroups = "5:cpu,cpuacct:/\n4:memory:/pods/a\\x2db/node\n0::/\n";
        let mounts = "31 22 0:27 /pods/a\\134x2db MOUNT ro - cgroup cgroup rw,memory\n\
                      32 22 0:28 / /cpu ro - cgroup cgroup rw,cpu,cpuacct\n\
                      33 22 0:29 / /unified ro - cgroup2 cgroup2 rw\n";
        let stat = |limit: u64, rss: u64| {
            format!("rss 1\nhierarchical_memory_limit {limit}\ntotal_cache 900\ntotal_rss {rss}\n")
        };
        write(
            &mount,
            "node/memory.stat",
            &stat(9_223_372_036_854_771_712, 100),
        );
        assert_eq!(memory(cgroups, mounts, &mount), None);
        write(&mount, "node/memory.stat", &stat(1_000, 100));
        write(&mount, "memory.stat", &stat(1_000, 300));
        assert_eq!(memory(cgroups, mounts, &mount), Some((1_000, 300)));
    }

    #[test]
    fn a_cgroup_that_is_not_mounted_is_not_found() {
        let other = "31 22 0:27 /other /sys/fs/cgroup ro - cgroup2 cgroup2 rw\n";
        for (cgroups, mounts) in [("", ""), ("0::/a\n", "nonsense\n"), ("0::/a\n", other)] {
            assert!(MemoryCgroup::find(cgroups, mounts).is_none(), "{mounts}");
        }
    }
}
