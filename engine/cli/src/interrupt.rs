//! Lets a command clean up after `SIGINT` or `SIGTERM`, and say in what state it leaves things.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Once};
use std::time::Duration;

use signal_hook::consts::{SIGINT, SIGTERM, SIGXFSZ};
use signal_hook::flag;

/// How long an interrupted command waits for a reply.
pub(crate) const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(3);

static IS_REQUESTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// Catches both signals for the rest of the process. A second Ctrl-C still kills it.
pub(crate) fn catch() {
    static REGISTERED: Once = Once::new();
    REGISTERED.call_once(|| {
        flag::register_conditional_default(SIGINT, Arc::clone(&IS_REQUESTED))
            .and_then(|_| flag::register(SIGINT, Arc::clone(&IS_REQUESTED)))
            .and_then(|_| flag::register(SIGTERM, Arc::clone(&IS_REQUESTED)))
            // A write past `ulimit -f` then fails, instead of killing the process silently.
            .and_then(|_| flag::register(SIGXFSZ, Arc::default()))
            .expect("these signals can be caught");
    });
}

pub(crate) fn is_requested() -> bool {
    IS_REQUESTED.load(Ordering::SeqCst)
}
