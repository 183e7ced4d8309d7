//! `mqtt publish`: it ends with success only if the broker has taken every message.

use std::{
    fs::File,
    io::{self, BufRead, Read},
    path::{Path, PathBuf},
    thread,
};

use clap::Args;
use mainstay_core::protocol::{codec::QoS, topic::TopicName};
use tokio::sync::mpsc;

use super::{
    Login, MqttError, client::MessageOptions, properties::PropertyFlags, publisher::Publisher,
};
use crate::api::Settings;

/// The longest message that is read from a file or a line; the broker's own limit is lower by default.
const LONGEST: u64 = 16 * 1024 * 1024;

/// What is published.
#[derive(Debug, Args)]
pub struct Publish {
    #[command(flatten)]
    pub(super) login: Login,
    /// Message payload.
    #[arg(short, long, group = "payload", allow_hyphen_values = true)]
    message: Option<String>,
    /// Read the payload from a file, or from standard input with `-`.
    #[arg(short, long, group = "payload")]
    file: Option<PathBuf>,
    /// Publish each line of standard input as a message.
    #[arg(short = 'l', long, alias = "stdin-line", group = "payload")]
    stdin: bool,
    /// Publish all of standard input as one message.
    #[arg(short = 's', long, group = "payload")]
    stdin_file: bool,
    /// Publish an empty message; with --retain, it deletes the retained one.
    #[arg(short, long, group = "payload")]
    null_message: bool,
    /// Retain the message for later subscribers.
    #[arg(short, long)]
    retain: bool,
    #[command(flatten)]
    properties: PropertyFlags,
}

#[cfg(test)]
impl Publish {
    pub(super) fn login(&self) -> &Login {
        &self.login
    }
}

/// Runs it.
pub(super) async fn run(publish: &Publish, settings: &Settings) -> Result<(), super::super::Error> {
    let login = &publish.login;
    let topic = login.topic();
    TopicName::new(topic).map_err(|why| MqttError::Topic {
        text: topic.to_owned(),
        why,
    })?;
    let properties = publish.properties.encode()?;
    if !properties.is_empty() && !login.mqtt5 {
        return Err(MqttError::Usage("message properties need MQTT 5: use -V 5").into());
    }
    let qos = qos(login.qos.unwrap_or(0));
    let payload = match (&publish.message, &publish.file) {
        (Some(message), _) => Some(message.clone().into_bytes()),
        (None, Some(file)) => Some(read(file)?),
        (None, None) if publish.stdin_file => Some(read(Path::new("-"))?),
        (None, None) if publish.null_message => Some(Vec::new()),
        (None, None) if publish.stdin => None,
        (None, None) => {
            return Err(MqttError::Usage("give a message by --message, --file or --stdin").into());
        }
    };
    let options = MessageOptions {
        retain: publish.retain,
        properties: &properties,
    };
    let mut publisher = Publisher::connect(login, options, settings).await?;
    match payload {
        Some(payload) => one(&mut publisher, login, qos, &payload).await?,
        None => lines(&mut publisher, login, qos).await?,
    }
    publisher.disconnect().await;
    Ok(())
}

async fn one(
    publisher: &mut Publisher<'_>,
    login: &Login,
    qos: QoS,
    payload: &[u8],
) -> Result<(), MqttError> {
    let sent = publisher.publish(qos, payload).await;
    let taken = match sent {
        Ok(()) => publisher.confirm().await,
        failed => failed,
    };
    taken.map_err(|error| not_taken(error, login, payload.len()))
}

/// Sends each line of standard input. An error says how many the broker has taken.
async fn lines(publisher: &mut Publisher<'_>, login: &Login, qos: QoS) -> Result<(), MqttError> {
    let mut input = input()?;
    let mut longest = 0;
    let sent = async {
        loop {
            // A pause of the sender must not end the connection.
            publisher.stay().await?;
            let line = tokio::select! {
                line = input.recv() => line,
                waited = publisher.wait() => {
                    publisher.resume(waited).await?;
                    continue;
                }
            };
            let Some(line) = line else {
                return publisher.confirm().await;
            };
            let line = line?;
            longest = longest.max(line.len());
            publisher.publish(qos, &line).await?;
        }
    };
    let Err(error) = sent.await else {
        return Ok(());
    };
    Err(MqttError::Stopped {
        taken: publisher.confirmed().await,
        why: Box::new(not_taken(error, login, longest)),
    })
}

/// What the end of a connection means to somebody who has sent a message over it. MQTT 5 would have named a refusal.
fn not_taken(error: MqttError, login: &Login, bytes: usize) -> MqttError {
    match error {
        MqttError::Closed if !login.mqtt5 => MqttError::NotTaken {
            topic: login.topic().to_owned(),
            bytes,
        },
        other => other,
    }
}

/// Lines of standard input, read on a thread that nobody waits for: a read of a terminal cannot be ended, and the
/// program must end when the broker closes.
fn input() -> Result<mpsc::Receiver<Result<Vec<u8>, MqttError>>, MqttError> {
    // One line ahead of the network.
    let (lines, input) = mpsc::channel(1);
    let read = move || {
        let mut stdin = io::stdin().lock();
        while let Some(line) = line(&mut stdin).transpose() {
            let is_last = line.is_err();
            if lines.blocking_send(line).is_err() || is_last {
                return;
            }
        }
    };
    let thread = thread::Builder::new().name("stdin".to_owned());
    thread.spawn(read).map_err(MqttError::Local)?;
    Ok(input)
}

/// The next line without its end.
fn line(from: &mut impl BufRead) -> Result<Option<Vec<u8>>, MqttError> {
    let mut line = Vec::new();
    let mut bounded = from.take(LONGEST + 1);
    let read = bounded.read_until(b'\n', &mut line);
    if read.map_err(MqttError::Local)? == 0 {
        return Ok(None);
    }
    while line
        .last()
        .is_some_and(|byte| matches!(byte, b'\n' | b'\r'))
    {
        line.pop();
    }
    within_bound(line).map(Some)
}

fn read(file: &Path) -> Result<Vec<u8>, MqttError> {
    let mut bytes = Vec::new();
    if file.as_os_str() == "-" {
        let stdin = io::stdin().lock();
        let read = stdin.take(LONGEST + 1).read_to_end(&mut bytes);
        read.map_err(MqttError::Local)?;
    } else {
        File::open(file)
            .and_then(|opened| opened.take(LONGEST + 1).read_to_end(&mut bytes))
            .map_err(|source| MqttError::File {
                path: file.to_owned(),
                why: source.to_string(),
            })?;
    }
    within_bound(bytes)
}

fn within_bound(message: Vec<u8>) -> Result<Vec<u8>, MqttError> {
    if message.len() as u64 > LONGEST {
        return Err(MqttError::TooLong { max: LONGEST });
    }
    Ok(message)
}

pub(super) fn qos(given: u8) -> QoS {
    if given == 0 {
        QoS::AtMostOnce
    } else {
        QoS::AtLeastOnce
    }
}
