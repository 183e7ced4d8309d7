//! Groups of flags that several commands share.

use std::{collections::BTreeMap, path::PathBuf};

use clap::{Args, ValueEnum, builder::NonEmptyStringValueParser};

use super::{
    Error,
    kind::Kind,
    map_change::MapChange,
    reference::{Reference, ResourceArgument},
};
use crate::api::Secret;

/// `k=v`, one of a list between commas.
fn pair(text: &str, clear: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) => Ok((key.to_owned(), value.to_owned())),
        // A variable that is not set must not remove what is there.
        None if text.is_empty() => Err(format!(
            "expected KEY=VALUE, found nothing; to remove all, use update {clear}"
        )),
        None => Err(format!("expected KEY=VALUE, found {text:?}")),
    }
}

fn label(text: &str) -> Result<(String, String), String> {
    pair(text, "--clear-labels")
}

fn alias(text: &str) -> Result<(String, String), String> {
    pair(text, "--clear-topic-aliases")
}

/// Names a resource.
#[derive(Clone, Debug, Args)]
pub struct ResourceSelector {
    /// Name or ID of the resource.
    #[arg(value_name = "NAME|ID", conflicts_with_all = ["id", "name"])]
    given: Option<String>,
    /// Select the resource by ID.
    #[arg(long)]
    id: Option<String>,
    /// Select the resource by name.
    #[arg(long, conflicts_with = "id")]
    name: Option<String>,
}

impl ResourceSelector {
    pub(super) fn of(&self, kind: Kind) -> Result<Reference, Error> {
        let given = self.given.clone().map(ResourceArgument::Either);
        let id = self.id.clone().map(ResourceArgument::Id);
        let name = self.name.clone().map(ResourceArgument::Name);
        let given = given.or(id).or(name).ok_or_else(|| {
            Error::Usage(format!(
                "name the {} by NAME or ID, --id or --name",
                kind.word()
            ))
        })?;
        Ok(Reference::new(kind, given))
    }
}

/// Names the registry of a device.
#[derive(Clone, Debug, Default, Args)]
pub struct InRegistry {
    /// Registry ID.
    #[arg(long)]
    registry_id: Option<String>,
    /// Registry name.
    #[arg(long, conflicts_with = "registry_id")]
    registry_name: Option<String>,
}

impl InRegistry {
    pub(super) fn given(&self) -> Option<Reference> {
        let id = self.registry_id.clone().map(ResourceArgument::Id);
        let given = id.or_else(|| self.registry_name.clone().map(ResourceArgument::Name))?;
        Some(Reference::new(Kind::Registry, given))
    }

    pub(super) fn required(&self) -> Result<Reference, Error> {
        self.given().ok_or_else(|| {
            Error::Usage("name the registry by --registry-id or --registry-name".into())
        })
    }
}

/// Names a device.
#[derive(Clone, Debug, Args)]
pub struct WhichDevice {
    #[command(flatten)]
    which: ResourceSelector,
    #[command(flatten)]
    registry: InRegistry,
}

impl WhichDevice {
    pub(super) fn reference(&self) -> Result<Reference, Error> {
        let reference = self.which.of(Kind::Device)?;
        Ok(reference.within(self.registry.given()))
    }
}

/// Names the owner of a group's credentials.
pub trait Owner: Args {
    /// Whose.
    ///
    /// # Errors
    /// If it is not named.
    fn owner(&self) -> Result<OwnerReference, Error>;
}

/// An owner that was named.
#[derive(Debug)]
pub struct OwnerReference(pub(super) Reference);

/// `--registry-id` or `--registry-name`.
#[derive(Clone, Debug, Args)]
pub struct OfRegistry {
    #[command(flatten)]
    registry: InRegistry,
}

impl Owner for OfRegistry {
    fn owner(&self) -> Result<OwnerReference, Error> {
        self.registry.required().map(OwnerReference)
    }
}

/// `--device-id` or `--device-name`, this with its registry where needed.
#[derive(Clone, Debug, Args)]
pub struct OfDevice {
    /// Device ID.
    #[arg(long)]
    device_id: Option<String>,
    /// Device name.
    #[arg(long, conflicts_with = "device_id")]
    device_name: Option<String>,
    #[command(flatten)]
    registry: InRegistry,
}

impl Owner for OfDevice {
    fn owner(&self) -> Result<OwnerReference, Error> {
        let id = self.device_id.clone().map(ResourceArgument::Id);
        let given = id.or_else(|| self.device_name.clone().map(ResourceArgument::Name));
        let given = given.ok_or_else(|| {
            Error::Usage("name the device by --device-id or --device-name".into())
        })?;
        let reference = Reference::new(Kind::Device, given);
        Ok(OwnerReference(reference.within(self.registry.given())))
    }
}

/// `--broker`, `--broker-id` or `--broker-name`.
#[derive(Clone, Debug, Args)]
pub struct OfBroker {
    /// Broker, by name or ID.
    #[arg(long, value_name = "NAME|ID", conflicts_with_all = ["broker_id", "broker_name"], value_parser = NonEmptyStringValueParser::new())]
    broker: Option<String>,
    /// Broker ID.
    #[arg(long)]
    broker_id: Option<String>,
    /// Broker name.
    #[arg(long, conflicts_with = "broker_id")]
    broker_name: Option<String>,
}

impl OfBroker {
    pub(super) fn given(&self) -> Option<Reference> {
        let either = self.broker.clone().map(ResourceArgument::Either);
        let id = either.or_else(|| self.broker_id.clone().map(ResourceArgument::Id));
        let given = id.or_else(|| self.broker_name.clone().map(ResourceArgument::Name))?;
        Some(Reference::new(Kind::Broker, given))
    }
}

