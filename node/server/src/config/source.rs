//! Reads and merges the sources of a configuration.

use std::{collections::BTreeMap, path::Path};

use toml::{Table, Value};

use crate::config::{
    Config, Error,
    keys::{ValueKind, settable},
    validate::check_values,
    variables,
};

/// Reads the file, applies the environment and the flags (`key=value`), and checks the whole.
///
/// # Errors
/// Names the file, variable, flag or key that is wrong, and what was expected.
// Inlined for the same reason as `parse`.
#[inline]
pub fn load(
    path: &Path,
    environment: &BTreeMap<String, String>,
    flags: &[String],
) -> Result<Config, Error> {
    let text = mainstay_files::text::read(path).map_err(|source| Error::Read {
        path: path.to_owned(),
        source,
    })?;
    parse(&path.display().to_string(), &text, environment, flags)
}

/// As [`load`], of a text.
///
/// # Errors
/// As [`load`].
// Inlining compiles the large deserializers of `Config` in the unoptimized `mainstay`, which shortens the build.
#[inline]
pub fn parse(
    origin: &str,
    text: &str,
    environment: &BTreeMap<String, String>,
    flags: &[String],
) -> Result<Config, Error> {
    // Keys that were overridden, and what did it.
    let mut overridden: Vec<(&str, String)> = Vec::new();
    let parse_error = |error: toml::de::Error, overridden: &[(&str, String)]| {
        let message = describe(text, error);
        let mut by = overridden.iter().rev();
        let by = by.find(|(key, _)| message.contains(&format!("`{key}`")));
        let origin = by.map_or_else(|| format!("configuration {origin}"), |(_, by)| by.clone());
        Error::Parse { origin, message }
    };
    // The first pass is for the messages: it knows line and column of what is wrong. What only the
    // environment completes may still be missing in it.
    let mut table: Table = toml::from_str(text).map_err(|error| parse_error(error, &[]))?;
    for (name, value) in environment {
        if let Some(key) = variables::key_of(name, value)? {
            let by = format!("environment variable {name}");
            let value = value_of(key.kind, value, || by.clone())?;
            set(&mut table, &key.path, value);
            overridden.push((&key.path, by));
        }
    }
    for flag in flags {
        let (path, value) = flag.split_once('=').ok_or_else(|| Error::BadValue {
            origin: "flag --set".into(),
            expected: "key=value",
            found: shown_key(flag),
        })?;
        let key = settable().find(|key| key.path == path).ok_or_else(|| {
            let nearest = variables::nearest(path, |key| key.path.clone());
            variables::unknown(format!("flag --set {}", shown_key(path)), nearest)
        })?;
        let by = format!("flag --set {path}");
        let value = value_of(key.kind, value, || by.clone())?;
        set(&mut table, path, value);
        overridden.push((&key.path, by));
    }
    let has_no_zone = table
        .get("cluster")
        .is_some_and(|cluster| cluster.get("zone").is_none());
    if let Some(zone) = environment
        .get(POD_ZONE)
        .filter(|zone| has_no_zone && !zone.is_empty())
    {
        set(&mut table, "cluster.zone", Value::String(zone.clone()));
        overridden.push(("cluster.zone", format!("environment variable {POD_ZONE}")));
    }
    check_values(&table)?;
    let config: Result<Config, _> = if overridden.is_empty() {
        toml::from_str(text)
    } else {
        table.try_into()
    };
    let config = config.map_err(|error| parse_error(error, &overridden))?;
    config.validate()?;
    Ok(config)
}

/// The parser's message with the place and the key, but without the line or a value of the wrong type: those may be a secret.
fn describe(text: &str, mut error: toml::de::Error) -> String {
    error.set_input(None);
    let message = error.to_string().trim_end().replace('\n', " ");
    let message = match message.rsplit_once(", expected ") {
        Some((found, expected)) if found.starts_with("invalid type") => {
            format!("invalid type, expected {expected}")
        }
        _ => message,
    };
    match error.span() {
        Some(span) => format!(
            "{}: {message}",
            mainstay_files::text::place(text, span.start)
        ),
        None => message,
    }
}

/// The key at the start of a malformed `--set`. The rest may be a secret.
fn shown_key(flag: &str) -> String {
    let is_of_key = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let key = flag.split(|c| !is_of_key(c)).next().unwrap_or_default();
    let rest = if key == flag { "" } else { "…" };
    format!("{key}{rest}")
}

/// The default of `cluster.zone`. The chart sets it from a label of the pod, so it is empty where Kubernetes adds none.
const POD_ZONE: &str = "MAINSTAY_POD_ZONE";

