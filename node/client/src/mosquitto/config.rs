//! Reads mosquitto.conf and its `include_dir` into listeners, each with the access settings that apply to it.
//!
//! It follows `src/conf.c` of Mosquitto 2.0, with the settings and plugins that 2.1 adds.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::{
    diagnostics::Diagnostics,
    paths::{Location, Paths, cannot_read, canonical},
    plugins::{Plugin, PluginKind},
    settings::{Handling, handling},
    socket::Socket,
    source::{Place, Setting, Source, split_word},
};

/// Settings that open the default listener, on port 1883, although other listeners exist.
const OPEN_DEFAULT_LISTENER: [&str; 5] = [
    "bind_interface",
    "cafile",
    "capath",
    "certfile",
    "require_certificate",
];

/// Global, unless `per_listener_settings` is true.
#[derive(Clone, Debug, Default)]
pub(super) struct Security {
    pub(super) password_file: Option<Setting<PathBuf>>,
    pub(super) acl_file: Option<Setting<PathBuf>>,
    pub(super) allow_anonymous: Option<Setting<bool>>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Listener {
    /// `None` for the listener of a configuration that defines none.
    pub(super) place: Option<Place>,
    pub(super) socket: Socket,
    pub(super) security: Security,
    pub(super) cafile: Option<Setting<PathBuf>>,
    pub(super) capath: Option<Setting<PathBuf>>,
    pub(super) crlfile: Option<Setting<PathBuf>>,
    /// Where these two are set to true.
    pub(super) require_certificate: Option<Place>,
    pub(super) use_identity: Option<Place>,
    pub(super) ignores_dates: bool,
    is_http_api: bool,
}

impl Listener {
    pub(super) fn requires_certificate(&self) -> bool {
        self.require_certificate.is_some()
    }

    /// Where `allow_anonymous` is set to true.
    pub(super) fn anonymous_setting(&self) -> Option<&Place> {
        let setting = self.security.allow_anonymous.as_ref()?;
        setting.value.then_some(&setting.place)
    }
}

/// The MQTT listeners of a configuration.
pub(super) fn read(
    path: &Path,
    root: Option<&Path>,
    diagnostics: &mut Diagnostics,
) -> io::Result<Vec<Listener>> {
    let mut parser = Parser {
        main: path,
        paths: Paths::new(path, root),
        plugins: Vec::new(),
        current_plugin: None,
        diagnostics,
        listeners: vec![Listener::default()],
        current: 0,
        global: Security::default(),
        is_per_listener: false,
        has_security_setting: false,
        has_stopped: false,
        reported: Vec::new(),
    };
    parser.read_file(path)?;
    Ok(parser.finish())
}

struct Parser<'a> {
    main: &'a Path,
    paths: Paths<'a>,
    plugins: Vec<Plugin>,
    /// The one to which `plugin_opt_*` applies.
    current_plugin: Option<usize>,
    diagnostics: &'a mut Diagnostics,
    /// The first is the default listener, to which each file applies until its first `listener`.
    listeners: Vec<Listener>,
    current: usize,
    global: Security,
    is_per_listener: bool,
    has_security_setting: bool,
    has_stopped: bool,
    /// Mainstay's equivalent, and the settings that have it.
    reported: Vec<(&'static str, Vec<String>)>,
}

impl Parser<'_> {
    fn read_file(&mut self, path: &Path) -> io::Result<()> {
        let source = Source::read(path)?;
        let outer = std::mem::take(&mut self.current);
        for (place, line) in source.lines(self.diagnostics) {
            let (name, value) = split_word(line);
            if let Err(text) = self.apply(name, value, &place) {
                self.diagnostics.problem(place, text);
            }
        }
        self.current = outer;
        Ok(())
    }

