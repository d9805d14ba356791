//! A leader's refusal of writes, from every protocol: for the setting `read-only`, and for those
//! that have outlasted the pause of a final save. Reads and expiry continue, and transactions that
//! are decided still finish.
//!
//! A slot's *marker* is an entry of its system database with the timestamp of the setting. It tells
//! the setting to any later leader, even to one that has not heard from another node about it.

use piccolo_command::run::{READ_ONLY_SETTING_ERROR, any_command};
use piccolo_command::spec::Flags;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::link::RequestKind;

use super::Replicas;
use super::observer::Observer;
use crate::shard::context::Context;
use crate::shard::protocol::Kind;
use crate::shard::protocol::fields::TakeMode;
use crate::shard::protocol::internal::Internal;
use crate::users::ReadOnlySetting;

/// Its value is the timestamp, in eight little-endian bytes.
pub(crate) const MARKER_KEY: &[u8] = b"read-only";

const FINAL_SAVE_ERROR: &str = "READONLY the server is saving its data in order to stop";

impl<O: Observer> Replicas<O> {
    /// Starts to refuse writes if there is a reason, or else lets them take the fast path again.
    pub(crate) fn update_read_only(&mut self, context: &mut Context) {
        let is_read_only = reason(context).is_some();
        if context.command_settings.is_read_only != is_read_only {
            context.update_command_settings();
        }
        if std::mem::replace(&mut self.feed.is_read_only, is_read_only) != is_read_only {
            self.feed.disk.iter_mut().for_each(|disk| disk.set_read_only(is_read_only));
            self.update_has_consumers();
        }
    }

    /// Applies a change of the setting, unless this shard knows a later one.
    pub(crate) fn adopt_read_only(&mut self, context: &mut Context, setting: ReadOnlySetting) {
        if setting > context.read_only {
            context.read_only = setting;
            self.update_read_only(context);
        }
    }

    /// For a new leader, before it executes any request.
    pub(super) fn obey_marker(&mut self, context: &mut Context, slot: Slot) {
        if let Some((changed_at_millis, _)) = self.marker(context, slot) {
            self.marked_slots.insert(slot);
            self.adopt_read_only(context, ReadOnlySetting { changed_at_millis, is_on: true });
        }
    }

    /// The timestamp in a slot's marker, and the change that has stored it.
    pub(crate) fn marker(&self, context: &Context, slot: Slot) -> Option<(u64, Version)> {
        let mut tables = self.local_slots[self.slot_index(slot)].table.iter();
        let (_, table) = tables.find(|(database, _)| *database == Database::SYSTEM)?;
        let entry = table.get(context.hasher.hash(MARKER_KEY), MARKER_KEY)?;
        Some((u64::from_le_bytes(*entry.value.first_chunk()?), entry.version))
    }

    /// The error that writes get now. It ends with its reason, without waiting for an update.
    #[inline]
    pub(crate) fn read_only_error(&self, context: &Context) -> Option<&'static str> {
        if self.feed.is_read_only { reason(context) } else { None }
    }

    /// As [`Self::read_only_error`], if it applies to this request.
    #[inline]
    pub(crate) fn read_only_error_for_request(
        &self,
        context: &Context,
        place: (Slot, Database),
        kind: Kind,
        body: &[u8],
    ) -> Option<&'static str> {
        self.read_only_error(context).filter(|_| self.is_refused(context, place, kind, body))
    }

    #[cold]
    fn is_refused(
        &self,
        context: &Context,
        (slot, database): (Slot, Database),
        kind: Kind,
        body: &[u8],
    ) -> bool {
        let is_internal = matches!(kind, Kind::Internal | Kind::Take);
        match is_internal.then(|| Internal::decode(body)).flatten() {
            // An element that no client has received goes back, unless the slot's data is final.
            Some(Internal::Return { .. }) => {
                let marker = self.marker(context, slot);
                marker.is_some_and(|(at, _)| at == context.read_only.changed_at_millis)
            }
            Some(Internal::Take { .. }) if context.node_state().rdb.refuses_writes() => true,
            // A repeat pops nothing now. It learns whether its first attempt has.
            Some(Internal::Take { mode, .. }) => mode == TakeMode::First,
            Some(
                Internal::Forget { .. } | Internal::Subscribe { .. } | Internal::Unsubscribe { .. },
            ) => false,
            // SCRIPT FLUSH and SCRIPT LOAD. The function libraries are in the same database.
            Some(Internal::FlushDatabase) if database == Database::SCRIPTS => false,
            None if kind == Kind::Command && database == Database::SCRIPTS => false,
            _ => changes_data(kind.into(), body),
        }
    }
}

/// Whether a request has a write command. A script is checked at each of its calls instead.
pub(crate) fn changes_data(kind: RequestKind, body: &[u8]) -> bool {
    any_command(kind, body, |command| command.flags.contains(Flags::WRITE))
}

#[cold]
fn reason(context: &Context) -> Option<&'static str> {
    if context.node_state().rdb.refuses_writes() {
        return Some(FINAL_SAVE_ERROR);
    }
    context.read_only.is_on.then_some(READ_ONLY_SETTING_ERROR)
}
