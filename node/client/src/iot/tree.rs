//! The tree of commands, as the service's command line has it; `dispatch` runs them.

use clap::{Subcommand, builder::NonEmptyStringValueParser};

use super::{
    Error,
    args::{
        AliasNames, Aliases, AsyncFlag, FirstCredentials, InRegistry, Labels, Logging, NewAliasSet,
        NewLabelSet, OfBroker, OfDevice, OfRegistry, ResourceSelector, WhichDevice,
    },
    certificates::Certificates,
    client::{ClientCommand, GroupCommand},
    explain::ExplainFlags,
    exports::Exports,
    integration::IntegrationCommand,
    kind::Kind,
    labels,
    limit::Limit,
    logs::{self, LogLines},
    mqtt,
    passwords::Passwords,
    resources::{self, Changes, New},
    session::Session,
    stream::StreamCommand,
    topic::TopicCommand,
};

/// What `mainstay iot` works on.
#[derive(Debug, Subcommand)]
pub enum IotCommand {
    /// Manage registries: groups of devices, with a login for the back end.
    Registry {
        #[command(subcommand)]
        command: Registry,
    },
    /// Manage devices: clients with their own credentials and topics.
    Device {
        #[command(subcommand)]
        command: Device,
    },
    /// Manage brokers: isolated MQTT namespaces with free-form topics and no devices.
    Broker {
        #[command(subcommand)]
        command: Broker,
    },
    /// Same as `mainstay client`.
    Client {
        #[command(subcommand)]
        command: Box<ClientCommand>,
    },
    /// Same as `mainstay group`.
    Group {
        #[command(subcommand)]
        command: GroupCommand,
    },
    /// Same as `mainstay topic`.
    Topic {
        #[command(subcommand)]
        command: Box<TopicCommand>,
    },
    /// Same as `mainstay integration`.
    Integration {
        #[command(subcommand)]
        command: Box<IntegrationCommand>,
    },
    /// Same as `mainstay pub` and `sub`, with TLS by default; also test a cluster end to end.
    Mqtt {
        #[command(subcommand)]
        command: mqtt::MqttCommand,
    },
    /// Same as `mainstay stream`.
    Stream {
        #[command(subcommand)]
        command: Box<StreamCommand>,
    },
}

impl IotCommand {
    /// Whether it needs the API; publishing and subscribing need only an MQTT listener.
    pub fn calls_api(&self) -> bool {
        !matches!(
            self,
            Self::Mqtt {
                command: mqtt::MqttCommand::Publish(_) | mqtt::MqttCommand::Subscribe(_)
            }
        )
    }
}

/// What a registry or broker is created with.
#[derive(Debug, clap::Args)]
pub struct Create {
    /// Name of the new resource.
    #[arg(value_name = "NAME", conflicts_with = "name")]
    given: Option<String>,
    /// Name of the new resource.
    #[arg(long)]
    name: Option<String>,
    /// Description.
    #[arg(long)]
    description: Option<String>,
    #[command(flatten)]
    labels: Labels,
    #[command(flatten)]
    credentials: FirstCredentials,
    #[command(flatten)]
    logging: Logging,
    #[command(flatten)]
    waiting: AsyncFlag,
}

impl Create {
    pub(super) async fn run(&self, session: &Session<'_>, kind: Kind) -> Result<(), Error> {
        let new = New {
            name: self.name.as_deref().or(self.given.as_deref()),
            description: self.description.as_deref(),
            labels: self.labels.given(),
            credentials: Some(&self.credentials),
            logging: Some(&self.logging),
            no_wait: self.waiting.no_wait,
            ..New::default()
        };
        resources::create(session, kind, new).await
    }
}

/// What a registry or broker is changed to.
#[derive(Debug, clap::Args)]
pub struct Update {
    #[command(flatten)]
    which: ResourceSelector,
    /// New name.
    #[arg(long)]
    new_name: Option<String>,
    /// New description.
    #[arg(long)]
    description: Option<String>,
    #[command(flatten)]
    labels: NewLabelSet,
    #[command(flatten)]
    logging: Logging,
    #[command(flatten)]
    waiting: AsyncFlag,
}

impl Update {
    pub(super) async fn run(&self, session: &Session<'_>, kind: Kind) -> Result<(), Error> {
        let changes = Changes {
            name: self.new_name.as_deref(),
            description: self.description.as_deref(),
            labels: self.labels.change(),
            logging: Some(&self.logging),
            no_wait: self.waiting.no_wait,
            ..Changes::default()
        };
        resources::update(session, &self.which.of(kind)?, changes).await
    }
}

/// One that was named, and `--async`.
#[derive(Debug, clap::Args)]
pub struct SelectedResource {
    #[command(flatten)]
    which: ResourceSelector,
    #[command(flatten)]
    waiting: AsyncFlag,
}

