//! The commands of `mainstay integration`, and who runs each.

use clap::{Args, Subcommand};

use super::{
    blocking::{Blocking, Skip},
    connections::Connections,
    dead_letters::DeadLetters,
    edit::{Create, Update},
    resume::Resume,
    selector::{Parent, WhichIntegration},
    show,
    transform::Try,
};
use crate::iot::{
    Error, args::AsyncFlag, fields, kind::STREAMS, limit::Limit, resources, session::Session,
};

const ADD: &str =
    "Create an integration; give one of --webhook, --kafka, --postgres, --mqtt and --republish";
const ADD_HELP: &str = "Without --broker and --registry, it is created in the only broker, or in the target of the default route.

Examples:
  mainstay integration add hook --topic 'demo/#' --webhook https://example.org/iot --bearer-token-file token
  mainstay integration add db --topic 'meters/#' --postgres postgres://iot@db.example.org/iot --table readings --read-password
  mainstay integration add old --broker home --mqtt mqtts://old.example.org --topic 'commands/#' --inbound-topic 'meters/#'
  mainstay integration add stream --registry sensors --kafka kafka.example.org:9092 --kafka-topic telemetry
  mainstay integration add hot --topic 'sensors/#' --republish --transform 'select(.payload.temp > 30) | .topic = \"alerts/hot\"'";

#[derive(Debug, Subcommand)]
pub enum IntegrationCommand {
    #[command(about = ADD, after_help = ADD_HELP)]
    Add(Box<Create>),
    // No alias, because the help of `iot integration` lists this name instead.
    #[command(about = ADD, after_help = ADD_HELP, hide = true)]
    Create(Box<Create>),
    /// Show an integration, without its secrets.
    Get(WhichIntegration),
    /// List the integrations of a registry, a broker or the folder.
    List {
        #[command(flatten)]
        parent: Parent,
        #[command(flatten)]
        limit: Limit,
    },
    /// Update an integration; only the given options change, and the backlog is kept.
    #[command(
        after_help = "--topic and --inbound-topic replace their lists; --header keeps the other headers.
If the target's server or CA changes, or its TLS gets weaker, give its secrets again or clear them.

Examples:
  mainstay integration update hook --batch-size 100 --bearer-token-file new-token
  mainstay integration update hook --clear bearer-token,retry-attempts --remove-header X-Site"
    )]
    Update(Box<Update>),
    /// Delete an integration, with its backlog and its dead letters.
    Delete(SelectedIntegration),
    /// Stop forwarding; messages are still added to the backlog.
    Pause(SelectedIntegration),
    /// Resume forwarding.
    #[command(after_help = "Examples:
  mainstay integration resume hook
  mainstay integration resume --all")]
    Resume(Resume),
    /// Send the present retained messages through an MQTT bridge again, for a remote that was restored or replaced.
    #[command(
        after_help = "Topics that --inbound-topic matches are left out, since the remote may have newer values.

Example:
  mainstay integration send-retained uplink"
    )]
    SendRetained(SelectedIntegration),
    /// Show the state, the last error, the backlog and the replay of a stream.
    Status(WhichIntegration),
    /// Send one sample message, without the transform, and show the target's response; the exit code is 1 if it was not delivered.
    Test(WhichIntegration),
    /// Run a transform on one message, and print each result as a line of JSON.
    #[command(
        after_help = "Nothing is published. Warnings, and the note that the message is filtered, go to standard error.
The exit code is 1 if the message would become a dead letter.

Examples:
  mainstay integration try --transform '.payload |= {celsius: .temp}' --topic sensors/kitchen --payload '{\"temp\": 31}'
  mainstay integration try --transform-file alert.jq --topic sensors/kitchen --payload-file reading.json
  mainstay integration try --integration influx --topic sensors/kitchen --payload-file reading.json"
    )]
    Try(Box<Try>),
    /// List the first waiting message of each device or client; its later messages wait for it.
    Blocking(Box<Blocking>),
    /// Move messages from the backlog to the dead letters, so that later ones are sent.
    #[command(after_help = "Example:
  mainstay integration skip hook --number 17")]
    Skip(Box<Skip>),
    /// List, replay or purge the messages that could not be delivered.
    #[command(after_help = "Examples:
  mainstay integration dead-letters hook
  mainstay integration dead-letters replay hook --number 3,4
  mainstay integration dead-letters purge hook")]
    DeadLetters(Box<DeadLetters>),
    /// Stop the replay of a stream, or remove the status of a finished one; the backlog is kept.
    #[command(after_help = "Example:\n  mainstay integration cancel-replay db")]
    CancelReplay(SelectedIntegration),
    /// Manage the Kafka connections through which the exports of `iot registry yds-export` deliver.
    Connection {
        #[command(subcommand)]
        command: Connections,
    },
}

#[derive(Debug, Args)]
pub struct SelectedIntegration {
    #[command(flatten)]
    which: WhichIntegration,
    #[command(flatten)]
    waiting: AsyncFlag,
}

pub(in crate::iot) async fn run(
    session: &Session<'_>,
    command: &IntegrationCommand,
) -> Result<(), Error> {
    match command {
        IntegrationCommand::Add(create) | IntegrationCommand::Create(create) => {
            create.run(session).await
        }
        IntegrationCommand::Get(which) => resources::get(session, &which.reference()?).await,
        IntegrationCommand::List { parent, limit } => {
            show::list(session, parent.given(), *limit).await
        }
        IntegrationCommand::Update(update) => update.run(session).await,
        IntegrationCommand::Delete(one) => one.run(session, "Delete").await,
        IntegrationCommand::Pause(one) => one.run(session, "Pause").await,
        IntegrationCommand::Resume(resume) => resume.run(session).await,
        IntegrationCommand::SendRetained(one) => one.run(session, "SendRetained").await,
        IntegrationCommand::Status(which) => show::status(session, &which.reference()?).await,
        IntegrationCommand::Test(which) => show::test(session, &which.reference()?).await,
        IntegrationCommand::Try(trial) => trial.run(session).await,
        IntegrationCommand::Blocking(blocking) => blocking.run(session).await,
        IntegrationCommand::Skip(skip) => skip.run(session).await,
        IntegrationCommand::DeadLetters(letters) => letters.run(session).await,
        IntegrationCommand::CancelReplay(one) => one.cancel_replay(session).await,
        IntegrationCommand::Connection { command } => command.run(session).await,
    }
}

impl SelectedIntegration {
    async fn cancel_replay(&self, session: &Session<'_>) -> Result<(), Error> {
        let id = self.which.reference()?.id(session).await?;
        let request = vec![("integration_id", fields::text(id))];
        session
            .change(STREAMS, "CancelReplay", request, self.waiting.no_wait)
            .await
    }

    async fn run(&self, session: &Session<'_>, method: &str) -> Result<(), Error> {
        resources::simple(
            session,
            &self.which.reference()?,
            method,
            self.waiting.no_wait,
        )
        .await
    }
}
