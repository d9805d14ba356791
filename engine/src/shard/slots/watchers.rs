//! Polls of watchers. The first one has the shard keep a [history](super::history), which ends
//! when no more come.

use std::time::Duration;

use piccolo_gossip::State;
use piccolo_schema::time::Moment;
use piccolo_schema::watch::{News, Poll};

use super::Slots;
use super::history::History;
use crate::shard::context::Context;
use crate::shard::context::members::{Members, NodeView};

/// Time for which a history is kept without a poll.
const UNPOLLED_MAX: Duration = Duration::from_secs(30);

impl Slots {
    /// This shard's news, as a frame.
    pub(crate) fn answer_poll(&mut self, context: &Context, poll: &Poll) -> Vec<u8> {
        if self.feed.history.is_none() && context.cluster.is_some() {
            self.feed.keep_history(Some(History::new(self.share, context)));
            (0..self.seats.len()).for_each(|place| self.tell_watchers(place));
        }
        let Context { me: node, index: shard, shards, .. } = *context;
        let mut news = News { node, shard, shards, ..News::default() };
        if let Some(history) = &mut self.feed.history {
            history.polled = context.now.moment;
            history.read(poll, &mut news);
        }
        let members = || to_poll(&context.members);
        news.members_digest = members().fold(0, |all, member| all ^ member.id.0 as u64);
        if shard == 0 && news.members_digest != poll.members_digest {
            news.members = members().map(|member| (member.id, member.client.to_string())).collect();
        }
        let mut frame = Vec::new();
        news.write(&mut frame);
        frame
    }

    /// Gives the history up if nobody wants it any more.
    pub(crate) fn tend_history(&mut self, now: Moment) {
        if self.feed.history.as_ref().is_some_and(|kept| now.since(kept.polled) > UNPOLLED_MAX) {
            self.feed.keep_history(None);
        }
    }

    /// Lets watchers have what is committed at `place`, and on disk if it has to be. All that the
    /// replica holds must have passed the feed.
    #[inline]
    pub(super) fn tell_watchers(&mut self, place: usize) {
        if self.feed.history.is_some() {
            self.release_steps(place);
        }
    }

    #[cold]
    fn release_steps(&mut self, place: usize) {
        let (slot, seat) = (self.slot_at(place), &self.seats[place]);
        if let (Some(history), Some(group), Some(held)) =
            (&mut self.feed.history, &seat.group, seat.stand())
        {
            let synced = self.feed.disk.as_ref().and_then(|disk| disk.journal.synced_until(slot));
            let committed = group.committed().min(synced.unwrap_or(held.last));
            history.release(slot, held, committed, seat);
        }
    }
}

/// The members at which keys may change. A node without a majority may be the one that is cut off:
/// it names all, so that a watcher who reaches no others fails, and does not hear silence.
fn to_poll(members: &Members) -> impl Iterator<Item = &NodeView> {
    let answers = |node: &NodeView| node.state.is_live() && node.state != State::Suspect;
    members.nodes.iter().filter(move |node| answers(node) || !members.majority)
}