impl Owner for OfBroker {
    fn owner(&self) -> Result<OwnerReference, Error> {
        self.given().map(OwnerReference).ok_or_else(|| {
            Error::Usage("name the broker by --broker, --broker-id or --broker-name".into())
        })
    }
}

/// `--labels k=v,…`.
#[derive(Clone, Debug, Default, Args)]
pub struct Labels {
    /// Labels as key=value, separated by commas.
    #[arg(long, value_name = "K=V,…", value_delimiter = ',', value_parser = label)]
    labels: Option<Vec<(String, String)>>,
}

impl Labels {
    pub(super) fn given(&self) -> Option<BTreeMap<String, String>> {
        Some(self.labels.clone()?.into_iter().collect())
    }
}

/// The labels of an update.
#[derive(Clone, Debug, Default, Args)]
pub struct NewLabelSet {
    #[command(flatten)]
    labels: Labels,
    /// Remove all labels except those that begin with mainstay-, which --labels also keeps; see remove-labels.
    #[arg(long, conflicts_with = "labels")]
    clear_labels: bool,
}

impl NewLabelSet {
    pub(super) fn change(&self) -> Option<MapChange> {
        let none = self.clear_labels.then(BTreeMap::new);
        self.labels.given().or(none).map(MapChange::ReplaceLabels)
    }
}

/// `--topic-aliases alias=prefix,…`, and `--topic-alias alias prefix` for what that cannot say.
#[derive(Clone, Debug, Default, Args)]
pub struct Aliases {
    /// Topic aliases as alias=prefix, separated by commas.
    #[arg(long, value_name = "ALIAS=PREFIX,…", value_delimiter = ',', value_parser = alias)]
    topic_aliases: Option<Vec<(String, String)>>,
    /// One alias and its topic prefix, which may contain commas and equals signs; can be repeated.
    #[arg(long, num_args = 2, value_names = ["ALIAS", "PREFIX"])]
    topic_alias: Vec<String>,
}

impl Aliases {
    pub(super) fn given(&self) -> Option<BTreeMap<String, String>> {
        let listed = self.topic_aliases.iter().flatten().cloned();
        let (pairs, _) = self.topic_alias.as_chunks::<2>();
        let single = pairs.iter().cloned().map(Into::into);
        let all: BTreeMap<_, _> = listed.chain(single).collect();
        (!all.is_empty()).then_some(all)
    }
}

/// The aliases of an update.
#[derive(Clone, Debug, Default, Args)]
pub struct NewAliasSet {
    #[command(flatten)]
    aliases: Aliases,
    /// Remove all topic aliases.
    #[arg(long, conflicts_with_all = ["topic_aliases", "topic_alias"])]
    clear_topic_aliases: bool,
}

impl NewAliasSet {
    pub(super) fn change(&self) -> Option<MapChange> {
        let none = self.clear_topic_aliases.then(BTreeMap::new);
        self.aliases.given().or(none).map(MapChange::Replace)
    }
}

/// Names of aliases to remove.
#[derive(Clone, Debug, Default, Args)]
pub struct AliasNames {
    /// Topic aliases, separated by commas.
    #[arg(
        long,
        value_name = "ALIAS,…",
        value_delimiter = ',',
        required_unless_present = "topic_alias"
    )]
    topic_aliases: Vec<String>,
    /// One alias, which may contain commas; can be repeated.
    #[arg(long, value_name = "ALIAS")]
    topic_alias: Vec<String>,
}

impl AliasNames {
    pub(super) fn all(&self) -> Vec<String> {
        [&*self.topic_aliases, &self.topic_alias].concat()
    }
}

/// Levels of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Level {
    Trace,
    Debug,
    Info,
    Warn,
    Error,
    Fatal,
}

impl Level {
    /// Its number in the API.
    pub(super) fn number(self) -> i32 {
        match self {
            Self::Trace => 1,
            Self::Debug => 2,
            Self::Info => 3,
            Self::Warn => 4,
            Self::Error => 5,
            Self::Fatal => 6,
        }
    }
}

/// What is logged of a registry or broker.
#[derive(Clone, Debug, Default, Args)]
pub(super) struct Logging {
    /// Disable the connection log.
    #[arg(long)]
    pub(super) no_logging: bool,
    /// Log group ID; stored for compatibility, with no effect.
    #[arg(long, conflicts_with = "log_folder_id")]
    pub(super) log_group_id: Option<String>,
    /// Folder of the log group; stored for compatibility, with no effect.
    #[arg(long)]
    pub(super) log_folder_id: Option<String>,
    /// Minimum level of the entries written to the connection log.
    #[arg(long, value_enum)]
    pub(super) min_log_level: Option<Level>,
}

/// A password, from one of the places where it can come from.
#[derive(Clone, Debug, Default, Args)]
pub struct PasswordFrom {
    /// Password; other users can see it in the process list.
    #[arg(long, conflicts_with_all = ["read_password", "generate_password"])]
    pub(super) password: Option<Secret>,
    /// Prompt for the password, or read one line from standard input if it is not a terminal.
    #[arg(long, conflicts_with = "generate_password")]
    pub(super) read_password: bool,
    /// Generate a password and print it once.
    #[arg(long)]
    pub(super) generate_password: bool,
}

/// Credentials that a resource is created with.
#[derive(Clone, Debug, Default, Args)]
pub struct FirstCredentials {
    /// Client certificate (PEM or DER); can be repeated.
    #[arg(long, value_name = "FILE")]
    pub(super) certificate_file: Vec<PathBuf>,
    #[command(flatten)]
    pub(super) password: PasswordFrom,
}

/// `--async`.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct AsyncFlag {
    /// Print the operation immediately instead of waiting for its result.
    #[arg(long = "async")]
    pub(super) no_wait: bool,
}
