//! Turns the commands of a replication stream into commands that a client can send to the target.

use piccolo_command::lookup;
use piccolo_rdb::payload::{self, Limits, Value};
use piccolo_resp::number;
use piccolo_schema::collection::Kind;

use super::decoder::Words;
use super::modules::SourceModules;
use crate::import::error::FollowError;
use crate::import::keys::expiry::defer;
use crate::import::sides::Databases;
use crate::transfer::error::quote;

/// Those of a node's `RESTORE`.
const PAYLOAD_LIMITS: Limits = Limits { string_bytes_max: 256 << 20, total_bytes_max: 256 << 20 };

/// A command for a database of the target. Its name is in upper case.
pub(super) struct Write {
    pub(super) database: u64,
    pub(super) words: Words,
}

impl Write {
    /// Whether Piccolo has the command, and it applies to documents or Bloom filters.
    pub(super) fn is_for_module_type(&self) -> bool {
        lookup::find(&self.words[0]).is_some_and(|it| matches!(it.group_name(), "json" | "bloom"))
    }
}

/// What the target has to do for one command of the source.
pub(super) enum Action {
    Write(Vec<Write>),
    /// Delete this master's keys in these databases of the target.
    Flush(std::ops::Range<u64>),
    CopyLibraries,
    None,
}

/// Translates the stream of one master.
pub(super) struct Translator {
    databases: Databases,
    selected: u64,
    pub(super) is_in_transaction: bool,
    modules: SourceModules,
}

/// How a command states an expiry time.
#[derive(Clone, Copy)]
struct TimeFormat {
    unit_millis: i64,
    is_relative: bool,
}

impl Translator {
    pub(super) fn new(databases: Databases, modules: SourceModules) -> Self {
        Self { databases, selected: 0, is_in_transaction: false, modules }
    }

    /// Prepares for the stream that follows a snapshot.
    pub(super) fn reset(&mut self) {
        (self.selected, self.is_in_transaction) = (0, false);
    }

    /// `now`, in Unix milliseconds, is for relative TTLs, which only modules replicate.
    pub(super) fn translate(&mut self, mut words: Words, now: i64) -> Result<Action, FollowError> {
        words[0].make_ascii_uppercase();
        let database = self.databases.target_of(self.selected);
        let is_copied = |at| integer(&words, at).map(|number| self.is_copied(number));
        Ok(match (&words[0][..], database) {
            (b"SELECT", _) => {
                self.selected = integer(&words, 1)? as u64;
                Action::None
            }
            (b"FUNCTION", _) => Action::CopyLibraries,
            (b"FLUSHALL", _) => Action::Flush(self.databases.targets()),
            (b"FLUSHDB", Some(database)) => Action::Flush(database..database + 1),
            // The streams of two masters have no common order, so the `DEL` of the old owner could
            // be applied after the writes of the new one.
            (b"CLUSTER" | b"TRIMSLOTS" | b"SFLUSH", _) => return Err(FollowError::migration()),
            (b"SWAPDB", _) if is_copied(1)? || is_copied(2)? => {
                return Err(FollowError::Diverged("the source ran SWAPDB".into()));
            }
            // The order of equal weights depends on the source's hash tables and C library.
            (b"SORT", Some(_)) if sorts_by_text_weights(&words) => {
                return Err(FollowError::Diverged("the source ran SORT with BY and ALPHA".into()));
            }
            (b"MOVE" | b"COPY", _) if self.databases != Databases::All => {
                self.transfer_with_one_database(words)?
            }
            // No client uses the target yet, so a transaction need not pay for two-phase commit.
            (name @ (b"MULTI" | b"EXEC"), _) => {
                self.is_in_transaction = name == b"MULTI";
                Action::None
            }
            // Alibaba Cloud adds `OPINFO`, which changes no data.
            (
                b"PING" | b"REPLCONF" | b"OPINFO" | b"PUBLISH" | b"SPUBLISH" | b"SCRIPT"
                | b"SWAPDB",
                _,
            )
            | (_, None) => Action::None,
            (_, Some(database)) => {
                let commands =
                    rewrite(words, now)?.into_iter().flat_map(|it| self.modules.rewrite(it));
                Action::Write(commands.map(|words| Write { database, words }).collect())
            }
        })
    }

    fn is_copied(&self, database: i64) -> bool {
        self.databases.target_of(database as u64).is_some()
    }

    /// A `MOVE` or `COPY` that may enter or leave the only database that is copied.
    fn transfer_with_one_database(&self, mut words: Words) -> Result<Action, FollowError> {
        let is_move = words[0] == b"MOVE";
        let mut destination = if is_move { integer(&words, 2)? } else { self.selected as i64 };
        while let Some(at) = (3..words.len()).find(|at| is(&words[*at], "DB")) {
            destination = integer(&words, at + 1)?;
            words.drain(at..at + 2);
        }
        Ok(match (self.databases.target_of(self.selected), self.is_copied(destination)) {
            (Some(database), true) => Action::Write(vec![Write { database, words }]),
            (Some(database), false) if is_move => {
                Action::Write(vec![Write { database, words: owned(&[b"DEL", &words[1]]) }])
            }
            (None, true) => {
                let why = "a key came from a database that is not followed";
                return Err(FollowError::Diverged(why.into()));
            }
            (_, false) => Action::None,
        })
    }
}

