//! Elements of registries, devices and brokers as messages, with the rules that the API has for their fields.

use std::collections::BTreeMap;

use mainstay_core::ids::{FolderId, ResourceId};
use mainstay_proto::yandex::cloud::{
    iot::{
        broker::v1::{self as broker, Broker},
        devices::v1::{self as devices, Device, Registry},
    },
    logging::v1::log_level::Level,
};

use super::{
    Problem,
    element::{Element, Object},
};

/// Longest names and descriptions, most labels, and their longest keys and values, as the API has them.
const NAME: usize = 50;
const DESCRIPTION: usize = 256;
const LABELS: usize = 64;
const LABEL_TEXT: usize = 63;

/// A row: its ID if it can be read, the message, and what is wrong with it.
#[derive(Debug)]
pub(super) struct Row<T> {
    pub(super) id: Option<ResourceId>,
    pub(super) message: T,
    pub(super) problems: Vec<Problem>,
    pub(super) unknown: u64,
}

/// Reads fields, and goes on where one is wrong.
struct Reading<'a> {
    object: Object<'a>,
    problems: Vec<Problem>,
    unknown: u64,
}

/// The fields that all three have.
struct Common {
    id: Option<ResourceId>,
    id_text: String,
    name: String,
    description: String,
    labels: BTreeMap<String, String>,
    created_at: Option<prost_types::Timestamp>,
}

/// What logging says, in the words of either package.
struct Logging {
    disabled: bool,
    group: String,
    folder: String,
    min_level: i32,
}

pub(super) fn registry(element: &Element) -> Result<Row<Registry>, Problem> {
    let mut reading = Reading::of(element)?;
    let common = reading.common();
    let folder_id = reading.folder();
    let status = reading.status(&["ACTIVE", "DISABLED"]);
    let log_group_id = reading.text("log_group_id");
    let log_options = reading.logging().map(|logging| devices::LogOptions {
        disabled: logging.disabled,
        min_level: logging.min_level,
        destination: match (logging.group.is_empty(), logging.folder.is_empty()) {
            (false, _) => Some(devices::log_options::Destination::LogGroupId(logging.group)),
            (true, false) => Some(devices::log_options::Destination::FolderId(logging.folder)),
            (true, true) => None,
        },
    });
    let message = Registry {
        id: common.id_text,
        folder_id,
        created_at: common.created_at,
        name: common.name,
        description: common.description,
        labels: common.labels,
        status: match status.as_str() {
            "DISABLED" => devices::registry::Status::Disabled.into(),
            _ => devices::registry::Status::Active.into(),
        },
        log_group_id,
        log_options,
    };
    Ok(reading.row(common.id, message))
}

pub(super) fn broker(element: &Element) -> Result<Row<Broker>, Problem> {
    let mut reading = Reading::of(element)?;
    let common = reading.common();
    let folder_id = reading.folder();
    reading.status(&["ACTIVE"]);
    let log_options = reading.logging().map(|logging| broker::LogOptions {
        disabled: logging.disabled,
        min_level: logging.min_level,
        destination: match (logging.group.is_empty(), logging.folder.is_empty()) {
            (false, _) => Some(broker::log_options::Destination::LogGroupId(logging.group)),
            (true, false) => Some(broker::log_options::Destination::FolderId(logging.folder)),
            (true, true) => None,
        },
    });
    let message = Broker {
        id: common.id_text,
        folder_id,
        created_at: common.created_at,
        name: common.name,
        description: common.description,
        labels: common.labels,
        status: broker::broker::Status::Active.into(),
        log_options,
    };
    Ok(reading.row(common.id, message))
}

/// A device of a registry.
pub(super) fn device(element: &Element, registry: ResourceId) -> Result<Row<Device>, Problem> {
    let mut reading = Reading::of(element)?;
    let common = reading.common();
    let registry_id = reading.text("registry_id");
    if !registry_id.is_empty() && registry_id != registry.as_str() {
        let why = format!("the device is of registry {registry_id}, the file of {registry}");
        reading.wrong("registry_id", why);
    }
    reading.status(&["ACTIVE"]);
    let aliases = reading.topic_aliases(common.id);
    // What the service last saw of it; it is not moved, and not unknown either.
    for field in ["monitoring_data", "presence"] {
        let seen = reading.object.object(field);
        reading.take(seen.map(|_| ()));
    }
    let message = Device {
        id: common.id_text,
        registry_id: registry.to_string(),
        created_at: common.created_at,
        name: common.name,
        description: common.description,
        topic_aliases: aliases,
        status: devices::device::Status::Active.into(),
        monitoring_data: None,
        labels: common.labels,
    };
    Ok(reading.row(common.id, message))
}

impl<'a> Reading<'a> {
    fn of(element: &'a Element) -> Result<Self, Problem> {
        Ok(Self {
            object: element.object()?.into_message(),
            problems: Vec::new(),
            unknown: 0,
        })
    }

    fn row<T>(self, id: Option<ResourceId>, message: T) -> Row<T> {
        Row {
            id,
            message,
            unknown: self.unknown + self.object.unknown(),
            problems: self.problems,
        }
    }

    fn take<T: Default>(&mut self, result: Result<T, Problem>) -> T {
        result.unwrap_or_else(|problem| {
            self.problems.push(problem);
            T::default()
        })
    }

