//! Parses the shared `config` and `credentials` files of AWS.

use std::collections::BTreeMap;

/// Settings by name. A nested one is named like `s3.addressing_style`.
pub(super) type Profile = BTreeMap<String, String>;

/// Adds the settings of the profile `name` in `text`. An error is the number of a malformed line.
pub(super) fn parse(text: &str, name: &str, profile: &mut Option<Profile>) -> Result<(), usize> {
    let mut is_selected = false;
    // The name and the indentation of the setting under which others are nested.
    let mut parent: Option<(String, usize)> = None;
    for (number, line) in (1_usize..).zip(text.lines()) {
        let indentation = line.len() - line.trim_start().len();
        let line = line.trim();
        if let Some(rest) = line.strip_prefix('[') {
            let title = rest.split_once(']').ok_or(number)?.0.trim();
            let title = match title.split_once(char::is_whitespace) {
                Some(("profile", name)) => name.trim(),
                _ => title,
            };
            (is_selected, parent) = (unquoted(title) == name, None);
            if is_selected {
                profile.get_or_insert_default();
            }
        } else if is_selected && !line.is_empty() && !line.starts_with(['#', ';']) {
            let (key, value) = line.split_once(['=', ':']).ok_or(number)?;
            let mut key = key.trim().to_ascii_lowercase();
            // A command line has its own rules for quotes and comments.
            let is_command = key == "credential_process";
            let value = if is_command { value.trim() } else { unquoted(uncommented(value)) };
            match &parent {
                Some((parent, depth)) if indentation > *depth => key = format!("{parent}.{key}"),
                _ => parent = value.is_empty().then(|| (key.clone(), indentation)),
            }
            if !value.is_empty() {
                profile.get_or_insert_default().insert(key, value.into());
            }
        }
    }
    Ok(())
}

fn uncommented(value: &str) -> &str {
    let mut starts = value.match_indices(['#', ';']).map(|(at, _)| &value[..at]);
    starts.find(|it| it.ends_with(char::is_whitespace)).unwrap_or(value).trim()
}

fn unquoted(text: &str) -> &str {
    ['"', '\''].iter().find_map(|&it| text.strip_prefix(it)?.strip_suffix(it)).unwrap_or(text)
}
