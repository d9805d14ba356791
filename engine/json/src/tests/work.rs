//! The limits of paths: linear work succeeds, and the rest is refused.

use std::time::Duration;

use super::model::{join, nested, parse};
use super::paths::path;
use crate::{Budget, DEPTH_MAX, Path, WorkError};

fn count(document: &str, text: &str, mut budget: Budget) -> Result<usize, WorkError> {
    path(text).select(parse(document).root(), &mut budget).map(|matches| matches.len())
}

fn array(element: &str, length: usize) -> String {
    format!("[{}]", vec![element; length].join(","))
}

#[test]
fn one_pass_fits_the_allowance_for_dense_text() {
    let deep = r#"{"a":"#.repeat(10) + &array("0", 2000) + &"}".repeat(10);
    for document in [array("0", 2000), array("[0]", 1000), array(&nested(4), 500), deep] {
        for text in ["$..*", "$..x", "$..[0]", "$[1:]", "$..[?@>1]", "$[?@==0]", "$[?$..x]"] {
            let result = count(&document, text, Budget::without_base());
            assert!(result.is_ok(), "{text} on {document:.20}");
        }
    }
}

#[test]
fn repeated_passes_are_refused() {
    let doubling = format!("${}.x", "[0,0]".repeat(60));
    for (document, text) in [
        (nested(DEPTH_MAX), "$..*..*..*"),
        (nested(DEPTH_MAX), "$..[?@..[?@..x]]"),
        (nested(DEPTH_MAX), &doubling),
        (array("0", 1000), "$[?@<$.*]"),
        (format!(r#"["{}"]"#, "a".repeat(10_000)), "$[?@=~'a{200}b']"),
    ] {
        let result = count(&document, text, Budget::without_base());
        assert_eq!(result, Err(WorkError::TooMuchWork), "{text}");
    }
}

#[test]
fn no_document_gets_more_than_the_maximum() {
    let visit = |length| count(&array("0", length), "$..x", Budget::below_maximum(1000));
    assert_eq!([visit(900), visit(1000)], [Ok(0), Err(WorkError::TooMuchWork)]);
}

#[test]
fn a_longer_time_limit_allows_more_work_but_a_shorter_one_no_less() {
    let (document, text) = (array("0", 2000), format!("$[?{}@==0]", "@==1||".repeat(400)));
    let count_within =
        |millis| count(&document, &text, Budget::for_time(Duration::from_millis(millis)));
    assert_eq!([2000, 2500].map(count_within), [Err(WorkError::TooMuchWork), Ok(2000)]);
    assert_eq!(count(&document, "$..*", Budget::for_time(Duration::ZERO)), Ok(2000));
}

#[test]
fn intermediate_results_are_limited_however_long_a_command_may_take() {
    let mut budget = Budget::for_time(Duration::from_mins(1));
    budget.keep(511 << 20).unwrap();
    // Each query has about 0.7 MiB of matches.
    let document = parse(&array(&array("0", 15_000), 2));
    let mut find = |text| path(text).select(document.root(), &mut budget).err();
    assert_eq!([find("$[?@.*==1]"), find("$[?@.*==1]")], [None; 2]);
    assert_eq!(find("$[?@.*==@.*]"), Some(WorkError::TooMuchMemory));
}

#[test]
fn skipped_text_is_charged() {
    let (long, name) = (array(&array("0", 500), 50), format!(r#"{{"{:60000}":0}}"#, ""));
    for (document, text) in
        [(&long, "$.*.x"), (&long, "$[::-1]"), (&long, "$.*[499]"), (&name, "$.*")]
    {
        let result = count(document, text, Budget::below_maximum(1000));
        assert_eq!(result, Err(WorkError::TooMuchWork), "{text}");
    }
}

#[test]
fn many_singular_paths_share_the_maximum() {
    let (document, mut budget) = (parse(&array("0", 2000)), Budget::below_maximum(1000));
    assert!((0..100).any(|_| path("$[1999]").first(document.root(), &mut budget).is_err()));
}

#[test]
fn a_union_of_many_names_reads_a_wide_object_once() {
    let document = format!("{{{}}}", join((0..5000).map(|it| format!(r#""{it}":0"#))));
    let text = format!("$[0,{}]", join((1000..6000).map(|it| format!("'{it}'"))));
    assert_eq!(count(&document, &text, Budget::without_base()), Ok(4000));
}

#[test]
fn a_regular_expression_is_compiled_once() {
    let document = array(r#""abc""#, 2000);
    assert_eq!(count(&document, "$[?match(@,$[0])]", Budget::without_base()), Ok(2000));
}

#[test]
fn an_expensive_regular_expression_is_refused() {
    let search =
        |pattern: &str| count(r#"[""]"#, &format!("$[?search(@,'{pattern}')]"), Budget::new());
    assert_eq!(search(&"a".repeat(20_000)), Err(WorkError::RegexTooLarge));
    assert_eq!(search(&("(".repeat(5000) + &")*".repeat(5000))), Err(WorkError::RegexTooLarge));
    assert_eq!(search("(a{9999}){9999}"), Err(WorkError::RegexTooLarge));
    assert_eq!(search(&r"(?i)\\p{Any}".repeat(1000)), Err(WorkError::TooMuchWork));
}

#[test]
fn a_path_may_have_64_kib() {
    assert!(Path::parse(&vec![b'a'; 65_536]).is_ok());
    assert_eq!(Path::parse(&vec![b'a'; 65_537]).unwrap_err().position(), 65_537);
}

#[test]
fn deep_nesting_is_refused() {
    for opening in ["(", "!(", "@[?", "$[?", "length("] {
        let error = Path::parse(format!("$[?{}", opening.repeat(9000)).as_bytes()).unwrap_err();
        assert!(error.to_string().ends_with("limit of 64 levels"), "{error}");
    }
}

#[test]
fn the_deepest_and_longest_paths_fit_the_stack() {
    let regex = format!("[?search('a','{}a{}')]", "(".repeat(32), ")*".repeat(32));
    for text in [
        format!("${}{regex}{}", "[:][?@".repeat(62), "]".repeat(62)),
        format!("${}{}", (".*".repeat(126) + "[?$").repeat(64), "]".repeat(64)),
        format!("$[?@{}]", "&&@".repeat(20_000)),
    ] {
        assert_eq!(count(&nested(DEPTH_MAX), &text, Budget::new()), Ok(1));
    }
}
