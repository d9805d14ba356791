//! The requests of a backup or a restore. They share the command names of [steps](super::step).

use piccolo_resp::value;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_wal::cluster_backup::message::Request;

use super::internal;
use super::slot_request::{SlotRequest, encode_command};
use super::step::REQUEST_PREFIXES;

/// The words between the command's name and the request: `backup`, and an empty one.
const MARKER: &[u8] = b"$6\r\nbackup\r\n$0\r\n\r\n";

/// The request for the leader of `slot`.
pub(crate) fn to(request: &Request<'_>, slot: Slot) -> SlotRequest<'static> {
    let is_write = request.operation.restores();
    let name: &[u8] = if is_write { b"TXN.WRITE" } else { b"TXN.STEP" };
    let body = encode_command(&[name, b"backup", b"", &request.encode()]);
    internal::request(slot, Database::FIRST, is_write, body)
}

/// The last word of `body`, still in RESP, if it is a request of a backup or a restore.
pub(super) fn payload(body: &[u8]) -> Option<&[u8]> {
    REQUEST_PREFIXES.iter().find_map(|prefix| body.strip_prefix(*prefix))?.strip_prefix(MARKER)
}

/// `None` if the request is malformed.
pub(crate) fn decode(body: &[u8]) -> Option<Request<'_>> {
    Request::decode(value::bulk(payload(body)?)?)
}
