//! Keyspace events: what an execution reports for Redis' keyspace notifications.

use std::borrow::Cow;
use std::fmt;

use piccolo_schema::database::Database;

use super::{Key, Keyspace};
use crate::Entry;

/// The letters of `notify-keyspace-events`, in the order in which CONFIG GET prints them.
const LETTERS: &[u8] = b"g$lshzxetdnKEm";
/// `A` stands for this many of the first letters.
const LETTERS_IN_ALL: usize = 10;

/// A value of `notify-keyspace-events`: a set of Redis' letters.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EventClasses(u16);

impl EventClasses {
    /// The bits of the classes that the letter `A` stands for.
    const ALL: u16 = (1 << LETTERS_IN_ALL) - 1;

    /// Parses letters; `None` if one is unknown.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let bits = |letter| if letter == b'A' { Some(Self::ALL) } else { bit_of(letter) };
        text.iter().try_fold(0, |all, letter| Some(all | bits(*letter)?)).map(Self)
    }

    /// Whether the set has this letter.
    pub fn contains(self, letter: u8) -> bool {
        bit_of(letter).is_some_and(|bit| self.0 & bit != 0)
    }

    /// Whether any event is published. That needs a class, and `K` or `E` for the channel.
    pub fn publishes(self) -> bool {
        let is_channel = |letter: &u8| matches!(letter, b'K' | b'E');
        let letters = || LETTERS.iter().filter(|letter| self.contains(**letter));
        letters().any(is_channel) && !letters().all(is_channel)
    }
}

/// The mask of a `notify-keyspace-events` letter in `EventClasses`; `None` if it is unknown.
fn bit_of(letter: u8) -> Option<u16> {
    LETTERS.iter().position(|known| *known == letter).map(|at| 1 << at)
}

impl fmt::Display for EventClasses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has_all = self.0 & Self::ALL == Self::ALL;
        let (all, rest) = if has_all { ("A", &LETTERS[LETTERS_IN_ALL..]) } else { ("", LETTERS) };
        let rest = rest.iter().filter(|letter| self.contains(**letter));
        write!(f, "{all}{}", rest.map(|letter| char::from(*letter)).collect::<String>())
    }
}

/// Something that happened to a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyEvent {
    /// Redis' name of the event, such as `lpush` or `expired`.
    pub name: Cow<'static, str>,
    /// The key's database.
    pub database: Database,
    /// The key.
    pub key: Vec<u8>,
}

/// The keyspace notifications of one command, script or transaction.
#[derive(Debug, Default)]
pub struct Events {
    /// The classes to collect; `None` while notifications are off.
    pub classes: Option<EventClasses>,
    /// The events, in order.
    pub collected: Vec<KeyEvent>,
    /// The size of all reported events, including those that were dropped.
    reported_bytes: usize,
}

impl Events {
    /// The limit on the total size of one execution's events; later ones are dropped. A script can
    /// report any number of them.
    const BYTES_MAX: usize = 32 << 20;

    /// Whether an event was reported since the last [`Self::take`].
    #[inline]
    pub fn has_reports(&self) -> bool {
        self.reported_bytes > 0
    }

    /// Removes the collected events. Also returns whether any were dropped.
    pub fn take(&mut self) -> (Vec<KeyEvent>, bool) {
        let has_dropped = std::mem::take(&mut self.reported_bytes) > Self::BYTES_MAX;
        (std::mem::take(&mut self.collected), has_dropped)
    }
}

/// What one command has done, as far as its keyspace notifications depend on it.
#[derive(Debug)]
pub struct Observed {
    /// Whether it has changed anything.
    pub has_changed: bool,
    /// How many of its lookups found no key.
    pub misses: usize,
    /// The events that it has reported. They are held back for [`Keyspace::notify_all`].
    pub events: Vec<KeyEvent>,
}

impl Keyspace<'_> {
    /// Whether keyspace notifications are on.
    #[inline]
    pub fn collects_events(&self) -> bool {
        self.changes.as_ref().is_some_and(|changes| changes.events.classes.is_some())
    }

    /// Reports an event, if the class with this letter is on.
    pub fn notify(&mut self, class: u8, name: &'static str, database: Database, key: &[u8]) {
        if let Some(changes) = &mut self.changes
            && changes.events.classes.is_some_and(|classes| classes.contains(class))
            && database != Database::SYSTEM
        {
            changes.events.reported_bytes += size_of::<KeyEvent>() + key.len();
            if changes.events.reported_bytes <= Events::BYTES_MAX {
                let event = KeyEvent { name: name.into(), database, key: key.to_vec() };
                changes.events.collected.push(event);
            }
        }
    }

    /// Reports the events that [`Self::observe`] has held back.
    pub fn notify_all(&mut self, events: Vec<KeyEvent>) {
        if let Some(changes) = &mut self.changes {
            changes.events.collected.extend(events);
        }
    }

    /// Reports the events of a [tentative](Self::run_tentatively) execution.
    pub fn report_again(&mut self, events: Vec<KeyEvent>) {
        if let Some(changes) = &mut self.changes {
            changes.events.reported_bytes += events.len();
            changes.events.collected.extend(events);
        }
    }

    /// Like [`Self::get`], but counts neither a use nor a lookup.
    pub fn inspect(&mut self, key: Key<'_>) -> Option<Entry<'_>> {
        self.expire(key);
        self.tables.selected.get(key.hash, key.bytes)
    }

    /// Runs one command, and returns what it has changed, missed and reported. It reads the `dirty`
    /// flag and the lookup counters, which are maintained anyway, so that lookups and writes need
    /// no branch for notifications.
    pub fn observe(&mut self, run: impl FnOnce(&mut Self)) -> Observed {
        let (was_dirty, is_reading) = (std::mem::take(&mut self.dirty), self.lookups.is_some());
        let start = self.changes.as_ref().map_or(0, |changes| changes.events.collected.len());
        self.set_reading(true);
        let before = self.lookups.as_deref().copied().unwrap_or_default();
        run(self);
        self.set_reading(true);
        let misses = self.lookups.as_ref().map_or(0, |after| after.misses - before.misses) as usize;
        if let Some(lookups) = self.lookups.as_deref_mut().filter(|_| !is_reading) {
            *lookups = before;
        }
        self.set_reading(is_reading);
        let has_changed = self.dirty;
        self.dirty |= was_dirty;
        let events = self.changes.as_mut().map(|changes| changes.events.collected.split_off(start));
        Observed { has_changed, misses, events: events.unwrap_or_default() }
    }
}

#[cfg(test)]
mod tests {
    use super::EventClasses;

    #[test]
    fn letters_are_printed_in_the_order_of_redis() {
        for (given, printed) in
            [("", ""), ("KA", "AK"), ("EA", "AE"), ("gKE", "gKE"), ("$lE", "$lE")]
        {
            assert_eq!(EventClasses::parse(given.as_bytes()).unwrap().to_string(), printed);
        }
        assert_eq!(EventClasses::parse(b"Kq"), None);
    }

    #[test]
    fn publishing_needs_a_class_and_a_channel() {
        let publishes = |text: &[u8]| EventClasses::parse(text).unwrap().publishes();
        assert!(publishes(b"Ex"));
        assert!(!publishes(b"KE") && !publishes(b"A") && !publishes(b""));
    }
}
