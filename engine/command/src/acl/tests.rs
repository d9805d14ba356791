use proptest::prelude::*;

use super::*;
use crate::tests::fixture::with_args;
use crate::{find, lookup, resolve};

const RULES: &str = "on off nopass resetpass >a >b reset clearselectors ( ( ) ) ~* ~a* ~a) ~b?* \
    ~ab* ~abcdefgh* ~abcdefghj* \
    %R~* %W~* %R~a* %W~b* %RW~* resetkeys &* &a* &b resetchannels +@all -@all +@read -@string \
    +@write -@fast +get -get +get|a +select|0 -select +config -config|set +client|id +debug|x \
    -dump +dump -sync +piccolo.dump -piccolo.dump +@json -json.set +@admin";

fn user(rules: &str) -> Result<User, UserError> {
    let defaults = &RuleDefaults::default();
    User::new(b"u", defaults).with_rules(words(rules.as_bytes()), defaults)
}

/// A user built from random rules, without those that are invalid at their position.
fn any_user() -> impl Strategy<Value = User> {
    let rule = prop::sample::select(RULES.split(' ').collect::<Vec<_>>());
    prop::collection::vec(prop::collection::vec(rule, 1..5), 0..12).prop_map(|commands| {
        commands.iter().fold(user("").unwrap(), |user, rules| {
            let rules = rules.iter().map(|rule| rule.as_bytes());
            user.clone().with_rules(rules, &RuleDefaults::default()).unwrap_or(user)
        })
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_text_of_a_user_and_its_fast_path_give_the_same_permissions(
        user in any_user(),
        argument in prop::sample::select(&["a", "bc", "0", "abcdefghi", "bacdefghi"][..]),
    ) {
        let decoded = User::decode(&user.encode()).unwrap();
        prop_assert_eq!(decoded.encode(), user.encode());
        for command in lookup::all_with_subcommands() {
            let line = format!("{} {argument} get 1 b c d e f\n", command.name.replace('|', " "));
            with_args(line.as_bytes(), |args| {
                assert_eq!(decoded.check(command, args), user.check(command, args), "{line}");
                assert_eq!(user.allows(command, args), user.check(command, args).is_ok(), "{line}");
                let is_quick = user.allows_by_first_prefix(command, args.get(1));
                assert!(!is_quick || user.allows(command, args), "{line}");
            });
        }
    }
}

#[test]
fn a_pattern_cannot_move_rules_out_of_its_selector() {
    let rules = [&b"(~a) +flushall)"[..]].into_iter();
    let error = user("").unwrap().with_rules(rules, &RuleDefaults::default()).unwrap_err();
    assert!(matches!(error, UserError::Rule { error: RuleError::ParenthesisInSelector, .. }));
}

#[test]
fn a_prefix_is_readable_only_if_all_its_keys_are() {
    let may_read = |rule: &str, prefix: &str| {
        let user = user(&format!("+get {rule}")).unwrap();
        user.check_prefix(find(b"get").unwrap(), prefix.as_bytes()).is_ok()
    };
    assert!(may_read("~*", "") && may_read("%R~a*", "ab") && may_read("~[ab]:*:x*", "b:1:x"));
    for (rule, prefix) in
        [("~a", "a"), ("~ab*", "a"), ("%W~*", "a"), ("~a\\*", "a*"), ("~[a*", "a")]
    {
        assert!(!may_read(rule, prefix), "{rule}");
    }
}

#[test]
fn sort_follows_patterns_only_for_a_user_who_may_read_all_keys() {
    let allows = |rules, line: &str| {
        let user = user(rules).unwrap();
        with_args(line.as_bytes(), |args| user.allows(resolve(args).unwrap(), args))
    };
    for line in ["sort_ro a by *\n", "sort a get # GET b*\n", "sort a by store get *\n"] {
        assert!(!allows("+@all ~a*", line) && allows("+@all %R~*", line), "{line}");
    }
    assert!(allows("+@all ~a*", "sort a by nosort get #\n"));
}

#[test]
fn rules_may_name_the_commands_that_only_redis_or_a_later_version_has() {
    assert!(user("+@all -debug -function|flush -memory|purge -replicaof alldbs").is_ok());
    assert!(user("+@all -flushal").is_err() && user("-config|sett").is_err());
    assert!(User::decode(b"u +@all -later").unwrap().encode().ends_with(b"+@all -later"));
}

#[test]
fn the_categories_and_commands_of_absent_modules_are_kept_and_allow_nothing() {
    let rules = "-@array -@search +@cuckoo +cf.add +ft.config|get +bf.load -json.debug|fields";
    let named = user(rules).unwrap();
    assert!(named.encode().ends_with(rules.as_bytes()));
    assert!(
        lookup::all_with_subcommands().all(|it| !named.selectors[0].commands.allowed.contains(it))
    );
    assert!(user("-@jsn").is_err() && user("-jsn.get").is_err());
}

#[test]
fn rules_for_databases_are_refused_with_an_alternative() {
    for rule in ["db=0,1", "RESETDBS", "(+get db=1)"] {
        let in_file = file::parse(format!("user u {rule}").as_bytes(), &RuleDefaults::default());
        for message in [user(rule).unwrap_err().to_string(), in_file.unwrap_err().to_string()] {
            assert!(message.contains("+select|N"), "{message}");
        }
    }
}

#[test]
fn long_rules_are_refused() {
    let half = |letter: &str| format!("~{}", letter.repeat(40 << 10));
    let (first, second) = (user(&half("a")).unwrap(), half("b"));
    let both = first.with_rules(words(second.as_bytes()), &RuleDefaults::default());
    assert_eq!(both, Err(UserError::TooLong));
}

#[test]
fn an_acl_file_is_read_as_people_save_it() {
    let parse = |text: &str| file::parse(text.as_bytes(), &RuleDefaults::default());
    let clean = parse("user a on >p\nuser b (+get ~k)\n").unwrap();
    assert_eq!(clean.users.len(), 2);
    for text in [
        "\u{feff}user a on >p\r\nuser b (+get ~k)",
        "# users\n\n  user\tb  (+get  ~k) \nuser a on >p\n\n",
        "user a on >p\ruser b (+get ~k)\r",
    ] {
        assert_eq!(parse(text).unwrap(), clean, "{text:?}");
    }
    for (text, expected) in [
        ("user a\nuser a", "line 2: Duplicate user 'a'"),
        ("\nuser a on hunter2", "line 2: Syntax error"),
        ("user a <hunter2", "line 1: The password"),
        ("user a +gett", "name in ACL: +gett"),
        ("requirepass hunter2", "should start with `user`"),
        ("u\0s\0e\0r\0", "UTF-8"),
    ] {
        let error = parse(text).unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn each_of_piccolos_own_commands_obeys_the_denial_of_its_equivalents() {
    for command in lookup::all().iter().filter(|it| it.name.starts_with("piccolo.")) {
        let own = command.name;
        let (_, names) = equivalents::EQUIVALENTS.iter().find(|it| it.0 == own).expect(own);
        for name in *names {
            for (rules, expected) in [
                (format!("+@all -{name}"), false),
                (format!("+{name}"), false),
                (format!("+@all -{name} +{name}"), true),
                (format!("+{own} -{name}"), true),
                (format!("+@all -{name} +{own}"), true),
                ("+@all -sync -psync".to_owned(), true),
                ("+@admin +@json +@read +@string".to_owned(), true),
            ] {
                let is_allowed = user(&rules).unwrap().check_command(command, b"k").is_ok();
                assert_eq!(is_allowed, expected, "{own} with {rules}");
            }
        }
    }
}

#[test]
fn nopass_overrides_only_the_node_password_that_it_has_removed() {
    let [first, second] = [b"a", b"b"].map(|it| Passwords::Only(vec![Sha256::of(it)]));
    let at_first = &RuleDefaults { node_passwords: first.clone(), ..RuleDefaults::default() };
    let set = |defaults: &RuleDefaults| {
        User::initial_default().with_rules(words(b"nopass"), defaults).unwrap()
    };
    let load = |text: &str| file::parse(text.as_bytes(), at_first).unwrap().users.remove(0);
    for (user, expected) in [
        (set(&RuleDefaults::default()), [false, false]),
        (set(at_first), [true, false]),
        (load("user default on nopass"), [false, false]),
        (load("user default on >b nopass"), [false, true]),
        (load("user other on nopass"), [true, true]),
    ] {
        let stored = User::decode(&user.encode()).unwrap();
        assert_eq!([&first, &second].map(|it| stored.needs_no_password(it)), expected, "{user:?}");
        assert!([Passwords::Any, Passwords::NONE].iter().all(|it| stored.needs_no_password(it)));
    }
}
