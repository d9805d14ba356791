//! Keeps what only Linux has inside the crate `os`. These rules know the usual names; the stage
//! `macos` finds every call that does not compile.

use crate::PURE;
use crate::sources::{code_lines, non_test_lines, product_files, report};

/// Parts of names that std, rustix and socket2 lack on macOS.
const LINUX_NAMES: &str = "os::linux Advice::Linux mremap memfd_ timerfd eventfd epoll:: inotify \
    pidfd fadvise ::Boottime MonotonicCoarse RealtimeCoarse CpuSet sched_get sched_set gettid \
    prctl death_signal ::NOSIGNAL ::TMPFILE ::UCLEAN tcp_user_timeout quickack notsent_lowat \
    tcp_cork abstract_name socket_peercred sendmmsg pipe_with";

/// They read `/proc` directly, and work without it.
const PROC_READERS: [&str; 4] = [
    "engine/src/admin/metrics/process.rs",
    "engine/src/config/resolve.rs",
    "engine/src/io/cgroup.rs",
    "common/program/src/process_list.rs",
];

#[test]
fn calls_that_only_linux_has_are_in_the_os_crate() {
    let mut files = product_files();
    files.retain(|file| !file.path.starts_with("common/os/src/linux"));
    report(&files, |_, text| {
        let names: Vec<&str> = LINUX_NAMES.split(' ').filter(|name| text.contains(name)).collect();
        code_lines(text)
            .filter_map(|(at, line)| {
                let name = names.iter().find(|name| line.contains(*name))?;
                Some((at, format!("macOS lacks {name}: add both variants to piccolo-os")))
            })
            .collect()
    });
}

#[test]
fn the_product_reads_proc_through_the_os_crate() {
    let mut files = product_files();
    files.retain(|file| {
        let path = file.path.as_str();
        let is_exempt = path.starts_with("common/os/src/linux") || PROC_READERS.contains(&path);
        !is_exempt && !file.is_test() && !path.starts_with("tests/")
    });
    report(&files, |_, text| {
        non_test_lines(text)
            .filter(|(_, line)| line.contains("\"/proc") || line.contains("\"/sys/"))
            .map(|(at, _)| (at, "macOS lacks this file: see piccolo_os::read_proc".to_owned()))
            .collect()
    });
}

#[test]
fn pure_code_uses_the_os_crate_only_for_memory() {
    let mut files = product_files();
    files.retain(|file| PURE.iter().any(|folder| file.path.starts_with(&format!("{folder}/"))));
    report(&files, |_, text| {
        non_test_lines(text)
            .filter(|(_, line)| line.contains("piccolo_os") && !line.contains("os::memory"))
            .map(|(at, _)| (at, "a system call in pure code".to_owned()))
            .collect()
    });
}
