mod cache;
mod hosts;
mod table;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use piccolo_program::config_file::setting_names;
use piccolo_program::exit::one_line;
use piccolo_program::logger::LogFormat;

use super::*;

const CORES: usize = 4;

fn matches(line: &str) -> ArgMatches {
    let command = ServeArguments::augment_args(Command::new("serve").no_binary_name(true));
    let command = command.mut_args(|flag| flag.env(None::<&str>));
    command.try_get_matches_from(line.split_whitespace()).unwrap()
}

fn flags(line: &str) -> ServeArguments {
    ServeArguments::from_arg_matches(&matches(line)).unwrap()
}

fn load(line: &str) -> Result<ServeConfig, ConfigError> {
    ServeConfig::load(flags(line), CORES)
}

fn config(line: &str) -> ServeConfig {
    load(line).unwrap()
}

/// The output of `--print-config`.
fn printed(line: &str) -> String {
    config(line).effective_settings().to_toml()
}

/// The one-line error for an invalid command line.
fn refusal(line: &str) -> String {
    let message = load(line).unwrap_err().to_string();
    assert!(!message.contains('\n'), "one line: {message}");
    message
}

/// A temporary file, removed on drop.
struct TempFile(PathBuf);

impl TempFile {
    fn with_text(name: &str, text: &str) -> Self {
        let name = format!("piccolo-{name}-{}.toml", std::process::id());
        let path = std::env::temp_dir().join(name);
        std::fs::write(&path, text).unwrap();
        Self(path)
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        std::fs::remove_file(&self.0).unwrap();
    }
}

#[test]
fn defaults_listen_on_this_machine_only() {
    let config = config("--create");
    assert_eq!(config.start, Start::Create);
    assert_eq!(config.client.to_string(), "127.0.0.1:7379");
    assert_eq!(config.peer.to_string(), "127.0.0.1:7380");
    assert_eq!(config.admin.to_string(), "127.0.0.1:7381");
    assert_eq!(config.name, "127.0.0.1:7380");
    assert_eq!((config.shards.get(), &config.pin), (3, &Pin::Auto));
    assert_eq!((config.max_memory, config.value_bytes_max), (0, 64 << 20));
    assert_eq!((config.weight, config.clients_max, config.replicas), (1, 10_000, 3));
    assert_eq!(config.drain, Duration::from_secs(30));
    assert_eq!(config.down_grace, Duration::from_secs(30));
}

#[test]
fn the_name_is_the_advertised_peer_address_unless_given() {
    assert_eq!(config("--create --advertise-peer 10.0.0.7:99").name, "10.0.0.7:99");
    assert_eq!(config("--create --name anna").name, "anna");
}

#[test]
fn a_node_creates_or_joins_and_says_which() {
    assert!(refusal("").starts_with("use --create"));
    assert!(refusal("--create --join a:1").starts_with("--create and --join"));
    assert!(refusal("--create --expect 1").starts_with("--expect requires"));
    assert!(refusal("--expect 1").starts_with("--expect requires"));
    let joins = |seeds: &[&str], expect| Start::Join {
        seeds: seeds.iter().map(ToString::to_string).collect(),
        expect,
    };
    assert_eq!(config("--join a:1").start, joins(&["a:1"], None));
    assert_eq!(
        config("--join node-1.example:7380,[::1]:7380").start,
        joins(&["node-1.example:7380", "[::1]:7380"], None)
    );
}

#[test]
fn expect_is_more_than_half_of_the_list() {
    assert_eq!(
        refusal("--join a:1,b:1,c:1,d:1 --expect 2"),
        "--expect 2 is not more than half of the 4 addresses of --join: give at least 3, or two \
         halves could each create a cluster"
    );
    assert!(refusal("--join a:1 --expect 0").contains("give at least 1"));
    for line in ["--join a:1,b:1,c:1 --expect 2", "--join a:1 --expect 1"] {
        assert!(matches!(config(line).start, Start::Join { expect: Some(_), .. }), "{line}");
    }
}

