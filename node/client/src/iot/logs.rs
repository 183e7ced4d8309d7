//! Connection logs, through the fleet service.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, SystemTime},
};

use clap::Args;
use prost_reflect::{DynamicMessage, Value as Field};
use prost_types::Timestamp;

use super::{
    Error, args::Level, fields, limit::Limit, reference::Reference, session::Session, times,
};
use crate::output::{Names, of_message, warn_of_missing_nodes};

const SERVICE: &str = "mainstay.v1.FleetService";
/// As many lines as the server gives at once.
const PAGE: usize = 1_000;
/// Between two looks of `--follow`.
const POLL: Duration = Duration::from_secs(1);
/// Lines of several nodes do not come in order: so much is looked at again.
const OVERLAP_SECONDS: i64 = 5;

/// The end of `--help` of the `logs` commands.
pub(super) const HELP: &str = "In an entry, `password:` is the ID of the password that the client used, as shown by `password list`.
The password itself is never logged.

Example:
  mainstay iot device logs pump-1 --registry-name sensors --since 2h --follow";

/// Which lines.
#[derive(Clone, Debug, Args)]
pub struct LogLines {
    #[command(flatten)]
    limit: Limit,
    /// Show entries from this time on: HH:MM:SS (UTC), RFC 3339, or an age such as 2h.
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Show entries before this time.
    #[arg(long, value_name = "TIME", conflicts_with = "follow")]
    until: Option<String>,
    /// Keep printing new entries.
    #[arg(short, long)]
    follow: bool,
    /// Show only these levels, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',')]
    levels: Vec<Level>,
    /// Show only entries that contain this text.
    #[arg(long)]
    filter: Option<String>,
}

/// Whose lines.
#[derive(Clone, Debug, Default, Args)]
pub(super) struct ClientFilter {
    /// Show only entries of this user.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Show only entries with this client ID.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
}

impl ClientFilter {
    /// Each with the label that precedes it in a line.
    fn fields(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let fields = [(", clientID: ", &self.client_id), (", user: ", &self.user)];
        fields
            .into_iter()
            .filter_map(|(label, value)| Some((label, value.as_deref()?)))
    }

    /// Text that all matching lines contain, so that the nodes send few others.
    fn common_text(&self) -> String {
        let Some((label, value)) = self.fields().next() else {
            return String::new();
        };
        let is_unescaped = |c: &char| (' '..='~').contains(c) && !['"', '\\'].contains(c);
        let start: String = value.chars().take_while(is_unescaped).take(64).collect();
        format!("{label}\"{start}")
    }

    fn matches(&self, message: &str) -> bool {
        self.fields()
            .all(|(label, value)| has_field(message, label, value))
    }
}

/// A value is a JSON string, followed by `...` if it was cut. Quotes in it are escaped, so a client cannot forge a field.
fn has_field(message: &str, label: &str, value: &str) -> bool {
    message.match_indices(label).any(|(at, _)| {
        let rest = &message[at + label.len()..];
        let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
        let Some(Ok(shown)) = strings.next() else {
            return false;
        };
        let is_cut = rest[strings.byte_offset()..].starts_with("... (");
        shown == value || (is_cut && value.starts_with(&shown))
    })
}

/// A line, by which it is known again. Several may be alike: times have milliseconds.
type LineKey = (i64, i32, String, String);

/// Prints the log of a device, registry or broker.
pub(super) async fn run(
    session: &Session<'_>,
    reference: &Reference,
    logs: &LogLines,
) -> Result<(), Error> {
    // An invalid time is reported without a connection.
    span(logs)?;
    let id = reference.id(session).await?;
    print_log(session, &id, logs, &ClientFilter::default(), str::to_owned).await
}

fn span(logs: &LogLines) -> Result<(Option<Timestamp>, Option<Timestamp>), Error> {
    let now = Timestamp::from(SystemTime::now());
    let moment = |text: &Option<String>| {
        let parsed = text.as_deref().map(|text| times::parse(text, now));
        parsed.transpose().map_err(Error::Usage)
    };
    Ok((moment(&logs.since)?, moment(&logs.until)?))
}

/// Prints some clients' lines of the log of a broker or registry.
pub(super) async fn show(
    session: &Session<'_>,
    id: &str,
    logs: &LogLines,
    clients: &ClientFilter,
) -> Result<(), Error> {
    print_log(session, id, logs, clients, without_password_id).await
}