impl SelectedResource {
    pub(super) async fn run(
        &self,
        session: &Session<'_>,
        kind: Kind,
        method: &str,
    ) -> Result<(), Error> {
        let reference = self.which.of(kind)?;
        resources::simple(session, &reference, method, self.waiting.no_wait).await
    }
}

/// Labels to add.
#[derive(Debug, clap::Args)]
pub struct NewLabels {
    #[command(flatten)]
    labels: Labels,
    #[command(flatten)]
    waiting: AsyncFlag,
}

/// Labels to remove.
#[derive(Debug, clap::Args)]
pub struct LabelKeys {
    /// Label keys, separated by commas.
    #[arg(
        long = "labels",
        value_name = "K,…",
        value_delimiter = ',',
        required = true
    )]
    keys: Vec<String>,
    #[command(flatten)]
    waiting: AsyncFlag,
}

impl NewLabels {
    pub(super) async fn run(
        &self,
        session: &Session<'_>,
        reference: Result<super::reference::Reference, Error>,
    ) -> Result<(), Error> {
        let given = self.labels.given();
        let given = given.ok_or_else(|| Error::Usage("give labels by --labels K=V,…".into()))?;
        labels::add(session, &reference?, given, self.waiting.no_wait).await
    }
}

impl LabelKeys {
    pub(super) async fn run(
        &self,
        session: &Session<'_>,
        reference: Result<super::reference::Reference, Error>,
    ) -> Result<(), Error> {
        labels::remove(session, &reference?, &self.keys, self.waiting.no_wait).await
    }
}

/// Commands of registries.
#[derive(Debug, Subcommand)]
pub enum Registry {
    /// Create a registry.
    #[command(after_help = "Example:\n  mainstay iot registry create sensors --generate-password")]
    Create(Create),
    /// Show a registry.
    Get(ResourceSelector),
    /// List registries.
    #[command(after_help = "Example:\n  mainstay iot registry list --jq '.[].id'")]
    List(Limit),
    /// Update a registry.
    Update(Update),
    /// Delete a registry and its devices, and close their connections.
    Delete(SelectedResource),
    /// Allow the registry and its devices to connect again.
    Enable(SelectedResource),
    /// Close all connections of the registry and its devices, and refuse new ones.
    Disable(SelectedResource),
    /// Add labels.
    AddLabels {
        #[command(flatten)]
        which: ResourceSelector,
        #[command(flatten)]
        labels: NewLabels,
    },
    /// Remove labels.
    RemoveLabels {
        #[command(flatten)]
        which: ResourceSelector,
        #[command(flatten)]
        labels: LabelKeys,
    },
    /// Show the connection log of clients that log in as the registry.
    #[command(after_help = logs::HELP)]
    Logs {
        #[command(flatten)]
        which: ResourceSelector,
        #[command(flatten)]
        logs: LogLines,
    },
    /// List the topic aliases of all devices in the registry.
    ListDeviceTopicAliases {
        #[command(flatten)]
        which: ResourceSelector,
        #[command(flatten)]
        limit: Limit,
    },
    /// Manage the registry's client certificates.
    Certificate {
        #[command(subcommand)]
        command: Certificates<OfRegistry>,
    },
    /// Manage the registry's passwords.
    Password {
        #[command(subcommand)]
        command: Passwords<OfRegistry>,
    },
    /// Manage the registry's Data Streams exports, which deliver to Kafka; see `integration connection`.
    YdsExport {
        #[command(subcommand)]
        command: Exports,
    },
}

