//! One of the three places that settings come from: flags, variables and a profile.

use std::{fmt, path::Path};

use mainstay_files::text;

use super::{
    API_PORT, Address, Error, Flags, Secret,
    profile::Profile,
    variables::{self, Lookup},
};

/// Which of the three it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Flags,
    Variables,
    /// With the profile's name.
    Profile(String),
}

/// What one of them says.
#[derive(Clone, Debug)]
pub(super) struct Source {
    pub(super) origin: Origin,
    pub(super) given: Profile,
}

impl Source {
    pub(super) fn of_flags(flags: &Flags) -> Self {
        Self {
            origin: Origin::Flags,
            given: Profile {
                data: flags.data.clone(),
                endpoint: flags.endpoint.clone(),
                mqtt_endpoint: flags.mqtt_endpoint.clone(),
                token: flags.token.clone(),
                token_file: flags.token_file.clone(),
                ca: flags.ca.clone(),
                folder_id: flags.folder_id.clone(),
            },
        }
    }

    /// The help texts of [`Flags`] name the same variables.
    pub(super) fn of_variables(variable: Lookup<'_>) -> Self {
        let text = |name| variable(name).map(variables::text);
        Self {
            origin: Origin::Variables,
            given: Profile {
                data: variable("MAINSTAY_DATA").map(Into::into),
                endpoint: text("MAINSTAY_ENDPOINT"),
                mqtt_endpoint: text("MAINSTAY_MQTT_ENDPOINT"),
                token: text("MAINSTAY_TOKEN").map(Secret::from),
                token_file: variable("MAINSTAY_TOKEN_FILE").map(Into::into),
                ca: variable("SSL_CERT_FILE").map(Into::into),
                folder_id: text("MAINSTAY_FOLDER_ID"),
            },
        }
    }

    pub(super) fn has_token(&self) -> bool {
        self.given.token.is_some() || self.given.token_file.is_some()
    }

    /// A token counts too: its holder must not act as the local socket's admin by accident.
    pub(super) fn selects_network(&self) -> bool {
        self.given.endpoint.is_some() || self.has_token()
    }

    /// Its token, from its file if it names one.
    ///
    /// # Errors
    /// If there are two, or it is empty, or its file cannot be read.
    pub(super) fn token(&self) -> Result<Secret, Error> {
        let names = match &self.origin {
            Origin::Flags => Some("--token and --token-file"),
            Origin::Variables => Some("MAINSTAY_TOKEN and MAINSTAY_TOKEN_FILE"),
            Origin::Profile(_) => None,
        };
        let token = match (&self.given.token, &self.given.token_file, names) {
            (Some(_), Some(_), Some(both)) => {
                return Err(Error::Usage(format!("{both} are both set; use only one")));
            }
            (Some(token), ..) => token.reveal().to_owned(),
            // Whoever saved all that `mainstay token create` printed has a table above the token.
            (None, Some(path), _) => {
                let text = read(path)?;
                let last = text.trim_end().lines().next_back();
                last.unwrap_or_default().to_owned()
            }
            (None, None, _) => String::new(),
        };
        let token = token.trim();
        if token.is_empty() {
            return Err(Error::Usage(format!("the token of {self} is empty")));
        }
        Ok(Secret::from(token.to_owned()))
    }

    /// Whether both name an address of the API, and not the same one.
    pub(super) fn names_another_api_than(&self, other: &Self) -> bool {
        let (Some(own), Some(others)) = (&self.given.endpoint, &other.given.endpoint) else {
            return false;
        };
        match (
            Address::parse(own, API_PORT),
            Address::parse(others, API_PORT),
        ) {
            (Ok(own), Ok(others)) => {
                own.port != others.port || !own.host.eq_ignore_ascii_case(&others.host)
            }
            _ => own != others,
        }
    }
}

fn read(path: &Path) -> Result<String, Error> {
    text::read(path).map_err(|source| Error::File {
        path: path.to_owned(),
        source,
    })
}

/// As messages call it.
impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.origin {
            Origin::Flags => f.write_str("the flags"),
            Origin::Variables => f.write_str("the environment"),
            Origin::Profile(name) => write!(f, "the profile {name:?}"),
        }
    }
}
