//! Turns directives into the settings of a standalone node.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::num::NonZeroU8;
use std::path::{Path, PathBuf};

use piccolo_admin_api::settings::Syntax::{self, Choice, Integer, Memory};
use piccolo_admin_api::settings::{Row, row};
use piccolo_cli::export::in_process::Choices;
use piccolo_core::directives::{Change, Effect, TABLE, canonical, find, substitute};
use piccolo_core::shard::RedisSettings;
use piccolo_program::exit::one_line;
use piccolo_schema::limits::VALUE_BYTES_MAX;

use super::{
    Directive, ExtraSettings, FLAG_PREFIX, LISTS, Refusal, Source, SyslogSettings, is_among,
};
use crate::config::{GivenSettings, RedisFiles};

const YES_OR_NO: Syntax = Choice(&["yes", "no"]);

/// Starts the directives that stand for flags of `piccolo export`.
const RDB_PREFIX: &str = "piccolo-rdb-";

/// The flags that make a node most like one Redis.
const DEFAULT_FLAGS: [&str; 5] = [
    "--standalone",
    // Across slots, some commands are not atomic, and a transaction locks its keys for an fsync.
    "--single-slot-databases=0,1,2,3,4,5,6,7,8,9,10,11,12,13,14,15",
    // Redis limits neither.
    "--script-time-max=60000",
    "--script-memory-max=512m",
    // Several servers often share a machine.
    "--pin=off",
];

/// The files of the modules whose commands are built in, without `lib` and extensions.
const BUILT_IN_MODULES: &str = "json rejson redisjson redisbloom rebloom valkey_bloom";

/// Everything that a configuration of Redis asks for.
#[derive(Debug)]
pub(crate) struct Translation {
    pub(crate) given: GivenSettings,
    pub(crate) settings: ExtraSettings,
    pub(crate) files: RedisFiles,
    pub(crate) process: ProcessSettings,
    pub(crate) notes: Notes,
}

/// How the process runs.
#[derive(Debug)]
pub(crate) struct ProcessSettings {
    pub(crate) daemonize: bool,
    /// Whether to notify systemd, if that has started the process.
    pub(crate) notifies_systemd: bool,
    /// The same for upstart.
    pub(crate) notifies_upstart: bool,
    pub(crate) syslog: Option<SyslogSettings>,
    pub(crate) pid_file: Option<PathBuf>,
    pub(crate) log_file: Option<PathBuf>,
}

/// What the operator is told about the directives that have become no flag.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    /// The names of the directives without effect.
    pub(crate) irrelevant: BTreeSet<String>,
    pub(crate) warnings: Vec<String>,
    /// The names and values of the settings that `piccolo serve` takes only from CONFIG SET.
    pub(crate) without_flag: Vec<(&'static str, String)>,
    /// The values that `piccolo serve` lacks, each with the nearest one.
    pub(crate) substitutes: Vec<(String, &'static str)>,
}

/// Translates directives whose `include` and `dir` have been followed. `dir` is absolute.
pub(crate) fn translate(
    directives: &[Directive],
    dir: &Path,
    cores: usize,
) -> Result<Translation, Refusal> {
    directives.iter().try_for_each(check_form)?;
    let defaults = defaults();
    let all = defaults.iter().chain(directives);
    let mut translator = Translator {
        directives,
        last: all.map(|it| (canonical(&it.name), it)).collect(),
        dir,
        given: GivenSettings::parse(DEFAULT_FLAGS.map(String::from).into_iter())
            .expect("the default flags are valid"),
        settings: ExtraSettings::default(),
        notes: Notes::default(),
    };
    translator.follow_table()?;
    translator.check_modules()?;
    let port = translator.set_listeners()?;
    let files = translator.set_persistence(port)?;
    translator.rename_commands()?;
    translator.set_users()?;
    translator.set_limits(cores)?;
    translator.set_log()?;
    translator.set_own_flags()?;
    let process = translator.process_settings()?;
    let Translator { given, settings, notes, .. } = translator;
    Ok(Translation { given, settings, files, process, notes })
}

pub(super) struct Translator<'a> {
    pub(super) directives: &'a [Directive],
    /// The directive that counts for each name. Every name in [`defaults`] has one.
    pub(super) last: BTreeMap<&'a str, &'a Directive>,
    dir: &'a Path,
    pub(super) given: GivenSettings,
    pub(super) settings: ExtraSettings,
    pub(super) notes: Notes,
}

