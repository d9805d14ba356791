//! Formats a connection's line for CLIENT LIST and CLIENT INFO.

use piccolo_schema::time::Moment;

use crate::shard::clients::connection::Connection;
use crate::shard::clients::session::{Pause, Session};

/// A line of CLIENT LIST.
pub(super) fn line_of(connection: &Connection, now: Moment) -> String {
    let Connection { inbox, outbox, session, .. } = connection;
    let unread = (inbox.len(), inbox.capacity());
    write_line(
        session,
        &Buffers { unread, unsent: (outbox.unsent_bytes(), outbox.bytes.capacity()) },
        now,
    )
}

/// The line of the calling connection, whose buffers hold only this command.
pub(super) fn own_line(session: &Session, now: Moment) -> String {
    write_line(session, &Buffers::default(), now)
}

/// Length and capacity of a connection's buffers.
#[derive(Default)]
struct Buffers {
    unread: (usize, usize),
    unsent: (usize, usize),
}

fn write_line(session: &Session, buffers: &Buffers, now: Moment) -> String {
    let text = String::from_utf8_lossy;
    let transaction = session.transaction.as_ref();
    // The running command has been taken out of the inbox.
    let (command_bytes, waiting) = (session.server_command_bytes, session.replies.ready_bytes());
    let Buffers { unread: (unread, input_capacity), unsent: (unsent, output_capacity) } = *buffers;
    let queued = transaction.map_or(0, |queued| queued.bytes);
    let fixed = size_of::<Connection>() + size_of::<Session>();
    format!(
        "id={} addr={} laddr={} fd={} name={} age={} idle={} flags={} db={} sub=0 psub=0 ssub=0 \
         multi={} qbuf={} qbuf-free={} argv-mem=0 multi-mem={queued} rbs={output_capacity} \
         rbp={output_capacity} obl={unsent} oll={} omem={waiting} tot-mem={} events={} cmd={} \
         user=default redir=-1 resp={} lib-name={} lib-ver={} watch={}{}\n",
        session.info.id,
        session.info.address,
        session.info.local,
        session.info.descriptor,
        text(&session.info.name),
        now.since(session.info.opened).as_secs(),
        now.since(session.info.active).as_secs(),
        flags(session),
        session.database,
        transaction.map_or(-1, |queued| queued.commands.len() as i64),
        command_bytes + unread,
        input_capacity - unread,
        session.replies.replies_ready(),
        fixed + input_capacity + command_bytes + output_capacity + waiting + queued,
        if unsent > 0 { "rw" } else { "r" },
        if session.info.last_command.is_empty() { "NULL" } else { session.info.last_command },
        if session.resp3 { 3 } else { 2 },
        text(&session.info.library.0),
        text(&session.info.library.1),
        session.watched.len(),
        if session.native.is_some() { " proto=native" } else { "" },
    )
}

/// The flags: in a transaction, paused by CLIENT PAUSE, or neither.
fn flags(session: &Session) -> &'static str {
    match (session.transaction.is_some(), session.pause == Pause::UntilUnpaused) {
        (true, true) => "xb",
        (true, false) => "x",
        (false, true) => "b",
        (false, false) => "N",
    }
}
