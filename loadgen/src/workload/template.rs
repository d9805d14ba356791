//! The syntax of `--command`: words, quoted as in `redis-cli`, with placeholders.

use std::str::FromStr;

use piccolo_resp::{Args, Limits, Parsed, Parser};

use crate::protocol::bulk_items;

const PLACEHOLDERS: [(&str, Part); 4] = [
    ("__key__", Part::Key),
    ("__same_key__", Part::SameKey),
    ("__rand_int__", Part::Number),
    ("__data__", Part::Data),
];

/// A command with placeholders.
#[derive(Clone, Debug)]
pub(crate) struct Template {
    /// The command's name in lowercase.
    pub(crate) name: String,
    /// The parts of each word, including the name.
    pub(crate) words: Vec<Vec<Part>>,
}

/// A part of a word.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Text(Vec<u8>),
    Key,
    /// Repeats the preceding `Key`.
    SameKey,
    /// A key's number without the prefix.
    Number,
    Data,
}

impl Template {
    pub(crate) fn has(&self, part: &Part) -> bool {
        self.words.iter().any(|word| word.contains(part))
    }
}

impl FromStr for Template {
    type Err = String;

    /// Errors do not quote the arguments, which may be secret.
    fn from_str(text: &str) -> Result<Self, String> {
        let words = split_words(text)?;
        let lowercase = |word: &Vec<u8>| word.to_ascii_lowercase().escape_ascii().to_string();
        let name = lowercase(&words[0]);
        if let Some(why) = why_unsupported(&name, words.get(1).map(lowercase).as_deref()) {
            return Err(format!("{} {why}", name.to_uppercase()));
        }
        let words: Vec<_> = words.iter().map(|word| parse_word(word)).collect::<Result<_, _>>()?;
        if !matches!(words[0][..], [Part::Text(_)]) {
            return Err(NO_NAME.to_owned());
        }
        let first_key =
            words.iter().flatten().find(|part| matches!(part, Part::Key | Part::SameKey));
        if first_key == Some(&Part::SameKey) {
            return Err("__same_key__ needs a __key__ before it".to_owned());
        }
        Ok(Self { name, words })
    }
}

const NO_NAME: &str = "start with a command name, e.g. 'GET __key__'";

/// Splits `text` like an inline command. Returns at least one word.
fn split_words(text: &str) -> Result<Vec<Vec<u8>>, String> {
    if text.contains('\n') {
        return Err("a command is one line: write \\n in double quotes for a line break".to_owned());
    }
    // The leading space keeps a `*` from starting an array.
    let (line, mut spans) = (format!(" {text}\n").into_bytes(), Vec::new());
    let parsed = Parser::new(Limits::default()).next(&line, 0, &mut spans);
    match parsed.map_err(|error| error.to_string().replace("Protocol error: ", ""))? {
        Parsed::Command { .. } => Ok(Args::new(&line, &spans).iter().map(Vec::from).collect()),
        Parsed::Rewritten { command, .. } => Ok(bulk_items(&command).map(Vec::from).collect()),
        _ => Err(NO_NAME.to_owned()),
    }
}

/// Why a command cannot be mixed with others on a connection, if so.
fn why_unsupported(name: &str, subcommand: Option<&str>) -> Option<&'static str> {
    Some(match name {
        "subscribe" | "psubscribe" | "ssubscribe" | "unsubscribe" | "punsubscribe"
        | "sunsubscribe" => "does not get one reply per request: use --workload pubsub",
        "monitor" | "sync" | "psync" | "replconf" | "quit" | "shutdown" => {
            "does not get one reply per request: remove it"
        }
        "client" if subcommand == Some("reply") => "REPLY turns replies off: remove it",
        "multi" | "exec" | "discard" => "needs a fixed order, but commands are drawn: use EVAL",
        "select" | "auth" | "hello" | "reset" => {
            "changes the connection's state: use --db, --user or --password"
        }
        _ => return None,
    })
}

fn parse_word(mut rest: &[u8]) -> Result<Vec<Part>, String> {
    let mut parts = Vec::new();
    while let [byte, after_byte @ ..] = rest {
        let known = PLACEHOLDERS.into_iter().find(|(name, _)| rest.starts_with(name.as_bytes()));
        rest = known.as_ref().map_or(after_byte, |(name, _)| &rest[name.len()..]);
        match (known, parts.last_mut()) {
            (Some((_, part)), _) => parts.push(part),
            (None, Some(Part::Text(text))) => text.push(*byte),
            (None, _) => parts.push(Part::Text(vec![*byte])),
        }
    }
    parts.iter().try_for_each(reject_unknown_placeholder)?;
    Ok(parts)
}

fn reject_unknown_placeholder(part: &Part) -> Result<(), String> {
    let Part::Text(text) = part else { return Ok(()) };
    let text = String::from_utf8_lossy(text);
    let Some((before_last, _)) = text.rsplit_once("__") else { return Ok(()) };
    let is_name = |name: &&str| {
        name.starts_with(char::is_alphabetic)
            && name.chars().all(|letter| letter.is_alphanumeric() || "_-".contains(letter))
    };
    before_last.split("__").skip(1).find(is_name).map_or(Ok(()), |name| {
        let known = PLACEHOLDERS.map(|(name, _)| name).join(", ");
        Err(format!("unknown placeholder __{name}__: use {known}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_have_quotes_escapes_and_placeholders_anywhere() {
        let line = r#" Echo a___key____data__ "x \x00\n" '' __keyspace@0__ a__b"#;
        let template: Template = line.parse().unwrap();
        let text = |text: &str| Part::Text(text.into());
        let wanted = [
            vec![text("Echo")],
            vec![text("a_"), Part::Key, Part::Data],
            vec![text("x \0\n")],
            vec![],
            vec![text("__keyspace@0__")],
            vec![text("a__b")],
        ];
        assert_eq!((&template.name[..], &template.words[..]), ("echo", &wanted[..]));
    }

    proptest::proptest! {
        #[test]
        fn no_text_makes_it_panic(text in "(__|key|[ *'\"\\\\\r\0a\u{e9}]){0,8}") {
            drop(text.parse::<Template>());
        }
    }
}