impl<'a> Translator<'a> {
    /// All directives of a name whose values add up.
    pub(super) fn each(&self, name: &str) -> Vec<&'a Directive> {
        self.directives.iter().filter(|it| it.name == name).collect()
    }

    /// The last directive of this name, unless its value is `""`.
    pub(super) fn nonempty(&self, name: &str) -> Option<&'a Directive> {
        self.last.get(name).copied().filter(|it| it.values != [""])
    }

    /// Gives a flag of `piccolo serve`, and blames `source` if the value is invalid.
    pub(super) fn set(
        &mut self,
        source: &Directive,
        flag: &str,
        value: impl Display,
    ) -> Result<(), Refusal> {
        let mut value = value.to_string();
        // A socket's path stays relative, since it is limited to about 100 bytes.
        if row(flag).is_some_and(|row| is_among("FILE DIR", row.value_name)) && flag != "unixsocket"
        {
            value = self.dir.join(value).display().to_string();
        }
        let one = GivenSettings::parse(std::iter::once(format!("--{flag}={value}")));
        let one = one.map_err(|error| source.refuse(one_line(&error)))?;
        one.check_ranges().and_then(|()| one.of_shards()).map_err(|why| source.refuse(why))?;
        self.given = one.over(std::mem::take(&mut self.given));
        Ok(())
    }

    pub(super) fn warn(&mut self, source: &Directive, what: impl Display) {
        self.notes.warnings.push(source.refuse(what).0);
    }

    fn is_yes(&self, name: &str) -> Result<bool, Refusal> {
        Ok(self.last[name].normalized(YES_OR_NO)? == "yes")
    }

    fn follow_table(&mut self) -> Result<(), Refusal> {
        for (name, directive) in self.last.clone() {
            let Some(definition) = find(name) else { continue };
            let value = definition.reported(&directive.values.join(" "));
            let is_default = value == definition.default;
            match definition.effect {
                Effect::Setting(flag) => {
                    match self.set_row(directive, row(flag).expect("the table names rows")) {
                        // These only tune the layout of streams, which is no reason not to start.
                        Err(Refusal(why)) if name.starts_with("stream-") => {
                            self.notes.warnings.push(why);
                        }
                        outcome => outcome?,
                    }
                }
                Effect::Irrelevant => _ = self.notes.irrelevant.insert(directive.name.clone()),
                Effect::Differs { how } if !is_default => self.warn(directive, how),
                Effect::Refused { advice }
                    if definition.change == Change::NoValue || !is_default && !value.is_empty() =>
                {
                    return Err(directive.refuse(format_args!("not supported: {advice}")));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Goes by the name of each file, which need not exist.
    fn check_modules(&mut self) -> Result<(), Refusal> {
        for directive in self.each("loadmodule") {
            let line = directive.values.join(" ");
            let (path, arguments) = line.split_once(".so ").unwrap_or((line.as_str(), ""));
            let name = path.rsplit('/').next().and_then(|file| file.split(['.', '-']).next());
            if !name.is_some_and(|it| is_among(BUILT_IN_MODULES, it.trim_start_matches("lib"))) {
                // A module's arguments may be secret.
                let file = line.split(' ').next().unwrap_or_default().escape_debug();
                return Err(directive.refuse(format!(
                    "not supported: only JSON and Bloom filters are built in: remove {file}, if \
                     the application does not use that module"
                )));
            }
            if !arguments.is_empty() {
                self.warn(directive, "the module is built in, and its arguments have no effect");
            }
        }
        Ok(())
    }

    fn set_row(&mut self, directive: &Directive, row: &Row) -> Result<(), Refusal> {
        if let Some(nearest) = substitute(&directive.name, directive.value()?.as_bytes()) {
            self.notes.substitutes.push((directive.values.concat(), nearest));
            return self.set(directive, row.name, nearest);
        }
        let value = match (row.syntax, directive.value()?.parse::<i64>()) {
            (Integer(_, most), Ok(number)) if number > most => {
                self.warn(directive, format_args!("lowered to the maximum of {most}"));
                most.to_string()
            }
            _ => directive.normalized(row.syntax)?,
        };
        if row.heading.is_empty() {
            self.settings.of_shards.add(row, &value).map_err(|why| directive.refuse(why))?;
            self.notes.without_flag.push((row.name, value));
        } else if !value.is_empty() {
            self.set(directive, row.name, value)?;
        }
        Ok(())
    }

    /// The node has a WAL if Redis would write its keys to disk in any way.
    fn set_persistence(&mut self, port: u16) -> Result<RedisFiles, Refusal> {
        let save_points = self.save_points()?;
        let reported = self.last.iter().filter_map(|(name, directive)| {
            let definition = find(name).filter(|it| it.change != Change::NoValue)?;
            Some(((*name).to_owned(), definition.reported(&directive.values.join(" "))))
        });
        let sync = self.nonempty(RedisSettings::SYNC_OVERRIDE);
        let reported = reported.chain(sync.map(|it| (it.name.clone(), it.values.concat())));
        let files = RedisFiles {
            dir: self.dir.to_owned(),
            dbfilename: self.file_name("dbfilename")?,
            appenddirname: self.file_name("appenddirname")?,
            appendfilename: self.file_name("appendfilename")?,
            is_append_only: self.is_yes("appendonly")?,
            choices: self.export_choices()?,
            port,
            directives: reported.chain([("save".into(), save_points.join(" "))]).collect(),
        };
        let fsync = self.last["appendfsync"];
        let policy = fsync.normalized(Choice(&["always", "everysec", "no"]))?;
        let appends = self.is_yes("appendonly")?;
        if appends {
            self.set(fsync, "sync", if policy == "no" { "never" } else { &policy })?;
        } else if policy == "always" {
            self.warn(fsync, "applies only with `appendonly yes`");
        }
        if self.saves_at_shutdown()? || appends || !save_points.is_empty() {
            self.given.data_dir = Some(files.data_directory());
        }
        Ok(files)
    }

    fn export_choices(&self) -> Result<Choices, Refusal> {
        let mut choices = Choices::default();
        for (name, directive) in &self.last {
            if let Some(name) = name.strip_prefix(RDB_PREFIX) {
                choices.set(name, directive.value()?).map_err(|why| directive.refuse(why))?;
            }
        }
        Ok(choices)
    }

    fn save_points(&self) -> Result<Vec<String>, Refusal> {
        let (all, mut points) = (self.each("save"), Vec::new());
        for save in &all {
            let list = save.list()?;
            if !RedisSettings::are_save_points(&list) {
                return Err(save.refuse("write pairs of seconds and changes, or \"\" for none"));
            }
            if list.is_empty() && !save.values.is_empty() {
                points.clear();
            }
            points.extend(list);
        }
        if all.is_empty() { self.last["save"].list() } else { Ok(points) }
    }

    fn saves_at_shutdown(&self) -> Result<bool, Refusal> {
        const WORDS: &str = "default save nosave now force safe failover";
        let mut saves = false;
        for name in ["shutdown-on-sigint", "shutdown-on-sigterm"] {
            let Some(directive) = self.nonempty(name) else { continue };
            for word in directive.list()?.iter().map(|it| it.to_ascii_lowercase()) {
                if !is_among(WORDS, &word) {
                    return Err(directive.refuse(format_args!("write some of: {WORDS}")));
                }
                saves |= word == "save";
            }
        }
        Ok(saves)
    }

    fn file_name(&self, name: &str) -> Result<PathBuf, Refusal> {
        match self.last[name].value()? {
            path if path.contains('/') => {
                Err(self.last[name].refuse("give only a name, and the directory as dir"))
            }
            file_name => Ok(file_name.into()),
        }
    }

    fn set_limits(&mut self, cores: usize) -> Result<(), Refusal> {
        let threads = self.last["io-threads"].number(Integer(1, 256))?;
        self.given.shards = Some(threads.min(cores as u64) as u16);
        let databases = self.last["databases"];
        let count = databases.number(Integer(1, i32::MAX.into()))?;
        if count > 16 {
            self.warn(
                databases,
                "keys in databases 16 to 31 are never evicted: keep caches in 0 to 15",
            );
        }
        if count > 32 {
            self.warn(databases, "clients can select only 0 to 31: separate more by key prefixes");
        }
        self.settings.database_count = NonZeroU8::new(u8::try_from(count).unwrap_or(u8::MAX));
        if let Some(length) = self.nonempty("proto-max-bulk-len") {
            match length.number(Memory)? {
                bytes if bytes > VALUE_BYTES_MAX as u64 => {
                    self.warn(length, format_args!("lowered to the maximum of {VALUE_BYTES_MAX}"));
                }
                bytes => self.set(length, "value-bytes-max", bytes)?,
            }
        }
        let mut limits = Vec::new();
        for limit in self.each("client-output-buffer-limit") {
            limits.extend(limit.list()?);
            self.set(limit, &limit.name, limits.join(" "))?;
        }
        Ok(())
    }

    fn set_log(&mut self) -> Result<(), Refusal> {
        let (level, format) = (self.last["loglevel"], self.last["log-format"]);
        let levels = Choice(&["debug", "verbose", "notice", "warning", "nothing"]);
        match level.normalized(levels)?.as_str() {
            "debug" => self.set(level, "log-level", "debug")?,
            "warning" => self.set(level, "log-level", "warn")?,
            "nothing" => self.set(level, "log-level", "off")?,
            _ => {}
        }
        match format.normalized(Choice(&["legacy", "logfmt", "json"]))?.as_str() {
            "json" => self.set(format, "log-format", "json")?,
            "logfmt" => self.warn(format, "the log is plain text, unless you choose json"),
            _ => {}
        }
        Ok(())
    }

    fn set_own_flags(&mut self) -> Result<(), Refusal> {
        for (name, directive) in self.last.clone() {
            let Some(flag) =
                name.strip_prefix(FLAG_PREFIX).filter(|_| !name.starts_with(RDB_PREFIX))
            else {
                continue;
            };
            if is_among("create join expect standalone", flag) {
                return Err(directive.refuse("run the nodes of a cluster with `piccolo serve`"));
            }
            self.set(directive, flag, directive.value()?)?;
            self.settings.names_single_slot_databases |= flag == "single-slot-databases";
        }
        Ok(())
    }

    fn process_settings(&mut self) -> Result<ProcessSettings, Refusal> {
        let syslog = self.syslog_settings();
        let path = |name| self.nonempty(name).map(|it| self.dir.join(it.values.concat()));
        let supervisor =
            self.last["supervised"].normalized(Choice(&["no", "upstart", "systemd", "auto"]))?;
        Ok(ProcessSettings {
            daemonize: self.is_yes("daemonize")?,
            notifies_systemd: matches!(&*supervisor, "systemd" | "auto"),
            notifies_upstart: matches!(&*supervisor, "upstart" | "auto"),
            syslog,
            pid_file: path("pidfile"),
            log_file: path("logfile"),
        })
    }
}

/// Redis' defaults for the directives that the translation needs.
fn defaults() -> Vec<Directive> {
    let needed = TABLE.iter().filter(|it| match it.name() {
        "busy-reply-threshold" => true,
        "dir" | "proto-max-bulk-len" => false,
        _ => matches!(it.effect, Effect::Combined(_)) && it.change != Change::NoValue,
    });
    let directives = needed.map(|it| Directive {
        place: "defaults".into(),
        name: it.name().into(),
        values: vec![it.default.into()],
        source: Source::File,
    });
    directives.collect()
}

/// Checks even a directive that is overridden or has no effect: an option that lacks its value
/// takes in the next one, which may be `--requirepass`.
fn check_form(directive: &Directive) -> Result<(), Refusal> {
    let name = canonical(&directive.name);
    if find(name).is_none() && !name.starts_with(FLAG_PREFIX) {
        return Err(directive.refuse(match row(name) {
            Some(_) => format!("this is a flag of `piccolo serve`: write {FLAG_PREFIX}{name}"),
            None => "unknown directive: correct or remove it".to_owned(),
        }));
    }
    if !is_among(LISTS, name) {
        directive.value()?;
    }
    let may_be_option =
        directive.source == Source::Arguments || name != "user" && is_among(LISTS, name);
    let has_option = may_be_option && directive.values.iter().any(|it| it.starts_with("--"));
    if has_option && !is_among("requirepass masterauth primaryauth sentinel", name) {
        return Err(directive.refuse("give a value, and the next option as its own argument"));
    }
    Ok(())
}