#[test]
fn expect_is_at_most_the_whole_list() {
    assert_eq!(
        refusal("--join a:1,b:1,c:1 --expect 4"),
        "--expect 4 is more than the 3 addresses of --join, which must list every bootstrap node, \
         including this one: add the missing addresses"
    );
    assert!(matches!(config("--join a:1,b:1 --expect 2").start, Start::Join { .. }));
}

#[test]
fn seeds_are_hosts_with_ports() {
    for seed in ["a", "a:0", ":7380", "a:70000", "::1:7380", "a/b:1", "http://a:1", "a:1,,b:1"] {
        assert!(refusal(&format!("--join {seed}")).contains("write HOST:PORT"), "{seed}");
    }
}

#[test]
fn names_and_zones_are_printable() {
    let long = "x".repeat(65);
    for name in ["\u{e9}", "tab\u{7f}", &long] {
        assert!(refusal(&format!("--create --name {name}")).starts_with("--name"), "{name}");
        assert!(refusal(&format!("--create --zone {name}")).starts_with("--zone"), "{name}");
    }
    for name in ["", "a b"] {
        let mut flags = flags("--create");
        flags.given.name = Some(name.into());
        assert!(matches!(ServeConfig::load(flags, CORES), Err(ConfigError::BadName { .. })));
    }
    assert_eq!(config(&format!("--create --name {}", "x".repeat(64))).name.len(), 64);
}

#[test]
fn non_loopback_addresses_need_authentication() {
    assert_eq!(
        refusal("--create --client 10.0.0.1:7379"),
        "--client 10.0.0.1:7379 is open to other machines: set --requirepass too, or listen on \
         127.0.0.1"
    );
    assert!(refusal("--create --admin 10.0.0.1:7381").contains("without authentication"));
    let open = "--create --client 0.0.0.0:7379 --requirepass secret";
    assert_eq!(
        refusal(open),
        "--client: others cannot reach 0.0.0.0:7379: give a reachable address with \
         --advertise-client or --host"
    );
    assert!(refusal("--create --peer 10.0.0.1:7380").contains("--cluster-key FILE"));
    let keyed = "--create --peer 10.0.0.1:7380 --cluster-key /etc/piccolo.key";
    assert_eq!(config(keyed).cluster_key.as_deref(), Some("/etc/piccolo.key".as_ref()));
    let peer = "--create --requirepass secret --peer [::]:7380";
    assert!(refusal(peer).contains("--advertise-peer"));
    let config = config(&format!("{open} --advertise-client 10.0.0.1:7379"));
    assert_eq!(config.requirepass.as_deref(), Some("secret"));
    assert_eq!(config.advertise_cluster_client, "10.0.0.1:7382".parse().unwrap());
    assert_eq!(load("--create --requirepass=").unwrap_err(), ConfigError::EmptyPassword);
}

#[test]
fn listeners_need_ports_of_their_own() {
    for flag in ["client", "peer", "admin", "advertise-client", "advertise-peer"] {
        let line = format!("--create --{flag} 127.0.0.1:0");
        assert!(refusal(&line).starts_with(&format!("--{flag} 127.0.0.1:0: port 0")), "{flag}");
    }
    for (one, other) in [("client", "peer"), ("client", "admin"), ("peer", "admin")] {
        let line = format!("--create --{one} 127.0.0.1:9 --{other} 127.0.0.1:9");
        assert_eq!(
            refusal(&line),
            format!("--{one} and --{other} are both 127.0.0.1:9: give each its own port")
        );
    }
    assert_eq!(
        refusal("--create --client 127.0.0.1:7001 --peer 127.0.0.1:7004"),
        "--cluster-client and --peer are both 127.0.0.1:7004: give each its own port \
         (--cluster-client is the port of --client plus 3 unless given)"
    );
}

