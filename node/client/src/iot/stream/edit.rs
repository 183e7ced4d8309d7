//! `stream add` and `stream update`.

use std::time::Duration;

use clap::Args;
use mainstay_proto::mainstay::v1::Stream;
use prost_reflect::Value;

use super::{STREAMS, selector::WhichStream};
use crate::{
    api::Dynamic,
    duration,
    iot::{Error, args::AsyncFlag, fields, session::Session},
    size,
};

#[derive(Debug, Args)]
pub struct Edit {
    #[command(flatten)]
    which: WhichStream,
    /// Topic filter of the messages to keep; can be repeated.
    #[arg(long, value_name = "FILTER")]
    topic: Vec<String>,
    /// How long messages are kept, 1s to 3650d (default for a new stream: 7d).
    #[arg(long, value_name = "DURATION", value_parser = parse_age)]
    max_age: Option<Duration>,
    /// Size above which the oldest messages are dropped, from 1MiB; 0 for what the disks can spare, which is the default.
    #[arg(long, value_name = "SIZE", value_parser = parse_max_bytes)]
    max_bytes: Option<i64>,
    /// Description.
    #[arg(long)]
    description: Option<String>,
    #[command(flatten)]
    waiting: AsyncFlag,
}

impl Edit {
    pub(super) async fn create(&self, session: &Session<'_>) -> Result<(), Error> {
        let mut request = self.given()?;
        request.extend(self.which.request(session).await?);
        session
            .create(STREAMS, request, self.waiting.no_wait, describe)
            .await
    }

    pub(super) async fn update(&self, session: &Session<'_>) -> Result<(), Error> {
        let mut request = self.given()?;
        let paths: Vec<&str> = request.iter().map(|(field, _)| *field).collect();
        if paths.is_empty() {
            return Err(Error::Usage(
                "nothing to update: give --topic, --max-age, --max-bytes or --description".into(),
            ));
        }
        request.push(("update_mask", fields::mask(&paths)?));
        request.extend(self.which.request(session).await?);
        session
            .change(STREAMS, "Update", request, self.waiting.no_wait)
            .await
    }

    fn given(&self) -> Result<Dynamic<'static>, Error> {
        let topics = (!self.topic.is_empty()).then(|| fields::texts(&self.topic));
        let all = [
            ("description", self.description.as_ref().map(fields::text)),
            ("mqtt_topics", topics),
            ("max_age", self.max_age.map(fields::duration).transpose()?),
            ("max_bytes", self.max_bytes.map(Value::I64)),
        ];
        let given = all.into_iter();
        Ok(given
            .filter_map(|(field, value)| Some((field, value?)))
            .collect())
    }
}

fn describe(stream: &Stream) -> String {
    let age = stream.max_age.and_then(|age| age.try_into().ok());
    format!(
        "the stream {}, which keeps {} for {}, up to {}",
        stream.name,
        stream.mqtt_topics.join(", "),
        duration::text(age.unwrap_or_default()),
        size::text(stream.max_bytes as f64),
    )
}

fn parse_max_bytes(text: &str) -> Result<i64, &'static str> {
    let bytes = size::parse(text).and_then(|bytes| bytes.try_into().ok());
    bytes.ok_or("expected a size such as 100MiB or 2GB")
}

fn parse_age(text: &str) -> Result<Duration, &'static str> {
    duration::parse(text).ok_or("expected a duration such as 90m, 12h or 7d")
}