impl TimeFormat {
    /// The format of an option, or of a command without its prefix `H`.
    fn named(name: &[u8]) -> Option<Self> {
        let (unit_millis, is_relative) = match &name.to_ascii_uppercase()[..] {
            b"EX" | b"EXPIRE" | b"SETEX" => (1000, true),
            b"PX" | b"PEXPIRE" | b"PSETEX" => (1, true),
            b"EXAT" | b"EXPIREAT" => (1000, false),
            b"PXAT" | b"PEXPIREAT" => (1, false),
            _ => return None,
        };
        Some(Self { unit_millis, is_relative })
    }

    /// Replaces the time at index `at` with a deferred one in Unix milliseconds.
    fn defer(self, words: &mut Words, at: usize, now: i64) -> Result<(), FollowError> {
        let millis = integer(words, at)?.saturating_mul(self.unit_millis);
        let time = millis.saturating_add(if self.is_relative { now } else { 0 });
        words[at] = defer(time)?.to_string().into_bytes();
        Ok(())
    }
}

fn sorts_by_text_weights(words: &Words) -> bool {
    let options = words.get(2..).unwrap_or_default();
    options.iter().any(|option| is(option, "ALPHA"))
        && options.windows(2).any(|pair| is(&pair[0], "BY") && pair[1].contains(&b'*'))
}

/// Defers expiry times, and removes what only a replica accepts.
fn rewrite(mut words: Words, now: i64) -> Result<Vec<Words>, FollowError> {
    let name = words[0].clone();
    match (&name[..], TimeFormat::named(name.strip_prefix(b"H").unwrap_or(&name))) {
        (b"SET", _) => defer_options(&mut words, 3, now)?,
        (b"GETEX" | b"HSETEX" | b"HGETEX" | b"INCREX", _) => defer_options(&mut words, 2, now)?,
        (b"MSETEX", _) => {
            let first = 2 + 2 * count(&words, 1)?;
            defer_options(&mut words, first, now)?;
        }
        (b"SETEX" | b"PSETEX", Some(format)) if words.len() == 4 => {
            format.defer(&mut words, 2, now)?;
            words = owned(&[b"SET", &words[1], &words[3], b"PXAT", &words[2]]);
        }
        (_, Some(format)) => {
            format.defer(&mut words, 2, now)?;
            words[0] = if name[0] == b'H' { "HPEXPIREAT" } else { "PEXPIREAT" }.into();
        }
        (b"RESTORE" | b"RESTORE-ASKING", _) if words.len() >= 4 => return restore(words, now),
        (b"XADD" | b"XTRIM", _) => return Ok(Vec::from_iter(without_replica_options(words))),
        _ => {}
    }
    Ok(vec![words])
}

/// Defers the time in the options that start at index `at`.
fn defer_options(words: &mut Words, mut at: usize, now: i64) -> Result<(), FollowError> {
    while let Some(option) = words.get(at) {
        at += if let Some(format) = TimeFormat::named(option) {
            format.defer(words, at + 1, now)?;
            words[at] = b"PXAT".into();
            2
        } else if is(option, "FIELDS") {
            2 + count(words, at + 1)? * if words[0] == b"HSETEX" { 2 } else { 1 }
        } else {
            1 + usize::from(["IFEQ", "IFNE", "IFDEQ", "IFDNE"].iter().any(|name| is(option, name)))
        };
    }
    Ok(())
}

/// A master replaces `~` with `=` and the exact threshold, but keeps `LIMIT`, which needs `~`.
/// It also keeps an idempotent id, which needs `*`; those ids are copied at the cut-over.
///
/// `None` for a repeated idempotent `XADD`. It has added nothing, so its entry id is still `*`.
fn without_replica_options(mut words: Words) -> Option<Words> {
    let (mut at, mut is_idempotent) = (2, false);
    while let Some([option, operand]) = words.get(at..at + 2) {
        is_idempotent |= is(option, "IDMP") || is(option, "IDMPAUTO");
        match &option.to_ascii_uppercase()[..] {
            b"MAXLEN" | b"MINID" => at += 2 + usize::from(matches!(&operand[..], b"=" | b"~")),
            b"NOMKSTREAM" | b"KEEPREF" | b"DELREF" | b"ACKED" => at += 1,
            b"IDMP" if at + 3 <= words.len() => drop(words.drain(at..at + 3)),
            b"LIMIT" | b"IDMPAUTO" => drop(words.drain(at..at + 2)),
            b"*" if is_idempotent => return None,
            _ => break,
        }
    }
    Some(words)
}

