//! Singular and plural forms in messages.

/// The most items of a list that [`abridged`] returns.
const ABRIDGED_ITEMS_MAX: usize = 6;

/// The count, followed by the singular or the plural phrase.
pub fn count_phrase(count: usize, singular: &str, plural: &str) -> String {
    match count {
        1 => format!("1 {singular}"),
        count => format!("{count} {plural}"),
    }
}

/// A list of names, followed by the singular or the plural phrase. Without names, only the plural.
pub fn names_phrase(names: &[String], singular: &str, plural: &str) -> String {
    match names {
        [] => plural.to_owned(),
        [name] => format!("{name} {singular}"),
        _ => format!("{} {plural}", join_names(names)),
    }
}

/// Joins names as in a sentence: "a, b and c".
pub fn join_names(names: &[String]) -> String {
    match names {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => names.concat(),
    }
}

/// The names, with the end of a long list replaced by a count such as "95 more".
pub fn abridged(names: &[String]) -> Vec<String> {
    if names.len() <= ABRIDGED_ITEMS_MAX {
        return names.to_vec();
    }
    let (named, rest) = names.split_at(ABRIDGED_ITEMS_MAX - 1);
    [named, &[format!("{} more", rest.len())]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_list_is_abridged() {
        let names = ["a", "b", "c", "d", "e", "f", "g"].map(str::to_owned);
        assert_eq!(abridged(&names[..6]), names[..6]);
        assert_eq!(join_names(&abridged(&names)), "a, b, c, d, e and 2 more");
    }

    #[test]
    fn only_a_count_of_one_is_singular() {
        let texts =
            [0, 1, 2].map(|count| count_phrase(count, "member is gone", "members are gone"));
        assert_eq!(texts, ["0 members are gone", "1 member is gone", "2 members are gone"]);
        let names = ["a", "b", "c"].map(str::to_owned);
        let texts = [1, 2, 3].map(|count| names_phrase(&names[..count], "is gone", "are gone"));
        assert_eq!(texts, ["a is gone", "a and b are gone", "a, b and c are gone"]);
    }
}