#[test]
fn numbers_have_their_range() {
    for line in [
        "--shards 0",
        "--shards 257",
        "--weight 0",
        "--weight 101",
        "--drain 3601",
        "--down-grace 0",
        "--down-grace 3601",
        "--script-time-max 60001",
        "--leader-wait 99",
        "--leader-wait 10001",
        "--clients-max 0",
        "--clients-max 1000001",
        "--max-memory 512",
        "--value-bytes-max 64",
        "--value-bytes-max 65m",
        "--move-slots-max 0",
        "--move-slots-max 16385",
        "--move-bytes-per-second 50",
    ] {
        let message = refusal(&format!("--create {line}"));
        assert!(message.starts_with(&format!("{line}: give ").replace("65m", "68157440")));
    }
    assert_eq!(config("--create --drain 0").drain, Duration::ZERO);
    assert_eq!(config("--create --max-memory 1m").max_memory, 1 << 20);
    assert_eq!(config("--create --evict volatile-TTL").evict, Policy::VolatileTtl);
    let moves = MigrationBudget { slots_max: 3 * 64, ..MigrationBudget::default() };
    assert_eq!(config("--create --shards 3").moves, moves);
}

#[test]
fn one_core_is_left_to_others_where_there_are_several() {
    for (cores, shards) in [(1, 1), (2, 1), (4, 3), (1000, 256)] {
        let config = ServeConfig::load(flags("--create"), cores).unwrap();
        assert_eq!(config.shards.get(), shards, "{cores} cores");
    }
}

#[test]
fn a_core_list_fits_the_shards() {
    assert_eq!(config("--create --pin 0,2").shards.get(), 2);
    assert_eq!(config("--create --pin off --shards 7").shards.get(), 7);
    assert!(
        refusal("--create --pin 0,2 --shards 3").starts_with("--pin names 2 cores for 3 shards")
    );
    assert!(refusal("--create --pin 1,1").starts_with("--pin names core 1 twice"));
}

#[test]
fn replicas_are_limited_to_the_maximum_of_voters() {
    assert_eq!(config("--create --replicas 5").replicas, 5);
    for given in [0, 6] {
        let error_text = refusal(&format!("--create --replicas {given}"));
        assert!(error_text.contains("give 1 to 5 replicas"), "{error_text}");
    }
    assert_eq!(config("--create --acks leader").acks, Acks::Leader);
    assert!(error_text("--acks some").ends_with("write majority or leader, such as majority"));
}

#[test]
fn invalid_directory_settings_are_refused_with_the_reason() {
    assert!(refusal("--create --data-dir a --members-dir b").starts_with("--members-dir: "));
    let release = piccolo_schema::release::Release::ALL.last().unwrap();
    for flag in ["--members-dir m".to_owned(), format!("--compatible-with {release}")] {
        let loaded = load(&format!("--create --sync always {flag}"));
        assert_eq!(loaded.unwrap_err(), ConfigError::SyncWithoutDataDir);
    }
    let file = TempFile::with_text("data-dir", "join = 'a:1'\ndata-dir = '~/d'\n");
    assert!(refusal(&format!("--config {}", file.0.display())).starts_with("--data-dir: "));
}

#[test]
fn flags_override_the_file() {
    let file = TempFile::with_text("order", "create = true\nshards = 2\nweight = 5\n");
    let config = config(&format!("--shards 3 --config {}", file.0.display()));
    assert_eq!((config.shards.get(), config.weight), (3, 5));
}

/// Otherwise a node with `create = true` in its file could never be told to join.
#[test]
fn create_or_join_overrides_all_start_settings_of_lower_layers() {
    let create = TempFile::with_text("create", "create = true\n");
    let join = TempFile::with_text("join", "join = ['a:1', 'b:1', 'c:1']\nexpect = 2\n");
    let with = |line: &str, file: &TempFile| format!("{line} --config {}", file.0.display());
    let joins = |start: &Start| matches!(start, Start::Join { expect: None, .. });
    assert!(joins(&config(&with("--join d:1", &create)).start));
    assert!(joins(&config(&with("--join d:1", &join)).start), "expect counts another list");
    assert_eq!(config(&with("--create", &join)).start, Start::Create);
    let more = config(&with("--expect 3", &join)).start;
    assert!(matches!(more, Start::Join { expect: Some(3), .. }));
    let create = |create| GivenSettings { create: Some(create), ..GivenSettings::default() };
    assert_eq!(create(false).over(create(true)), create(false));
}

