//! `mainstay token …`: tokens and service accounts, by the local socket.

use std::io::{self, Write};

use mainstay_client::output::{Error, Printer, Value};
use mainstay_proto::mainstay::v1::{
    CreateServiceAccountRequest, CreateServiceAccountResponse, CreateTokenRequest,
    DeleteServiceAccountRequest, ListServiceAccountsRequest, ListTokensRequest, RevokeTokenRequest,
    ServiceAccountInfo, TokenGrant, TokenInfo,
};
use serde_json::json;

use crate::{
    commands::{
        cli::{
            Failure,
            args::{AccountCommand, GrantOptions, TokenCommand},
            output::{map, table},
        },
        socket,
    },
    runtime::{logging, rfc3339},
};

pub(super) async fn run(command: TokenCommand, printer: &Printer) -> Result<(), Failure> {
    match command {
        TokenCommand::Create {
            grant,
            name,
            expires,
            data,
        } => {
            let node = socket::running_node(&data).await?;
            let request = CreateTokenRequest {
                grant: Some(wire(grant)),
                name,
                secret: String::new(),
                expires_in_seconds: expires.unwrap_or_default().try_into().unwrap_or(i64::MAX),
            };
            let ask = |client: socket::Client| async move { client.tokens().create(request).await };
            let made = socket::call(&node, ask).await?;
            let token = made.token.unwrap_or_default();
            if printer.is_text() {
                let mut out = io::stdout().lock();
                write_tokens(&mut out, &[token]).map_err(Error::from)?;
                writeln!(out, "{}", made.secret).map_err(Error::from)?;
            } else {
                printer.one(&token_value(printer, &token, Some(&made.secret)))?;
            }
        }
        TokenCommand::List { all, data } => {
            let node = socket::running_node(&data).await?;
            let request = ListTokensRequest { all };
            let ask = |client: socket::Client| async move { client.tokens().list(request).await };
            let list = socket::call(&node, ask).await?;
            warn_of_missing(&list.missing_nodes);
            if printer.is_text() {
                write_tokens(&mut io::stdout().lock(), &list.tokens).map_err(Error::from)?;
            } else {
                let all = list
                    .tokens
                    .iter()
                    .map(|one| token_value(printer, one, None));
                printer.one(&Value::List(all.collect()))?;
            }
        }
        TokenCommand::Revoke { id, data } => {
            let node = socket::running_node(&data).await?;
            let request = RevokeTokenRequest { id };
            let ask = |client: socket::Client| async move { client.tokens().revoke(request).await };
            socket::call(&node, ask).await?;
        }
        TokenCommand::ServiceAccount { command } => account(command, printer).await?,
    }
    Ok(())
}

async fn account(command: AccountCommand, printer: &Printer) -> Result<(), Failure> {
    match command {
        AccountCommand::Create { grant, name, data } => {
            if grant.folder.is_none() {
                logging::plain_line(
                    "this account has access to all folders; --folder ID limits it to one",
                );
            }
            let node = socket::running_node(&data).await?;
            let request = CreateServiceAccountRequest {
                grant: Some(wire(grant)),
                name,
            };
            let ask = |client: socket::Client| async move {
                client.tokens().create_service_account(request).await
            };
            let made = socket::call(&node, ask).await?;
            writeln!(io::stdout().lock(), "{:#}", key_file(made)).map_err(Error::from)?;
        }
        AccountCommand::List { data } => {
            let node = socket::running_node(&data).await?;
            let ask = |client: socket::Client| async move {
                client
                    .tokens()
                    .list_service_accounts(ListServiceAccountsRequest {})
                    .await
            };
            let list = socket::call(&node, ask).await?;
            warn_of_missing(&list.missing_nodes);
            if !printer.is_text() {
                let all = list.accounts.iter().map(|one| account_value(printer, one));
                printer.one(&Value::List(all.collect()))?;
            } else {
                let mut rows = vec![
                    [
                        "ID",
                        "NAME",
                        "ROLE",
                        "FOLDER",
                        "KEY",
                        "CREATED AT",
                        "LAST USED",
                    ]
                    .map(String::from),
                ];
                rows.extend(list.accounts.iter().map(|account| {
                    let [role, folder] = grant_cells(account.grant.as_ref());
                    let created = rfc3339::text(account.created_at);
                    [
                        account.id.clone(),
                        account.name.clone(),
                        role,
                        folder,
                        account.key_id.clone(),
                        created,
                        last_used(account.last_used_at),
                    ]
                }));
                table(&mut io::stdout().lock(), &rows).map_err(Error::from)?;
            }
        }
        AccountCommand::Delete { id, data } => {
            let node = socket::running_node(&data).await?;
            let request = DeleteServiceAccountRequest { id };
            let ask = |client: socket::Client| async move {
                client.tokens().delete_service_account(request).await
            };
            socket::call(&node, ask).await?;
        }
    }
    Ok(())
}

