//! The settings of a resource as creations, updates and imports ask for them, and the field mask that says which of
//! them an update means.

use std::{collections::BTreeMap, sync::Arc};

use mainstay_core::{
    ids::ResourceId,
    state::catalog::{LogOptions, Resource, Settings, check_label},
};
use prost_types::FieldMask;
use tonic::Status;

use crate::{
    context::to_proto::{Log, quoted},
    services::resources::aliases,
};

/// What a client asks of a new resource.
#[derive(Debug)]
pub(super) struct NewResource<'a> {
    /// The ID of the folder or registry.
    pub(super) parent: &'a str,
    pub(super) settings: RequestedSettings<'a>,
    pub(super) certificates: Vec<&'a str>,
    /// Empty for none.
    pub(super) password: &'a str,
}

/// Settings as a request names them. Names, descriptions and labels were checked by `api/transport/validate`; aliases and log
/// options are checked here.
#[derive(Debug)]
pub(crate) struct RequestedSettings<'a> {
    pub name: &'a str,
    pub description: &'a str,
    pub labels: &'a BTreeMap<String, String>,
    log: Option<Log>,
    aliases: Option<&'a BTreeMap<String, String>>,
}

impl<'a> RequestedSettings<'a> {
    pub(crate) fn new(
        name: &'a str,
        description: &'a str,
        labels: &'a BTreeMap<String, String>,
    ) -> Self {
        Self {
            name,
            description,
            labels,
            log: None,
            aliases: None,
        }
    }

    /// Every kind but devices has log options, a type for each package.
    pub(crate) fn with_log<L>(mut self, log: Option<&'a L>) -> Self
    where
        Log: From<&'a L>,
    {
        self.log = log.map(Log::from);
        self
    }

    /// Only a device has aliases.
    pub(crate) fn with_aliases(mut self, aliases: &'a BTreeMap<String, String>) -> Self {
        self.aliases = Some(aliases);
        self
    }

    /// The settings of a new resource with this ID.
    pub(crate) fn check(&self, id: ResourceId, most_aliases: usize) -> Result<Settings, Status> {
        self.check_labels(None)?;
        self.settings(id, most_aliases)
    }

    /// Exempts the labels that `present` already has, so that one from an earlier release blocks no other change.
    pub(crate) fn check_labels(&self, present: Option<&Resource>) -> Result<(), Status> {
        for (name, value) in self.labels {
            let stored = present.and_then(|one| one.settings.labels.get(name.as_str()));
            if stored.is_none_or(|stored| **stored != **value) {
                check_label(name, value)
                    .map_err(|why| Status::invalid_argument(format!("labels: {why}")))?;
            }
        }
        Ok(())
    }

    /// The settings without a check of the labels. An import needs that, since an export has the labels that were stored.
    pub(crate) fn settings(&self, id: ResourceId, most_aliases: usize) -> Result<Settings, Status> {
        let log = self.log.clone().map(Log::checked).transpose()?;
        let aliases = self
            .aliases
            .map(|asked| aliases::of(asked, id, most_aliases));
        Ok(Settings {
            name: self.name.into(),
            description: self.description.into(),
            labels: shared(self.labels),
            log,
            aliases: aliases.transpose()?.unwrap_or_default(),
        })
    }

    /// The settings of a resource after an update, which changes what `mask` names of `fields`.
    pub(super) fn update(
        &self,
        resource: &Resource,
        mask: Option<&FieldMask>,
        fields: &[&str],
        most_aliases: usize,
    ) -> Result<Settings, Status> {
        let paths = paths_of(mask, fields);
        // Aliases that the mask leaves out are not checked.
        let asked = Self {
            aliases: self.aliases.filter(|_| paths.contains(&"topic_aliases")),
            log: self.log.clone(),
            ..*self
        };
        asked.check_labels(Some(resource))?;
        let asked = asked.settings(resource.id, most_aliases)?;
        let mut after = resource.settings.clone();
        for path in paths {
            let field = path.split('.').next().unwrap_or_default();
            if !fields.contains(&field) {
                return Err(unknown(path, fields));
            }
            match path {
                "name" => after.name = Arc::clone(&asked.name),
                "description" => after.description = Arc::clone(&asked.description),
                "labels" => after.labels.clone_from(&asked.labels),
                "topic_aliases" => after.aliases.clone_from(&asked.aliases),
                "log_options" => after.log.clone_from(&asked.log),
                _ => match path.strip_prefix("log_options.") {
                    Some(part) => set_log(&mut after, asked.log.as_deref(), part, path)?,
                    None => return Err(unknown(path, fields)),
                },
            }
        }
        Ok(after)
    }

    /// The first of these paths at which the resource with this ID got something else than this asks for. `given` is as the
    /// API shows it.
    pub(super) fn differs_from<'p>(
        &self,
        given: &Self,
        id: ResourceId,
        paths: &[&'p str],
    ) -> Option<&'p str> {
        paths.iter().find_map(|path| {
            let is_same = match *path {
                "name" => self.name == given.name,
                "description" => self.description == given.description,
                "labels" => self.labels == given.labels,
                "topic_aliases" => {
                    let asked = self.aliases.into_iter().flatten();
                    let asked = asked.map(|(name, prefix)| (name, aliases::prefix_of(prefix, id)));
                    let given = given.aliases.into_iter().flatten();
                    asked.eq(given.map(|(name, prefix)| (name, prefix.clone())))
                }
                "log_options" => self.log == given.log,
                _ => match path.strip_prefix("log_options.") {
                    Some(part) => {
                        let asked = self.log.clone().unwrap_or_default();
                        asked.has_same(part, &given.log.clone().unwrap_or_default())
                    }
                    None => return Some("update_mask"),
                },
            };
            (!is_same).then_some(*path)
        })
    }
}

/// What an update names. A mask without paths means all fields.
pub(super) fn paths_of<'a>(mask: Option<&'a FieldMask>, fields: &[&'a str]) -> Vec<&'a str> {
    match mask {
        Some(mask) if !mask.paths.is_empty() => mask.paths.iter().map(String::as_str).collect(),
        _ => fields.to_vec(),
    }
}

fn shared(labels: &BTreeMap<String, String>) -> BTreeMap<Arc<str>, Arc<str>> {
    labels
        .iter()
        .map(|(key, value)| (key.as_str().into(), value.as_str().into()))
        .collect()
}

fn set_log(
    after: &mut Settings,
    asked: Option<&LogOptions>,
    part: &str,
    path: &str,
) -> Result<(), Status> {
    let asked = asked.cloned().unwrap_or_default();
    let log = after.log.get_or_insert_default();
    match part {
        "disabled" => log.disabled = asked.disabled,
        "min_level" => log.min_level = asked.min_level,
        "log_group_id" | "folder_id" => log.destination = asked.destination,
        _ => {
            let parts = ["disabled", "min_level", "log_group_id", "folder_id"];
            return Err(unknown(path, &parts));
        }
    }
    Ok(())
}

fn unknown(path: &str, known: &[&str]) -> Status {
    Status::invalid_argument(format!(
        "update_mask: {} is not a field that can be updated; expected any of {}",
        quoted(path),
        known.join(", ")
    ))
}
