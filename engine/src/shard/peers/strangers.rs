//! Strangers: links whose other side has not shown yet which node it is. Anybody who reaches the
//! peer port can open them, so they get little memory, little time and few lines in the log.

use std::collections::VecDeque;

use super::link::{Link, Speaker};
use crate::seldom::Seldom;
use crate::shard::context::Context;
use crate::shard::stream::{StreamKey, Streams};

/// Links opened by strangers at once at most, for each shard; one more pushes out the oldest. Nodes
/// that all start together open two for each of their shards, and say who they are at once.
const STRANGERS_MAX: usize = 256;

/// Bytes of a frame from a stranger at most: a hello takes some hundred.
pub(crate) const STRANGERS_FRAME_BYTES_MAX: usize = 4 << 10;

/// Characters of what a stranger says that are repeated in the log.
const QUOTED_CHARS_MAX: usize = 200;

/// The links that strangers have opened, the oldest first, and some that are none any more.
#[derive(Debug, Default)]
pub(crate) struct Strangers {
    links: VecDeque<StreamKey>,
    told: Seldom,
}

impl Strangers {
    /// Notes a link that somebody has opened. Returns the one that has to go for it.
    pub(super) fn admit(&mut self, key: StreamKey, links: &Streams<Link>) -> Option<StreamKey> {
        if self.links.len() >= STRANGERS_MAX {
            self.drop_named(links);
        }
        self.links.push_back(key);
        if self.links.len() > STRANGERS_MAX { self.links.pop_front() } else { None }
    }

    /// Links opened by those who have not said who they are.
    pub(super) fn all(&mut self, links: &Streams<Link>) -> impl Iterator<Item = StreamKey> {
        self.drop_named(links);
        self.links.iter().copied()
    }

    fn drop_named(&mut self, links: &Streams<Link>) {
        self.links.retain(|key| links.get(*key).map(Link::speaker) == Some(Speaker::Stranger));
    }

    /// Says why the link of one is closed, now and then.
    pub(super) fn warn(&mut self, context: &mut Context, why: &str) {
        if self.told.may(context.now.moment) {
            context.warn(format!(
                "a link is closed before its other side said who it is: {why} (the next minute's \
                 are counted only: piccolo_link_faults_total)"
            ));
        }
    }
}

/// What another said, fit for the log.
pub(super) fn quoted(text: &str) -> String {
    text.chars().take(QUOTED_CHARS_MAX).flat_map(char::escape_debug).collect()
}
