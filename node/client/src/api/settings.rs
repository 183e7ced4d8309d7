//! What flags, variables and profile together say.
//!
//! Flags count most, then a profile that was asked for by a flag, then variables, then the profile that a variable names or
//! the default one. A source that says nothing about a value leaves it to the next.
//! The first source with a data directory, an endpoint or a token decides whether calls go to a node's local socket or over
//! the network. With `--data`, no profile is read: it describes another cluster.

use std::path::{Path, PathBuf};

use mainstay_proto::LOCAL_SOCKET;

use super::{
    Address, Error, Flags, Retries, Secret, profile,
    source::{Origin, Source},
    variables::{self, Lookup},
};

/// The data directory of the packages, the image and the chart. It is used if it exists and nothing else is configured.
pub const DEFAULT_DATA: &str = "/var/lib/mainstay";

/// The folder that `--data` uses in a cluster that has none yet.
const DEFAULT_FOLDER: &str = "default";

/// Flags with what variables and a profile add.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Those that count most first.
    sources: [Source; 3],
    data: Option<PathBuf>,
    /// With `data`.
    pub(super) socket: Option<PathBuf>,
    local_folders: Option<Vec<String>>,
    /// The file of CAs, if one was named.
    pub ca: Option<PathBuf>,
    pub debug: bool,
    pub retries: Retries,
}

impl Settings {
    /// Completes flags by the environment and a profile.
    ///
    /// # Errors
    /// If the profile cannot be read or does not exist, or `--data` is combined with a flag for the network.
    pub fn load(flags: &Flags) -> Result<Self, Error> {
        let mut settings = Self::resolve(flags, &variables::variable)?;
        let is_configured =
            settings.data.is_some() || settings.first(Source::selects_network).is_some();
        if !is_configured && Path::new(DEFAULT_DATA).is_dir() {
            settings.use_data(DEFAULT_DATA.into(), flags);
        }
        Ok(settings)
    }

    /// As [`Settings::load`], with variables from anywhere.
    pub(super) fn resolve(flags: &Flags, variable: Lookup<'_>) -> Result<Self, Error> {
        let variable: Lookup<'_> = &|name| variable(name).filter(|value| !value.is_empty());
        let asked_for = flags.profile.is_some();
        let name = flags.profile.clone();
        let name = name.or_else(|| variable("MAINSTAY_PROFILE").map(variables::text));
        let file = profile::file(variable);
        let given = if flags.data.is_some() {
            refuse_network_flags(flags)?;
            profile::Profile::default()
        } else {
            profile::Profile::load(name.as_deref(), file.as_deref())?
        };
        let is_named = name.is_some();
        let mut profile = Source {
            given,
            origin: Origin::Profile(name.unwrap_or_else(|| profile::DEFAULT.to_owned())),
        };
        let variables = Source::of_variables(variable);
        let by_flags = Source::of_flags(flags);
        // An exported MAINSTAY_DATA must not redirect a command whose MAINSTAY_PROFILE names a cluster.
        let data = selected_data(match asked_for || is_named && profile.selects_network() {
            true => [&by_flags, &profile, &variables],
            false => [&by_flags, &variables, &profile],
        });
        if data.is_some() && profile.given.endpoint.is_some() {
            // Its folder and MQTT address are those of another cluster.
            profile.given = profile::Profile::default();
        }
        let ca = ca(&by_flags, &variables, &profile, asked_for).cloned();
        let mut settings = Self {
            sources: if asked_for {
                [by_flags, profile, variables]
            } else {
                [by_flags, variables, profile]
            },
            data: None,
            socket: None,
            local_folders: flags.local_folders.clone(),
            ca,
            debug: flags.debug || flags.of_yc.debug_grpc,
            retries: Retries::of_flag(flags.retry),
        };
        if let Some(data) = data {
            settings.use_data(data, flags);
        }
        Ok(settings)
    }

    fn use_data(&mut self, data: PathBuf, flags: &Flags) {
        self.socket = Some(
            flags
                .local_node
                .as_ref()
                .unwrap_or(&data)
                .join(LOCAL_SOCKET),
        );
        self.data = Some(data);
    }

    /// The data directory to whose node the calls go; `None` if they go over the network.
    pub fn data(&self) -> Option<&Path> {
        self.data.as_deref()
    }

    /// The data directory for a command that cannot use the network, so an endpoint does not override it.
    pub fn data_of_local_command(&self) -> Option<&Path> {
        let mut sources = self.sources.iter();
        self.data()
            .or_else(|| sources.find_map(|source| source.given.data.as_deref()))
    }

    /// Whether calls go to the local socket of a node (`--data`).
    pub(crate) fn is_local(&self) -> bool {
        self.socket.is_some()
    }

    /// The first source of those that count most that says this.
    fn first(&self, says: impl Fn(&Source) -> bool) -> Option<&Source> {
        self.sources.iter().find(|source| says(source))
    }

    /// The address of the API.
    ///
    /// # Errors
    /// If none was given, or it is none.
    pub fn address(&self, default_port: u16) -> Result<Address, Error> {
        let source = self.first(|source| source.given.endpoint.is_some());
        let endpoint = source.and_then(|source| source.given.endpoint.as_deref());
        let endpoint = endpoint.ok_or(Error::Missing {
            what: "an address",
            how: "--endpoint HOST:PORT, MAINSTAY_ENDPOINT or a profile, or --data DIR or MAINSTAY_DATA for a node on this machine",
        })?;
        Ok(Address::parse(endpoint, default_port)?)
    }