/// Commands of devices.
#[derive(Debug, Subcommand)]
pub enum Device {
    /// Create a device.
    #[command(after_help = "Examples:
  mainstay iot device create pump-1 --registry-name sensors --generate-password
  mainstay iot device create pump-2 --registry-name sensors --certificate-file pump-2.pem")]
    Create {
        #[command(flatten)]
        registry: InRegistry,
        /// Name of the new resource.
        #[arg(value_name = "NAME", conflicts_with = "name")]
        given: Option<String>,
        /// Name of the new resource.
        #[arg(long)]
        name: Option<String>,
        /// Description.
        #[arg(long)]
        description: Option<String>,
        #[command(flatten)]
        labels: Labels,
        #[command(flatten)]
        aliases: Aliases,
        #[command(flatten)]
        credentials: FirstCredentials,
        #[command(flatten)]
        waiting: AsyncFlag,
    },
    /// Show a device.
    #[command(
        after_help = "Example:\n  mainstay iot device get pump-1 --registry-name sensors --full"
    )]
    Get {
        #[command(flatten)]
        which: WhichDevice,
        /// Include monitoring data: last login, activity and disconnect.
        #[arg(long)]
        full: bool,
    },
    /// List the devices in a registry or in the folder.
    ///
    /// STATUS is the state of the resource, not of its connection. Use --full to see when a device was last online.
    #[command(after_help = "Example:\n  mainstay iot device list --registry-name sensors --full")]
    List {
        #[command(flatten)]
        registry: InRegistry,
        #[command(flatten)]
        limit: Limit,
        /// Include monitoring data: last login, activity and disconnect.
        #[arg(long)]
        full: bool,
    },
    /// Update a device.
    Update {
        #[command(flatten)]
        which: WhichDevice,
        /// New name.
        #[arg(long)]
        new_name: Option<String>,
        /// New description.
        #[arg(long)]
        description: Option<String>,
        #[command(flatten)]
        aliases: NewAliasSet,
        #[command(flatten)]
        labels: NewLabelSet,
        #[command(flatten)]
        waiting: AsyncFlag,
    },
    /// Delete a device and close its connections.
    Delete {
        #[command(flatten)]
        which: WhichDevice,
        #[command(flatten)]
        waiting: AsyncFlag,
    },
    /// Show or set the MQTT user name that a device can use instead of its ID.
    #[command(
        after_help = "Example:\n  mainstay iot device login pump-1 --registry-name sensors --login-name pump-1"
    )]
    Login {
        #[command(flatten)]
        which: WhichDevice,
        /// New login name, unique among the users and devices of the registry.
        #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
        login_name: Option<String>,
        /// Remove the login name.
        #[arg(long, conflicts_with = "login_name")]
        clear_login_name: bool,
    },
    /// Close the device's connections and refuse new ones.
    Disable(WhichDevice),
    /// Allow a disabled device to connect again.
    Enable(WhichDevice),
    /// Explain why the device cannot connect or receives nothing, and how to fix it.
    #[command(after_help = "Examples:
  mainstay iot device explain pump-1
  mainstay iot device explain pump-1 --topic '$me/device/commands'")]
    Explain {
        #[command(flatten)]
        which: WhichDevice,
        #[command(flatten)]
        explain: ExplainFlags,
    },
    /// Show the device's connection log.
    #[command(after_help = logs::HELP)]
    Logs {
        #[command(flatten)]
        which: WhichDevice,
        #[command(flatten)]
        logs: LogLines,
    },
    /// Add topic aliases.
    AddTopicAliases {
        #[command(flatten)]
        which: WhichDevice,
        #[command(flatten)]
        aliases: Aliases,
        #[command(flatten)]
        waiting: AsyncFlag,
    },
    /// Remove topic aliases.
    RemoveTopicAliases {
        #[command(flatten)]
        which: WhichDevice,
        #[command(flatten)]
        aliases: AliasNames,
        #[command(flatten)]
        waiting: AsyncFlag,
    },
    /// Add labels.
    AddLabels {
        #[command(flatten)]
        which: WhichDevice,
        #[command(flatten)]
        labels: NewLabels,
    },
    /// Remove labels.
    RemoveLabels {
        #[command(flatten)]
        which: WhichDevice,
        #[command(flatten)]
        labels: LabelKeys,
    },
    /// Manage the device's client certificates.
    #[command(after_help = "Example:
  mainstay iot device certificate add --device-name pump-1 --registry-name sensors --certificate-file pump-1.pem")]
    Certificate {
        #[command(subcommand)]
        command: Certificates<OfDevice>,
    },
    /// Manage the device's passwords.
    #[command(after_help = "Example:
  mainstay iot device password add --device-name pump-1 --registry-name sensors --generate-password")]
    Password {
        #[command(subcommand)]
        command: Passwords<OfDevice>,
    },
}

/// Commands of brokers.
#[derive(Debug, Subcommand)]
pub enum Broker {
    /// Create a broker.
    #[command(after_help = "Example:\n  mainstay broker create home")]
    Create(Create),
    /// Show a broker.
    Get(ResourceSelector),
    /// List brokers.
    List(Limit),
    /// Update a broker.
    Update(Update),
    /// Delete a broker and close its connections.
    Delete(SelectedResource),
    /// Add labels.
    AddLabels {
        #[command(flatten)]
        which: ResourceSelector,
        #[command(flatten)]
        labels: NewLabels,
    },
    /// Remove labels.
    RemoveLabels {
        #[command(flatten)]
        which: ResourceSelector,
        #[command(flatten)]
        labels: LabelKeys,
    },
    /// Show the broker's connection log.
    #[command(after_help = logs::HELP)]
    Logs {
        #[command(flatten)]
        which: ResourceSelector,
        #[command(flatten)]
        logs: LogLines,
    },
    /// Manage the broker's client certificates.
    Certificate {
        #[command(subcommand)]
        command: Certificates<OfBroker>,
    },
    /// Manage the broker's passwords.
    Password {
        #[command(subcommand)]
        command: Passwords<OfBroker>,
    },
}
