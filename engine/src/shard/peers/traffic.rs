//! What comes in on links, and what goes out: gathered during a turn, written at its end.

use piccolo_schema::link::{Fetch, Outcome};

use super::Peers;
use super::link::{Direction, Inlink, Link, STUCK, Speaker};
use super::offers::LongReply;
use super::peer::LANES;
use crate::measures::counters::Proto;
use crate::shard::context::Context;
use crate::shard::mesh::answers::Answer;
use crate::shard::stream::StreamKey;
use crate::shard::stream::inbox::Inbox;

impl Peers {
    /// Who is at the other end of a link, unless that is closed.
    #[inline]
    pub(crate) fn speaker(&self, key: StreamKey) -> Option<Speaker> {
        self.links.get(key).map(Link::speaker)
    }

    /// How many more bytes of a link may be taken in at once.
    pub(crate) fn wants(&self, key: StreamKey) -> usize {
        self.links.get(key).filter(|link| !link.ended).map_or(0, |link| link.inbox.wanted())
    }

    /// Takes in bytes of a link. Returns all that is unread on it, if it is still listened to: to
    /// be given to [`Self::keep_unread`] once nothing points into it any more.
    pub(crate) fn received(
        &mut self,
        context: &mut Context,
        key: StreamKey,
        bytes: &[u8],
    ) -> Option<Inbox> {
        let link = self.links.get_mut(key)?;
        context.counters.received[Proto::Peer as usize] += bytes.len() as u64;
        (!link.closing).then(|| {
            link.inbox.extend(bytes);
            std::mem::take(&mut link.inbox)
        })
    }

    pub(crate) fn keep_unread(&mut self, key: StreamKey, inbox: Inbox) {
        if let Some(link) = self.links.get_mut(key) {
            link.inbox = inbox;
        }
    }

    /// Answers the peer that asked, on the link by which it asked.
    pub(crate) fn answer(&mut self, key: StreamKey, id: u64, answer: Answer<'_>) {
        self.say_back(key, |link, unsent| match answer {
            Answer::Outcome(Outcome::Done(reply)) => link.reply(unsent, id, reply),
            Answer::Outcome(outcome) => link.batch.push_reply(id, &outcome),
            Answer::Value(value) => {
                link.batch.push_offer(link.offers.insert(id, LongReply::value(value)));
            }
        });
    }

    /// Takes in what becomes of a reply that this shard has offered.
    pub(crate) fn settle_offer(&mut self, key: StreamKey, fetch: Fetch) {
        if let Some(Link { direction: Direction::In(link), .. }) = self.links.get_mut(key) {
            link.offers.settle(fetch);
            self.parts_due.push(key);
        }
    }

    /// Has something said on the link of a peer at the end of the turn. `say` is told how many
    /// bytes the peer has not taken.
    #[inline]
    fn say_back(&mut self, key: StreamKey, say: impl FnOnce(&mut Inlink, usize)) {
        if let Some(Link { direction: Direction::In(link), outbox, .. }) = self.links.get_mut(key) {
            if link.batch.is_empty() {
                self.replied.push(key);
            }
            say(link, outbox.unsent_bytes());
        }
    }

    /// Whether there is something to write though nothing comes in.
    #[inline]
    pub(crate) fn goes_on(&self) -> bool {
        !self.parts_due.is_empty()
    }

    /// Writes what was gathered for each link as frames.
    #[inline]
    pub(crate) fn write(&mut self, context: &mut Context) {
        for place in 0..self.nodes.len() {
            self.write_requests(context, place);
        }
        if self.goes_on() || !self.replied.is_empty() {
            self.write_replies(context);
        }
    }

    fn write_requests(&mut self, context: &mut Context, place: usize) {
        for lane in LANES {
            let end = self.nodes[place].end(lane);
            if let Some(key) = end.stream.filter(|_| !end.batch.is_empty())
                && let Some(link) = self.links.mark_dirty(key)
                && link.write(Some(&mut end.batch), context.now.moment)
            {
                self.fault(context, key, STUCK);
            }
        }
    }

    fn write_replies(&mut self, context: &mut Context) {
        for key in std::mem::take(&mut self.parts_due) {
            if self.links.get(key).is_some_and(Link::takes_parts) {
                self.say_back(key, |link, unsent| link.offers.send_parts(&mut link.batch, unsent));
            }
        }
        for key in std::mem::take(&mut self.replied) {
            if self.links.mark_dirty(key).is_some_and(|link| link.write(None, context.now.moment)) {
                self.warn(context, key, STUCK);
                self.hang_up(context, key);
            }
        }
    }

    /// Links with something to send, each once.
    #[inline]
    pub(crate) fn dirty(&mut self) -> Option<StreamKey> {
        self.links.pop_dirty().map(|(key, _)| key)
    }

    /// The next bytes that a link has to send.
    pub(crate) fn output(&self, key: StreamKey) -> &[u8] {
        self.links.get(key).map_or(&[], |link| link.outbox.unsent())
    }

    /// So many of those bytes are sent. Returns true if the link is to be closed now.
    pub(crate) fn sent(&mut self, context: &mut Context, key: StreamKey, bytes: usize) -> bool {
        let Some(link) = self.links.get_mut(key) else { return false };
        link.sent(bytes, context.now.moment);
        context.counters.sent[Proto::Peer as usize] += bytes as u64;
        if link.takes_parts() {
            self.parts_due.push(key);
        }
        (link.closing || link.ended) && link.outbox.unsent_bytes() == 0
    }
}
