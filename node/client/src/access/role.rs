//! `mainstay role`.

use mainstay_proto::mainstay::v1::{DeleteRoleRequest, GetRoleRequest, Role, Rule, SetRoleRequest};

use super::{Error, parse_rule, rule::warn_of_mistakes, show};
use crate::{
    api::ACCESS,
    iot::{Session, SpaceFlags},
};

#[derive(Debug, clap::Subcommand)]
pub enum RoleCommand {
    /// Create or replace a role; the change applies to connected users.
    #[command(after_help = "Example:
  mainstay role set sensor --rule 'allow publish sensors/${username}/#' --rule 'allow read config/#'")]
    Set {
        #[command(flatten)]
        which: WhichRole,
        /// Rule as 'allow|deny publish|read|all FILTER' or 'allow|deny join GROUP'; can be repeated. The first match decides.
        #[arg(long, value_name = "RULE", value_parser = parse_rule, required = true)]
        rule: Vec<Rule>,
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

pub(super) async fn run(session: &Session<'_>, command: &RoleCommand) -> Result<(), Error> {
    let (api, printer) = (session.api(), session.printer());
    match command {
        RoleCommand::Set {
            which,
            rule,
            description,
        } => {
            warn_of_mistakes(rule);
            let request = SetRoleRequest {
                space_id: which.space.resolve(session).await?.id,
                name: which.name.clone(),
                description: description.clone().unwrap_or_default(),
                rules: rule.clone(),
            };
            let role: Role = api.change(ACCESS, "SetRole", &request).await?;
            show::one(printer, &role, &role.rules)
        }
        RoleCommand::List(space) => {
            let roles = api.roles(&space.resolve(session).await?.id).await?;
            show::list(printer, &roles, ["NAME", "RULES", "DESCRIPTION"], |role| {
                [
                    role.name.clone(),
                    show::rules_cell(&role.rules),
                    role.description.clone(),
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
            show::one(printer, &role, &role.rules)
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
