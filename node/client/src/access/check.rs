//! `mainstay user check`.

use mainstay_proto::mainstay::v1::{CheckAccessRequest, CheckAccessResponse, rule::Action};

use super::{Error, rule::parse_action, show, user_flags};
use crate::{
    api::ACCESS,
    iot::{Session, SpaceFlags},
    output::Value,
};

#[derive(Debug, clap::Args)]
pub struct CheckFlags {
    // One list, because the parser cannot leave out the first of three arguments.
    /// User name, publish or read, and a topic; for read also a topic filter. Or join and a group.
    #[arg(value_name = "ARGUMENT", required = true)]
    words: Vec<String>,
    /// Instead of NAME: the user of clients that send no credentials.
    #[arg(long)]
    anonymous: bool,
    /// Value of the placeholder ${clientid}; without it, rules that contain the placeholder are skipped.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    #[command(flatten)]
    space: SpaceFlags,
}

pub(super) async fn run(session: &Session<'_>, flags: &CheckFlags) -> Result<(), Error> {
    let usage = || {
        Error::Usage(
            "expected NAME or --anonymous, publish or read, and a topic, such as: mainstay user check alice read 'home/#'"
                .into(),
        )
    };
    let (name, action, topic) = match flags.words.as_slice() {
        [name, action, topic] if !flags.anonymous && !name.is_empty() => {
            (Some(name.as_str()), action, topic)
        }
        [action, topic] if flags.anonymous => (None, action, topic),
        _ => return Err(usage()),
    };
    let action = parse_action(action).filter(|action| *action != Action::All);
    let action = action.ok_or_else(usage)?;
    let space = flags.space.resolve(session).await?;
    let request = CheckAccessRequest {
        user_id: user_flags::find(session, &space, name).await?.id,
        action: action.into(),
        topic: topic.clone(),
        client_id: flags.client_id.clone().unwrap_or_default(),
    };
    let response: CheckAccessResponse =
        session.api().query(ACCESS, "CheckAccess", &request).await?;
    let mut value = show::value(session.printer(), &response)?;
    // The JSON mapping omits `false`.
    show::set_field(&mut value, "allowed", Value::Bool(response.allowed));
    let verdict = if response.allowed {
        "allowed"
    } else {
        "denied"
    };
    show::result(
        session.printer(),
        &value,
        &format!("{verdict}: {}", response.reason),
    )?;
    if response.allowed {
        Ok(())
    } else {
        Err(Error::Denied)
    }
}
