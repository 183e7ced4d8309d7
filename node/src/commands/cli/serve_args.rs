//! The flags of `mainstay serve`, and the configuration that they make with the file and the environment.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use clap::{
    builder::{StringValueParser, TypedValueParser},
    value_parser,
};
use mainstay_server::config::{self, Config};

use super::{Failure, data_directory};
use crate::commands::serve::DataLock;

type Environment = BTreeMap<String, String>;

#[derive(Debug, clap::Args)]
pub(super) struct Serve {
    /// Configuration file (TOML).
    #[arg(short, long)]
    config: Option<PathBuf>,
    // An empty value is left to the configuration's own error.
    #[arg(long, value_name = "DIR", value_parser = StringValueParser::new().map(PathBuf::from))]
    #[arg(
        help = "Data directory, created if it is missing; overrides node.data, as node.data overrides the variable \
                  (default: /var/lib/mainstay, if it exists) [env: MAINSTAY_DATA]"
    )]
    data: Option<PathBuf>,
    /// Also serve MQTT over TLS on port 8883, with this certificate chain (PEM).
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// Private key of --tls-cert (PEM).
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Also serve MQTT over WebSocket, without TLS, on this port.
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    ws: Option<u16>,
    /// Override a configuration key, such as log.level=debug; can be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Drain and exit when standard input is closed.
    #[arg(long, hide = true)]
    pub(super) exit_with_stdin: bool,
}

impl Serve {
    /// The configuration, and a warning about its file.
    pub(super) fn configuration(
        self,
        environment: &Environment,
    ) -> Result<(Config, Option<String>), Failure> {
        let file = self.config.as_deref().map(ConfigFile::read).transpose()?;
        let is_in_file = file.as_ref().is_some_and(ConfigFile::has_data);
        let mut set = self.set;
        let uses_default = self.data.is_none() && !is_in_file && !overrides_data(environment, &set);
        let data = uses_default
            .then(data_directory::required)
            .transpose()?
            .or(self.data);
        set.extend(data.map(|data| format!("node.data={}", data.display())));
        let mut config = match &file {
            Some(file) => file.parse(environment, &set)?,
            None => config::without_file(environment, &set)?,
        };
        if file.is_none() || uses_default {
            DataLock::check_owner(&config.node.data)?;
        }
        if let (Some(certificate), Some(key)) = (self.tls_cert, self.tls_key) {
            config.add_tls_listener(certificate, key)?;
        }
        if let Some(port) = self.ws {
            config.add_ws_listener(port)?;
        }
        Ok((config, file.and_then(|file| file.secret_warning())))
    }
}

/// The configuration for `config check`, the keys that `serve` still needs, and a warning about the file.
pub(super) fn to_check(
    path: &Path,
    environment: &Environment,
    set: &[String],
) -> Result<(Config, Vec<&'static str>, Option<String>), Failure> {
    let (file, mut set) = (ConfigFile::read(path)?, set.to_vec());
    let lacks_data = !file.has_data() && !overrides_data(environment, &set);
    set.extend(lacks_data.then(|| "node.data=.".to_owned()));
    let config = file.parse(environment, &set)?;
    let mut missing = config.missing_to_serve();
    missing.extend(lacks_data.then_some("node.data (or --data)"));
    Ok((config, missing, file.secret_warning()))
}

fn overrides_data(environment: &Environment, set: &[String]) -> bool {
    environment.contains_key("MAINSTAY_NODE_DATA")
        || set.iter().any(|flag| flag.starts_with("node.data="))
}

/// It is read only once, since it may be a pipe.
struct ConfigFile<'a> {
    path: &'a Path,
    text: String,
}

impl<'a> ConfigFile<'a> {
    fn read(path: &'a Path) -> Result<Self, config::Error> {
        let text = mainstay_files::text::read(path).map_err(|source| config::Error::Read {
            path: path.to_owned(),
            source,
        })?;
        Ok(Self { path, text })
    }

    /// True for invalid TOML, so that [`Self::parse`] reports it.
    fn has_data(&self) -> bool {
        let table = self.text.parse::<toml::Table>().ok();
        table.is_none_or(|table| {
            table
                .get("node")
                .is_some_and(|node| node.get("data").is_some())
        })
    }

    /// A warning if the file has a literal secret, and every user can read it.
    fn secret_warning(&self) -> Option<String> {
        let table = self.text.parse::<toml::Table>().ok()?;
        let secret = table.get("oidc")?.get("client_secret")?.as_str()?;
        let is_literal = !matches!(mainstay_files::secret::reference(secret), Ok(Some(_)));
        let is_public = fs::metadata(self.path).ok()?.permissions().mode() & 0o004 != 0;
        (is_literal && is_public).then(|| {
            format!(
                "oidc.client_secret: every user can read {}; give it the node's group and mode 640, or use ${{secret.NAME}}",
                self.path.display()
            )
        })
    }

    fn parse(&self, environment: &Environment, set: &[String]) -> Result<Config, config::Error> {
        let mut config = config::parse(
            &self.path.display().to_string(),
            &self.text,
            environment,
            set,
        )?;
        config.name_single_node();
        Ok(config)
    }
}
