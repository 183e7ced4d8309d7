//! Converts the `acl` list of EMQX, from the reply of a login service or a claim of a JWT, into rules.
//!
//! An entry that rules cannot express is an error: without it, or without its condition, a client could gain permissions.
//! Errors quote nothing from the list.

use mainstay_core::{
    limits::MAX_RULES,
    state::catalog::{Rule, RuleAction, RuleFilter},
};
use serde_json::{Map, Value};

/// EMQX applies an entry only to the clients that these match. It ignores other unknown keys.
const CONDITIONS: [&str; 7] = [
    "clientid_re",
    "username_re",
    "ipaddr",
    "zone",
    "zone_re",
    "listener",
    "listener_re",
];

/// `username` is the value of `${username}`, if that is not the login name.
pub(super) fn rules(acl: &Value, username: Option<&str>) -> Result<Vec<Rule>, String> {
    let entries = acl.as_array().ok_or(
        "acl: expected a list of rules; the object with pub, sub and all is not supported",
    )?;
    let mut rules = Vec::new();
    for (index, entry) in entries.iter().enumerate() {
        let entry = entry
            .as_object()
            .ok_or_else(|| "expected an object".to_owned());
        let added = entry.and_then(|entry| of_entry(entry, username));
        rules.extend(added.map_err(|problem| format!("acl[{index}]: {problem}"))?);
        if rules.len() > MAX_RULES {
            return Err(format!("acl: expected at most {MAX_RULES} topics"));
        }
    }
    Ok(rules)
}

fn of_entry(entry: &Map<String, Value>, username: Option<&str>) -> Result<Vec<Rule>, String> {
    let get = |key: &str| entry.get(key).filter(|value| !value.is_null());
    let is_allowed = match get("permission").and_then(Value::as_str) {
        Some("allow") => true,
        Some("deny") => false,
        _ => return Err("permission: expected allow or deny".to_owned()),
    };
    let action = match get("action").and_then(Value::as_str) {
        Some("publish" | "pub") => RuleAction::Publish,
        Some("subscribe" | "sub") => RuleAction::Read,
        Some("all") => RuleAction::All,
        _ => return Err("action: expected publish, subscribe or all".to_owned()),
    };
    let qos = get("qos").filter(|qos| !has_every_qos(qos));
    let retain = get("retain").filter(|retain| action != RuleAction::Read && *retain != "all");
    let condition = CONDITIONS.into_iter().find(|key| entry.contains_key(*key));
    if let Some(key) = condition
        .or(qos.map(|_| "qos"))
        .or(retain.map(|_| "retain"))
    {
        return Err(format!("a rule cannot depend on {key}"));
    }
    let topics = match (get("topic"), get("topics")) {
        (Some(topic @ Value::String(_)), _) => std::slice::from_ref(topic),
        (_, Some(Value::Array(topics))) => topics.as_slice(),
        _ => return Err("expected the text topic or the list topics".to_owned()),
    };
    let rule = |topic: &Value| {
        let filter = filter(topic.as_str().ok_or("topics: expected texts")?, username)?;
        Ok(Rule {
            is_allowed,
            action,
            filter,
        })
    };
    topics.iter().map(rule).collect()
}

fn has_every_qos(qos: &Value) -> bool {
    (0..=2_u8).all(|level| match qos {
        Value::String(list) => list.split(',').any(|one| one.parse() == Ok(level)),
        Value::Array(list) => list
            .iter()
            .any(|one| *one == level || one.as_str().is_some_and(|one| one.parse() == Ok(level))),
        _ => false,
    })
}

fn filter(topic: &str, username: Option<&str>) -> Result<RuleFilter, String> {
    let has_wildcard = |text: &str| text.contains(['+', '#']);
    let literal = |text: &str| text.replace("${", "${$}{");
    let text = match topic.strip_prefix("eq ") {
        Some(exact) if has_wildcard(exact) => {
            return Err("topic: eq cannot be combined with + or #".to_owned());
        }
        Some(exact) => literal(exact),
        None => {
            let topic = topic.replace("${client_attrs.", "${attr.");
            match username.filter(|_| topic.contains("${username}")) {
                Some(name) if name.is_empty() || name.contains(['+', '#', '/', '$', '{']) => {
                    return Err(
                        "topic: ${username} needs a user name without +, #, /, $ and {".to_owned(),
                    );
                }
                Some(name) => topic.replace("${username}", name),
                None => topic,
            }
        }
    };
    RuleFilter::new(&text).map_err(|error| format!("topic: {error}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn texts(acl: &Value, username: Option<&str>) -> Result<Vec<String>, String> {
        Ok(rules(acl, username)?.iter().map(Rule::to_string).collect())
    }

    #[test]
    fn entries_become_rules_in_their_order() {
        let acl = json!([
            {"permission": "deny", "action": "pub", "topic": "eq a/${username}", "qos": "2,1,0", "retain": "all"},
            {"permission": "allow", "action": "sub", "topics": ["${client_attrs.site}/#", "b/${username}"], "retain": true},
            {"permission": "allow", "action": "all", "topic": "c/${clientid}", "qos": [0, "1", 2], "comment": 1},
        ]);
        let expected = [
            "deny publish a/${$}{username}",
            "allow read ${attr.site}/#",
            "allow read b/fleet",
            "allow all c/${clientid}",
        ];
        assert_eq!(texts(&acl, Some("fleet")).unwrap(), expected);
        assert_eq!(texts(&acl, None).unwrap()[2], "allow read b/${username}");
        for name in ["", "#", "a/b", "${clientid}"] {
            assert!(
                texts(&acl, Some(name))
                    .unwrap_err()
                    .starts_with("acl[1]: topic")
            );
        }
    }

    #[test]
    fn what_rules_cannot_express_is_an_error() {
        for (key, value) in [
            ("qos", json!(1)),
            ("qos", json!([0, 1])),
            ("retain", json!(false)),
            ("ipaddr", json!("192.0.2.0/24")),
            ("topic", json!("eq a/#")),
            ("topic", json!("${cert_common_name}")),
            ("permission", json!("ALLOW")),
        ] {
            let mut entry = json!({"permission": "allow", "action": "publish", "topic": "a"});
            entry[key] = value;
            let error = texts(&json!([entry]), None).unwrap_err();
            assert!(
                error.starts_with("acl[0]: ") && error.contains(key),
                "{error}"
            );
        }
        let many =
            json!([{"permission": "deny", "action": "all", "topics": vec!["a"; MAX_RULES + 1]}]);
        assert!(texts(&many, None).is_err());
    }
}
