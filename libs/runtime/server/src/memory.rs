//! The memory that this process may use, from which a server sizes its caches.

use std::fs;
use std::path::Path;

/// The machine's memory, or less if a control group limits this process. `None` where neither is known.
#[must_use]
pub fn usable_bytes() -> Option<u64> {
    usable_bytes_below(Path::new("/"))
}

fn usable_bytes_below(root: &Path) -> Option<u64> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    groups.lines().filter_map(|line| group_limit(root, line)).chain(machine_bytes(root)).min()
}

fn machine_bytes(root: &Path) -> Option<u64> {
    let text = fs::read_to_string(root.join("proc/meminfo")).ok()?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.trim().trim_end_matches(" kB").parse::<u64>().ok()?.checked_mul(1024)
}

/// The lowest limit of the group in a line of `/proc/self/cgroup`, and of its ancestors. A container may see its
/// own group as the root of the hierarchy, so a group without a directory is skipped.
fn group_limit(root: &Path, line: &str) -> Option<u64> {
    let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
    let (mount, files): (_, &[_]) = match controllers {
        "" => ("sys/fs/cgroup", &["memory.max", "memory.high"]),
        _ if controllers.split(',').any(|name| name == "memory") => {
            ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
        }
        _ => return None,
    };
    let groups = Path::new(group.trim_start_matches('/')).ancestors();
    let paths =
        groups.flat_map(|group| files.iter().map(move |file| root.join(mount).join(group).join(file)));
    // Without a limit, the file holds `max`.
    paths.filter_map(|path| fs::read_to_string(path).ok()?.trim().parse().ok()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: (&str, &str) = ("proc/meminfo", "MemTotal:        8388608 kB\nMemFree:  12 kB\n");

    fn usable(files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().expect("a directory");
        for (name, text) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().expect("a parent")).expect("create it");
            fs::write(path, text).expect("write it");
        }
        usable_bytes_below(root.path())
    }

    #[test]
    fn without_a_lower_limit_it_is_the_memory_of_the_machine() {
        assert_eq!(usable(&[]), None);
        assert_eq!(usable(&[MACHINE]), Some(8 << 30));
        let unlimited = ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(usable(&[MACHINE, ("proc/self/cgroup", "4:memory:/\n"), unlimited]), Some(8 << 30));
    }

    #[test]
    fn the_lowest_limit_of_a_group_and_its_ancestors_counts() {
        let files = [
            MACHINE,
            ("proc/self/cgroup", "0::/pods/kvd\n"),
            ("sys/fs/cgroup/pods/kvd/memory.max", "max\n"),
            ("sys/fs/cgroup/pods/memory.max", "3000\n"),
            ("sys/fs/cgroup/other/memory.max", "1\n"),
            ("sys/fs/cgroup/pods/kvd/memory.high", "2000\n"),
        ];
        assert_eq!(usable(&files), Some(2000));
        assert_eq!(usable(&files[..5]), Some(3000));
    }

    #[test]
    fn a_container_finds_its_limit_at_the_root_of_the_hierarchy() {
        let groups = ("proc/self/cgroup", "5:cpu,cpuacct:/docker/1f\n4:memory:/docker/1f\n0::/\n");
        let limit = ("sys/fs/cgroup/memory/memory.limit_in_bytes", "4096\n");
        assert_eq!(usable(&[MACHINE, groups, limit]), Some(4096));
    }
}
