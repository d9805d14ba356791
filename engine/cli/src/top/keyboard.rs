//! Detects the key `q` for `piccolo top`, without waiting for Enter.

use std::io::stdin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};

use crate::deadline::pause;
use crate::terminal::is_foreground;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Watches the terminal for the key `q`. Line editing and echo are off until this is dropped or a
/// signal terminates the program.
pub(super) struct Keyboard {
    /// The terminal's original settings.
    original_settings: Termios,
    /// Receives a message when the user has typed `q`.
    quit: Receiver<()>,
}

impl Keyboard {
    /// Turns line editing and echo off, and starts a thread that watches for `q` and restores the
    /// terminal on a fatal signal. `None` unless standard input is a terminal that this process has
    /// in the foreground.
    pub(super) fn open() -> Option<Self> {
        if !is_foreground() {
            return None;
        }
        let (original_settings, signal) = (tcgetattr(stdin()).ok()?, Arc::new(AtomicUsize::new(0)));
        let (sender, quit) = sync_channel(1);
        let (restored, caught) = (original_settings.clone(), Arc::clone(&signal));
        let watch = move || {
            while caught.load(Relaxed) == 0 {
                if has_typed_quit() {
                    sender.try_send(()).unwrap_or_default();
                }
                pause(POLL_INTERVAL);
            }
            apply_terminal_settings(&restored);
            signal_hook::low_level::emulate_default_handler(caught.load(Relaxed) as i32)
        };
        std::thread::Builder::new().name("keyboard".into()).spawn(watch).ok()?;
        for number in [SIGHUP, SIGINT, SIGQUIT, SIGTERM] {
            signal_hook::flag::register_usize(number, Arc::clone(&signal), number as usize).ok()?;
        }
        let mut unbuffered = original_settings.clone();
        unbuffered.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        apply_terminal_settings(&unbuffered).then(|| Self { original_settings, quit })
    }

    /// Waits up to `duration`. Returns whether the user has pressed `q`.
    pub(super) fn wait_for_quit_key(&self, duration: Duration) -> bool {
        self.quit.recv_timeout(duration).is_ok()
    }
}

impl Drop for Keyboard {
    fn drop(&mut self) {
        apply_terminal_settings(&self.original_settings);
    }
}

/// Consumes waiting input without blocking, and returns whether it had a `q` or `Q`. Reads nothing
/// in the background.
fn has_typed_quit() -> bool {
    let mut keys = [0; 64];
    rustix::io::ioctl_fionread(stdin()).is_ok_and(|bytes| bytes > 0)
        && is_foreground()
        && rustix::io::read(stdin(), &mut keys[..])
            .is_ok_and(|read| keys[..read].iter().any(|key| key.eq_ignore_ascii_case(&b'q')))
}

/// Applies the terminal settings, and returns whether that succeeded. Does nothing in the
/// background.
fn apply_terminal_settings(settings: &Termios) -> bool {
    is_foreground() && tcsetattr(stdin(), OptionalActions::Now, settings).is_ok()
}
