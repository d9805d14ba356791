//! `piccolo redis-server`: runs a standalone node from Redis' configuration.

mod daemon;
mod dump;
pub(super) mod hints;
mod log_output;
mod sources;
mod supervisor;
mod syslog;

use std::error::Error;
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use piccolo_command::REDIS_VERSION;
use piccolo_command::command_names::CommandNames;
use piccolo_program::exit::{fail, print, print_stderr};
use piccolo_program::{logger, process_list, text};

use crate::config::ServeConfig;
use crate::config::flags::ServeArguments;
use crate::config::redis::{
    Directive, Notes, ProcessSettings, Rewriter, Translation, syntax, translate,
};
use crate::io::{self, NodeError, Progress};
use log_output::LogOutput;
use supervisor::Supervisor;

const PROGRAM: &str = "piccolo";
/// Redis exits with this code after any error.
const FAILURE: u8 = 1;

pub(super) const HELP: &str = "\
Usage: piccolo redis-server [/path/to/redis.conf] [--directive value ...] [-]

Runs one node in place of redis-server or valkey-server. So does a link with either name.

  --DIRECTIVE VALUE ...  Any directive of redis.conf, such as --port 6380 or --save \"\"
  --piccolo-FLAG VALUE   A flag of `piccolo serve`, such as --piccolo-admin 127.0.0.1:7381
  -                      Also read directives from standard input
  --print-config         Print the equivalent file for `piccolo serve --config`, and exit
  -v, --version          Print the version
  -h, --help             Print this help
";

/// The arguments for [`run`], if this command line asks for it. They are not for clap, whose rules
/// differ from Redis'.
pub(super) fn arguments_in(words: &[OsString]) -> Option<&[OsString]> {
    let is_name = |it: &std::ffi::OsStr| it == "redis-server" || it == "valkey-server";
    match words {
        [program, rest @ ..] if Path::new(program).file_name().is_some_and(is_name) => Some(rest),
        [_, command, rest @ ..] if is_name(command) => Some(rest),
        _ => None,
    }
}

pub(super) fn run(words: &[OsString]) -> ExitCode {
    match words.first().and_then(|word| word.to_str()) {
        Some("-h" | "--help") => print(PROGRAM, HELP),
        Some("-v" | "--version") => print(PROGRAM, version()),
        _ => configure_and_run(words).unwrap_or_else(|it| fail(PROGRAM, &it.to_string(), FAILURE)),
    }
}

/// Test fixtures take the first number for Redis' version.
fn version() -> String {
    let (bits, own) = (usize::BITS, env!("CARGO_PKG_VERSION"));
    format!("Redis server v={REDIS_VERSION} sha=00000000:0 bits={bits} build=piccolo-{own}\n")
}

fn configure_and_run(words: &[OsString]) -> Result<ExitCode, Box<dyn Error>> {
    let arguments = read_arguments(words)?;
    let (print_config, is_daemon) = (arguments.print_config, daemon::is_this_process());
    let loaded = if is_daemon { daemon::detach()? } else { sources::load(arguments)? };
    let dir = std::env::current_dir().map_err(|why| format!("the working directory: {why}"))?;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let (path, directives) = loaded.clone();
    let Translation { given, mut settings, files, process, mut notes } =
        translate(&directives, &dir, cores)?;
    settings.rewriter = path.map(|path| Rewriter::new(path, dir.clone(), directives));
    let mut config =
        ServeConfig::load_for_redis(ServeArguments { given, config: None, print_config }, cores)?;
    config.redis_files = Some((files, dump::load));
    config.redis_extras = Some(settings);
    if print_config {
        io::check_node_files(&config)?;
        return Ok(print(PROGRAM, equivalent_file(&config, &process, &notes, &dir)));
    }
    let supervisor = Supervisor::new(&process);
    if process.syslog.is_some() {
        notes.warnings.extend(syslog::check());
    }
    if process.daemonize && !is_daemon && !supervisor.is_present() {
        // A daemon has no standard output, so the terminal may be the only place for these.
        for warning in notes.warnings.iter().filter(|_| process.log_file.is_none()) {
            print_stderr(&format!("{PROGRAM}: warning: {}\n", text::escaped(warning)));
        }
        return Ok(daemon::start(&loaded).map_err(|why| format!("cannot daemonize: {why}"))?);
    }
    serve(config, &process, notes, &supervisor)
}

fn read_arguments(words: &[OsString]) -> Result<syntax::Arguments, Box<dyn Error>> {
    let texts: Option<Vec<_>> = words.iter().map(|it| it.to_str().map(String::from)).collect();
    let arguments = syntax::parse_arguments(&texts.ok_or("write the arguments in UTF-8")?)?;
    if arguments.options.iter().any(Directive::is_secret) {
        let mut shown = process_list::arguments();
        shown.truncate(shown.len() - words.len());
        shown.extend(arguments.file.iter().map(OsString::from));
        for option in arguments.options.iter().filter(|it| !it.is_secret()) {
            shown.push(format!("--{}", option.name).into());
            shown.extend(option.values.iter().map(OsString::from));
        }
        process_list::show(&shown);
    }
    Ok(arguments)
}

