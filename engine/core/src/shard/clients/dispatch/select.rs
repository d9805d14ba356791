//! SELECT: the database of a connection.

use piccolo_command::databases;
use piccolo_schema::database::Database;

use crate::shard::clients::session::ListenerKind;
use crate::shard::context::Context;

/// The database that SELECT names, or why a client on this port cannot use it.
pub(crate) fn selectable_database(
    context: &Context,
    listener_kind: ListenerKind,
    word: &[u8],
) -> Result<Database, String> {
    let database = databases::parse_configured(&context.locator, word)?;
    if listener_kind == ListenerKind::Cluster && Database::whole().any(|it| it == database) {
        let own = context.members.node(context.me);
        let address = own.map(|node| format!(", {}", node.client)).unwrap_or_default();
        let why = "single-slot databases (16 to 31) need the client port";
        return Err(format!("ERR DB index is out of range: {why}{address}"));
    }
    Ok(database)
}