#[test]
fn a_variable_that_is_no_setting_is_named() {
    let names = ["PICCOLO_SHARD", "PICCOLO_SHARDS", "PICCOLO_CONFIG", "PATH", "piccolo_x"];
    let misspelt = piccolo_program::variables::misspelt::<ServeArguments>(
        "PICCOLO_",
        names.into_iter().map(str::to_owned),
    );
    assert_eq!(misspelt, ["PICCOLO_SHARD"]);
}

#[test]
fn every_setting_reads_its_environment_variable() {
    let command = ServeArguments::augment_args(Command::new("serve"));
    for flag in command.get_arguments() {
        let word = flag.get_long().unwrap();
        let expected = format!("PICCOLO_{}", word.replace('-', "_").to_uppercase());
        let env = flag.get_env().map(|name| name.to_str().unwrap());
        assert_eq!(env, (word != "print-config").then_some(expected.as_str()), "{word}");
    }
}

#[test]
fn a_printed_configuration_gives_the_same_one() {
    for line in [
        "--create",
        "--join a:1,b:2,c:3 --expect 2 --name anna --client 127.0.0.1:1 --peer 127.0.0.2:2 \
         --admin 127.0.0.1:3 --advertise-client 10.0.0.1:4 --advertise-peer 10.0.0.1:5 \
         --pin 0,3 --max-memory 1500k --value-bytes-max 1m --zone r1 --weight 3 --drain 5 \
         --evict allkeys-LRU --down-grace 6 --clients-max 7 --log-level debug --move-slots-max 8 \
         --move-bytes-per-second 50m --move-steps-per-second 0 --script-time-max 9",
        "--create --host localhost --leader-wait 300",
        "--create --admin 0.0.0.0:3 --admin-token t",
        "--create --admin 0.0.0.0:3 --admin-open-probes",
    ] {
        let text = printed(line);
        let file = TempFile::with_text("print", &text);
        let reread = config(&format!("--config {}", file.0.display()));
        assert_eq!(reread.effective_settings(), config(line).effective_settings(), "{text}");
    }
}

#[test]
fn a_printed_configuration_has_every_key_but_no_password() {
    let text = printed("--create --requirepass hush --data-dir d --host 10.0.0.1");
    assert!(!text.contains("hush") && text.contains("# requirepass is set"), "{text}");
    let local = "--standalone --cache --listen none --unixsocket s --unixsocketperm 7 \
                 --protected-mode no --cluster-name n --bootstrap --monitoring-token m \
                 --tls-ca-key k --tls-name n --tls-lifetime 10";
    let both = text
        + &flags(local).given.to_toml()
        + &printed("--join a:1 --expect 1 --cluster-key k --admin-token t --members-dir m");
    let hidden = ["requirepass", "requirepass-alternate"];
    for word in
        setting_names::<GivenSettings>().iter().filter(|word| !hidden.contains(&word.as_str()))
    {
        assert!(both.contains(&format!("{word} = ")), "{word}");
    }
}

#[test]
fn the_log_format_of_a_flag_overrides_the_file() {
    let file = TempFile::with_text("format", "log-format = 'json'");
    let with_file = format!("--create --config {}", file.0.display());
    let format = |line: &str| config(line).given.log_format.unwrap_or_default();
    assert_eq!(format("--create"), LogFormat::Text);
    assert_eq!(format(&with_file), LogFormat::Json);
    assert_eq!(format(&format!("{with_file} --log-format text")), LogFormat::Text);
}