    fn apply(&mut self, name: &str, value: &str, place: &Place) -> Result<(), String> {
        let boolean = || parse_bool(name, value);
        let setting = |value| {
            Some(Setting {
                value,
                place: place.clone(),
            })
        };
        if name == "listener" {
            self.current = self.listeners.len();
            self.listeners.push(Listener::default());
        }
        let opens_listener = name == "listener"
            || OPEN_DEFAULT_LISTENER.contains(&name)
            || name == "password_file" && self.is_per_listener;
        let listener = &mut self.listeners[self.current];
        if opens_listener {
            listener.place.get_or_insert_with(|| place.clone());
        }
        match name {
            "listener" | "port" | "bind_address" | "bind_interface" | "socket_domain"
            | "protocol" => {
                self.set_socket(name, value, place)?;
            }
            "cafile" | "capath" | "crlfile" | "certfile" | "keyfile" | "password_file"
            | "acl_file" => {
                self.set_file(name, value, place)?;
            }
            "plugin" | "auth_plugin" | "global_plugin" | "plugin_load" => {
                self.load_plugin(name, value, place)?
            }
            "plugin_use" => self.use_plugin(value)?,
            _ if name.starts_with("plugin_opt_") || name.starts_with("auth_opt_") => {
                self.set_plugin_option(name, value, place)?;
            }
            "require_certificate" => {
                listener.require_certificate = boolean()?.then(|| place.clone())
            }
            "use_identity_as_username" => listener.use_identity = boolean()?.then(|| place.clone()),
            "disable_client_cert_date_checks" => listener.ignores_dates = boolean()?,
            "listener_allow_anonymous" => listener.security.allow_anonymous = setting(boolean()?),
            "allow_anonymous" => self.security().allow_anonymous = setting(boolean()?),
            "per_listener_settings" => {
                self.is_per_listener = boolean()?;
                if self.is_per_listener && self.has_security_setting {
                    return Err(format!(
                        "{name} must precede password_file, acl_file, allow_anonymous and plugin"
                    ));
                }
            }
            "include_dir" => self.include(value, place)?,
            _ => self.classify(name, value)?,
        }
        Ok(())
    }

    fn security(&mut self) -> &mut Security {
        self.has_security_setting = true;
        if self.is_per_listener {
            return &mut self.listeners[self.current].security;
        }
        &mut self.global
    }

    fn set_socket(&mut self, name: &str, value: &str, place: &Place) -> Result<(), String> {
        let is_of_default = matches!(name, "port" | "bind_address");
        let listener = &mut self.listeners[if is_of_default { 0 } else { self.current }];
        if is_of_default {
            listener.place.get_or_insert_with(|| place.clone());
        }
        let (socket, (word, rest)) = (&mut listener.socket, split_word(value));
        match name {
            "listener" | "port" => {
                // As `atoi`.
                let digits = word.split(|c: char| !c.is_ascii_digit()).next();
                let port = digits.and_then(|digits| digits.parse().ok());
                socket.port =
                    Some(port.ok_or_else(|| format!("{name}: expected a port, found {word:?}"))?);
                let host = split_word(rest).0;
                if name == "listener" && !host.is_empty() && !host.starts_with('#') {
                    socket.host = Some(host.to_owned());
                }
            }
            "bind_address" => socket.host = Some(word.to_owned()),
            "bind_interface" => socket.interface = Some(word.to_owned()),
            "socket_domain" => {
                socket.is_ipv4_only = word == "ipv4";
                socket.is_ipv6_only = word == "ipv6";
            }
            _ if ["mqtt", "websockets", "http_api"].contains(&word) => {
                socket.is_websocket = word == "websockets";
                listener.is_http_api = word == "http_api";
            }
            _ => {
                return Err(format!(
                    "{name}: expected mqtt, websockets or http_api, found {word:?}"
                ));
            }
        }
        Ok(())
    }

    fn set_file(&mut self, name: &str, value: &str, place: &Place) -> Result<(), String> {
        let file = self.locate(name, value, place)?;
        let listener = &mut self.listeners[self.current];
        let slot = match name {
            "cafile" => &mut listener.cafile,
            "capath" => &mut listener.capath,
            "crlfile" => &mut listener.crlfile,
            "certfile" => &mut listener.socket.certfile,
            "keyfile" => &mut listener.socket.keyfile,
            "password_file" => &mut self.security().password_file,
            _ => &mut self.security().acl_file,
        };
        match slot.replace(file) {
            Some(first) => Err(format!("{name} is already set at {}", first.place)),
            None => Ok(()),
        }
    }