    /// The address of an MQTT listener: its own setting, else that of the API, where people may name a listener as well.
    ///
    /// # Errors
    /// If none was given, or it is none.
    pub(crate) fn mqtt_address(&self, default_port: u16) -> Result<Address, Error> {
        let place = |says: fn(&Source) -> bool| self.sources.iter().position(says);
        let told = place(|source| source.given.endpoint.is_some());
        let own = place(|source| source.given.mqtt_endpoint.is_some());
        // One from a place that counts less may be of another cluster, unless it stands beside the same API's address.
        let is_same_cluster = |own: usize, told: usize| {
            let (beside, called) = (&self.sources[own], &self.sources[told]);
            beside.given.endpoint.is_some() && !beside.names_another_api_than(called)
        };
        let own =
            own.filter(|own| told.is_none_or(|told| *own <= told || is_same_cluster(*own, told)));
        let own = own.and_then(|own| self.sources[own].given.mqtt_endpoint.as_deref());
        let told = told.and_then(|told| self.sources[told].given.endpoint.as_deref());
        let endpoint = own.or(told).ok_or(Error::Missing {
            what: "the address of an MQTT listener",
            how: if self.is_local() {
                "--mqtt-endpoint HOST:PORT or MAINSTAY_MQTT_ENDPOINT; --data reaches only the API; \
                 `mainstay pub` and `sub` default to localhost:1883"
            } else {
                "--mqtt-endpoint HOST:PORT (or --endpoint), MAINSTAY_MQTT_ENDPOINT or a profile"
            },
        })?;
        Ok(Address::parse(endpoint, default_port)?)
    }

    /// As [`Settings::folder_if_any`].
    ///
    /// # Errors
    /// If there is none.
    pub(crate) fn folder(&self) -> Result<&str, Error> {
        self.folder_if_any().ok_or_else(|| {
            let Some(folders) = &self.local_folders else {
                return Error::Missing {
                    what: "a folder",
                    how: "--folder-id ID, MAINSTAY_FOLDER_ID or a profile",
                };
            };
            Error::several_folders(folders)
        })
    }

    /// The folder that was given. With `--data` the default is the cluster's only folder, or `default` in an empty cluster.
    pub fn folder_if_any(&self) -> Option<&str> {
        if let Some(source) = self.first(|source| source.given.folder_id.is_some()) {
            return source.given.folder_id.as_deref();
        }
        match self.local_folders.as_deref()? {
            [] => Some(DEFAULT_FOLDER),
            [only] => Some(only),
            // Folders separate tenants, so none is guessed.
            _ => None,
        }
    }

    /// The token for the API's address.
    ///
    /// # Errors
    /// If none was given, or it cannot be read, or it is that of another address.
    pub fn token(&self) -> Result<Secret, Error> {
        let source = self.first(Source::has_token).ok_or(Error::Missing {
            what: "a token",
            how: "--token T, --token-file FILE, MAINSTAY_TOKEN or a profile; create one on a node: mainstay token create --role ROLE --data DIR",
        })?;
        let told = self.first(|source| source.given.endpoint.is_some());
        // Who gives an address by a flag knows where the token goes.
        let told = told.filter(|told| told.origin != Origin::Flags);
        if let Some(told) = told.filter(|told| source.names_another_api_than(told)) {
            let address = |source: &Source| source.given.endpoint.clone().unwrap_or_default();
            return Err(Error::Usage(format!(
                "the token of {source} is for {}, and not for {}, which {} names: give --token or --token-file, or \
                 --endpoint to send it there",
                address(source),
                address(told),
                match told.origin {
                    Origin::Variables => "MAINSTAY_ENDPOINT".to_owned(),
                    _ => told.to_string(),
                },
            )));
        }
        source.token()
    }
}

/// The data directory of the first source that has one, unless that source or an earlier one selects the network.
fn selected_data(sources: [&Source; 3]) -> Option<PathBuf> {
    let mut local = sources
        .into_iter()
        .take_while(|source| !source.selects_network());
    local.find_map(|source| source.given.data.clone())
}

/// Checked here and not by the parser, which does not compare flags before and after a subcommand.
fn refuse_network_flags(flags: &Flags) -> Result<(), Error> {
    let given = [
        ("--endpoint", flags.endpoint.is_some()),
        ("--token", flags.token.is_some()),
        ("--token-file", flags.token_file.is_some()),
        ("--profile", flags.profile.is_some()),
    ];
    match given.into_iter().find(|(_, is_given)| *is_given) {
        None => Ok(()),
        Some((flag, _)) => Err(Error::Usage(format!(
            "--data cannot be used with {flag}: it calls a node on this machine as an admin"
        ))),
    }
}

/// SSL_CERT_FILE is not ours alone and is set for servers of all kinds, while a profile knows the CA of its own server. So the
/// profile's counts more, unless a flag or a variable leads to another server.
fn ca<'a>(
    by_flags: &'a Source,
    variables: &'a Source,
    profile: &'a Source,
    asked_for: bool,
) -> Option<&'a PathBuf> {
    let is_by_flag = by_flags.given.endpoint.is_some();
    let called = if is_by_flag { by_flags } else { variables };
    let is_elsewhere = !asked_for && called.names_another_api_than(profile);
    let (first, second) = if is_elsewhere {
        (variables, profile)
    } else {
        (profile, variables)
    };
    let mut sources = [by_flags, first, second].into_iter();
    sources.find_map(|source| source.given.ca.as_ref())
}