async fn print_log(
    session: &Session<'_>,
    id: &str,
    logs: &LogLines,
    clients: &ClientFilter,
    message_text: fn(&str) -> String,
) -> Result<(), Error> {
    let (since, until) = span(logs)?;
    let held = logs.limit.wanted().max(PAGE);
    let (lines, mut missing) = read(session, id, (logs, clients), (since, until), held).await?;
    let is_cut = logs.limit.hides(lines.len());
    let skipped = lines.len().saturating_sub(logs.limit.most());
    let mut seen = BTreeMap::new();
    let mut newest = since.unwrap_or_default();
    print(
        session,
        &lines,
        skipped,
        &mut seen,
        &mut newest,
        message_text,
    )?;
    if is_cut {
        Limit::note("newest");
    }
    warn_of_missing_nodes(&missing);
    if !logs.follow {
        return Ok(());
    }
    loop {
        tokio::time::sleep(POLL).await;
        let from = Timestamp {
            seconds: newest.seconds.saturating_sub(OVERLAP_SECONDS),
            nanos: 0,
        };
        let from = since
            .filter(|since| since.seconds > from.seconds)
            .unwrap_or(from);
        seen.retain(|(seconds, ..), _| *seconds >= from.seconds);
        let (lines, missing_now) =
            read(session, id, (logs, clients), (Some(from), None), usize::MAX).await?;
        if missing_now != missing {
            missing = missing_now;
            warn_of_missing_nodes(&missing);
        }
        print(session, &lines, 0, &mut seen, &mut newest, message_text)?;
    }
}

/// All lines of the span, oldest first. Of more than `held` only the newest are kept, and those at which `--follow` looks
/// again. Also returns the nodes whose lines are missing.
async fn read(
    session: &Session<'_>,
    id: &str,
    (logs, clients): (&LogLines, &ClientFilter),
    (since, until): (Option<Timestamp>, Option<Timestamp>),
    held: usize,
) -> Result<(Vec<DynamicMessage>, Vec<String>), Error> {
    let filter = logs.filter.clone().unwrap_or_else(|| clients.common_text());
    let (mut lines, mut missing) = (Vec::new(), BTreeSet::new());
    let mut token = String::new();
    loop {
        let mut request = vec![
            ("resource_id", fields::text(id)),
            ("limit", Field::I32(i32::try_from(PAGE).unwrap_or(i32::MAX))),
            ("page_token", fields::text(&token)),
            ("filter", fields::text(&filter)),
        ];
        let levels = logs.levels.iter();
        let levels = levels
            .map(|level| Field::EnumNumber(level.number()))
            .collect();
        request.push(("levels", Field::List(levels)));
        if let Some(since) = &since {
            request.push(("since", fields::time(since)?));
        }
        if let Some(until) = &until {
            request.push(("until", fields::time(until)?));
        }
        let mut page = session.api().call(SERVICE, "ListLog", request).await?;
        let found = fields::list_of(&mut page, "lines").into_iter();
        lines.extend(found.filter(|line| clients.matches(&fields::text_of(line, "message"))));
        if let Some(Field::List(names)) = page.get_field_by_name("missing_nodes").as_deref() {
            missing.extend(names.iter().filter_map(Field::as_str).map(str::to_owned));
        }
        let mut older = lines.len().saturating_sub(held);
        if logs.follow {
            let newest = lines.iter().map(seconds_of).max().unwrap_or_default();
            let is_old = |line: &&DynamicMessage| seconds_of(line) < newest - OVERLAP_SECONDS;
            older = lines.iter().take(older).take_while(is_old).count();
        }
        lines.drain(..older);
        token = fields::text_of(&page, "next_page_token");
        if token.is_empty() {
            return Ok((lines, Vec::from_iter(missing)));
        }
    }
}

/// Users have no command that lists their passwords, so only JSON shows the ID.
fn without_password_id(message: &str) -> String {
    let rest = message.strip_prefix("connected, passwordID: ");
    match rest.and_then(|rest| rest.split_once(", ")) {
        Some((_, rest)) => format!("connected, by password, {rest}"),
        None => message.to_owned(),
    }
}

fn seconds_of(line: &DynamicMessage) -> i64 {
    let time = line.get_field_by_name("time");
    let time = time.as_ref().and_then(|time| time.as_message());
    let seconds = time.and_then(|time| time.get_field_by_name("seconds"));
    seconds
        .and_then(|seconds| seconds.as_i64())
        .unwrap_or_default()
}

/// Prints the lines that were not seen before, but for the first `skipped`.
fn print(
    session: &Session<'_>,
    lines: &[DynamicMessage],
    skipped: usize,
    seen: &mut BTreeMap<LineKey, usize>,
    newest: &mut Timestamp,
    message_text: fn(&str) -> String,
) -> Result<(), Error> {
    let mut here = BTreeMap::new();
    for (place, line) in lines.iter().enumerate() {
        let value = of_message(line, Names::Fields);
        let part = |name: &str| {
            value
                .field(name)
                .map(|v| v.text().to_owned())
                .unwrap_or_default()
        };
        let (time, message, node) = (part("time"), part("message"), part("node"));
        let stamp: Timestamp = time.parse().unwrap_or_default();
        let key = (stamp.seconds, stamp.nanos, node, message.clone());
        let alike = here.entry(key.clone()).or_insert(0_usize);
        *alike += 1;
        let printed = seen.entry(key).or_default();
        if *alike <= *printed {
            continue;
        }
        *printed = *alike;
        if (stamp.seconds, stamp.nanos) > (newest.seconds, newest.nanos) {
            *newest = stamp;
        }
        if place < skipped {
            continue;
        }
        let text = format!("{time} {} {}", part("level"), message_text(&message));
        let value = of_message(line, session.printer().names());
        session.printer().line(&value, &text)?;
    }
    Ok(())
}
