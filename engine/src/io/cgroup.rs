//! Reads the memory limit of the process from its cgroup, v1 or v2.

use std::path::{Component, Path, PathBuf};

/// Cgroup v1 writes "no limit" as a number near 2^63.
const LIMIT_BYTES_MAX: u64 = 1 << 50;

/// The lowest limit of the process' cgroup and its ancestors; `None` if none can be read.
pub(crate) fn memory_limit_bytes() -> Option<u64> {
    if piccolo_os::IS_PORTABLE {
        return None;
    }
    lowest_limit(|path| Some(String::from_utf8_lossy(&std::fs::read(path).ok()?).into_owned()))
}

fn lowest_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let mounts = read(Path::new("/proc/self/mountinfo"))?;
    let mut limits = Vec::new();
    for (mount_point, group) in mounts.lines().filter_map(|mount| find_group(mount, &groups)) {
        for directory in group.ancestors().map(|ancestor| mount_point.join(ancestor)) {
            // Above `memory.high`, the kernel throttles a process until it all but stops.
            let files = ["memory.max", "memory.high", "memory.limit_in_bytes"];
            limits.extend(files.iter().filter_map(|file| read(&directory.join(file))));
        }
        // In v1, this also covers the ancestors that a container cannot see.
        let statistics = read(&mount_point.join(group).join("memory.stat")).unwrap_or_default();
        let limit = statistics.lines().find_map(|it| it.strip_prefix("hierarchical_memory_limit "));
        limits.extend(limit.map(str::to_owned));
    }
    let numbers = limits.iter().filter_map(|text| text.trim().parse().ok());
    numbers.filter(|bytes| (1..LIMIT_BYTES_MAX).contains(bytes)).min()
}

/// If this line of `mountinfo` shows the process' memory cgroup: the mount point, and the cgroup's
/// path below it. `groups` has lines `ID:CONTROLLERS:PATH`, with no controllers for v2.
fn find_group<'a>(mount: &str, groups: &'a str) -> Option<(PathBuf, &'a Path)> {
    let has = |list: &str, word| list.split(',').any(|it| it == word);
    let (location, file_system) = mount.split_once(" - ")?;
    let controller = match file_system.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => "",
        ["cgroup", _, options] if has(options, "memory") => "memory",
        _ => return None,
    };
    let mut groups = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (_, group) = groups.find(|(controllers, _)| has(controllers, controller))?;
    let unescape = |path: &str| PathBuf::from(path.replace(r"\040", " ").replace(r"\134", r"\"));
    let mut paths = location.split(' ').skip(3).map(unescape);
    let (root, mount_point) = (paths.next()?, paths.next()?);
    let group = Path::new(group).strip_prefix(root).ok()?;
    group.components().all(|it| it != Component::ParentDir).then_some((mount_point, group))
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1: &str = "4 3 0:6 /a\\134x2db /c rw shared:1 - cgroup cgroup rw,cpu,memory\n\
                      5 3 0:7 / /unified rw - cgroup2 cgroup2 rw";
    const V2: &str = "1 0 8:1 / / rw - ext4 /dev/a rw\n4 3 0:6 / /c rw - cgroup2 cgroup2 rw";

    fn limit(mounts: &str, groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let process = [("/proc/self/mountinfo", mounts), ("/proc/self/cgroup", groups)];
        lowest_limit(|path| {
            let found = process.iter().chain(files).find(|(name, _)| Path::new(name) == path);
            found.map(|(_, text)| format!("{text}\n"))
        })
    }

    #[test]
    fn the_lowest_limit_of_a_group_and_its_ancestors_counts() {
        let files = [
            ("/c/memory.max", "900"),
            ("/c/pod/memory.max", "500"),
            ("/c/pod/a:b/memory.max", "max"),
            ("/c/pod/throttled/memory.high", "300"),
        ];
        assert_eq!(limit(V2, "0::/", &files), Some(900));
        assert_eq!(limit(V2, "0::/pod/a:b", &files), Some(500));
        assert_eq!(limit(V2, "0::/pod/throttled", &files), Some(300));
        assert_eq!(limit(V2, "0::/../outside", &files), None);
    }

    #[test]
    fn a_v1_container_sees_its_group_at_the_mount_point() {
        let groups = "5:pids:/\n4:cpu,memory:/a\\x2db\n0::/";
        let own = ("/c/memory.limit_in_bytes", "700");
        let parent = ("/c/memory.stat", "rss 1\nhierarchical_memory_limit 600");
        assert_eq!(limit(V1, groups, &[own]), Some(700));
        assert_eq!(limit(V1, groups, &[own, parent]), Some(600));
    }

    #[test]
    fn unlimited_and_unreadable_groups_have_no_limit() {
        for text in ["max", "9223372036854771712", "", "0", "-1"] {
            assert_eq!(limit(V2, "0::/", &[("/c/memory.max", text)]), None, "{text}");
        }
        assert_eq!(lowest_limit(|_| None), None);
    }
}