fn wire(grant: GrantOptions) -> TokenGrant {
    TokenGrant {
        role: grant.role,
        folder_id: grant.folder.unwrap_or_default(),
    }
}

/// As the service writes it; the official clients read it.
fn key_file(made: CreateServiceAccountResponse) -> serde_json::Value {
    let account = made.account.unwrap_or_default();
    json!({
        "id": account.key_id,
        "service_account_id": account.id,
        "created_at": rfc3339::text(account.created_at),
        "key_algorithm": "RSA_2048",
        "public_key": made.public_key,
        "private_key": made.private_key,
    })
}

fn write_tokens(out: &mut impl Write, tokens: &[TokenInfo]) -> io::Result<()> {
    let mut rows = vec![
        [
            "ID",
            "NAME",
            "ROLE",
            "FOLDER",
            "CREATED AT",
            "EXPIRES AT",
            "LAST USED",
        ]
        .map(String::from),
    ];
    rows.extend(tokens.iter().map(|token| {
        let [role, folder] = grant_cells(token.grant.as_ref());
        let expires = match token.expires_at {
            0 => "never".to_owned(),
            at => rfc3339::text(at),
        };
        [
            token.id.clone(),
            token.name.clone(),
            role,
            folder,
            rfc3339::text(token.created_at),
            expires,
            last_used(token.last_used_at),
        ]
    }));
    table(out, &rows)
}

/// To standard error, since programs read the list.
fn warn_of_missing(nodes: &[String]) {
    if !nodes.is_empty() {
        let nodes = nodes.join(", ");
        logging::plain_line(&format!(
            "LAST USED does not include use on {nodes}: no response"
        ));
    }
}

/// "never" is what the nodes know that are up.
fn last_used(at: i64) -> String {
    match at {
        0 => "never".to_owned(),
        at => rfc3339::text(at),
    }
}

fn grant_cells(grant: Option<&TokenGrant>) -> [String; 2] {
    let TokenGrant { role, folder_id } = grant.cloned().unwrap_or_default();
    let folder = if folder_id.is_empty() {
        "all".to_owned()
    } else {
        folder_id
    };
    [role, folder]
}

fn time_if_any(at: i64) -> Value {
    match at {
        0 => Value::Null,
        at => rfc3339::text(at).into(),
    }
}

fn token_value(printer: &Printer, token: &TokenInfo, secret: Option<&str>) -> Value {
    let TokenGrant { role, folder_id } = token.grant.clone().unwrap_or_default();
    map(
        printer,
        [
            ("id", token.id.as_str().into()),
            ("name", token.name.as_str().into()),
            ("role", role.into()),
            ("folder_id", folder_id.into()),
            ("created_at", rfc3339::text(token.created_at).into()),
            ("expires_at", time_if_any(token.expires_at)),
            ("last_used_at", time_if_any(token.last_used_at)),
            ("parent", token.parent.as_str().into()),
            ("token", secret.map_or(Value::Null, Into::into)),
        ],
    )
}

fn account_value(printer: &Printer, account: &ServiceAccountInfo) -> Value {
    let TokenGrant { role, folder_id } = account.grant.clone().unwrap_or_default();
    map(
        printer,
        [
            ("id", account.id.as_str().into()),
            ("key_id", account.key_id.as_str().into()),
            ("name", account.name.as_str().into()),
            ("role", role.into()),
            ("folder_id", folder_id.into()),
            ("created_at", rfc3339::text(account.created_at).into()),
            ("last_used_at", time_if_any(account.last_used_at)),
        ],
    )
}