#[test]
fn lists_and_choices_survive_printing_and_flags_override_the_file() {
    let merged = |line: &str| config(line).given;
    let given = merged(
        "--create --sentinel-name a,b --sentinel-name c --notify-keyspace-events Ex \
         --atomicity all --pipeline-order strict",
    );
    assert_eq!(given.pipeline_order.unwrap().to_string(), "strict");
    assert_eq!(given.atomicity.unwrap().to_string(), "all");
    assert_eq!(given.sentinel_names.as_deref().unwrap(), ["a", "b", "c"]);
    assert_eq!(given.event_classes.unwrap().to_string(), "xE");
    let file = TempFile::with_text("lists", &given.to_toml());
    let with_file = format!("--create --config {}", file.0.display());
    assert_eq!(merged(&with_file), given);
    let atomicity = merged(&format!("{with_file} --atomicity watch")).atomicity;
    assert_eq!(atomicity.unwrap().to_string(), "watch");
    let overridden = merged(&format!("{with_file} --sentinel-name d --notify-keyspace-events="));
    assert_eq!(overridden.sentinel_names.unwrap(), ["d"]);
    assert_eq!(overridden.event_classes.unwrap().to_string(), "");
}

#[test]
fn the_sentinel_port_is_a_port_of_its_own_at_the_client_address() {
    let address = |text: &str| {
        let file = TempFile::with_text("sentinel", text);
        let config = load(&format!("--create --client 127.0.0.2:9 --config {}", file.0.display()))?;
        assert!(config.given.to_toml().contains(text));
        Ok(config.sentinel_address())
    };
    assert_eq!(address(""), Ok(None));
    assert_eq!(address("sentinel-port = 26379"), Ok("127.0.0.2:26379".parse().ok()));
    assert!(matches!(address("sentinel-port = 9"), Err(ConfigError::SamePort { .. })));
    assert!(error_text("--sentinel-port 0").ends_with("such as 26379"));
}

#[test]
fn bad_sentinel_names_and_event_letters_are_refused() {
    for name in ["", "a,,b", "\u{e4}", &"n".repeat(65)] {
        assert!(error_text(&format!("--sentinel-name={name}")).ends_with("such as mymaster"));
    }
    assert!(error_text("--notify-keyspace-events EX").ends_with("such as Ex"));
}

#[test]
fn a_bad_output_limit_is_refused_with_an_example() {
    assert!(error_text("--client-output-buffer-limit pubsub").ends_with("'pubsub 64mb 16mb 60'"));
    for value in ["pubsub 1x 0 0", "other 0 0 0"] {
        assert!(values::output_limits(value).is_err_and(|it| it.contains("such as")));
    }
}

/// The error of clap for a command line that it cannot parse.
fn error_text(line: &str) -> String {
    let command = ServeArguments::augment_args(Command::new("serve").no_binary_name(true));
    one_line(&command.try_get_matches_from(line.split_whitespace()).unwrap_err())
}

#[test]
fn parse_errors_give_a_valid_example() {
    let words = setting_names::<GivenSettings>();
    let texts = [
        "stateful-set",
        "zone-label",
        "worker",
        "service-account-dir",
        "join",
        "name",
        "cluster-name",
        "zone",
        "host",
        "requirepass",
        "requirepass-file",
        "cluster-key",
        "data-dir",
        "members-dir",
        "create",
        "bootstrap",
        "monitoring-token",
        "tls-ca-key",
        "tls-name",
        "standalone",
        "cache",
        "unixsocket",
        "admin-token",
        "admin-open-probes",
        "sentinel-name",
        "notify-keyspace-events",
        "client-output-buffer-limit",
        "aclfile",
        "aclfile-watch",
        "requirepass-alternate",
        "tls-cert",
        "tls-key",
        "tls-ca",
        "tls-peer-name",
        "tls-protocols",
        "tls-ciphersuites",
        "tls-ciphers",
    ];
    for word in words.iter().filter(|word| !texts.contains(&word.as_str())) {
        for wrong in ["30s", "-1", "1.5", "x", "99999999999999999999"] {
            let message = error_text(&format!("--{word}={wrong}"));
            let (_, example) =
                message.rsplit_once("such as ").unwrap_or_else(|| panic!("{message}"));
            let example = example.split([' ', ';']).next().unwrap().trim_end_matches(',');
            flags(&format!("--{word}={example}"));
        }
    }
    assert_eq!(
        error_text("--down-grace 30s"),
        "invalid value '30s' for '--down-grace <SECONDS>': write a whole number of seconds \
         without a unit, from 1 to 3600, such as 30"
    );
}

