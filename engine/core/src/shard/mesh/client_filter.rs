//! The filters of CLIENT LIST and CLIENT KILL.

use std::collections::{BTreeMap, BTreeSet};

use piccolo_resp::number::parse_i64;
use piccolo_schema::database::Database;

const SYNTAX_ERROR: &str = "ERR syntax error";
const INVALID_ID_ERROR: &str = "ERR client-id should be greater than 0";

/// The client flags that Valkey knows. No client of Piccolo has some of them.
const FLAG_LETTERS: &[u8] = b"ABEIMNOPRSTUbcdeirtux";

/// The prefix of an option that a client must not match.
const NEGATION: &str = "NOT-";

/// A property of a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Condition {
    Id(BTreeSet<u64>),
    /// Whether the client is a subscriber; `None` for Redis' replication, which no client uses.
    Type(Option<bool>),
    Address(Vec<u8>),
    LocalAddress(Vec<u8>),
    Ip(Vec<u8>),
    User(Vec<u8>),
    Name(Vec<u8>),
    LibraryName(Vec<u8>),
    LibraryVersion(Vec<u8>),
    Database(Database),
    Flags(BTreeSet<u8>),
    Capabilities(BTreeSet<u8>),
    AgeSecondsMin(u64),
    IdleSecondsMin(u64),
}

/// Selects the clients that match all options.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ClientFilter {
    /// The last of two equal options applies, but ids add up.
    condition_by_option: BTreeMap<String, Condition>,
    /// The caller, if SKIPME applies.
    skipped_id: Option<u64>,
}

/// The subcommand that a filter is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FilterUse {
    List,
    Kill,
}

impl ClientFilter {
    /// Parses the options of the client with `caller_id`. An `Err` is the error reply.
    pub(crate) fn parse<'a>(
        words: impl Iterator<Item = &'a [u8]>,
        (purpose, caller_id): (FilterUse, u64),
        is_user: impl Fn(&[u8]) -> bool,
    ) -> Result<Self, String> {
        let (mut words, mut conditions) = (words.peekable(), BTreeMap::new());
        let mut skips_caller = purpose == FilterUse::Kill;
        while let Some(option) = words.next() {
            let option = String::from_utf8_lossy(option).to_ascii_uppercase();
            let condition = if option == "ID" || option == "NOT-ID" {
                let mut ids = match conditions.remove(&option) {
                    Some(Condition::Id(earlier)) => earlier,
                    _ => BTreeSet::new(),
                };
                while let Some(id) = words.peek().copied().and_then(parse_i64) {
                    // Redis' CLIENT LIST ID accepts any number.
                    if id < 1 && (purpose == FilterUse::Kill || option != "ID") {
                        return Err(INVALID_ID_ERROR.into());
                    }
                    ids.extend(u64::try_from(id));
                    words.next();
                }
                if purpose == FilterUse::Kill
                    && option == "ID"
                    && ids.is_empty()
                    && words.peek().is_some()
                {
                    return Err(INVALID_ID_ERROR.into());
                }
                Condition::Id(ids)
            } else if option == "SKIPME" {
                skips_caller = match words.next().map(<[u8]>::to_ascii_lowercase).as_deref() {
                    Some(b"yes") => true,
                    Some(b"no") => false,
                    _ => return Err(SYNTAX_ERROR.into()),
                };
                continue;
            } else {
                parse_condition(&option, words.next().ok_or(SYNTAX_ERROR)?, &is_user)?
            };
            conditions.insert(option, condition);
        }
        Ok(Self { condition_by_option: conditions, skipped_id: skips_caller.then_some(caller_id) })
    }

    /// The number of ids, if the filter selects only clients with given ids.
    pub(crate) fn id_count(&self) -> Option<usize> {
        let Condition::Id(ids) = self.condition_by_option.get("ID")? else { return None };
        Some(ids.len())
    }

    /// Whether the filter selects the client with this id. `meets` tests that client.
    pub(crate) fn selects(&self, id: u64, meets: impl Fn(&Condition) -> bool) -> bool {
        let mut conditions = self.condition_by_option.iter();
        self.skipped_id != Some(id)
            && conditions.all(|(option, it)| meets(it) != option.starts_with(NEGATION))
    }
}

/// Parses the value of an uppercase option.
fn parse_condition(
    option: &str,
    value: &[u8],
    is_user: impl Fn(&[u8]) -> bool,
) -> Result<Condition, String> {
    let (name, text) =
        (option.strip_prefix(NEGATION).unwrap_or(option), String::from_utf8_lossy(value));
    let (is_negated, lowercase) = (name != option, name.to_ascii_lowercase());
    let integer = |shown: &str| {
        parse_i64(value).ok_or_else(|| format!("ERR {shown} is not an integer or out of range"))
    };
    let seconds = || match integer(&lowercase)? {
        seconds @ 1.. => Ok(seconds.unsigned_abs()),
        _ => Err(format!("ERR {lowercase} should be greater than 0")),
    };
    let letters = |known: &[u8]| {
        if value.iter().all(|letter| known.contains(letter)) {
            return Ok(value.iter().copied().collect());
        }
        let filter = if is_negated { option } else { "provided" };
        Err(format!("ERR Unknown {lowercase} found in the {filter} filter: {text}"))
    };
    Ok(match name {
        "TYPE" => Condition::Type(match &value.to_ascii_lowercase()[..] {
            b"normal" => Some(false),
            b"pubsub" => Some(true),
            b"master" | b"primary" | b"replica" | b"slave" => None,
            _ => return Err(format!("ERR Unknown client type '{text}'")),
        }),
        "ADDR" => Condition::Address(value.to_vec()),
        "LADDR" => Condition::LocalAddress(value.to_vec()),
        "IP" => Condition::Ip(value.to_vec()),
        "USER" if is_user(value) => Condition::User(value.to_vec()),
        "USER" => return Err(format!("ERR No such user '{text}'")),
        "NAME" => Condition::Name(value.to_vec()),
        "LIB-NAME" => Condition::LibraryName(value.to_vec()),
        "LIB-VER" => Condition::LibraryVersion(value.to_vec()),
        "DB" => Condition::Database(Database::new(integer(option)?).ok_or_else(|| {
            format!("ERR {option} number should be between 0 and {}", Database::COUNT - 1)
        })?),
        "FLAGS" => Condition::Flags(letters(FLAG_LETTERS)?),
        "CAPA" => Condition::Capabilities(letters(b"r")?),
        "MAXAGE" if !is_negated => Condition::AgeSecondsMin(seconds()?),
        "IDLE" if !is_negated => Condition::IdleSecondsMin(seconds()?),
        _ => return Err(SYNTAX_ERROR.into()),
    })
}
