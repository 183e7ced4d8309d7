//! `mainstay role`.

use mainstay_proto::mainstay::v1::{
    DeleteRoleRequest, GetRoleRequest, Role, Rule, SetRoleRequest, UserLimits,
};
use tonic::Code;

use super::{
    Error,
    changes::{self, Changes},
    parse_rule,
    rule::warn_of_mistakes,
    show,
};
use crate::{
    api::ACCESS,
    iot::{Session, SpaceFlags},
    size,
};

#[derive(Debug, clap::Subcommand)]
pub enum RoleCommand {
    /// Create a role, or change the given settings of one; the change applies to connected users.
    #[command(after_help = "Examples:
  mainstay role set sensor --rule 'allow publish sensors/${username}/#' --rule 'allow read config/#'
  mainstay role set metered --max-connections 2 --messages-per-second 10 --bytes-per-second 64KiB
  mainstay role set metered --clear max-connections")]
    Set(SetFlags),
    /// List roles, including the built-in readonly and readwrite.
    List(SpaceFlags),
    /// Show a role.
    Get(WhichRole),
    /// Delete a role that no user or issuer has.
    Delete(WhichRole),
}

#[derive(Debug, clap::Args)]
pub struct WhichRole {
    /// Role name.
    name: String,
    #[command(flatten)]
    space: SpaceFlags,
}

#[derive(Debug, clap::Args)]
pub struct SetFlags {
    #[command(flatten)]
    which: WhichRole,
    /// Rule as 'allow|deny publish|read|all FILTER' or 'allow|deny join GROUP'; can be repeated, and replaces all rules. The first
    /// match decides.
    #[arg(long, value_name = "RULE", value_parser = parse_rule)]
    rule: Vec<Rule>,
    /// Maximum connections of each user on one node; 0 is no limit.
    #[arg(long, value_name = "N")]
    max_connections: Option<u32>,
    /// Maximum messages per second that each user publishes on one node; 0 is no limit.
    #[arg(long, value_name = "N")]
    messages_per_second: Option<u32>,
    /// Maximum bytes per second that each user publishes on one node, such as 64KiB; 0 is no limit.
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    bytes_per_second: Option<i64>,
    /// Description.
    #[arg(long)]
    description: Option<String>,
    /// Remove what these options have set; separated by commas.
    #[arg(long, value_name = "OPTION,…", value_delimiter = ',')]
    #[arg(value_parser = ["rule", "max-connections", "messages-per-second", "bytes-per-second", "description"])]
    clear: Vec<String>,
}

pub(super) async fn run(session: &Session<'_>, command: &RoleCommand) -> Result<(), Error> {
    let (api, printer) = (session.api(), session.printer());
    match command {
        RoleCommand::Set(flags) => set(session, flags).await,
        RoleCommand::List(space) => {
            let roles = api.roles(&space.resolve(session).await?.id).await?;
            let headers = ["NAME", "RULES", "DESCRIPTION", "LIMITS"];
            show::list(printer, &roles, headers, |role| {
                [
                    role.name.clone(),
                    show::rules_cell(&role.rules),
                    role.description.clone(),
                    limits_cell(role.limits.unwrap_or_default()),
                ]
            })
        }
        RoleCommand::Get(which) => {
            let space = which.space.resolve(session).await?;
            let request = GetRoleRequest {
                space_id: space.id.clone(),
                name: which.name.clone(),
            };
            let role = api.query(ACCESS, "GetRole", &request).await;
            let role: Role = role.map_err(|error| space.with_list_hint(error, "role"))?;
            show::one(session, &role, &role.rules)
        }
        RoleCommand::Delete(which) => {
            let space = which.space.resolve(session).await?;
            let request = DeleteRoleRequest {
                space_id: space.id.clone(),
                name: which.name.clone(),
            };
            let deleted = api.change::<()>(ACCESS, "DeleteRole", &request).await;
            deleted.map_err(|error| space.with_list_hint(error, "role"))?;
            show::deleted(printer, &format!("the role {} from {space}", which.name))
        }
    }
}

async fn set(session: &Session<'_>, flags: &SetFlags) -> Result<(), Error> {
    let space = flags.which.space.resolve(session).await?;
    warn_of_mistakes(&flags.rule, &space);
    let get = GetRoleRequest {
        space_id: space.id,
        name: flags.which.name.clone(),
    };
    let limits = [
        flags.max_connections.map(i64::from),
        flags.messages_per_second.map(i64::from),
        flags.bytes_per_second,
    ];
    let has_limits = limits.iter().any(Option::is_some);
    let mut role: Role = match session.api().query(ACCESS, "GetRole", &get).await {
        Err(error) if error.code() == Some(Code::NotFound) => {
            if flags.rule.is_empty() && !has_limits {
                return Err(Error::Usage("a new role needs --rule or a limit".into()));
            }
            Role::default()
        }
        present => present?,
    };
    let (mut changes, mut own) = (Changes::new(&flags.clear), role.limits.unwrap_or_default());
    changes.set(
        ("rule", "rules"),
        &mut role.rules,
        changes::list(&flags.rule),
    )?;
    let description = flags.description.clone();
    changes.set(
        ("description", "description"),
        &mut role.description,
        description,
    )?;
    let fields = [
        ("max-connections", &mut own.max_connections),
        ("messages-per-second", &mut own.messages_per_second),
        ("bytes-per-second", &mut own.bytes_per_second),
    ];
    for ((option, field), given) in fields.into_iter().zip(limits) {
        let path = format!("limits.{}", option.replace('-', "_"));
        changes.set((option, &path), field, given.map(Some))?;
    }
    let request = SetRoleRequest {
        space_id: get.space_id,
        name: get.name,
        description: role.description,
        rules: role.rules,
        limits: (own != UserLimits::default()).then_some(own),
        update_mask: Some(changes.into_mask()?),
    };
    let role: Role = session.api().change(ACCESS, "SetRole", &request).await?;
    if has_limits && role.limits.is_none() {
        return Err(Error::ignored_by_node("the limits"));
    }
    show::one(session, &role, &role.rules)
}

/// The limits that are set, as the flags of `role set` take them.
fn limits_cell(limits: UserLimits) -> String {
    let all = [
        ("max-connections", limits.max_connections),
        ("messages-per-second", limits.messages_per_second),
        ("bytes-per-second", limits.bytes_per_second),
    ];
    let set = all.map(|(flag, limit)| Some(format!("{flag} {}", limit?)));
    Vec::from_iter(set.into_iter().flatten()).join("; ")
}

fn parse_size(text: &str) -> Result<i64, &'static str> {
    let bytes = size::parse(text).and_then(|bytes| bytes.try_into().ok());
    bytes.ok_or("expected a size such as 64KiB or 1MB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_shows_only_the_limits_that_are_set() {
        let limits = UserLimits {
            max_connections: Some(2),
            messages_per_second: None,
            bytes_per_second: Some(0),
        };
        assert_eq!(limits_cell(limits), "max-connections 2; bytes-per-second 0");
        assert_eq!(limits_cell(UserLimits::default()), "");
    }
}