    fn locate(
        &mut self,
        name: &str,
        value: &str,
        place: &Place,
    ) -> Result<Setting<PathBuf>, String> {
        if value.is_empty() {
            return Err(format!("{name}: expected a path"));
        }
        let location = self.paths.locate(value);
        let value = match location.map_err(|text| format!("{name}: {text}"))? {
            Location::Named(path) => path,
            Location::Substitute(path) => {
                let text = format!("{name}: {value} does not exist; using {}", path.display());
                self.diagnostics.note(place, text);
                path
            }
        };
        let place = place.clone();
        Ok(Setting { value, place })
    }

    fn load_plugin(&mut self, name: &str, value: &str, place: &Place) -> Result<(), String> {
        let (alias, library) = match (name, split_word(value)) {
            ("plugin_load", (alias, library)) => (Some(alias), library),
            _ => (None, value),
        };
        let is_duplicate = alias.is_some_and(|alias| self.plugin_named(alias).is_some());
        let is_plain = matches!(name, "plugin" | "auth_plugin");
        let is_own = is_plain && self.is_per_listener;
        let kind = PluginKind::of_library(library);
        self.has_security_setting |= is_plain;
        self.current_plugin = Some(self.plugins.len());
        self.plugins.push(Plugin {
            kind,
            place: place.clone(),
            name: alias.map(str::to_owned),
            file: None,
            is_global: alias.is_none() && !is_own,
            listeners: Vec::from_iter(is_own.then_some(self.current)),
        });
        if library.is_empty() {
            Err(format!("{name}: expected the path of a plugin"))
        } else if kind == PluginKind::Other {
            Err(format!(
                "{name} has no equivalent: only the files of mosquitto_password_file and mosquitto_acl_file are imported; \
                 create this plugin's users with `mainstay user add`"
            ))
        } else if is_duplicate {
            Err(format!("{name}: an earlier plugin has this name"))
        } else if is_own && self.listeners[self.current].place.is_none() {
            Err(format!(
                "with per_listener_settings, {name} is valid only after `listener`"
            ))
        } else {
            Ok(())
        }
    }

    fn plugin_named(&self, alias: &str) -> Option<usize> {
        let mut plugins = self.plugins.iter();
        plugins.position(|plugin| plugin.name.as_deref() == Some(alias))
    }

    fn use_plugin(&mut self, alias: &str) -> Result<(), String> {
        let index = self.plugin_named(alias);
        let index = index
            .ok_or_else(|| format!("plugin_use: no earlier plugin_load has the name {alias:?}"))?;
        self.current_plugin = Some(index);
        self.plugins[index].listeners.push(self.current);
        match self.current {
            0 => Err("plugin_use is valid only after `listener`".to_owned()),
            _ => Ok(()),
        }
    }

    /// No message quotes the value, which may be a password.
    fn set_plugin_option(&mut self, name: &str, value: &str, place: &Place) -> Result<(), String> {
        let index = self.current_plugin;
        let index = index.ok_or_else(|| format!("{name} is valid only after `plugin`"))?;
        let Some(option) = self.plugins[index].kind.option() else {
            return Ok(());
        };
        if name
            .split_once("_opt_")
            .is_none_or(|(_, key)| key != option)
        {
            return Err(format!(
                "unknown option {name}; this plugin has only plugin_opt_{option}"
            ));
        }
        self.plugins[index].file = Some(self.locate(name, value, place)?);
        Ok(())
    }

    fn include(&mut self, value: &str, place: &Place) -> Result<(), String> {
        if *place.path != *self.main {
            let text = "include_dir is skipped in an included file, as in Mosquitto";
            self.diagnostics.warning(place, text);
            return Ok(());
        }
        let failed = |path: &Path, error| format!("include_dir: {}", cannot_read(path, error));
        let directory = self.locate("include_dir", value, place)?.value;
        let mut files = list(&directory).map_err(|error| failed(&directory, error))?;
        files.retain(|path| {
            path.extension()
                .is_some_and(|extension| extension == "conf")
        });
        // Mosquitto's order: A, a, B, b.
        files.sort_by_cached_key(|path| {
            let bytes = path.as_os_str().as_encoded_bytes().iter();
            bytes
                .map(|byte| (byte.to_ascii_uppercase(), *byte))
                .collect::<Vec<_>>()
        });
        for path in files {
            self.read_file(&path)
                .map_err(|error| failed(&path, error))?;
        }
        Ok(())
    }

