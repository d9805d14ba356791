//! The writes of one key, and what a read of it may return.

use piccolo_schema::time::Moment;

use crate::messaging::Fate;

/// The result of a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Seen {
    Miss,
    /// The key exists, as `EXISTS` and `KEYS` tell.
    Exists,
    /// The value is the number of its write.
    Value(usize),
}

#[derive(Debug)]
struct Write {
    is_deletion: bool,
    sent: Moment,
    /// It cannot take effect after this time.
    ended: Moment,
    fate: Fate,
}

#[derive(Debug, Default)]
pub(super) struct History {
    writes: Vec<Write>,
    /// When the latest write that was acknowledged or read was sent. It has replaced all writes
    /// that had ended by then.
    pub(super) overwritten_at: Moment,
    /// The last time at which a fault may have lost the key.
    pub(super) at_risk_until: Moment,
}

impl History {
    /// Returns the number of the write.
    pub(super) fn begin_write(&mut self, is_deletion: bool, sent: Moment) -> usize {
        self.writes.push(Write { is_deletion, sent, ended: Moment::NEVER, fate: Fate::Unknown });
        self.writes.len() - 1
    }

    /// Records a reply. A write whose connection has closed never ends.
    pub(super) fn end_write(&mut self, number: usize, fate: Fate, now: Moment) {
        let write = &mut self.writes[number];
        (write.ended, write.fate) = (write.ended.min(now), fate);
        if fate == Fate::Acknowledged {
            self.overwritten_at = self.overwritten_at.max(write.sent);
        }
    }

    /// Whether a read is correct that was sent while [`Self::overwritten_at`] was `since`.
    pub(super) fn check_read(&mut self, since: Moment, seen: Seen, now: Moment) -> bool {
        let explains = |it: &Write| {
            it.ended > since && it.fate != Fate::Refused && it.is_deletion == (seen == Seen::Miss)
        };
        match seen {
            Seen::Miss if self.at_risk_until >= since => true,
            Seen::Miss | Seen::Exists => self.writes.iter().any(explains),
            Seen::Value(number) if self.writes.get(number).is_some_and(explains) => {
                self.end_write(number, Fate::Acknowledged, now);
                true
            }
            Seen::Value(_) => false,
        }
    }

    pub(super) fn describe(&self) -> String {
        let latest = self.writes.iter().enumerate().rev().take(4);
        latest.map(|(number, it)| format!("    {number}: {it:?}")).collect::<Vec<_>>().join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Which of a miss, a hit and the first value may follow a SET and a second write.
    fn allowed_after(is_deletion: bool, fate: Fate) -> [bool; 3] {
        let mut history = History::default();
        for (at, is_deletion, fate) in [(1, false, Fate::Acknowledged), (3, is_deletion, fate)] {
            let number = history.begin_write(is_deletion, Moment(at));
            history.end_write(number, fate, Moment(at + 1));
        }
        [Seen::Miss, Seen::Exists, Seen::Value(0)]
            .map(|seen| history.check_read(history.overwritten_at, seen, Moment(5)))
    }

    #[test]
    fn a_read_must_agree_with_the_reply_to_the_last_write() {
        assert_eq!(allowed_after(false, Fate::Acknowledged), [false, true, false]);
        assert_eq!(allowed_after(true, Fate::Acknowledged), [true, false, false]);
        assert_eq!(allowed_after(true, Fate::Refused), [false, true, true]);
        assert_eq!(allowed_after(true, Fate::Unknown), [true, true, true]);
    }
}
