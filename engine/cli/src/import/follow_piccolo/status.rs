//! Tells the operator how far a move is, and how long writes would pause at a cut-over now.

use std::cell::Cell;
use std::cmp::Reverse;
use std::time::Duration;

use piccolo_text::plural::count_phrase;

use super::audit::Audit;
use super::large_keys::LargeKeys;
use crate::import::error::FollowError;
use crate::import::signals::Signals;
use crate::output;
use crate::transfer::error::quote;
use crate::transfer::progress::{StatusLine, print_line};

const CUT_OVER_ADVICE: &str = "to cut over, send `CONFIG SET read-only yes` to the source";
const NAMED_KEYS_MAX: usize = 3;
/// About how long it takes until all nodes are read-only, and the import knows it.
const READ_ONLY_TIME: Duration = Duration::from_millis(300);

pub(super) struct Status {
    signals: Signals,
    has_answered_interrupt: Cell<bool>,
    line: StatusLine,
    is_in_sync: bool,
}

impl Status {
    pub(super) fn new() -> Self {
        let signals = Signals::register();
        // Ctrl-C starts the cut-over of a Redis source, so one out of habit must not end a move.
        signals.allow_cut_over();
        let line = StatusLine::new("following:");
        Self { signals, has_answered_interrupt: Cell::new(false), line, is_in_sync: false }
    }

    pub(super) fn check_signals(&self) -> Result<(), FollowError> {
        if self.signals.is_cut_over_requested() && !self.has_answered_interrupt.replace(true) {
            print_line(&format!("{CUT_OVER_ADVICE}; to give up, press Ctrl-C again"));
        }
        if self.signals.is_stopped() { Err(FollowError::Interrupted) } else { Ok(()) }
    }

    /// `copy_time` is how long the last batch of changes took.
    pub(super) fn show(
        &mut self,
        audit: &Audit,
        large_keys: &LargeKeys,
        copy_time: Duration,
        is_tracked: bool,
    ) {
        let is_in_sync = !audit.has_scans() && (self.is_in_sync || audit.has_found_all_equal());
        let text = || {
            if is_in_sync {
                let comparison =
                    if is_tracked { "" } else { ", and then a comparison of all keys" };
                describe_pause(large_keys, copy_time) + comparison
            } else {
                format!("compared {}", count_phrase(audit.scanned_key_count, "key", "keys"))
            }
        };
        if !std::mem::replace(&mut self.is_in_sync, is_in_sync) && is_in_sync {
            print_line(&format!("in sync, {}; {CUT_OVER_ADVICE}", text()));
        }
        self.line.update(text);
    }

    pub(super) fn remove(&self) {
        self.line.remove();
    }
}

/// The cut-over waits for the round that is running, and then for one more.
fn describe_pause(large_keys: &LargeKeys, copy_time: Duration) -> String {
    let mut postponed: Vec<_> = large_keys.postponed().collect();
    postponed.sort_by_key(|(_, it)| Reverse(it.bytes));
    let postponed_time: Duration = postponed.iter().map(|(_, it)| it.copy_time).sum();
    let pause = (READ_ONLY_TIME + 2 * copy_time + postponed_time).as_secs_f64();
    let largest = postponed.iter().take(NAMED_KEYS_MAX);
    let names: Vec<_> = largest
        .map(|((_, name), it)| format!("{} ({})", quote(name), output::bytes(it.bytes as u64)))
        .collect();
    match postponed.len() {
        0 => format!("expected pause {pause:.1} s"),
        count => {
            let keys = count_phrase(count, "large key that keeps", "large keys that keep");
            format!("expected pause {pause:.1} s, for {keys} changing: {}", names.join(", "))
        }
    }
}
