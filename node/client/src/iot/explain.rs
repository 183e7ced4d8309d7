//! `iot device explain` and `user explain`. The server makes the diagnosis.

use clap::{Args, builder::NonEmptyStringValueParser};
use mainstay_proto::mainstay::v1::{ExplainRequest, Explanation};

use super::{Error, cells, client::CLIENTS, session::Session};
use crate::{
    api,
    output::{Value, escape, of_message, warn_of_missing_nodes},
};

#[derive(Debug, Args)]
pub struct ExplainFlags {
    /// Also check whether a message on this topic would reach it.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    topic: Option<String>,
}

impl ExplainFlags {
    pub(crate) async fn run(
        &self,
        session: &Session<'_>,
        principal_id: String,
    ) -> Result<(), Error> {
        let topic = self.topic.clone().unwrap_or_default();
        let request = ExplainRequest {
            principal_id,
            topic,
        };
        let explanation: Explanation = session.api().query(CLIENTS, "Explain", &request).await?;
        warn_of_missing_nodes(&explanation.missing_nodes);
        let printer = session.printer();
        if printer.is_text() {
            return Ok(printer.raw(describe(&explanation).as_bytes())?);
        }
        let mut value = of_message(&api::dynamic(&explanation)?, printer.names());
        // The JSON mapping omits `false`.
        if let (Value::Map(fields), false) = (&mut value, explanation.online) {
            fields.insert(0, ("online".to_owned(), Value::Bool(false)));
        }
        Ok(printer.one(&value)?)
    }
}

fn describe(explanation: &Explanation) -> String {
    let mut text = escape::text(&explanation.summary) + "\n";
    for finding in &explanation.findings {
        let severity = finding.severity().as_str_name();
        text += &format!("\n{severity} {}", escape::text(&finding.code));
        if finding.time.is_some() {
            text += &format!(" at {}", cells::moment(finding.time));
        }
        text += "\n";
        // The summary may have the description's first sentence.
        let first = finding
            .description
            .strip_suffix(&finding.evidence)
            .unwrap_or_default()
            .trim();
        let is_in_summary = !first.is_empty()
            && explanation
                .summary
                .to_lowercase()
                .contains(&first.to_lowercase());
        let description = if is_in_summary {
            &finding.evidence
        } else {
            &finding.description
        };
        for part in [description, &finding.remedy] {
            if !part.is_empty() {
                text += &format!("  {}\n", escape::text(part));
            }
        }
    }
    text
}