    fn text(&mut self, name: &str) -> String {
        let text = self.object.text(name);
        self.take(text)
    }

    fn wrong(&mut self, name: &str, why: impl Into<String>) {
        let problem = self.object.problem(name, why);
        self.problems.push(problem);
    }

    fn common(&mut self) -> Common {
        let id_text = self.text("id");
        let id = match id_text.parse() {
            Ok(id) => Some(id),
            Err(_) if id_text.is_empty() => {
                self.wrong("id", "the ID is missing");
                None
            }
            Err(error) => {
                self.wrong("id", format!("{error}"));
                None
            }
        };
        let created_at = self.object.time("created_at");
        Common {
            id,
            id_text,
            name: self.name(),
            description: self.description(),
            labels: self.labels(),
            created_at: self.take(created_at),
        }
    }

    fn name(&mut self) -> String {
        let name = self.text("name");
        let fits = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
        if name.chars().count() > NAME || !name.chars().all(fits) {
            let why = format!(
                "the name {name:?} must have at most {NAME} characters of a-z, A-Z, 0-9, _ and -"
            );
            self.wrong("name", why);
        }
        name
    }

    fn description(&mut self) -> String {
        let description = self.text("description");
        if description.chars().count() > DESCRIPTION {
            let why = format!("the description must have at most {DESCRIPTION} characters");
            self.wrong("description", why);
        }
        description
    }

    fn labels(&mut self) -> BTreeMap<String, String> {
        let labels = self.object.map("labels");
        let labels = self.take(labels);
        if labels.len() > LABELS {
            self.wrong("labels", format!("there must be at most {LABELS} labels"));
        }
        let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_' || c == '-';
        let good = |text: &str| text.len() <= LABEL_TEXT && text.chars().all(fits);
        for (key, value) in &labels {
            let begins = key.starts_with(|c: char| c.is_ascii_lowercase());
            if !begins || !good(key) || !good(value) {
                let why = format!(
                    "the label {key:?}={value:?} must be of a-z, 0-9, _ and -, begin with a letter, \
                     and key and value have at most {LABEL_TEXT} characters"
                );
                self.wrong("labels", why);
            }
        }
        labels
    }

    fn folder(&mut self) -> String {
        let folder = self.text("folder_id");
        if let Err(error) = folder.parse::<FolderId>() {
            self.wrong("folder_id", error.to_string());
        }
        folder
    }

    /// The status, which must be one that can be moved. One that is being created is as good as active.
    fn status(&mut self, allowed: &[&str]) -> String {
        let status = self.text("status");
        let neutral = ["", "STATUS_UNSPECIFIED", "CREATING"];
        if status == "DELETING" {
            self.wrong(
                "status",
                "it is being deleted; leave it out or export again",
            );
        } else if !neutral.contains(&status.as_str()) && !allowed.contains(&status.as_str()) {
            self.wrong("status", format!("unknown status {status:?}"));
        }
        status
    }

    fn logging(&mut self) -> Option<Logging> {
        let inner = self.object.object("log_options");
        let inner = self.take(inner)?.into_message();
        let disabled = self.take(inner.flag("disabled"));
        let group = self.take(inner.text("log_group_id"));
        let folder = self.take(inner.text("folder_id"));
        let level = self.take(inner.text("min_level"));
        let min_level = match Level::from_str_name(&level) {
            Some(level) => level,
            None if level.is_empty() => Level::Unspecified,
            None => {
                let why = format!("unknown log level {level:?}");
                self.problems.push(inner.problem("min_level", why));
                Level::Unspecified
            }
        };
        if !group.is_empty() && !folder.is_empty() {
            let why = "only one of log_group_id and folder_id can be given";
            self.problems.push(inner.problem("folder_id", why));
        }
        self.unknown += inner.unknown();
        Some(Logging {
            disabled,
            group,
            folder,
            min_level: min_level.into(),
        })
    }

    fn topic_aliases(&mut self, id: Option<ResourceId>) -> BTreeMap<String, String> {
        let aliases = self.object.map("topic_aliases");
        let mut aliases = self.take(aliases);
        let Some(id) = id else {
            return aliases;
        };
        for (alias, prefix) in &mut aliases {
            *prefix = with_id(prefix, id);
            if let Err(why) = alias_rule(alias, prefix, id) {
                self.wrong("topic_aliases", why);
            }
        }
        aliases
    }
}

/// `{id}` stands for the device's own.
pub(super) fn with_id(prefix: &str, id: ResourceId) -> String {
    prefix.replace("{id}", id.as_str())
}

/// The rule of one alias for itself.
pub(super) fn alias_rule(alias: &str, prefix: &str, device: ResourceId) -> Result<(), String> {
    if alias.is_empty() || alias.starts_with('$') {
        return Err(format!(
            "the alias {alias:?} must not be empty or begin with $"
        ));
    }
    if alias.contains(['+', '#', '\0']) {
        return Err(format!("the alias {alias:?} must not contain + or #"));
    }
    let own = format!("$devices/{device}");
    let below = prefix
        .strip_prefix(&own)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    if !below || prefix.contains(['+', '#', '\0']) {
        return Err(format!(
            "the alias {alias:?} stands for {prefix:?}; it must stand for {own} or a topic below it"
        ));
    }
    Ok(())
}
