//! Runs a command that needs only one slot: a command with keys, or a whole-keyspace command such
//! as DBSIZE in a single-slot database.

use piccolo_resp::{Args, Reply};
use piccolo_store::keyspace::Keyspace;

use super::events;
use super::executor::Executor;
use super::spec::{Command, Sweep};
use super::sweep::{self, ScanOptions, SlotKeys, check_flush_mode};

/// The error for a script's whole-keyspace command in a database that spans all slots.
const MULTI_SLOT_DATABASE_ERROR: &str = "CROSSSLOT A script can access only one slot, but this \
     database is spread over all slots: use a single-slot database (16 to 31)";

/// Runs `command`. `random_counter` is incremented for each random choice, which it seeds. Also
/// tells the keyspace whether the command only reads.
#[inline]
pub(super) fn run(
    command: &Command,
    args: &Args<'_>,
    random_counter: &mut u64,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) {
    keyspace.set_reading(!command.is_write());
    match command.executor {
        Executor::Slot(handler) | Executor::Split(handler, _) | Executor::Across(handler)
            if keyspace.collects_events() =>
        {
            events::run_and_notify(command, handler, args, keyspace, reply);
        }
        Executor::Slot(handler) | Executor::Split(handler, _) | Executor::Across(handler) => {
            handler(args, keyspace, reply);
        }
        Executor::Sweep(sweep) => {
            if let Err(text) =
                run_in_single_slot_database(sweep, args, random_counter, keyspace, reply)
            {
                reply.error(text);
            }
        }
        _ => reply.error("ERR malformed request"),
    }
}

/// Runs a whole-keyspace command on this slot alone. Returns the error text for invalid arguments,
/// for FLUSHALL, and in a database that is spread over all slots.
fn run_in_single_slot_database(
    sweep: Sweep,
    args: &Args<'_>,
    random_counter: &mut u64,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), &'static str> {
    match sweep {
        Sweep::FlushAll => {
            return Err(
                "CROSSSLOT A script can access only one slot, but FLUSHALL affects all slots",
            );
        }
        _ if keyspace.locator().database_slot(keyspace.database()).is_none() => {
            return Err(MULTI_SLOT_DATABASE_ERROR);
        }
        Sweep::DbSize => sweep::count(args, keyspace, reply),
        Sweep::Keys => sweep::keys(args, keyspace, reply),
        Sweep::Scan => {
            sweep::scan_single_slot_database(&ScanOptions::parse(args)?, keyspace, reply);
        }
        Sweep::FlushDb => {
            check_flush_mode(args, 1).map(|()| sweep::clear(args, keyspace, reply))?;
        }
        Sweep::RandomKey => {
            *random_counter = random_counter.wrapping_add(1);
            let seed = keyspace.key(&random_counter.to_le_bytes()).hash;
            keyspace.write_key_after(seed, reply);
        }
    }
    Ok(())
}