fn serve(
    config: ServeConfig,
    process: &ProcessSettings,
    mut notes: Notes,
    supervisor: &Supervisor,
) -> Result<ExitCode, Box<dyn Error>> {
    let output = LogOutput::open(process)?;
    let format = config.given.log_format.unwrap_or_default();
    let _flush = logger::start_nonblocking_to(output, config.log_level, format);
    supervisor.notify_upstart();
    let socket = config.given.unix_socket.clone();
    let outcome = io::run_node_reporting(config, &mut |progress| match progress {
        Progress::Listening => {
            notes.warnings.extend(supervisor.write_pid_file());
            supervisor.notify("STATUS=Loading the dataset\n");
        }
        Progress::Ready => {
            log_ready(socket.as_deref(), &notes);
            supervisor.notify("STATUS=Ready to accept connections\nREADY=1\n");
            daemon::release_parent();
        }
        Progress::Stopping => supervisor.notify("STATUS=Shutting down\nSTOPPING=1\n"),
    });
    let Err(error) = outcome else { return Ok(ExitCode::SUCCESS) };
    let message = match error {
        NodeError::Listen { address, flag: "listen" | "client", error } => {
            format!("cannot listen on {address}: {error}: change bind or port")
        }
        error => error.to_string(),
    };
    if process.log_file.is_some() || daemon::is_this_process() {
        print_stderr(&format!("{PROGRAM}: {}\n", text::escaped(&message)));
    }
    Ok(fail(PROGRAM, &message, FAILURE))
}

/// Test fixtures wait for these words of various Redis versions, some including the star. Some give
/// up at an earlier line with `error`, which is in names of directives, so the notes come last.
fn log_ready(socket: Option<&Path>, notes: &Notes) {
    tracing::info!("* Ready to accept connections");
    if let Some(path) = socket {
        tracing::info!("* The server is now ready to accept connections at {}", path.display());
    }
    for warning in &notes.warnings {
        tracing::warn!("{warning}");
    }
    if let Some(line) = irrelevant_line(notes) {
        tracing::info!("{line}");
    }
}

fn irrelevant_line(notes: &Notes) -> Option<String> {
    let names: Vec<&str> = notes.irrelevant.iter().map(String::as_str).collect();
    (!names.is_empty()).then(|| format!("these directives have no effect: {}", names.join(", ")))
}

/// The output of `--print-config`.
fn equivalent_file(
    config: &ServeConfig,
    process: &ProcessSettings,
    notes: &Notes,
    dir: &Path,
) -> String {
    let mut settings = config.effective_settings();
    settings.unix_socket = settings.unix_socket.map(|path| dir.join(path));
    // Without either key, `serve` would write the keys to its default directory.
    if settings.data_dir.is_none() && !settings.is_cache() {
        settings.members_dir.get_or_insert_with(|| dir.join(config.default_directory_name()));
    }
    let mut comments = notes.warnings.clone();
    // With these keys, a node cannot start without its password and its users.
    if settings.requirepass.is_some() && settings.password_file.is_none() {
        settings.password_file = Some(dir.join("password"));
        comments.push("write the password into requirepass-file".to_owned());
    }
    let rules = config.redis_extras.as_ref().and_then(|it| it.command_names.as_ref());
    let rules = rules.map(CommandNames::denying_rules);
    let needs_users =
        rules.as_ref().is_some_and(|it| !it.is_empty()) && settings.acl_file.is_none();
    if needs_users || config.redis_extras.as_ref().is_some_and(|it| !it.users.is_empty()) {
        settings.acl_file = Some(dir.join("users.acl"));
        comments.push("write the reply to ACL LIST into aclfile".to_owned());
    }
    if let Some(rules) = rules {
        let advice = if rules.is_empty() {
            "`serve` has no rename-command: let the clients use the original names".to_owned()
        } else {
            format!("`serve` has no rename-command: give each user in aclfile {rules}")
        };
        print_stderr(&format!("{PROGRAM}: warning: {advice}\n"));
        comments.push(advice);
    }
    for (given, nearest) in &notes.substitutes {
        let warning = format!("`serve` has no {given}, and will use {nearest}");
        print_stderr(&format!("{PROGRAM}: warning: {warning}\n"));
        comments.push(warning);
    }
    let commands = notes.without_flag.iter();
    comments.extend(commands.map(|(name, value)| format!("no key for: CONFIG SET {name} {value}")));
    // The image's entry point checks that its user can write to these.
    comments.push(format!("no key for: dir {}", dir.display()));
    comments
        .extend(process.log_file.iter().map(|it| format!("no key for: logfile {}", it.display())));
    comments.extend(irrelevant_line(notes));
    let mut file = settings.to_toml();
    file.extend(comments.iter().map(|comment| format!("# {}\n", text::escaped(comment))));
    file
}
