//! `mainstay role`.

use mainstay_proto::mainstay::v1::{
    DeleteRoleRequest, GetRoleRequest, Role, Rule, SetRoleRequest, UserLimits,
};

use super::{Error, parse_rule, rule::warn_of_mistakes, show};
use crate::{
    api::ACCESS,
    iot::{Session, SpaceFlags},
    size,
};

#[derive(Debug, clap::Subcommand)]
pub enum RoleCommand {
    /// Create or replace a role; the change applies to connected users.
    #[command(after_help = "Examples:
  mainstay role set sensor --rule 'allow publish sensors/${username}/#' --rule 'allow read config/#'
  mainstay role set metered --max-connections 2 --messages-per-second 10 --bytes-per-second 64KiB")]
    Set {
        #[command(flatten)]
        which: WhichRole,
        /// Rule as 'allow|deny publish|read|all FILTER' or 'allow|deny join GROUP'; can be repeated. The first match decides.
        #[arg(long, value_name = "RULE", value_parser = parse_rule, required_unless_present = "LimitFlags")]
        rule: Vec<Rule>,
        #[command(flatten)]
        limits: LimitFlags,
        /// Description.
        #[arg(long)]
        description: Option<String>,
    },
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
pub struct LimitFlags {
    /// Maximum connections of each user on one node; 0 is no limit.
    #[arg(long, value_name = "N")]
    max_connections: Option<u32>,
    /// Maximum messages per second that each user publishes on one node; 0 is no limit.
    #[arg(long, value_name = "N")]
    messages_per_second: Option<u32>,
    /// Maximum bytes per second that each user publishes on one node, such as 64KiB; 0 is no limit.
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    bytes_per_second: Option<i64>,
}

pub(super) async fn run(session: &Session<'_>, command: &RoleCommand) -> Result<(), Error> {
    let (api, printer) = (session.api(), session.printer());
    match command {
        RoleCommand::Set {
            which,
            rule,
            limits,
            description,
        } => {
            let space = which.space.resolve(session).await?;
            warn_of_mistakes(rule, &space);
            let limits = UserLimits {
                max_connections: limits.max_connections.map(i64::from),
                messages_per_second: limits.messages_per_second.map(i64::from),
                bytes_per_second: limits.bytes_per_second,
            };
            let request = SetRoleRequest {
                space_id: space.id,
                name: which.name.clone(),
                description: description.clone().unwrap_or_default(),
                rules: rule.clone(),
                limits: (limits != UserLimits::default()).then_some(limits),
            };
            let role: Role = api.change(ACCESS, "SetRole", &request).await?;
            if role.limits != request.limits {
                return Err(Error::ignored_by_node("the limits"));
            }
            show::one(session, &role, &role.rules)
        }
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
