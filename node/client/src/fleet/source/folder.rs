//! The files of an export, by their names.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
};

use mainstay_core::ids::ResourceId;

use super::{Position, Problem};

/// What systems and archives leave in folders, beside hidden files; the last is in each volume of its own.
const OF_SYSTEMS: [&str; 4] = ["desktop.ini", "Thumbs.db", "__MACOSX", "lost+found"];

/// Files of one registry or broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::fleet) struct Files {
    pub(super) devices: bool,
    pub(super) aliases: bool,
    pub(super) certificates: bool,
    pub(super) broker_certificates: bool,
    /// A folder of device certificates.
    pub(super) device_certificates: bool,
}

/// What a folder holds.
#[derive(Clone, Debug, Default)]
pub(in crate::fleet) struct Folder {
    pub(super) path: PathBuf,
    pub(super) registries: bool,
    pub(super) brokers: bool,
    pub(super) access: bool,
    pub(super) of: BTreeMap<ResourceId, Files>,
}

impl Folder {
    pub(in crate::fleet) const ACCESS: &str = "access.json";

    /// Whether certificates or lists of aliases are here, as an export has them; a person who writes the files by hand
    /// does without.
    pub(super) fn is_export(&self) -> bool {
        let mut all = self.of.values();
        all.any(|files| {
            files.aliases
                || files.certificates
                || files.broker_certificates
                || files.device_certificates
        })
    }

    /// Looks through a folder; names that no export has are problems. Hidden files are left alone, and so is
    /// `beside`, which may lie among them.
    pub(in crate::fleet) fn open(
        path: &Path,
        beside: Option<&Path>,
    ) -> io::Result<(Self, Vec<Problem>)> {
        let mut folder = Self {
            path: path.to_owned(),
            ..Self::default()
        };
        let beside = beside.and_then(|beside| beside.canonicalize().ok());
        let mut problems = Vec::new();
        let mut names = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let full = entry.path();
            if beside.is_some() && full.canonicalize().ok() == beside {
                continue;
            }
            names.push((
                entry.file_name().to_string_lossy().into_owned(),
                full.is_dir(),
            ));
        }
        names.sort();
        for (name, is_folder) in names {
            if Self::is_left_alone(&name) {
                continue;
            }
            if let Err(why) = folder.note(&name, is_folder) {
                problems.push(Problem::new(Position::file(&name), why));
            }
        }
        if !folder.registries && !folder.brokers {
            problems.push(Problem::new(
                Position::file("registries.json"),
                "there is neither registries.json nor brokers.json",
            ));
        }
        Ok((folder, problems))
    }

    /// Whether a name says that the file is no part of a fleet: hidden files, and what systems put there.
    pub(in crate::fleet) fn is_left_alone(name: &str) -> bool {
        name.starts_with('.') || OF_SYSTEMS.contains(&name)
    }

    /// Whether exports have files, or folders, of this name.
    pub(in crate::fleet) fn is_file_of_export(name: &str, is_folder: bool) -> bool {
        Self::default().note(name, is_folder).is_ok()
    }

    fn note(&mut self, name: &str, is_folder: bool) -> Result<(), String> {
        if is_folder {
            let id = name.strip_prefix("device-certs-").ok_or_else(unknown)?;
            self.files(id)?.device_certificates = true;
            return Ok(());
        }
        let stem = name.strip_suffix(".json").ok_or_else(unknown)?;
        match stem {
            "registries" => self.registries = true,
            "brokers" => self.brokers = true,
            _ if name == Self::ACCESS => self.access = true,
            _ => {
                if let Some(id) = stem.strip_prefix("devices-") {
                    self.files(id)?.devices = true;
                } else if let Some(id) = stem.strip_prefix("aliases-") {
                    self.files(id)?.aliases = true;
                } else if let Some(id) = stem.strip_prefix("registry-certs-") {
                    self.files(id)?.certificates = true;
                } else if let Some(id) = stem.strip_prefix("broker-certs-") {
                    self.files(id)?.broker_certificates = true;
                } else {
                    return Err(unknown());
                }
            }
        }
        Ok(())
    }

    fn files(&mut self, id: &str) -> Result<&mut Files, String> {
        let id: ResourceId = id
            .parse()
            .map_err(|error| format!("in the file's name: {error}"))?;
        Ok(self.of.entry(id).or_default())
    }

    /// The devices that have a file of certificates, and what else lies there.
    pub(super) fn device_certificates(
        &self,
        registry: ResourceId,
    ) -> io::Result<(BTreeSet<ResourceId>, Vec<Problem>)> {
        let name = format!("device-certs-{registry}");
        let (mut devices, mut problems) = (BTreeSet::new(), Vec::new());
        for entry in fs::read_dir(self.path.join(&name))? {
            let file = entry?.file_name().to_string_lossy().into_owned();
            if Self::is_left_alone(&file) {
                continue;
            }
            let id = file
                .strip_suffix(".json")
                .and_then(|stem| stem.parse().ok());
            match id {
                Some(id) => {
                    devices.insert(id);
                }
                None => problems.push(Problem::new(
                    Position::file(&format!("{name}/{file}")),
                    "not the name of a device's certificates: expected <device ID>.json",
                )),
            }
        }
        Ok((devices, problems))
    }
}

fn unknown() -> String {
    "no file of an export has this name; move it elsewhere or correct it".to_owned()
}
