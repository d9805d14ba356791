//! Which files must not use which modules or names.

use crate::sources::{has_word, non_test_lines, product_files, report};

/// Product code under the paths `files`, except that under `except`, uses none of `names`.
struct Rule {
    /// Prefixes of paths: `a/b` covers `a/b.rs` and the folder `a/b`.
    files: &'static [&'static str],
    except: &'static [&'static str],
    /// Whole words or paths. Imports count in their expanded form: in `src/a/b.rs`,
    /// `use super::{c, d}` uses `crate::a::c` and `crate::a::d`.
    names: &'static [&'static str],
    /// What to do instead.
    advice: &'static str,
}

const RULES: &[Rule] = &[
    Rule {
        files: &["engine/cli/src/transfer"],
        except: &[],
        names: &["crate::backup", "crate::export", "crate::import"],
        advice: "these commands are above what they share",
    },
    Rule {
        files: &["engine/cli/src/backup", "engine/cli/src/export"],
        except: &[],
        names: &["crate::import"],
        advice: "the import uses this module; move what they share to transfer",
    },
    Rule {
        files: &["engine/cli/src/backup"],
        except: &[],
        names: &["crate::export"],
        advice: "the export uses this module",
    },
    Rule {
        files: &["engine/cli/src/import/keys"],
        except: &[],
        names: &["crate::import::source", "crate::import::target_cluster"],
        advice: "sources and targets are above this layer",
    },
    Rule {
        files: &["engine/cli/src/import/keys"],
        except: &[],
        names: &["crate::transfer::remote"],
        advice: "the stream of keys knows no server",
    },
    Rule {
        files: &["engine/cli/src/import/source"],
        except: &[],
        names: &["crate::import::target_cluster"],
        advice: "a source writes to a KeySink",
    },
    Rule {
        files: &["engine/cli/src/import/target_cluster"],
        except: &[],
        names: &["crate::import::source"],
        advice: "a target is a KeySink",
    },
    Rule {
        files: &[
            "engine/cli/src/import/keys",
            "engine/cli/src/import/source",
            "engine/cli/src/import/target_cluster",
        ],
        except: &[],
        names: &[
            "crate::import::sides",
            "crate::import::verify",
            "crate::import::follow",
            "crate::import::mode",
        ],
        advice: "the modes are above this layer",
    },
    Rule {
        files: &["engine/cli/src/import/sides", "engine/cli/src/import/verify"],
        except: &[],
        names: &["crate::import::follow", "crate::import::mode"],
        advice: "follow and mode are above this layer",
    },
    Rule {
        files: &["engine/cli/src/import/sides"],
        except: &[],
        names: &["crate::import::verify"],
        advice: "verify is above this layer",
    },
    Rule {
        files: &["engine/cli/src/import/follow"],
        except: &[],
        names: &["crate::import::mode"],
        advice: "mode is above this layer",
    },
    Rule {
        files: RESP_CLIENTS,
        // Measured connections decode in their link's buffers. A replication stream has commands.
        except: &[
            "loadgen/src/protocol/resp",
            "loadgen/src/verify/commands",
            "engine/cli/src/import/follow/decoder",
        ],
        names: &["first_token", "value::skip", "Incoming::parse"],
        advice: "piccolo_resp::client::Session is the one RESP client session",
    },
    Rule {
        files: RESP_CLIENTS,
        except: &[],
        names: &[
            "NOAUTH",
            "WRONGPASS",
            "NOPERM",
            "CLUSTERDOWN",
            "LOADING",
            "BUSY",
            "OOM",
            "WRONGTYPE",
            "EXECABORT",
        ],
        advice: "only piccolo_resp::client::ServerError reads the text of errors",
    },
    Rule {
        files: &["engine/src/io"],
        except: &[],
        names: &["piccolo_cli::import"],
        advice: "a node does not use the command line; see piccolo_resp::client",
    },
    Rule {
        files: &["engine/core/src"],
        except: &["engine/core/src/shard/protocol"],
        names: &["RequestKind::Sweep"],
        advice: "declare the request in shard::protocol, and match on its Kind",
    },
    Rule {
        files: &["engine/core/src/shard/runtime"],
        except: &[],
        names: &["crate::shard::features"],
        advice: "features use the runtime; keep their state in Clients",
    },
    Rule {
        files: &["engine/core/src"],
        except: &["engine/core/src/shard/protocol", "engine/core/src/stats"],
        names: &["ReplyErrorKind", "ServerError"],
        advice: "decide by the Cause of a Failure",
    },
    Rule {
        files: &["engine/core/src"],
        except: &[
            "engine/core/src/shard/protocol",
            "engine/core/src/shard/runtime",
            "engine/core/src/shard/clients/delivery",
        ],
        names: &["Cause::decode"],
        advice: "an answer is decoded when it arrives; pass its Failure on",
    },
    Rule {
        files: &["engine/core/src/shard/features/keyspace"],
        except: &[],
        names: &["crate::shard::features::transactions"],
        advice: "transactions use this feature; choose between them in command_plan.rs",
    },
    Rule {
        files: &["engine/core/src"],
        except: &["engine/core/src/shard/features/transactions/command_plan"],
        names: &["CrossSlotStrategy"],
        advice: "match on a plan of command_plan.rs",
    },
    Rule {
        files: &["engine/core/src", "engine/command/src/cross_slot", "engine/command/src/script"],
        // These apply records, and run no command.
        except: &[
            "engine/core/src/shard/features/backup/leader/merge/staging",
            "engine/core/src/shard/features/transactions/leader/pending_writes",
        ],
        names: &["Keyspace::new", "Copies::new"],
        advice: "open it with the shard's CommandSettings",
    },
];

