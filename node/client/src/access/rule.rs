//! Rules as they are typed: `allow publish sensors/${username}/#`. The server validates the filter.

use mainstay_proto::mainstay::v1::{
    Rule,
    rule::{Action, Effect},
};
pub(super) use mainstay_proto::rule_text::parse_action;
pub use mainstay_proto::rule_text::parse_rule;

use super::registry_rule::matches_nothing;
use crate::{
    iot::{Kind, Space},
    output::note,
};

pub(crate) fn rule_text(rule: &Rule) -> String {
    let words = [rule.effect().as_str_name(), rule.action().as_str_name()];
    format!("{} {}", words.join(" ").to_ascii_lowercase(), rule.filter)
}

/// The warning for a rule that can match no topic of a registry. `registry` is its ID, if that is known.
pub fn registry_warning(rule: &Rule, registry: Option<&str>) -> Option<String> {
    matches_nothing(rule, registry).then(|| {
        format!(
            "the rule '{}' matches no topic of a registry; its rules name canonical topics, such as $devices/#, \
             $devices/DEVICE_ID/commands/# or $registries/#",
            rule_text(rule)
        )
    })
}

/// Warns of valid rules that probably do not mean what was intended.
pub(super) fn warn_of_mistakes(rules: &[Rule], space: &Space) {
    for (at, rule) in rules.iter().enumerate() {
        let warn = |problem: &str| {
            note(&format!(
                "warning: the rule '{}' {problem}",
                rule_text(rule)
            ))
        };
        if space.kind == Kind::Registry
            && let Some(warning) = registry_warning(rule, Some(&space.id))
        {
            note(&format!("warning: {warning}"));
        }
        if let Some(allow) = rules
            .iter()
            .take(at)
            .find(|earlier| overrides(earlier, rule))
        {
            warn(&format!(
                "never applies, because '{}' matches first; put the deny before it",
                rule_text(allow)
            ));
        }
        if rule.filter.contains("%u") || rule.filter.contains("%c") {
            warn("matches %u and %c literally; the placeholders are ${username} and ${clientid}");
        }
        if rule.filter.split('/').any(str::is_empty) {
            warn(
                "has an empty level; if the shell removed a placeholder, put the rule in single quotes",
            );
        }
    }
}

/// Deny rules alone are usually meant as exceptions, but whatever no rule allows is denied too.
pub(super) fn warn_if_nothing_is_allowed(rules: &[Rule], roles: &[String]) {
    if roles.is_empty()
        && !rules.is_empty()
        && rules.iter().all(|rule| rule.effect() == Effect::Deny)
    {
        note(
            "warning: with only deny rules and no role, a user can neither publish nor subscribe; \
             to allow all other topics, add --role readwrite",
        );
    }
}

/// Whether an allow rule that ends in `#` covers all of a deny rule.
fn overrides(allow: &Rule, deny: &Rule) -> bool {
    // `#` alone does not match topics that begin with `$`.
    let is_reserved = deny.filter.starts_with('$') && !deny.filter.starts_with("${");
    let covers =
        |prefix: &str| deny.filter.starts_with(prefix) && !(prefix.is_empty() && is_reserved);
    (allow.effect(), deny.effect()) == (Effect::Allow, Effect::Deny)
        && deny.action() != Action::Join
        && [Action::All, deny.action()].contains(&allow.action())
        && allow.filter.strip_suffix('#').is_some_and(covers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_is_printed_as_it_was_typed() {
        for text in [
            "allow all #",
            "deny read living room/+",
            "allow publish ${username}",
        ] {
            assert_eq!(rule_text(&parse_rule(text).unwrap()), text);
        }
        assert_eq!(parse_rule(" deny  read  a/#").unwrap().filter, "a/#");
    }

    #[test]
    fn an_error_names_the_wrong_part() {
        for (text, expected) in [
            ("", "begins with allow or deny"),
            ("topic read a", "begins with allow or deny"),
            ("allow", "action is missing"),
            ("allow send a", "unknown action \"send\""),
            ("allow read ", "filter is missing"),
        ] {
            let error = parse_rule(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
