//! Every key of the configuration, as the types of [`crate::config::model`] describe it: for variables, flags, bounds and
//! the manual.

use std::sync::LazyLock;

use schemars::generate::SchemaSettings;
use serde_json::Value;

use crate::config::Config;

/// The type of a key's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueKind {
    Text,
    Number,
    Switch,
    List,
    /// Tables, which only a file can have.
    Tables,
}

#[derive(Clone, Debug)]
pub(super) struct ConfigKey {
    /// Sections and key, joined by dots.
    pub(super) path: String,
    pub(super) kind: ValueKind,
    pub(super) minimum: Option<i64>,
    pub(super) maximum: Option<i64>,
}

impl ConfigKey {
    /// The variable that sets it: `MAINSTAY_` and the path in capitals joined by `_`.
    pub(super) fn variable(&self) -> String {
        format!("MAINSTAY_{}", self.path.replace('.', "_").to_uppercase())
    }

    /// The rule that a value out of its bounds breaks.
    pub(super) fn bounds(&self) -> String {
        match (self.minimum.filter(|minimum| *minimum > 0), self.maximum) {
            (Some(minimum), Some(maximum)) => format!("must be {minimum} to {maximum}"),
            (Some(minimum), None) => format!("must be at least {minimum}"),
            (None, Some(maximum)) => format!("must be at most {maximum}"),
            (None, None) => "must not be negative".to_owned(),
        }
    }
}

pub(super) static KEYS: LazyLock<Vec<ConfigKey>> = LazyLock::new(|| {
    let mut keys = Vec::new();
    visit(&schema(), "", &mut |path, schema, kind| {
        keys.push(ConfigKey {
            path: path.to_owned(),
            kind,
            minimum: schema.get("minimum").and_then(Value::as_i64),
            maximum: schema.get("maximum").and_then(Value::as_i64),
        });
    });
    keys
});

/// The keys that variables and flags can set.
pub(super) fn settable() -> impl Iterator<Item = &'static ConfigKey> {
    KEYS.iter().filter(|key| key.kind != ValueKind::Tables)
}

/// The JSON Schema of a configuration file, without references.
pub(super) fn schema() -> Value {
    let settings = SchemaSettings::draft07().with(|settings| settings.inline_subschemas = true);
    settings
        .into_generator()
        .into_root_schema_for::<Config>()
        .to_value()
}

/// Calls a function with each key that a section has, and with the schema of its value.
pub(super) fn visit(section: &Value, path: &str, each: &mut impl FnMut(&str, &Value, ValueKind)) {
    let properties = section.get("properties").and_then(Value::as_object);
    for (name, schema) in properties.into_iter().flatten() {
        let path = format!("{path}{name}");
        // An optional section.
        let schema = schema.pointer("/anyOf/0").unwrap_or(schema);
        let kind = match &schema["type"] {
            Value::String(name) => name,
            Value::Array(names) => names[0].as_str().unwrap_or_default(),
            _ => "string",
        };
        let kind = match kind {
            "object" => {
                visit(schema, &format!("{path}."), each);
                continue;
            }
            "integer" => ValueKind::Number,
            "boolean" => ValueKind::Switch,
            "array" if schema["items"]["type"] == "object" => ValueKind::Tables,
            "array" => ValueKind::List,
            _ => ValueKind::Text,
        };
        if is_known_to_its_listener(&path) {
            each(&path, schema, kind);
        }
    }
}

/// The listeners have one type, but not all its keys.
fn is_known_to_its_listener(path: &str) -> bool {
    let Some((listener, key)) = path
        .strip_prefix("listeners.")
        .and_then(|rest| rest.split_once('.'))
    else {
        return true;
    };
    match key {
        "certificate_file" | "key_file" | "certificates" => ["mqtts", "wss"].contains(&listener),
        "path" => ["wss", "ws"].contains(&listener),
        _ => true,
    }
}