const RESP_CLIENTS: &[&str] = &[
    "client/src",
    "cerializer/src",
    "loadgen/src",
    "engine/cli/src",
    "engine/src/io/worker/migrate",
];

/// The layers of `engine/core/src/shard`, top first. A part may only use parts of a lower layer.
const SHARD_LAYERS: &[&[&str]] = &[
    &["turn", "startup", "config"],
    &["inbound", "probe"],
    &["server_commands"],
    &[CLIENT_SIDE, "maintenance"],
    &["slots"],
    &[LEADER_SIDE],
    &["replicas"],
    &["env"],
    &["peers"],
    &["mesh"],
    &["context"],
    &["transport"],
    &["protocol"],
];
const CLIENT_SIDE: &str = "clients, runtime and features";
const LEADER_SIDE: &str = "features/*/leader";

impl Rule {
    fn covers(&self, path: &str) -> bool {
        let is_under = |prefixes: &[&str]| prefixes.iter().any(|prefix| is_under(path, prefix));
        is_under(self.files) && !is_under(self.except)
    }

    fn findings(&self, path: &str, text: &str) -> Vec<(usize, String)> {
        let finding = |(at, used): (usize, String)| {
            let name = self.names.iter().find(|name| has_word(&used, name))?;
            Some((at, format!("uses {name}: {}", self.advice)))
        };
        used_paths(path, text).into_iter().filter_map(finding).collect()
    }
}

#[test]
fn files_use_only_what_their_layer_allows() {
    let mut files = product_files();
    files.retain(|file| !file.is_test());
    for prefix in RULES.iter().flat_map(|rule| rule.files.iter().chain(rule.except)) {
        assert!(files.iter().any(|file| is_under(&file.path, prefix)), "{prefix} has moved");
    }
    report(&files, |path, text| {
        let rules = RULES.iter().filter(|rule| rule.covers(path));
        rules.flat_map(|rule| rule.findings(path, text)).collect()
    });
}

#[test]
fn shard_modules_use_only_lower_layers() {
    let mut files = product_files();
    files.retain(|file| is_under(&file.path, "engine/core/src/shard") && !file.is_test());
    files.retain(|file| !file.path.ends_with("/shard.rs"));
    assert!(files.len() > 50, "the files of the shard have moved");
    report(&files, shard_layer_findings);
}

#[test]
fn replicas_use_no_feature_and_leaders_no_client_side() {
    let is_allowed = |file, path| {
        let file = format!("engine/core/src/shard/{file}.rs");
        shard_layer_findings(&file, &format!("use {path};")).is_empty()
    };
    assert!(!is_allowed("replicas/wal", "crate::shard::features::backup::leader::Backups"));
    assert!(!is_allowed("replicas/wal", "super::super::slots::Slots"));
    assert!(!is_allowed("features/backup/leader", "crate::shard::slots::Slots"));
    assert!(!is_allowed("features/backup/leader/cut", "crate::shard::runtime::Task"));
    assert!(!is_allowed("features/backup/leader", "super::save::Save"));
    assert!(is_allowed("features/backup/leader", "crate::shard::replicas::Replicas"));
    assert!(is_allowed("slots/serve", "crate::shard::features::backup::leader::Backups"));
}

