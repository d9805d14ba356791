use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};

use super::os;

fn now() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap()
}

#[test]
fn a_timer_ends_a_poll_at_its_latest_deadline_and_only_once() {
    let mut timer = os::Timer::new().unwrap();
    let deadline = now() + Duration::from_millis(5);
    timer.arm(Duration::ZERO).unwrap();
    timer.arm(deadline).unwrap();
    let timeout = timer.poll_timeout().map(|timeout| timeout.try_into().unwrap());
    let mut polled = timer.descriptor().map(|it| PollFd::from_borrowed_fd(it, PollFlags::IN));
    assert!(timeout.is_some() || polled.is_some());
    poll(polled.as_mut_slice(), timeout.as_ref()).unwrap();
    assert!(now() >= deadline);
    assert_eq!(timer.poll_timeout().unwrap_or_default(), Duration::ZERO);
    assert_eq!(timer.poll_timeout(), None);
}

#[test]
fn sending_to_a_closed_connection_is_an_error() {
    let (socket, peer) = UnixStream::pair().unwrap();
    drop(peer);
    assert_eq!(rustix::net::send(&socket, b"x", os::SEND_FLAGS), Err(Errno::PIPE));
}

#[test]
fn an_unnamed_file_is_invisible_until_it_is_linked() {
    let name = format!("piccolo-os-{}-{}", std::process::id(), os::IS_PORTABLE);
    let directory = std::env::temp_dir().join(name);
    fs::create_dir(&directory).unwrap();
    let file = os::create_unnamed_file(&directory, File::options().write(true).clone());
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
    if let Some(mut file) = file {
        let path = directory.join("file");
        file.write_all(b"x").unwrap();
        os::link_unnamed_file(&file, &path).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"x");
        let again = os::link_unnamed_file(&file, &path);
        assert_eq!(again.unwrap_err().kind(), ErrorKind::AlreadyExists);
    }
    fs::remove_dir_all(directory).unwrap();
}

#[test]
fn a_thread_can_be_pinned_to_each_allowed_core() {
    let cores = os::allowed_cores();
    assert_eq!([cores.is_empty(), os::thread_id().is_none()], [os::IS_PORTABLE; 2]);
    for core in cores {
        os::set_affinity(os::thread_id().unwrap(), &[core]).unwrap();
        assert_eq!(os::allowed_cores(), [core]);
    }
}

#[test]
fn only_the_linux_variant_reads_proc() {
    let name = os::read_proc("sys/kernel/ostype").ok();
    assert_eq!(name.as_deref(), (!os::IS_PORTABLE).then_some("Linux\n"));
}

#[test]
fn only_the_linux_variant_has_abstract_addresses() {
    let is_path = |text: &str| os::unix_address(text.as_ref()).unwrap().as_pathname().is_some();
    assert_eq!(["a@b", "@b"].map(is_path), [true, os::IS_PORTABLE]);
}
