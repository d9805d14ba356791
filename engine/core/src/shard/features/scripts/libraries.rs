//! The tasks that change the function libraries, and that wait for a lease on them.

mod transaction;

use std::time::Duration;

use piccolo_command::function::{Catalog, Change, NO_LEASE_ERROR, NoLease, SharedCatalog, stored};
use piccolo_command::script::CrossSlotScripts;
use piccolo_resp::value;
use piccolo_schema::database::Database;
use piccolo_schema::time::Moment;

use super::code_exchange::lacks_majority;
use crate::shard::protocol::failure::{Cause, Failure, Reason};
use crate::shard::protocol::{SlotRequest, encode_command, internal, write_reply};
use crate::shard::runtime::task::{OnDisconnect, Task};
use crate::shard::runtime::task_runner::{with_clients, with_shard};
use crate::shard::runtime::{call, task, wait};

pub(crate) use transaction::LibraryTransaction;

/// How long a change is repeated while other changes come first.
const RETRY_TIME_MAX: Duration = Duration::from_secs(30);

const CONTENDED_ERROR: &str =
    "TRYAGAIN other clients keep changing the function libraries. Nothing was changed.";
const NO_MAJORITY_ERROR: &str = "CLUSTERDOWN a cache changes its function libraries only while \
    most of its nodes are reachable. Nothing was changed; see `piccolo status`.";
const UNCONFIRMED_ERROR: &str = "UNKNOWN the change of the function libraries was stored, but may \
    not be in effect yet: check with FUNCTION LIST.";

/// Ends without a reply once the shard has a lease, or has waited too long.
pub(crate) fn await_lease(libraries: SharedCatalog) -> Task {
    Task::new(OnDisconnect::Continue, async move {
        with_libraries(&libraries, |_| Vec::new()).await.or(Ok(Vec::new()))
    })
}

/// Makes a change, and replies once no shard can run the old code.
pub(crate) fn change(mut change: Change, scripts: CrossSlotScripts) -> Task {
    Task::new(OnDisconnect::Continue, async move {
        check_and_store(&mut change, &scripts).await?;
        Ok(write_reply(false, |reply| change.write_reply(reply)))
    })
}

/// Waits until the shard has a lease on its function libraries, and reads them.
pub(crate) async fn with_libraries<R>(
    libraries: &SharedCatalog,
    read: impl FnOnce(&Catalog) -> R,
) -> Result<R, Failure> {
    loop {
        match libraries.lock().current(task::now().moment) {
            Ok(catalog) => return Ok(read(catalog)),
            Err(NoLease::TimedOut) => {
                return Err(Cause::Refused(Reason::Unreachable).with(NO_LEASE_ERROR));
            }
            Err(NoLease::Pending) => {}
        }
        with_clients(|it, _, _| it.library_waiters.push(it.connections.task_queue.running));
        wait::until_woken(Moment::NEVER).await;
    }
}

async fn check_and_store(change: &mut Change, scripts: &CrossSlotScripts) -> Result<(), Failure> {
    check_libraries(change, scripts).await.map_err(|text| Cause::Command.with(&text))?;
    let (libraries, started_at) = (&scripts.libraries, task::now().moment);
    while task::now().moment.since(started_at) < RETRY_TIME_MAX {
        // A stored change whose client got UNKNOWN must not take effect after this one.
        libraries.lock().release();
        let body = match with_libraries(libraries, |catalog| change.to_request(catalog)).await? {
            Ok(Some(body)) => body,
            Ok(None) => return Ok(()),
            Err(_) if was_just_deleted(change).await? => return Ok(()),
            Err(text) => return Err(Cause::Command.with(&text)),
        };
        if store(libraries, body).await? {
            return Ok(());
        }
    }
    Err(Cause::Command.with(CONTENDED_ERROR))
}

/// Compiles the new libraries of a change, one in each turn.
async fn check_libraries(change: &mut Change, scripts: &CrossSlotScripts) -> Result<(), String> {
    while change.check_next_library(scripts)? {
        wait::for_next_turn().await;
    }
    Ok(())
}

/// Sends a change, and waits until it is in effect. Returns false if another change came first.
async fn store(libraries: &SharedCatalog, body: Vec<u8>) -> Result<bool, Failure> {
    if with_shard(|shard| lacks_majority(shard)) {
        return Err(Cause::Refused(Reason::Unreachable).with(NO_MAJORITY_ERROR));
    }
    let answer =
        call::slot(internal::request(stored::slot(), Database::SYSTEM, true, body)).await?;
    if value::integer(&answer).ok_or(Failure::of_command(answer))? != 1 {
        return Ok(false);
    }
    libraries.lock().release();
    with_libraries(libraries, |_| true).await.map_err(|_| Cause::Unknown.with(UNCONFIRMED_ERROR))
}

/// Whether a cluster client deletes a library that is gone, presumably by its call to another node.
async fn was_just_deleted(change: &Change) -> Result<bool, Failure> {
    let Some(key) = change.tombstone_key() else { return Ok(false) };
    let body = encode_command(&[b"EXISTS", &key]).into();
    let answer =
        call::slot(SlotRequest::command(stored::slot(), Database::SYSTEM, false, body)).await;
    match answer {
        Err(failure) if failure.cause.is_temporary_refusal() => Err(failure),
        _ => Ok(answer.is_ok_and(|reply| value::integer(&reply) == Some(1))),
    }
}
