//! Profiles: what would otherwise be given as flags each time, in `~/.config/mainstay/profiles.toml`.
//!
//! ```toml
//! [default]
//! endpoint = "api.example:8443"
//! mqtt-endpoint = "mqtt.example:8883"
//! token-file = "/home/me/.config/mainstay/token"
//! ca = "/home/me/.config/mainstay/ca.crt"
//! folder-id = "b1g0000000000000000"
//! ```

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use mainstay_files::text;
use serde::Deserialize;

use super::{Error, Secret, variables::Lookup};

/// The profile that is used when none is named.
pub(super) const DEFAULT: &str = "default";

/// One profile. `token` stands in for `token-file` where the file of profiles is kept as a secret itself.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Profile {
    pub(super) data: Option<PathBuf>,
    pub(super) endpoint: Option<String>,
    pub(super) mqtt_endpoint: Option<String>,
    pub(super) token: Option<Secret>,
    pub(super) token_file: Option<PathBuf>,
    pub(super) ca: Option<PathBuf>,
    pub(super) folder_id: Option<String>,
}

impl Profile {
    /// The named profile, or the default one; an empty one if there is no file, or no default in it.
    pub(super) fn load(name: Option<&str>, file: Option<&Path>) -> Result<Self, Error> {
        let Some(file) = file else {
            return match name {
                None => Ok(Self::default()),
                Some(name) => Err(Error::Usage(format!(
                    "the profile {name:?} cannot be read: neither HOME nor XDG_CONFIG_HOME is set"
                ))),
            };
        };
        let text = match text::read(file) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && name.is_none() => {
                return Ok(Self::default());
            }
            Err(source) => {
                let path = file.to_owned();
                return Err(Error::File { path, source });
            }
        };
        let wrong = |why: String| Error::Profiles {
            path: file.to_owned(),
            why,
        };
        let mut profiles: BTreeMap<String, Self> =
            toml::from_str(&text).map_err(|error| wrong(text::toml_problem(&text, &error)))?;
        match (profiles.remove(name.unwrap_or(DEFAULT)), name) {
            (Some(profile), _) => Ok(profile),
            (None, None) => Ok(Self::default()),
            (None, Some(name)) => Err(wrong(format!("there is no profile {name:?}"))),
        }
    }
}

/// Where profiles are, by the environment.
pub(super) fn file(variable: Lookup<'_>) -> Option<PathBuf> {
    let folder = variable("XDG_CONFIG_HOME")
        .map(PathBuf::from)
        .or_else(|| Some(PathBuf::from(variable("HOME")?).join(".config")))?;
    Some(folder.join("mainstay").join("profiles.toml"))
}