/// A hash with expiring fields is written field by field, since their times are in the payload.
fn restore(mut words: Words, now: i64) -> Result<Vec<Words>, FollowError> {
    let expires = integer(&words, 2)? != 0;
    if expires {
        let is_relative = !words[4..].iter().any(|option| is(option, "ABSTTL"));
        TimeFormat { unit_millis: 1, is_relative }.defer(&mut words, 2, now)?;
    }
    let (key, time, payload) = (&words[1], &words[2], &words[3]);
    let Some(fields) = fields_if_any_expires(payload) else {
        return Ok(vec![owned(&[b"RESTORE", key, time, payload, b"REPLACE", b"ABSTTL"])]);
    };
    let mut commands = vec![owned(&[b"DEL", key])];
    for ([name, value], expiry) in fields {
        commands.push(owned(&[b"HSET", key, &name, &value]));
        if let Some(time) = expiry {
            let time = defer(time)?.to_string();
            commands.push(owned(&[b"HPEXPIREAT", key, time.as_bytes(), b"FIELDS", b"1", &name]));
        }
    }
    commands.extend(expires.then(|| owned(&[b"PEXPIREAT", key, time])));
    Ok(commands)
}

/// A field's name and value, and its expiry time.
type Field = ([Vec<u8>; 2], Option<i64>);

fn fields_if_any_expires(payload: &[u8]) -> Option<Vec<Field>> {
    let elements = match payload::decode(payload, PAYLOAD_LIMITS) {
        Ok(Value::Collection(elements)) if elements.kind() == Kind::Hash => elements,
        _ => return None,
    };
    let mut fields = Vec::new();
    let outcome = elements.read(|name, value, expiry| {
        fields.push(([name.into(), value.into()], expiry));
        Ok(())
    });
    (outcome.is_ok() && fields.iter().any(|(_, expiry)| expiry.is_some())).then_some(fields)
}

fn integer(words: &Words, at: usize) -> Result<i64, FollowError> {
    let error = || FollowError::Unsupported(format!("this form of {}", quote(&words[0])));
    words.get(at).and_then(|word| number::parse_i64(word)).ok_or_else(error)
}

fn count(words: &Words, at: usize) -> Result<usize, FollowError> {
    integer(words, at).map(|count| (count as usize).min(words.len()))
}

pub(super) fn is(word: &[u8], keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword.as_bytes())
}

pub(super) fn owned(words: &[&[u8]]) -> Words {
    words.iter().map(|word| word.to_vec()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(line: &str) -> String {
        let commands = rewrite(line.split(' ').map(Vec::from).collect(), 7).unwrap();
        String::from_utf8(commands.concat().join(&b' ')).unwrap().replace("11000000000", "+")
    }

    #[test]
    fn every_form_of_an_expiry_time_is_deferred() {
        for (line, expected) in [
            ("SET k v xx pxat 5000", "SET k v xx PXAT +5000"),
            ("SETEX k 5 v", "SET k v PXAT +5007"),
            ("EXPIRE k 5 GT", "PEXPIREAT k +5007 GT"),
            ("HEXPIREAT k 5 FIELDS 1 f", "HPEXPIREAT k +5000 FIELDS 1 f"),
            ("HSETEX k fields 1 ex 1 ex 5", "HSETEX k fields 1 ex 1 PXAT +5007"),
            ("MSETEX 1 px 1 exat 5", "MSETEX 1 px 1 PXAT +5000"),
            ("RESTORE k 5000 x ABSTTL", "RESTORE k +5000 x REPLACE ABSTTL"),
        ] {
            assert_eq!(rewritten(line), expected);
        }
    }

    #[test]
    fn only_a_sort_with_an_undefined_order_of_ties_needs_a_new_snapshot() {
        for (options, diverges) in [("by w* alpha", true), ("BY w*", false), ("ALPHA", false)] {
            let words = format!("SORT s {options} STORE l").split(' ').map(Vec::from).collect();
            let action =
                Translator::new(Databases::All, SourceModules::default()).translate(words, 0);
            assert_eq!(matches!(action, Err(FollowError::Diverged(_))), diverges, "{options}");
        }
    }

    #[test]
    fn data_that_looks_like_an_option_is_unchanged() {
        for line in ["SET ex px IFEQ ex", "XADD limit 1-1 limit 5"] {
            assert_eq!(rewritten(line), line);
        }
    }

    #[test]
    fn an_idempotent_addition_is_applied_only_with_its_final_id() {
        for options in ["IDMP p *", "idmpauto p", "NOMKSTREAM IDMP p i MAXLEN ~ 5 LIMIT 9"] {
            assert_eq!(rewritten(&format!("XADD x {options} * a 1")), "");
        }
        assert_eq!(rewritten("XADD x IDMP * * 1-1 * 1"), "XADD x 1-1 * 1");
    }

    #[test]
    fn the_annotations_of_a_provider_are_skipped() {
        let action = Translator::new(Databases::All, SourceModules::default())
            .translate(owned(&[b"opinfo", b"1"]), 0);
        assert!(matches!(action, Ok(Action::None)));
    }
}
