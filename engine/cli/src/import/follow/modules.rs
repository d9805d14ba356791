//! Rewrites the `JSON.*` and `BF.*` commands whose effect depends on the source's module or its
//! settings. Modules replicate their commands as clients have sent them.

use piccolo_json::is_root_path;
use piccolo_resp::value;
use piccolo_store::bloom_defaults::BloomDefaults;

use super::decoder::Words;
use super::translate::{is, owned};
use crate::transfer::error::ImportError;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::content::property;
use crate::transfer::remote::info::Info;

/// Valkey's `JSON.DEL`, which keeps a document that it has emptied.
const DELETE_BELOW_ROOT: &str = "
    local kind, time = redis.call('JSON.TYPE', KEYS[1]), redis.call('PEXPIRETIME', KEYS[1])
    local empty = (type(kind) == 'table' and kind.ok or kind) == 'array' and '[]' or '{}'
    if redis.call('JSON.DEL', KEYS[1], ARGV[1]) > 0
        and redis.call('JSON.SET', KEYS[1], '$', empty, 'NX') and time > 0 then
        redis.call('PEXPIREAT', KEYS[1], time)
    end";

/// How the modules of one master differ from Piccolo.
#[derive(Default)]
pub(super) struct SourceModules {
    has_valkey_json: bool,
    /// Options of `BF.INSERT` with their default values.
    filter_defaults: Vec<(&'static str, Vec<u8>)>,
}

impl SourceModules {
    /// A source that refuses `CONFIG` is assumed to have the default settings.
    pub(super) fn fetch(source: &mut RetryingConnection) -> Result<Self, ImportError> {
        let info = Info::fetch(source)?;
        let mut modules = Self { has_valkey_json: info.has_module("json"), ..Self::default() };
        if info.has_module("bf") {
            let reply = source.call(&[b"CONFIG", b"GET", b"bf-*"])?;
            modules.filter_defaults = filter_defaults(&reply);
        }
        Ok(modules)
    }

    /// The commands that have the effect which `words` had at the source.
    pub(super) fn rewrite(&self, mut words: Words) -> Vec<Words> {
        match (&words[0][..], &words[1..]) {
            // A full filter's refusal is replicated too. BF.INSERT reports it without failing.
            (b"BF.ADD" | b"BF.MADD", [key, ..]) => {
                let start = owned(&[b"BF.INSERT", key, b"ITEMS"]);
                words.splice(..2, start);
                self.add_defaults(&mut words, 2);
            }
            (b"BF.INSERT", [_, ..]) => self.add_defaults(&mut words, 2),
            (b"BF.RESERVE", [_, _, _, options @ ..])
                if !options.iter().any(|it| is(it, "EXPANSION") || is(it, "NONSCALING")) =>
            {
                // Redis ignores any other words.
                words.truncate(4);
                self.add_defaults(&mut words, 4);
            }
            (name, _) if self.has_valkey_json && name.starts_with(b"JSON.") => {
                return from_valkey(words);
            }
            _ => {}
        }
        vec![words]
    }