#[test]
fn clap_errors_are_one_line() {
    assert_eq!(
        error_text("--client nowhere"),
        "invalid value 'nowhere' for '--client <ADDR>': write HOST:PORT, such as 127.0.0.1:7380"
    );
    assert!(error_text("--max-memory 10mbit").ends_with("such as 1048576, 512m or 4g"));
    let typo = error_text("--clent 127.0.0.1:1");
    assert!(typo.starts_with("unexpected argument '--clent' found"), "{typo}");
    assert!(typo.contains("'--client'") && !typo.contains('\n'), "{typo}");
}

/// The guide names every flag and no other, and shows how environment variables are named.
#[test]
fn the_guide_has_every_flag() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/configuration.md");
    let page = std::fs::read_to_string(page).unwrap();
    let words: Vec<String> = setting_names::<GivenSettings>()
        .into_iter()
        .chain(["config".into(), "print-config".into()])
        .collect();
    for word in &words {
        let section = page.split(&format!("\n### `--{word}`\n")).nth(1);
        let section = section.unwrap_or_else(|| panic!("no section for --{word}"));
        let section = section.split("\n### ").next().unwrap();
        for part in ["Value:", "Default:", "Why:"] {
            assert!(section.contains(part), "--{word} has no {part}");
        }
    }
    assert!(page.contains("(`--max-memory`), an environment variable (`PICCOLO_MAX_MEMORY`)"));
    let headings = page.lines().filter_map(|line| line.strip_prefix("### `--"));
    for heading in headings {
        let word = heading.trim_end_matches('`').to_owned();
        assert!(words.contains(&word), "--{word} is documented but does not exist");
    }
}

#[test]
fn limits_are_derived_unless_they_are_given_also_after_printing() {
    for (line, container_mib, expected_mib) in [
        ("", 64, Some(8)),
        ("", 256, Some(64)),
        ("", 8192, Some(5354)),
        ("--max-memory 0", 256, None),
        ("--max-memory 1g", 256, None),
    ] {
        let line = format!("--create --shards 2 {line}");
        let file = TempFile::with_text("derived", &printed(&line));
        for config in [config(&line), config(&format!("--config {}", file.0.display()))] {
            let limits = ContainerLimits::derive(container_mib << 20, &config);
            assert_eq!(limits.map(|it| it.data >> 20), expected_mib, "{line}");
        }
    }
}

#[test]
fn a_password_file_takes_the_place_of_the_password() {
    let password = |line: String| {
        load(&format!("--create --host 10.0.0.1 {line}")).map(|it| it.requirepass.unwrap())
    };
    let secret = TempFile::with_text("secret", "hush\r\n");
    let secret = secret.0.display();
    let file = TempFile::with_text("names-secret", &format!("requirepass-file = '{secret}'"));
    let file = file.0.display();
    assert_eq!(password(format!("--config {file}")), Ok("hush".into()));
    assert_eq!(password(format!("--config {file} --requirepass x")), Ok("x".into()));
    let both = password(format!("--requirepass-file {secret} --requirepass x"));
    assert_eq!(both, Err(ConfigError::TwoPasswords));
}

#[test]
fn the_default_shards_fit_the_container_and_too_many_get_a_warning() {
    for (line, container_mib, shards, warns) in [
        ("", 64, 1, false),
        ("", 256, 2, false),
        ("", 4096, 32, false),
        ("", 65536, 95, false),
        ("--max-memory 3900m", 4096, 11, false),
        ("--pin 0,1,2", 256, 3, false),
        ("--shards 63", 256, 63, true),
    ] {
        let mut config = ServeConfig::load(flags(&format!("--create {line}")), 96).unwrap();
        config.fit_default_shards(container_mib << 20);
        let warning = config.shard_count_warning(container_mib << 20);
        assert_eq!((config.shards.get(), warning.is_some()), (shards, warns), "{line}");
    }
}
