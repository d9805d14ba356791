//! The types of the fields of requests, and their words.

use piccolo_command::blocking::Awaited;
use piccolo_command::pubsub::TopicKind;
use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_resp::number;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{Era, Slot, Term};
use piccolo_store::keyspace::EventClasses;
use smallvec::SmallVec;

use super::codec::{Field, Reader, Writer};

pub(crate) type Word<'a> = &'a [u8];

/// The last field of a request, which has all remaining words.
pub(crate) type List<T> = SmallVec<[T; 4]>;

/// A [`List`] with at least one item.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct NonEmpty<T>(pub(crate) List<T>);

/// The last field of a request, whose items are RESP already.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Encoded<'a> {
    pub(crate) count: usize,
    pub(crate) items: &'a [u8],
}

/// The sources that a command has fetched from other slots: a key and its parcel for each, in RESP.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Sources<'a>(pub(crate) Encoded<'a>);

/// The slot and term in which a leader published a message. A leader sends its own messages in
/// order, so a receiver needs only this to notice that a later leader's message came first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Leadership {
    pub(crate) slot: Slot,
    pub(crate) term: (Era, Term),
}

/// That of the slot that publishes a message, then those of the slots that its transaction locked.
pub(crate) type Leaderships = SmallVec<[Leadership; 1]>;

/// Whether a take was sent before.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TakeMode {
    First = 0,
    /// The take was sent before, with an unknown outcome.
    Repeat = 1,
    /// Gets the stored answer, or else stops the take. It pops only under the hold of its round.
    Fence = 2,
    /// Only asks whether one of the keys exists.
    Peek = 3,
}

/// What a command on all keys would do in each slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SweepAccess {
    /// Only release 0.7.0 sends this.
    Read,
    FlushDatabase,
    FlushAll,
}

impl SweepAccess {
    const ALL: [Self; 3] = [Self::Read, Self::FlushDatabase, Self::FlushAll];

    fn name(self) -> &'static [u8] {
        ["READ", "FLUSHDB", "FLUSHALL"][self as usize].as_bytes()
    }
}

/// Implements [`Field`] for types of one word: `type: |value| word, |word| optional value`.
macro_rules! one_word {
    ($($Type:ty: |$value:ident| $write:expr, |$word:ident| $read:expr;)*) => {$(
        impl<'a> Field<'a> for $Type {
            fn write(&self, words: &mut Writer<'_>) {
                let $value = *self;
                words.word($write.as_ref());
            }

            fn read(words: &mut Reader<'a>) -> Option<Self> {
                let $word = words.word()?;
                $read
            }
        }
    )*};
}

one_word! {
    Word<'a>: |it| it, |word| Some(word);
    u64: |it| itoa::Buffer::new().format(it), |word| number::parse_u64(word);
    i64: |it| itoa::Buffer::new().format(it), |word| number::parse_i64(word);
    usize: |it| itoa::Buffer::new().format(it), |word| number::parse_u64(word)?.try_into().ok();
    Database: |it| it.to_string(), |word| Database::new(number::parse_u64(word)?);
    TopicKind: |it| it.tag(), |word| TopicKind::from_tag(word);
    EventClasses: |it| it.to_string(), |word| EventClasses::parse(word);
    ShardAddress: |it| it.encode(), |word| Some(ShardAddress::decode(word)?.0);
    Awaited: |it| [b'0' + it as u8], |word| by_number(&Awaited::ALL, word);
    TakeMode: |it| [b'0' + it as u8],
        |word| by_number(&[Self::First, Self::Repeat, Self::Fence, Self::Peek], word);
    SweepAccess: |it| it.name(), |word| Self::ALL.into_iter().find(|it| it.name() == word);
}

fn by_number<T: Copy>(all: &[T], word: &[u8]) -> Option<T> {
    all.get(usize::try_from(number::parse_u64(word)?).ok()?).copied()
}

impl Leadership {
    const BYTES: usize = 14;

    pub(crate) fn encode(self) -> Vec<u8> {
        let Self { slot, term: (era, term) } = self;
        [&slot.number().to_le_bytes()[..], &era.0.to_le_bytes(), &term.0.to_le_bytes()].concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (slot, rest) = bytes.split_first_chunk()?;
        let (era, term) = rest.split_first_chunk()?;
        let term = (Era(u64::from_le_bytes(*era)), Term(u32::from_le_bytes(term.try_into().ok()?)));
        Some(Self { slot: Slot::new(u16::from_le_bytes(*slot))?, term })
    }
}

/// One word.
impl<'a> Field<'a> for Leaderships {
    fn write(&self, words: &mut Writer<'_>) {
        words.word(&self.iter().copied().flat_map(Leadership::encode).collect::<Vec<u8>>());
    }

    fn read(words: &mut Reader<'a>) -> Option<Self> {
        words.word()?.chunks(Leadership::BYTES).map(Leadership::decode).collect()
    }
}

/// A last word that may be absent.
impl<'a> Field<'a> for Option<Word<'a>> {
    fn write(&self, words: &mut Writer<'_>) {
        self.inspect(|word| words.word(word));
    }

    fn read(words: &mut Reader<'a>) -> Option<Self> {
        Some(words.word())
    }
}

impl<'a, A: Field<'a>, B: Field<'a>> Field<'a> for (A, B) {
    fn write(&self, words: &mut Writer<'_>) {
        self.0.write(words);
        self.1.write(words);
    }

    fn read(words: &mut Reader<'a>) -> Option<Self> {
        Some((A::read(words)?, B::read(words)?))
    }
}

impl<'a, T: Field<'a>> Field<'a> for List<T> {
    fn write(&self, words: &mut Writer<'_>) {
        for item in self {
            item.write(words);
        }
    }

    fn read(words: &mut Reader<'a>) -> Option<Self> {
        std::iter::from_fn(|| (!words.is_empty()).then(|| T::read(words))).collect()
    }
}

impl<'a, T: Field<'a>> Field<'a> for NonEmpty<T> {
    fn write(&self, words: &mut Writer<'_>) {
        self.0.write(words);
    }

    fn read(words: &mut Reader<'a>) -> Option<Self> {
        List::read(words).filter(|items| !items.is_empty()).map(Self)
    }
}

impl<'a> Field<'a> for Encoded<'a> {
    fn write(&self, words: &mut Writer<'_>) {
        words.encoded(self.count, self.items);
    }

    fn read(words: &mut Reader<'a>) -> Option<Self> {
        let count = words.count;
        Some(Self { count, items: words.encoded(count)? })
    }
}

impl<'a> Field<'a> for Sources<'a> {
    fn write(&self, words: &mut Writer<'_>) {
        (self.0.count / 2, self.0).write(words);
    }

    fn read(words: &mut Reader<'a>) -> Option<Self> {
        let count = usize::read(words)?.checked_mul(2)?;
        Some(Self(Encoded { count, items: words.encoded(count)? }))
    }
}
