//! The key `q`, read without waiting for Enter.

use std::io::{IsTerminal, stdin};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};

use crate::cli::deadline::pause;
use crate::cli::dev::input::may_read_terminal;

const POLL_EVERY: Duration = Duration::from_millis(50);

/// The terminal with line editing and echo off, until this is dropped or a signal ends the program.
pub(super) struct Keyboard {
    /// The terminal's settings before, as `stty -g` prints them.
    saved: String,
    quit: Receiver<()>,
}

impl Keyboard {
    /// `None` unless standard input is a terminal that this process has in the foreground.
    pub(super) fn open() -> Option<Self> {
        if !stdin().is_terminal() {
            return None;
        }
        let (saved, signal) = (stty(&["-g"])?, Arc::new(AtomicUsize::new(0)));
        let (sender, quit) = sync_channel(1);
        let (restored, caught) = (saved.clone(), Arc::clone(&signal));
        let watch = move || {
            while caught.load(Relaxed) == 0 {
                if typed_quit() {
                    sender.try_send(()).unwrap_or_default();
                }
                pause(POLL_EVERY);
            }
            stty(&[&restored]);
            signal_hook::low_level::emulate_default_handler(caught.load(Relaxed) as i32)
        };
        std::thread::Builder::new().name("keyboard".into()).spawn(watch).ok()?;
        for number in [SIGHUP, SIGINT, SIGQUIT, SIGTERM] {
            signal_hook::flag::register_usize(number, Arc::clone(&signal), number as usize).ok()?;
        }
        stty(&["-icanon", "-echo"])?;
        Some(Self { saved, quit })
    }

    /// Waits up to `duration`. Returns whether the user has pressed `q`.
    pub(super) fn quits_within(&self, duration: Duration) -> bool {
        self.quit.recv_timeout(duration).is_ok()
    }
}

impl Drop for Keyboard {
    fn drop(&mut self) {
        stty(&[&self.saved]);
    }
}

fn typed_quit() -> bool {
    let mut keys = [0; 64];
    rustix::io::ioctl_fionread(stdin()).is_ok_and(|bytes| bytes > 0)
        && is_foreground()
        && rustix::io::read(stdin(), &mut keys[..])
            .is_ok_and(|read| keys[..read].iter().any(|key| key.eq_ignore_ascii_case(&b'q')))
}

/// A background job that reads or configures its terminal is stopped.
fn is_foreground() -> bool {
    std::fs::read_to_string("/proc/self/stat").is_ok_and(|stat| may_read_terminal(&stat))
}

fn stty(arguments: &[&str]) -> Option<String> {
    let run = || Command::new("stty").args(arguments).stdin(Stdio::inherit()).output().ok();
    let output = is_foreground().then(run)?.filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