    /// Inserts the defaults at index `at`, where the client's own options still override them.
    fn add_defaults(&self, words: &mut Words, at: usize) {
        let mut options = words[at..].iter().take_while(|it| !is(it, "ITEMS"));
        if options.any(|it| is(it, "NOCREATE")) {
            return;
        }
        let takes_all = words[0] == b"BF.INSERT";
        let defaults = self.filter_defaults.iter().filter(|it| takes_all || it.0 == "EXPANSION");
        words.splice(
            at..at,
            defaults.flat_map(|(option, value)| [Vec::from(*option), value.clone()]),
        );
        // With this default, Redis ignores a client's EXPANSION.
        if self.filter_defaults.iter().any(|it| it.0 == "EXPANSION" && it.1 == b"0") {
            words.insert(at, b"NONSCALING".into());
        }
    }
}

/// Reads the reply to `CONFIG GET`. Every option gets a value, since the target's settings may
/// differ from the standard ones.
fn filter_defaults(reply: &[u8]) -> Vec<(&'static str, Vec<u8>)> {
    let read = |name, standard: String| {
        property(reply, name).and_then(value::bulk).map_or(standard.into_bytes(), Vec::from)
    };
    let BloomDefaults { error_rate, capacity, expansion, .. } = BloomDefaults::STANDARD;
    vec![
        ("CAPACITY", read("bf-initial-size", capacity.to_string())),
        ("ERROR", read("bf-error-rate", error_rate.to_string())),
        ("EXPANSION", read("bf-expansion-factor", expansion.to_string())),
    ]
}

fn from_valkey(words: Words) -> Vec<Words> {
    match (&words[0][..], &words[1..]) {
        // Replacing a whole document removes its TTL.
        (b"JSON.SET" | b"JSON.MSET", arguments) => {
            let replaced = arguments.as_chunks().0.iter().filter(|[_, path, _]| is_root_path(path));
            let mut commands: Vec<_> =
                replaced.map(|[key, ..]| owned(&[b"PERSIST", key])).collect();
            commands.push(words);
            commands
        }
        (b"JSON.DEL" | b"JSON.FORGET", [key, path]) if !is_root_path(path) => {
            vec![owned(&[b"EVAL", DELETE_BELOW_ROOT.as_bytes(), b"1", key, path])]
        }
        _ => vec![words],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(modules: &SourceModules, line: &str) -> String {
        let commands = modules.rewrite(line.split(' ').map(Vec::from).collect());
        String::from_utf8(commands.concat().join(&b' '))
            .unwrap()
            .replace(DELETE_BELOW_ROOT, "script")
    }

    #[test]
    fn a_new_filter_gets_the_defaults_of_the_source() {
        let filter_defaults = vec![("CAPACITY", "7".into()), ("EXPANSION", "4".into())];
        let modules = SourceModules { filter_defaults, ..SourceModules::default() };
        for (line, expected) in [
            ("BF.ADD k nocreate", "BF.INSERT k CAPACITY 7 EXPANSION 4 ITEMS nocreate"),
            (
                "BF.INSERT k capacity 9 items a",
                "BF.INSERT k CAPACITY 7 EXPANSION 4 capacity 9 items a",
            ),
            ("BF.INSERT k nocreate items a", "BF.INSERT k nocreate items a"),
            ("BF.RESERVE k 0.1 9", "BF.RESERVE k 0.1 9 EXPANSION 4"),
            ("BF.RESERVE k 0.1 9 ignored", "BF.RESERVE k 0.1 9 EXPANSION 4"),
            ("BF.RESERVE k 0.1 9 NONSCALING", "BF.RESERVE k 0.1 9 NONSCALING"),
        ] {
            assert_eq!(rewritten(&modules, line), expected);
        }
    }

    #[test]
    fn settings_that_the_source_does_not_report_get_the_standard_values() {
        for (reply, options) in [
            ("-NOPERM\r\n", "CAPACITY 100 ERROR 0.01 EXPANSION 2"),
            (
                "*2\r\n$19\r\nbf-expansion-factor\r\n$1\r\n0\r\n",
                "NONSCALING CAPACITY 100 ERROR 0.01 EXPANSION 0",
            ),
        ] {
            let filter_defaults = filter_defaults(reply.as_bytes());
            let modules = SourceModules { filter_defaults, ..SourceModules::default() };
            assert_eq!(rewritten(&modules, "BF.ADD k a"), format!("BF.INSERT k {options} ITEMS a"));
        }
    }

    #[test]
    fn json_commands_are_rewritten_only_for_valkey() {
        let valkey = SourceModules { has_valkey_json: true, ..SourceModules::default() };
        for (line, expected) in [
            ("JSON.SET k . 1 XX", "PERSIST k JSON.SET k . 1 XX"),
            ("JSON.MSET a $.x 1 b $ 2", "PERSIST b JSON.MSET a $.x 1 b $ 2"),
            ("JSON.DEL k $.x", "EVAL script 1 k $.x"),
            ("JSON.DEL k $", "JSON.DEL k $"),
        ] {
            assert_eq!(rewritten(&valkey, line), expected);
            assert_eq!(rewritten(&SourceModules::default(), line), line);
        }
    }
}
