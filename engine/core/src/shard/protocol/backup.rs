//! The requests of a backup or a restore. They share the command names of [steps](super::step).

use piccolo_resp::value;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::merge::MergeRequest;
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

/// An encoded [`MergeRequest`] for the leader of `slot`.
pub(crate) fn merge_to(request: &[u8], slot: Slot) -> SlotRequest<'static> {
    let body = encode_command(&[b"TXN.WRITE", b"backup", b"", request]);
    internal::request(slot, Database::FIRST, true, body)
}

/// Whether `body` is a request of a merge. It may write any key beside clients, so it takes its
/// turn among their requests.
#[cold]
pub(crate) fn is_merge(body: &[u8]) -> bool {
    payload(body).and_then(value::bulk).is_some_and(MergeRequest::has_tag)
}

pub(crate) fn decode_merge(body: &[u8]) -> Option<MergeRequest> {
    MergeRequest::decode(value::bulk(payload(body)?)?)
}

/// The last word of `body`, still in RESP, if it is a request of a backup or a restore.
pub(super) fn payload(body: &[u8]) -> Option<&[u8]> {
    REQUEST_PREFIXES.iter().find_map(|prefix| body.strip_prefix(*prefix))?.strip_prefix(MARKER)
}

/// `None` if the request is malformed.
pub(crate) fn decode(body: &[u8]) -> Option<Request<'_>> {
    Request::decode(value::bulk(payload(body)?)?)
}