    fn classify(&mut self, name: &str, value: &str) -> Result<(), String> {
        let is_listed = |item: &&str| value.split([',', ' ', '\t']).any(|listed| listed == *item);
        let reason = match handling(name) {
            Some(Handling::Report(equivalent)) => {
                match self
                    .reported
                    .iter_mut()
                    .find(|(known, _)| *known == equivalent)
                {
                    Some((_, names)) if names.iter().any(|known| known == name) => {}
                    Some((_, names)) => names.push(name.to_owned()),
                    None => self.reported.push((equivalent, vec![name.to_owned()])),
                }
                return Ok(());
            }
            Some(Handling::Dependent) if self.has_stopped => return Ok(()),
            Some(Handling::Dependent) => {
                return Err(format!("{name} is valid only after `connection`"));
            }
            Some(Handling::StopIf(stops, _)) if parse_bool(name, value)? != stops => return Ok(()),
            Some(Handling::StopWithout(needed, _)) if needed.iter().all(is_listed) => return Ok(()),
            Some(
                Handling::Stop(reason)
                | Handling::StopIf(_, reason)
                | Handling::StopWithout(_, reason),
            ) => reason,
            // Anything else could be a line of a password file.
            None if name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte)) =>
            {
                return Err(format!("unknown setting {name}"));
            }
            None => {
                return Err(
                    "expected a setting followed by a space, or # in the first column".to_owned(),
                );
            }
        };
        self.has_stopped = true;
        Err(format!("{name} has no equivalent: {reason}"))
    }

    fn finish(mut self) -> Vec<Listener> {
        for (equivalent, names) in &self.reported {
            self.diagnostics.note(names.join(", "), equivalent);
        }
        let has_default = self.listeners.len() == 1 || self.listeners[0].place.is_some();
        if !has_default {
            let Security {
                acl_file,
                allow_anonymous,
                ..
            } = self.listeners[0].security.clone();
            let places = [
                acl_file.map(|unused| unused.place),
                allow_anonymous.map(|unused| unused.place),
            ];
            for place in places.into_iter().flatten() {
                let text = "with per_listener_settings this applies to no listener, so it is skipped, as in Mosquitto";
                self.diagnostics.warning(place, text);
            }
        }
        for plugin in &self.plugins {
            plugin.check(self.diagnostics);
        }
        let all = std::mem::take(&mut self.listeners).into_iter().enumerate();
        let mut listeners = Vec::new();
        for (index, mut listener) in all.skip((!has_default).into()) {
            if listener.is_http_api {
                continue;
            }
            if !self.is_per_listener {
                let own = listener.security.allow_anonymous.take();
                listener.security = self.global.clone();
                if own.is_some() {
                    listener.security.allow_anonymous = own;
                }
            }
            self.add_plugin_files(index, &mut listener.security);
            listeners.push(listener);
        }
        listeners
    }

    fn add_plugin_files(&mut self, listener: usize, security: &mut Security) {
        for plugin in self
            .plugins
            .iter()
            .filter(|plugin| plugin.applies_to(listener))
        {
            let slot = match plugin.kind {
                PluginKind::PasswordFile => &mut security.password_file,
                _ => &mut security.acl_file,
            };
            let Some(file) = &plugin.file else { continue };
            let other = slot.get_or_insert_with(|| file.clone());
            if canonical(other) != canonical(file) {
                let problem = format!(
                    "{}: a listener also has the file at {}, and Mosquitto consults only one of them; remove the other",
                    file.place, other.place
                );
                if !self.diagnostics.problems.contains(&problem) {
                    self.diagnostics.problems.push(problem);
                }
            }
        }
    }
}

pub(super) fn list(directory: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(directory)?
        .map(|entry| Ok(entry?.path()))
        .collect()
}

/// Mosquitto ignores what follows the first word.
fn parse_bool(name: &str, value: &str) -> Result<bool, String> {
    match split_word(value).0 {
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        other => Err(format!("{name}: expected true or false, found {other:?}")),
    }
}