fn value_of(kind: ValueKind, text: &str, origin: impl Fn() -> String) -> Result<Value, Error> {
    let bad = |expected| Error::BadValue {
        origin: origin(),
        expected,
        found: text.to_owned(),
    };
    Ok(match kind {
        ValueKind::Text => Value::String(text.to_owned()),
        ValueKind::Number => Value::Integer(text.parse().map_err(|_| bad("a whole number"))?),
        ValueKind::Switch => Value::Boolean(text.parse().map_err(|_| bad("true or false"))?),
        ValueKind::List => Value::Array(
            text.split(',')
                .map(str::trim)
                .filter(|item| !item.is_empty())
                .map(|item| Value::String(item.to_owned()))
                .collect(),
        ),
        ValueKind::Tables => return Err(bad("a table in the configuration file")),
    })
}

fn set(table: &mut Table, path: &str, value: Value) {
    match path.split_once('.') {
        None => {
            table.insert(path.to_owned(), value);
        }
        Some((section, rest)) => {
            let inner = table
                .entry(section)
                .or_insert_with(|| Value::Table(Table::new()));
            if let Value::Table(inner) = inner {
                set(inner, rest, value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::keys::ConfigKey;

    fn read(text: &str) -> Result<Config, Error> {
        parse("test.toml", text, &BTreeMap::new(), &[])
    }

    const SMALL: &str = "[node]\nname = \"n0\"\ndata = \"/var/lib/mainstay\"\n";

    #[test]
    fn an_unknown_key_is_named() {
        let error = read(&format!("{SMALL}shardz = 3\n"))
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("shardz") && error.contains("shards"),
            "{error}"
        );
        assert!(error.contains("test.toml"), "{error}");
    }

    #[test]
    fn environment_and_flags_override_the_file() {
        let environment = BTreeMap::from([
            ("MAINSTAY_NODE_NAME".to_owned(), "n7".to_owned()),
            (
                "MAINSTAY_ADMIN_ADDRESSES".to_owned(),
                "127.0.0.1:1, [::1]:1".to_owned(),
            ),
            ("HOME".to_owned(), "/".to_owned()),
        ]);
        let config = parse(
            "t",
            SMALL,
            &environment,
            &["timing.renew_ms=200".to_owned()],
        )
        .unwrap();
        assert_eq!(config.node.name.as_deref(), Some("n7"));
        assert_eq!(config.admin.addresses.len(), 2);
        assert_eq!(config.timing.renew_ms, 200);
    }

    #[test]
    fn an_unknown_variable_or_flag_is_named() {
        let environment = BTreeMap::from([("MAINSTAY_NODE_NAM".to_owned(), "x".to_owned())]);
        let error = parse("t", SMALL, &environment, &[])
            .unwrap_err()
            .to_string();
        assert!(error.contains("MAINSTAY_NODE_NAM"), "{error}");
        let flags = ["node.nam=x".to_owned()];
        let error = parse("t", SMALL, &BTreeMap::new(), &flags)
            .unwrap_err()
            .to_string();
        assert!(error.contains("node.nam"), "{error}");
    }

    #[test]
    fn a_value_that_cannot_be_read_is_named_with_where_it_is_from() {
        let variable = |name: &str, value: &str| {
            let environment = BTreeMap::from([(name.to_owned(), value.to_owned())]);
            let error = parse("t", SMALL, &environment, &[]).unwrap_err();
            error.to_string()
        };
        let refused = variable("MAINSTAY_ADMIN_ADDRESSES", "localhost:1");
        assert!(
            refused.starts_with("environment variable MAINSTAY_ADMIN_ADDRESSES: expected an IP"),
            "{refused}"
        );
        assert!(refused.contains("found \"localhost:1\""), "{refused}");
        let refused = variable("MAINSTAY_NODE_SHARDS", "300");
        assert!(
            refused.contains("node.shards: must be at most 64, found 300"),
            "{refused}"
        );
        let refused = read(&format!("{SMALL}[admin]\naddresses = [\"localhost:1\"]")).unwrap_err();
        let refused = refused.to_string();
        assert!(
            refused.starts_with("configuration test.toml: "),
            "{refused}"
        );
        assert!(
            refused.contains("line 5") && refused.contains("expected an IP"),
            "{refused}"
        );
    }

    #[test]
    fn every_key_of_the_table_is_a_key_of_the_model() {
        for ConfigKey { path, kind, .. } in settable() {
            let value = match kind {
                ValueKind::Text if path.ends_with("proxy_protocol") => "off",
                ValueKind::Text if path.ends_with("format") => "text",
                ValueKind::Text if path.ends_with("finalize") => "manual",
                ValueKind::Text => "x",
                ValueKind::Number => "7",
                ValueKind::Switch => "true",
                ValueKind::List if path.ends_with("seeds") => "n0=h:1",
                ValueKind::List if path.ends_with("networks") => "10.0.0.0/8",
                ValueKind::List | ValueKind::Tables => "127.0.0.1:1",
            };
            let mut table: Table = toml::from_str(SMALL).unwrap();
            set(
                &mut table,
                path,
                value_of(*kind, value, String::new).unwrap(),
            );
            let result: Result<Config, _> = table.try_into();
            if let Err(error) = result {
                let text = error.to_string();
                assert!(text.contains("missing field"), "{path}: {text}");
            }
        }
    }
}
