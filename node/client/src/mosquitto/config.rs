//! Reads mosquitto.conf and its `include_dir` into listeners, each with the access settings that apply to it.
//!
//! It follows `src/conf.c` of Mosquitto 2.0, and accepts the settings that 2.1 adds.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::{
    diagnostics::Diagnostics,
    settings::{Handling, handling},
    source::{Place, Source, split_word},
};

/// Settings that open the default listener, on port 1883, although other listeners exist.
const OPEN_DEFAULT_LISTENER: [&str; 7] = [
    "port",
    "bind_address",
    "bind_interface",
    "cafile",
    "capath",
    "certfile",
    "require_certificate",
];

#[derive(Clone, Debug)]
pub(super) struct Setting<T> {
    pub(super) value: T,
    pub(super) place: Place,
}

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

/// The MQTT listeners of a configuration.
pub(super) fn read(path: &Path, diagnostics: &mut Diagnostics) -> io::Result<Vec<Listener>> {
    let mut parser = Parser {
        main: path,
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
        let file = Setting {
            value: self.resolve(value),
            place: place.clone(),
        };
        let set_file = |slot: &mut Option<Setting<PathBuf>>| match slot.replace(file) {
            _ if value.is_empty() => Err(format!("{name}: expected a path")),
            Some(first) => Err(format!("{name} is already set at {}", first.place)),
            None => Ok(()),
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
        if name == "protocol" {
            listener.is_http_api = split_word(value).0 == "http_api";
        }
        match name {
            "cafile" => set_file(&mut listener.cafile)?,
            "capath" => set_file(&mut listener.capath)?,
            "crlfile" => set_file(&mut listener.crlfile)?,
            "require_certificate" => {
                listener.require_certificate = boolean()?.then(|| place.clone())
            }
            "use_identity_as_username" => listener.use_identity = boolean()?.then(|| place.clone()),
            "disable_client_cert_date_checks" => listener.ignores_dates = boolean()?,
            "listener_allow_anonymous" => listener.security.allow_anonymous = setting(boolean()?),
            "allow_anonymous" => self.security().allow_anonymous = setting(boolean()?),
            "password_file" => set_file(&mut self.security().password_file)?,
            "acl_file" => set_file(&mut self.security().acl_file)?,
            "per_listener_settings" => {
                self.is_per_listener = boolean()?;
                if self.is_per_listener && self.has_security_setting {
                    return Err(format!(
                        "{name} must precede password_file, acl_file and allow_anonymous"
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

    /// Mosquitto resolves a relative path against its working directory, which is usually that of its configuration.
    fn resolve(&self, value: &str) -> PathBuf {
        let beside = self.main.with_file_name(value);
        if beside.exists() && !Path::new(value).exists() {
            beside
        } else {
            value.into()
        }
    }

    fn include(&mut self, value: &str, place: &Place) -> Result<(), String> {
        if *place.path != *self.main {
            let text = "include_dir is skipped in an included file, as in Mosquitto";
            self.diagnostics.warning(place, text);
            return Ok(());
        }
        let failed =
            |path: &Path, error| format!("include_dir: cannot read {}: {error}", path.display());
        let directory = self.resolve(value);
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
                return Err(format!(
                    "{name} is valid only after `connection` or `plugin`"
                ));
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
        if self.listeners.len() > 1 && self.listeners[0].place.is_none() {
            let Security {
                acl_file,
                allow_anonymous,
                ..
            } = self.listeners.remove(0).security;
            let places = [
                acl_file.map(|unused| unused.place),
                allow_anonymous.map(|unused| unused.place),
            ];
            for place in places.into_iter().flatten() {
                let text = "with per_listener_settings this applies to no listener, so it is skipped, as in Mosquitto";
                self.diagnostics.warning(place, text);
            }
        }
        self.listeners.retain(|listener| !listener.is_http_api);
        if !self.is_per_listener {
            for listener in &mut self.listeners {
                let own = listener.security.allow_anonymous.take();
                listener.security = self.global.clone();
                if own.is_some() {
                    listener.security.allow_anonymous = own;
                }
            }
        }
        self.listeners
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
