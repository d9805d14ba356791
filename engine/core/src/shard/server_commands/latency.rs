//! The LATENCY command. No events are recorded, so every subcommand reports none.

use piccolo_resp::{Args, Reply};

const DOCTOR: &str = "No latency events are recorded: Piccolo has no latency monitor. SLOWLOG GET \
     lists slow event-loop turns.\n";

/// Answers a subcommand of LATENCY that has already been validated.
pub(crate) fn answer(args: &Args<'_>, reply: &mut Reply<'_>) {
    match args.get(1).to_ascii_lowercase().as_slice() {
        b"doctor" => reply.verbatim(*b"txt", DOCTOR),
        b"histogram" => reply.map(0),
        // The number of event series that were reset.
        b"reset" => reply.integer(0),
        _ => reply.array(0),
    }
}
