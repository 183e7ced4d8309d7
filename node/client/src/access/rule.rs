//! Rules as they are typed: `allow publish sensors/${username}/#`. The server validates the filter.

use mainstay_proto::mainstay::v1::{
    Rule,
    rule::{Action, Effect},
};

const EXPECTED: &str =
    "expected 'allow|deny publish|read|all FILTER' in single quotes, such as 'allow read home/#'";

/// The filter is the rest of the text, so it may contain spaces.
///
/// # Errors
/// A word is unknown or missing.
pub fn parse_rule(text: &str) -> Result<Rule, String> {
    let (effect, rest) = first_word(text);
    let (action, filter) = first_word(rest);
    let effect = match effect {
        "allow" => Effect::Allow,
        "deny" => Effect::Deny,
        _ => return Err(format!("a rule begins with allow or deny; {EXPECTED}")),
    };
    let action = match action {
        "publish" => Action::Publish,
        "read" => Action::Read,
        "all" => Action::All,
        "" => return Err(format!("the action is missing; {EXPECTED}")),
        _ => {
            return Err(format!(
                "unknown action {action:?}; expected publish, read (subscribe and receive) or all"
            ));
        }
    };
    if filter.is_empty() {
        return Err(format!("the topic filter is missing; {EXPECTED}"));
    }
    Ok(Rule {
        effect: effect.into(),
        action: action.into(),
        filter: filter.to_owned(),
    })
}

pub fn rule_text(rule: &Rule) -> String {
    let words = [rule.effect().as_str_name(), rule.action().as_str_name()];
    format!("{} {}", words.join(" ").to_ascii_lowercase(), rule.filter)
}

fn first_word(text: &str) -> (&str, &str) {
    let text = text.trim_start_matches(' ');
    let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
    (word, rest.trim_start_matches(' '))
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
            ("allow write a", "unknown action \"write\""),
            ("allow read ", "filter is missing"),
        ] {
            let error = parse_rule(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