fn shard_layer_findings(path: &str, text: &str) -> Vec<(usize, String)> {
    let layer = |part: &str| SHARD_LAYERS.iter().position(|layer| layer.contains(&part));
    let module = path.trim_start_matches("engine/core/src/shard/").trim_end_matches(".rs");
    let own = shard_part(module, "/");
    match layer(own) {
        None => return vec![(1, format!("{own}: add it to SHARD_LAYERS"))],
        Some(0) => return Vec::new(),
        Some(_) => {}
    }
    let finding = |(at, used): (usize, String)| {
        let part = shard_part(used.strip_prefix("crate::shard::")?, "::");
        (part != own && layer(part) <= layer(own))
            .then(|| (at, format!("{own} names {used}, which is not below it")))
    };
    used_paths(path, text).into_iter().filter_map(finding).collect()
}

/// The entry of [`SHARD_LAYERS`] for a path inside the shard.
fn shard_part<'a>(path: &'a str, separator: &str) -> &'a str {
    match path.split(separator).collect::<Vec<_>>()[..] {
        ["features", "leader" | "watchers", ..] | ["features", _, "leader", ..] => LEADER_SIDE,
        ["clients" | "runtime" | "features", ..] => CLIENT_SIDE,
        [first, ..] => first,
        [] => path,
    }
}

#[test]
fn a_rule_finds_a_name_however_it_is_imported() {
    let rule = Rule {
        files: &["x/src/low"],
        except: &["x/src/low/codec"],
        names: &["crate::high", "Kind::Old"],
        advice: "",
    };
    let lines = |text| -> Vec<usize> {
        rule.findings("x/src/low/a.rs", text).into_iter().map(|(at, _)| at).collect()
    };
    assert_eq!(lines("use crate::high::B;\nf(super::super::high::c(), y::Kind::Old)"), [1, 2, 2]);
    assert_eq!(
        lines("use crate::{\n    low::{a, b},\n    high,\n};\nuse Kind::{New, Old};"),
        [3, 5]
    );
    assert!(lines("use super::high; // crate::high\nuse crate::higher::Kind::Older;").is_empty());
    let paths = ["low.rs", "low/a.rs", "lower.rs", "low/codec.rs", "low/codec/a.rs"];
    let covered = paths.map(|path| rule.covers(&format!("x/src/{path}")));
    assert_eq!(covered, [true, true, false, false, false]);
}

fn is_under(path: &str, prefix: &str) -> bool {
    path.strip_prefix(prefix).is_some_and(|rest| rest == ".rs" || rest.starts_with('/'))
}

/// Every word and path outside of comments and tests, with its line. Braces are expanded, and
/// `self` and `super` are resolved for the module of `file`.
fn used_paths(file: &str, text: &str) -> Vec<(usize, String)> {
    let (mut found, mut prefixes) = (Vec::new(), Vec::<String>::new());
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ':';
    for (at, line) in non_test_lines(text) {
        for piece in line.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            let path = format!("{}{word}", prefixes.last().map_or("", String::as_str));
            if piece.ends_with('{') {
                prefixes.push(if word.ends_with("::") { path } else { String::new() });
                continue;
            }
            if !word.is_empty() {
                found.push((at, absolute_path(file, &path)));
            }
            if piece.ends_with('}') {
                prefixes.pop();
            }
        }
    }
    found
}

fn absolute_path(file: &str, path: &str) -> String {
    if !path.starts_with("super::") && !path.starts_with("self::") {
        return path.to_owned();
    }
    let module = file.rsplit("/src/").next().unwrap().trim_end_matches(".rs");
    let mut parts = vec!["crate"];
    parts.extend(module.split('/').filter(|_| !matches!(module, "lib" | "main")));
    for part in path.split("::") {
        match part {
            "self" => {}
            "super" => _ = parts.pop(),
            name => parts.push(name),
        }
    }
    parts.join("::")
}
