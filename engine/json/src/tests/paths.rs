//! The dialect of paths. Results that are attributed to Redis were observed on RedisJSON 8.8.0.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::model::{join, parse};
use crate::{Budget, Path};

pub(super) fn path(text: &str) -> Path<'_> {
    Path::parse(text.as_bytes()).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// Each case is a path, and its matches separated by commas.
fn check(document: &str, cases: &[(&str, &str)]) {
    let document = parse(document);
    for (text, expected) in cases {
        let matches = path(text).select(document.root(), &mut Budget::new()).unwrap();
        assert_eq!(join(matches.iter().map(|it| it.to_text().to_string())), *expected, "{text}");
    }
}

#[test]
fn the_spellings_of_redis_are_accepted() {
    let cases = [
        ("$.a-b/c:d", "1"),
        ("$.0", "2"),
        ("$a", "3"),
        ("*[0]", "4"),
        ("['l'][1]", "5"),
        ("$. l .[-0] ", "4"),
        ("$.l[1:99999999999999999999]", "5"),
        ("$[?(@*==5)]", "[4,5]"),
        ("$['\t']", r#""Ab""#),
        ("$[?(@=~'(?i)^a')]", r#""Ab""#),
        ("$[?(@=~'(')]", ""),
        ("$[?@[0,1]==5]", "[4,5]"),
        ("$.l[?false]", "4,5"),
    ];
    check(r#"{"a-b/c:d":1,"0":2,"$a":3,"l":[4,5],"\t":"Ab"}"#, &cases);
}

#[test]
fn postorder_returns_nested_matches_first() {
    let cases = [("$..a", "1,2,3"), ("postorder $..a", "2,3,1"), ("postorder [0].a", "2")];
    check(r#"{"a":1,"postorder":[{"a":2},{"a":3}]}"#, &cases);
}

#[test]
fn redis_wins_where_it_contradicts_the_rfc() {
    let cases = [
        ("$[-9]", "true"),
        ("$[?@>false]", "true"),
        ("$[?@.x==@.y]", ""),
        ("$[?@==$[1]]", "[1]"),
        ("$[?@<=$[1]]", ""),
        ("$[?@==' 1']", r#""1""#),
        (r"$[?@=~'\\d']", ""),
        ("$[?@==9007199254740992.0]", "9007199254740993"),
    ];
    check(r#"[true,[1],[1.0],"1"," 1",9007199254740993]"#, &cases);
}

#[test]
fn the_root_of_a_nested_filter_is_the_outer_current_value_as_in_redis() {
    let cases = [
        ("$.l[?@.m[?$.r]].o", ""),
        ("$.l[?$.r && @.m[?$.m[?$.o]] && $.l].o", "2"),
        ("$.l[?$.l[?$.r]].o", "2"),
        ("$.l[?count(@.m[?$.r])==1 && value(@.m[?$.r])==3].o", "2"),
    ];
    check(r#"{"r":1,"l":[{"o":2,"m":[3]}]}"#, &cases);
}

#[test]
fn functions_follow_the_rfc() {
    let cases = [
        ("$[?length(@)==2]", "\"\u{e9}\u{1f600}\",\" 1\",[1,2]"),
        ("$[?length(@)==@.absent]", "true"),
        ("$[?count(@..*)==2]", r#"[1,2],{"a":[1]}"#),
        ("$[?count($.*)==8][0]", "1,1.0"),
        ("$[?value(@.*)==1]", "[1.0]"),
        ("$[?value(@.a)<=$[5]]", r#"{"a":[1]}"#),
        ("$[?value(@)>false]", ""),
        ("$[?match(@,'.')]", r#""&""#),
        ("$[?match(@,'[a&&b]')]", r#""&""#),
        ("$[?match(@,' 1')]", r#"" 1""#),
        (r"$[?search(@,'\\p{N}')]", r#"" 1""#),
        ("$[?search('a&b',@)]", r#""&""#),
    ];
    check("[\"\u{e9}\u{1f600}\",\" 1\",\"\\r\",\"&\",[1,2],[1.0],{\"a\":[1]},true]", &cases);
}

#[test]
fn names_and_numbers_have_the_spellings_of_the_rfc() {
    let cases = [
        ("$\n.\u{1f600}", "1"),
        (r"$['\uD83D\ude00']", "1"),
        (r"$['\u0020\'']", "2"),
        ("$[?@==20E-1]", "2"),
    ];
    check("{\"\u{1f600}\":1,\" '\":2}", &cases);
}

#[test]
fn an_error_has_the_position_of_the_first_wrong_byte() {
    for marked in [
        "^",
        "$..^",
        "$.a ^b",
        "a[^]",
        "$[0^1]",
        "$[-^]",
        "$['a^",
        r"$['\^q']",
        r"$['\^uD800']",
        "$[?@^=1]",
        "$[?(@^]",
        "$[?^@[0,'a']==1]",
        "$[?@==^a]",
        "$[?@==1.^]",
        "$[?!@^==1]",
        "$[?length(@)^]",
        "$[?length(^@.*)>1]",
        "$[?count(^1)>1]",
        "$[?match(@^)]",
        "$[::^-9007199254740992]",
    ] {
        let error = Path::parse(marked.replace('^', "").as_bytes()).unwrap_err();
        assert_eq!(Some(error.position() - 1), marked.find('^'), "{marked}: {error}");
    }
    let error = Path::parse(b"$.\xff").unwrap_err();
    assert_eq!(error.to_string(), "invalid path at position 3: expected UTF-8");
}

#[test]
fn a_legacy_path_is_shown_with_a_root() {
    for (text, shown) in [(".", "$"), (".a", "$.a"), ("a", "$.a"), ("$a", "$.$a"), ("$[0]", "$[0]")]
    {
        assert_eq!(path(text).to_string(), shown);
        assert_eq!(path(text).is_legacy(), text != shown);
        assert_eq!(crate::is_legacy_path(text.as_bytes()), text != shown);
    }
}

#[test]
fn a_path_tells_where_to_create_its_last_member() {
    let (document, new) = (parse(r#"{"a":[{}]}"#), path("a[0]['b']"));
    let parents = new.select_parents(document.root(), &mut Budget::new()).unwrap();
    assert_eq!((parents[0].to_text(), new.last_name()), (parse("{}"), Some("b")));
    assert_eq!(path("$.a[0]").last_name(), None);
    assert!(new.is_singular() && !path("$..b").is_singular());
}

proptest! {
    #[test]
    fn no_sequence_of_tokens_panics(tokens in vec(select(&[
        ".", "\u{e9}", "*", "[", "]", "[?@", "$", "'", "['\\u", "\\", "0", "-",
        "99999999999999999999", ":", ",", " ", "==", "=~", "(", ")", "!", "length(",
    ]), 0..8)) {
        let (text, document) = (tokens.concat(), parse("[{\"\u{e9}\":[0]},\"\"]"));
        match Path::parse(text.as_bytes()) {
            Ok(path) => prop_assert!(path.select(document.root(), &mut Budget::new()).is_ok()),
            Err(error) => prop_assert!(error.position() <= text.len() + 1),
        }
    }
}
