//! Rules as the command line and files give them: `allow publish sensors/${username}/#`. The server validates the filter.

use crate::mainstay::v1::{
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
    if action.is_empty() {
        return Err(format!("the action is missing; {EXPECTED}"));
    }
    let action = parse_action(action).ok_or_else(|| {
        format!("unknown action {action:?}; expected publish, read (subscribe and receive), all, or join (a group)")
    })?;
    if filter.is_empty() {
        return Err(format!("the topic filter is missing; {EXPECTED}"));
    }
    Ok(Rule {
        effect: effect.into(),
        action: action.into(),
        filter: filter.to_owned(),
    })
}

/// Also takes the words of Mosquitto's ACL files, and `subscribe`.
pub fn parse_action(word: &str) -> Option<Action> {
    match word {
        "publish" | "write" => Some(Action::Publish),
        "read" | "subscribe" => Some(Action::Read),
        "all" | "readwrite" => Some(Action::All),
        "join" => Some(Action::Join),
        _ => None,
    }
}

fn first_word(text: &str) -> (&str, &str) {
    let text = text.trim_start_matches(' ');
    let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
    (word, rest.trim_start_matches(' '))
}
