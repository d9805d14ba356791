//! Normalizing and printing.

use proptest::prelude::*;
use proptest::sample::Index;
use serde_json::Value as Json;

use super::model::{join, models, models_with_duplicates, nested, parse};
use crate::{DEPTH_MAX, Format, LimitError, Number, Text};

proptest! {
    #[test]
    fn a_repeated_name_keeps_its_first_position_and_last_value(model in models_with_duplicates()) {
        prop_assert_eq!(model.to_text().to_string(), model.without_duplicates().to_string());
    }

    #[test]
    fn corrupt_input_gets_the_result_of_serde_json(model in models(), at: Index, byte: u8) {
        let mut input = serde_json::to_vec_pretty(&model.to_json()).unwrap();
        *at.get_mut(&mut input) = byte;
        let read = |text: &[u8]| serde_json::from_slice::<Json>(text).map_err(|it| it.to_string());
        let ours = Text::parse(&input).map_err(|it| it.to_string());
        prop_assert_eq!(ours.map(|text| read(text.as_bytes()).unwrap()), read(&input));
    }

    #[test]
    fn floats_keep_all_their_bits(float: f64) {
        let text = parse(&format!("{float:e}"));
        prop_assert_eq!(text.root().as_number().unwrap().to_f64().to_bits(), float.to_bits());
        prop_assert!(!text.as_bytes().contains(&b'+'));
        prop_assert_eq!(&parse(&text.to_string()), &text);
        prop_assert_eq!(Text::number(Number::Float(float)), Some(text));
    }

    #[test]
    fn formatting_matches_serde_json_up_to_an_exact_limit(model in models()) {
        let (json, format) = (model.to_json(), Format::new(b"  ", b"\n", b" "));
        let (compact, pretty) = (json.to_string(), format!("{json:#}"));
        let (bytes_max, mut out) = (pretty.len() - 1, b">".to_vec());
        let refused = format.write(compact.as_bytes(), bytes_max, &mut out);
        prop_assert_eq!(refused, Err(LimitError::TooLarge { bytes_max }));
        format.write(compact.as_bytes(), pretty.len(), &mut out).unwrap();
        prop_assert_eq!(String::from_utf8(out).unwrap(), format!(">{pretty}"));
    }
}

#[test]
fn values_are_spelled_as_in_redis() {
    for (input, expected) in [
        ("1.10", "1.1"),
        ("1E+2", "100.0"),
        ("1e15", "1000000000000000.0"),
        ("1e16", "1e16"),
        ("1e-5", "0.00001"),
        ("0.000001", "1e-6"),
        ("-0", "-0.0"),
        ("-9223372036854775808", "-9223372036854775808"),
        ("18446744073709551615", "18446744073709551615"),
        ("18446744073709551616", "1.8446744073709552e19"),
        (r#""\/\u00e9\ud83d\ude00\u000a\u001F""#, "\"/\u{e9}\u{1f600}\\n\\u001f\""),
        (r#" { "b" : 1, "a" : [ ], "\u0062" : 2 } "#, r#"{"b":2,"a":[]}"#),
    ] {
        assert_eq!(parse(input).to_string(), expected);
    }
}

#[test]
fn a_wide_object_loses_its_duplicates() {
    let object = |values: std::ops::Range<usize>| {
        format!("{{{}}}", join(values.map(|it| format!("\"a long name {}\":{it}", it % 1000))))
    };
    assert_eq!(parse(&object(0..5000)).to_string(), object(4000..5000));
}

#[test]
fn input_beyond_the_depth_limit_is_refused() {
    assert_eq!(parse(&nested(DEPTH_MAX)).to_string(), nested(DEPTH_MAX));
    for input in [nested(DEPTH_MAX + 1), nested(100_000), "{\"a\":".repeat(100_000)] {
        let error = Text::parse(input.as_bytes()).unwrap_err();
        assert!(error.is_too_deep());
        assert!(error.to_string().starts_with("recursion limit exceeded at line 1 column "));
    }
    let error = Text::parse(b"[\n  x]").unwrap_err();
    assert_eq!((error.is_too_deep(), error.line(), error.column()), (false, 2, 3));
}
