//! Translates `user` into the text of an ACL file, and applies `rename-command`.

use std::collections::BTreeMap;

use piccolo_command::acl::{Passwords, RuleDefaults, Sha256, User, file};

use super::translate::Translator;
use super::{Directive, Refusal};

/// The default user of a node that has no others.
const DEFAULT_RULES: &str = "on requirepass ~* &* +@all";

impl Translator<'_> {
    pub(super) fn rename_commands(&mut self) -> Result<(), Refusal> {
        for rename in self.each("rename-command") {
            let [name, new_name] = &rename.values[..] else {
                return Err(rename.refuse("give a command, and its new name or \"\" to disable it"));
            };
            let names = self.settings.command_names.get_or_insert_default();
            names.rename(name, new_name).map_err(|why| rename.refuse(why))?;
        }
        Ok(())
    }

    pub(super) fn set_users(&mut self) -> Result<(), Refusal> {
        let users = self.each("user");
        let all_channels = self.nonempty("acl-pubsub-default");
        let all_channels =
            all_channels.filter(|it| it.values[0].eq_ignore_ascii_case("allchannels"));
        if self.given.acl_file.is_some() {
            if let Some(password) = self.nonempty("requirepass") {
                self.warn(
                    password,
                    "has no effect if aclfile sets the passwords of `default`, and unlike in Redis \
                     applies otherwise: remove it if clients should not need it",
                );
            }
            let conflicts = [
                (users.first(), "move the user into that file"),
                (all_channels.as_ref(), "give each user there the rule &*"),
            ];
            return conflicts.into_iter().try_for_each(|(directive, advice)| {
                directive.map_or(Ok(()), |it| Err(it.refuse(format!("with aclfile, {advice}"))))
            });
        }
        let mut rules_by_name = BTreeMap::new();
        for user in users {
            let (name, rules) = name_and_rules(user, all_channels.is_some())?;
            if rules_by_name.insert(name, rules).is_some() {
                return Err(user.refuse("this user is defined twice: keep one line"));
            }
        }
        if let Some(password) = self.nonempty("requirepass")
            && let Some(rules) = rules_by_name.get("default")
            && let Some(warning) = password_warning(password.value()?, rules)
        {
            self.warn(password, warning);
        }
        let denials = self.denials();
        if !denials.is_empty() {
            rules_by_name.entry("default").or_insert_with(|| DEFAULT_RULES.to_owned());
        }
        let lines = rules_by_name.iter().map(|(name, it)| format!("user {name} {it}{denials}\n"));
        self.settings.users.extend(lines);
        Ok(())
    }

    /// A rule against each disabled command, each after a space. `piccolo serve` keeps the users of
    /// the data directory, so these commands stay denied when the node grows into a cluster.
    fn denials(&self) -> String {
        let pairs = self.each("rename-command").into_iter().map(|it| &it.values[..]);
        let (disabled, renamed): (Vec<_>, Vec<_>) = pairs.partition(|it| it[1].is_empty());
        let renamed = renamed.concat();
        let names = disabled.iter().map(|it| it[0].as_str()).filter(|name| {
            !name.contains(char::is_whitespace)
                && !renamed.iter().any(|it| it.eq_ignore_ascii_case(name))
        });
        names.flat_map(|name| [" -", name]).collect()
    }
}

/// The warning for a `requirepass` beside a `user default` with these rules.
fn password_warning(password: &str, rules: &str) -> Option<&'static str> {
    let user = User::decode(format!("default {rules}").as_bytes())?;
    let of_node = Passwords::Only(vec![Sha256::of(password.as_bytes())]);
    if user.uses_node_passwords() {
        None
    } else if user.needs_no_password(&Passwords::Any) && !user.needs_no_password(&of_node) {
        Some("applies although `user default` has `nopass`, unlike in Redis: remove one of them")
    } else {
        Some("has no effect: as in Redis, `user default` sets the passwords")
    }
}

fn name_and_rules(user: &Directive, has_all_channels: bool) -> Result<(&str, String), Refusal> {
    let [name, rules @ ..] = &user.values[..] else {
        return Err(user.refuse("give a name and rules"));
    };
    // An ACL file has no quotes, so the rest of such a value would become further rules.
    let would_split = |it: &String| {
        it.contains(char::is_control) || it.contains(' ') && (it == name || !it.starts_with('('))
    };
    if name.is_empty() || user.values.iter().any(would_split) {
        return Err(user.refuse("give each rule as one word; a password with spaces as #SHA256"));
    }
    let rules = format!("{}{}", if has_all_channels { "&* " } else { "" }, rules.join(" "));
    check(user, name, &rules).map(|()| (name.as_str(), rules))
}

fn check(source: &Directive, name: &str, rules: &str) -> Result<(), Refusal> {
    let parsed = file::parse(format!("user {name} {rules}").as_bytes(), &RuleDefaults::default());
    parsed.map(drop).map_err(|error| source.refuse(error.message()))
}
