//! What the operator asks for with signals.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;

/// Once the target has caught up, the first `SIGINT` requests the cut-over. Any other `SIGINT`, and
/// `SIGTERM`, stop the command.
#[derive(Default)]
pub(super) struct Signals {
    has_interrupt: Arc<AtomicBool>,
    is_stopped: Arc<AtomicBool>,
    allows_cut_over: AtomicBool,
    is_cut_over_requested: AtomicBool,
}

impl Signals {
    pub(super) fn register() -> Self {
        let signals = Self::default();
        // A closed terminal must not leave the expiry times deferred.
        let ignored = Arc::default();
        let flags = [&signals.has_interrupt, &signals.is_stopped, &ignored];
        for (signal, flag) in [SIGINT, SIGTERM, SIGHUP].into_iter().zip(flags) {
            flag::register(signal, Arc::clone(flag)).expect("these signals can be caught");
        }
        signals
    }

    pub(super) fn allow_cut_over(&self) {
        self.allows_cut_over.store(true, SeqCst);
    }

    pub(super) fn is_cut_over_requested(&self) -> bool {
        !self.is_stopped() && self.is_cut_over_requested.load(SeqCst)
    }

    pub(super) fn is_stopped(&self) -> bool {
        if self.has_interrupt.swap(false, SeqCst)
            && (!self.allows_cut_over.load(SeqCst) || self.is_cut_over_requested.swap(true, SeqCst))
        {
            self.is_stopped.store(true, SeqCst);
        }
        self.is_stopped.load(SeqCst)
    }
}
