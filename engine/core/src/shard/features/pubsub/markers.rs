//! The tasks that delete [message markers](super::leader::markers), or report their losses.

use std::collections::BTreeMap;

use piccolo_resp::value;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::ShardMessage;

use super::leader::markers::{Awaited, MarkerKey, Markers, count_finished, is_overdue};
use crate::shard::protocol::loss::Loss;
use crate::shard::protocol::slot_request::is_error;
use crate::shard::protocol::{SlotRequest, encode_command};
use crate::shard::runtime::call;
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::task_runner::with_shard;
use crate::simulation::Path;

/// The most markers that one request deletes.
const KEYS_PER_DELETION_MAX: usize = 1024;

/// Reports the losses of the markers that have stayed too long, and deletes the obsolete ones.
pub(crate) fn tick_markers(io: &mut ShardIo<'_>) {
    let Markers { awaited, obsolete, .. } = &mut io.slots.observers.publications.markers;
    let overdue: Vec<_> =
        awaited.extract_if(.., |key, it| is_overdue(io.env, &key.1, it)).collect();
    let obsolete = std::mem::take(obsolete);
    for ((slot, key), awaited) in overdue {
        io.tasks().spawn(move || report_if_stored(slot, key, awaited));
    }
    if !obsolete.is_empty() {
        io.tasks().spawn(move || delete(obsolete));
    }
}

/// Reads a marker at the slot's present leader. A node that is cut off thus reports nothing: its
/// notices would fail, and then close all subscribers.
async fn report_if_stored(slot: Slot, key: MarkerKey, awaited: Awaited) {
    let read = encode_command(&[b"GET", &key.0]);
    let answer = call::slot(SlotRequest::command(slot, Database::SYSTEM, false, read.into())).await;
    with_shard(|shard| {
        let publications = &mut shard.slots.observers.publications;
        let Some(reply) = answer.ok().filter(|reply| !is_error(reply)) else {
            publications.markers.awaited.insert((slot, key), awaited);
            return;
        };
        let channels = match value::bulk(&reply).map(ShardMessage::decode) {
            None => return,
            Some(Some(ShardMessage::MissedMessages { channels, .. })) => channels,
            Some(_) => Loss::all_channels(),
        };
        Path::OverdueMarker.count();
        let loss = Loss::new(channels, awaited.changed_at);
        publications.report_lost_messages(&mut shard.env.context, loss);
        publications.markers.overdue.push((slot, key));
    });
}

/// Deletes markers with ordinary requests, which follow a slot to its next leader. The next tick
/// repeats those that fail.
async fn delete(obsolete: BTreeMap<Slot, Vec<MarkerKey>>) {
    let groups = obsolete
        .iter()
        .flat_map(|(slot, keys)| keys.chunks(KEYS_PER_DELETION_MAX).map(|keys| (*slot, keys)));
    let groups: Vec<_> = groups.collect();
    let request = |(slot, keys): &(Slot, &[MarkerKey])| {
        let words: Vec<&[u8]> =
            [&b"DEL"[..]].into_iter().chain(keys.iter().map(|it| &*it.0)).collect();
        SlotRequest::command(*slot, Database::SYSTEM, true, encode_command(&words).into())
    };
    let answers = call::slots(groups.iter().map(request).collect()).await;
    with_shard(|shard| {
        for ((slot, keys), answer) in groups.into_iter().zip(answers) {
            if answer.is_ok_and(|reply| !is_error(&reply)) {
                count_finished(&shard.env.context, keys.len());
            } else {
                let markers = &mut shard.slots.observers.publications.markers;
                markers.obsolete.entry(slot).or_default().extend_from_slice(keys);
            }
        }
    });
}
