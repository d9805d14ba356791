//! Describes a client in the format of CLIENT LIST, and applies the filters of that command.

use piccolo_schema::time::Moment;

use super::connection::Connection;
use super::session::{Pause, Session};
use crate::shard::features::tracking::options::TrackingOptions;
use crate::shard::mesh::client_filter::{ClientFilter, Condition};
use crate::shard::transport::inbox::Inbox;
use crate::shard::transport::outbox::Outbox;

/// A line of CLIENT LIST.
pub(crate) fn client_list_line(connection: &Connection, now: Moment) -> String {
    format_line(&connection.session, &connection.inbox, &connection.outbox, now)
}

/// The line of the calling connection, whose buffers hold only this command.
pub(crate) fn own_client_list_line(session: &Session, now: Moment) -> String {
    format_line(session, &Inbox::default(), &Outbox::default(), now)
}

pub(crate) fn matches_filter(filter: &ClientFilter, session: &Session, now: Moment) -> bool {
    let info = &session.info;
    let is_set_to = |own: &[u8], wanted: &[u8]| !own.is_empty() && own == wanted;
    filter.selects(info.id, |condition| match condition {
        Condition::Id(ids) => ids.contains(&info.id),
        Condition::Type(is_subscriber) => *is_subscriber == Some(session.is_subscribed()),
        Condition::Address(address) => address == info.shown_address().as_bytes(),
        Condition::LocalAddress(address) => address == info.shown_local_address().as_bytes(),
        Condition::Ip(ip) => {
            info.unix_socket.is_none() && ip == info.address.ip().to_string().as_bytes()
        }
        Condition::User(user) => user == session.login.user_name(),
        Condition::Name(name) => is_set_to(&info.name, name),
        Condition::LibraryName(name) => is_set_to(&info.library_name_and_version.0, name),
        Condition::LibraryVersion(version) => is_set_to(&info.library_name_and_version.1, version),
        Condition::Database(database) => *database == session.database,
        Condition::Flags(flags) => flags.is_subset(&client_list_flags(session).bytes().collect()),
        Condition::Capabilities(letters) => letters.is_subset(&info.capabilities.bytes().collect()),
        Condition::AgeSecondsMin(seconds) => now.since(info.opened_at).as_secs() >= *seconds,
        Condition::IdleSecondsMin(seconds) => now.since(info.last_active_at).as_secs() >= *seconds,
    })
}

fn format_line(session: &Session, inbox: &Inbox, outbox: &Outbox, now: Moment) -> String {
    let text = String::from_utf8_lossy;
    let transaction = session.transaction.as_ref();
    // The running command has been taken out of the inbox.
    let (command_bytes, waiting) =
        (session.running_server_command_bytes, session.replies.ready_bytes());
    let (unread, input_capacity) = (inbox.len(), inbox.capacity());
    let (unsent, output_capacity) = (outbox.unsent_bytes(), outbox.bytes.capacity());
    let queued = transaction.map_or(0, |queued| queued.queued_bytes);
    let [channels, patterns, shard_channels] = session.subscription_counts();
    let redirect = TrackingOptions::redirect_id(session.tracking());
    let fixed = size_of::<Connection>() + size_of::<Session>();
    format!(
        "id={} addr={} laddr={} fd={} name={} age={} idle={} flags={} db={} \
         sub={channels} psub={patterns} ssub={shard_channels} \
         multi={} qbuf={} qbuf-free={} argv-mem=0 multi-mem={queued} rbs={output_capacity} \
         rbp={output_capacity} obl={unsent} oll={} omem={waiting} tot-mem={} events={} cmd={} \
         user={} redir={redirect} resp={} lib-name={} lib-ver={} watch={} capa={}{}\n",
        session.info.id,
        session.info.shown_address(),
        session.info.shown_local_address(),
        session.info.descriptor,
        text(&session.info.name),
        now.since(session.info.opened_at).as_secs(),
        now.since(session.info.last_active_at).as_secs(),
        client_list_flags(session),
        session.database,
        transaction.map_or(-1, |queued| queued.commands.len() as i64),
        command_bytes + unread,
        input_capacity - unread,
        session.replies.ready_count(),
        fixed + input_capacity + command_bytes + output_capacity + waiting + queued,
        if unsent > 0 { "rw" } else { "r" },
        if session.info.last_command.is_empty() { "NULL" } else { session.info.last_command },
        text(session.login.user_name()),
        if session.resp3 { 3 } else { 2 },
        text(&session.info.library_name_and_version.0),
        text(&session.info.library_name_and_version.1),
        session.watched.len(),
        session.info.capabilities,
        if session.native.is_some() { " proto=native" } else { "" },
    )
}

/// Redis' letters for the client's state, or `N` for none.
fn client_list_flags(session: &Session) -> String {
    let tracking = session.tracking();
    let mode = |flag| (session.info.mode_flags.contains(&flag), char::from(flag));
    let flags = [
        mode(b'O'),
        (session.is_subscribed(), 'P'),
        (session.transaction.is_some(), 'x'),
        (session.blocked.is_some() || session.pause == Pause::UntilUnpaused, 'b'),
        (tracking.is_some(), 't'),
        (tracking.and_then(|it| it.redirect).is_some_and(|to| to.is_broken), 'R'),
        (tracking.is_some_and(TrackingOptions::is_broadcast), 'B'),
        (session.info.unix_socket.is_some(), 'U'),
        mode(b'r'),
        mode(b'e'),
        mode(b'T'),
    ];
    let letters: String = flags.iter().filter(|(is_set, _)| *is_set).map(|(_, it)| it).collect();
    if letters.is_empty() { "N".to_owned() } else { letters }
}
