//! `mainstay token …`: tokens and service accounts, by the local socket.

use std::{collections::BTreeSet, path::Path};

use mainstay_client::{
    output::{Printer, Table, Value},
    record,
};
use mainstay_core::plural::counted;
use mainstay_proto::mainstay::v1::{
    CreateServiceAccountRequest, CreateServiceAccountResponse, CreateTokenRequest,
    DeleteServiceAccountRequest, ListServiceAccountsRequest, ListTokensRequest, RevokeTokenRequest,
    RevokeTokenResponse, ServiceAccountInfo, TokenGrant, TokenInfo,
};
use mainstay_server::runtime::{logging, rfc3339};
use serde_json::json;
use tonic::{Code, Response, Status};

use crate::commands::{
    cli::{
        Failure,
        args::{AccountCommand, GrantOptions, TokenCommand},
    },
    socket::{self, Client},
};

pub(super) async fn run(command: TokenCommand, printer: &Printer) -> Result<(), Failure> {
    match command {
        TokenCommand::Create {
            grant,
            name,
            expires,
            data,
        } => {
            let request = CreateTokenRequest {
                grant: Some(wire(grant)),
                name,
                secret: String::new(),
                expires_in_seconds: expires.unwrap_or_default().try_into().unwrap_or(i64::MAX),
            };
            let ask = async |client: Client| client.tokens().create(request).await;
            let made = call(&data, ask).await?;
            let token = made.token.unwrap_or_default();
            let value = token_value(&token, Some(&made.secret));
            let text = format!("{}{}\n", token_table(&[token]), made.secret);
            printer.report(value, &text)?;
        }
        TokenCommand::List { all, data } => {
            let request = ListTokensRequest { all };
            let ask = async |client: Client| client.tokens().list(request).await;
            let list = call(&data, ask).await?;
            warn_of_missing(&list.missing_nodes);
            let value = Value::list(&list.tokens, |token| token_value(token, None));
            printer.report(value, &token_table(&list.tokens))?;
        }
        TokenCommand::Revoke { id, name, data } => {
            if let Some(name) = name {
                let revoked = revoke_all(&name, &data).await?;
                let (table, count) = (token_table(&revoked), counted(revoked.len(), "token"));
                let value = Value::list(&revoked, |token| token_value(token, None));
                printer.report(value, &format!("{table}revoked {count}\n"))?;
            } else if let Some(id) = id {
                let request = RevokeTokenRequest { id };
                let ask = async |client: Client| client.tokens().revoke(request).await;
                call(&data, ask).await?;
            }
        }
        TokenCommand::ServiceAccount { command } => account(command, printer).await?,
    }
    Ok(())
}

/// Revokes the tokens with this name, and all other sessions of the people whose sessions they are.
async fn revoke_all(name: &str, data: &Path) -> Result<Vec<TokenInfo>, Failure> {
    let ask = async |client: Client| client.tokens().list(ListTokensRequest::default()).await;
    let tokens = call(data, ask).await?.tokens;
    // The address of a person is stored in lower case.
    let is_person = name.starts_with("oidc:") && name.contains('@');
    // It also has its combining marks escaped.
    let escaped = name.chars().map(|letter| match letter.is_ascii() {
        true => letter.to_string(),
        false => letter.escape_debug().to_string(),
    });
    let escaped: String = escaped.collect();
    let has_name = |token: &TokenInfo| {
        token.name == name || is_person && token.name.eq_ignore_ascii_case(&escaped)
    };
    let sessions = tokens
        .iter()
        .filter(|token| has_name(token) && !token.person.is_empty());
    let people = BTreeSet::from_iter(sessions.map(|token| token.person.clone()));
    let (tokens, others): (Vec<_>, Vec<_>) = tokens
        .into_iter()
        .partition(|token| has_name(token) || people.contains(&token.person));
    if is_person {
        warn_of_sessions_without_address(&others);
    }
    if tokens.is_empty() {
        return Err(Failure::Refused(format!(
            "no token has the name {name:?}; see `mainstay token list`"
        )));
    }
    for token in &tokens {
        let request = RevokeTokenRequest {
            id: token.id.clone(),
        };
        let ask = async |client: Client| match client.tokens().revoke(request).await {
            // Its owner has just signed out, which must not keep the others alive.
            Err(status) if status.code() == Code::NotFound => {
                Ok(Response::new(RevokeTokenResponse {}))
            }
            result => result,
        };
        call(data, ask).await?;
    }
    Ok(tokens)
}

/// Nothing links such a session to an address, unless its person also has a session with one.
fn warn_of_sessions_without_address(tokens: &[TokenInfo]) {
    let has_address = |token: &TokenInfo| token.name.replace("\\@", "").contains('@');
    let sessions = tokens.iter().filter(|token| !token.person.is_empty());
    let count = sessions.filter(|token| !has_address(token)).count();
    if count > 0 {
        logging::plain_line(&format!(
            "not revoked: {} without a verified address, named oidc:SUBJECT; look for this person's subject in `mainstay token list`",
            counted(count, "session")
        ));
    }
}

async fn account(command: AccountCommand, printer: &Printer) -> Result<(), Failure> {
    match command {
        AccountCommand::Create { grant, name, data } => {
            if grant.folder.is_none() {
                logging::plain_line(
                    "this account has access to all folders; --folder ID limits it to one",
                );
            }
            let request = CreateServiceAccountRequest {
                grant: Some(wire(grant)),
                name,
            };
            let ask = async |client: Client| client.tokens().create_service_account(request).await;
            let made = call(&data, ask).await?;
            printer.raw(format!("{:#}\n", key_file(made)).as_bytes())?;
        }
        AccountCommand::List { data } => {
            let request = ListServiceAccountsRequest {};
            let ask = async |client: Client| client.tokens().list_service_accounts(request).await;
            let list = call(&data, ask).await?;
            warn_of_missing(&list.missing_nodes);
            let value = Value::list(&list.accounts, account_value);
            printer.report(value, &account_table(&list.accounts))?;
        }
        AccountCommand::Delete { id, data } => {
            let request = DeleteServiceAccountRequest { id };
            let ask = async |client: Client| client.tokens().delete_service_account(request).await;
            call(&data, ask).await?;
        }
    }
    Ok(())
}

async fn call<T, F>(data: &Path, ask: impl FnOnce(Client) -> F) -> Result<T, socket::Error>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    socket::call(&socket::running_node(data).await?, ask).await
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

fn token_table(tokens: &[TokenInfo]) -> String {
    let headers = [
        "ID",
        "NAME",
        "ROLE",
        "FOLDER",
        "CREATED AT",
        "EXPIRES AT",
        "LAST USED",
    ];
    let table = Table::of(headers, tokens, |token| {
        let [role, folder] = grant_cells(token.grant.as_ref());
        let (id, name) = (token.id.clone(), token.name.clone());
        let created = rfc3339::text(token.created_at);
        let [expires, used] = [token.expires_at, token.last_used_at].map(time_or_never);
        [id, name, role, folder, created, expires, used]
    });
    table.plain()
}

fn account_table(accounts: &[ServiceAccountInfo]) -> String {
    let headers = [
        "ID",
        "NAME",
        "ROLE",
        "FOLDER",
        "KEY",
        "CREATED AT",
        "LAST USED",
    ];
    let table = Table::of(headers, accounts, |account| {
        let [role, folder] = grant_cells(account.grant.as_ref());
        let [id, name, key] = [&account.id, &account.name, &account.key_id].map(String::clone);
        let created = rfc3339::text(account.created_at);
        let used = time_or_never(account.last_used_at);
        [id, name, role, folder, key, created, used]
    });
    table.plain()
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

fn time_or_never(at: i64) -> String {
    time_if_any(at).unwrap_or_else(|| "never".to_owned())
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

fn time_if_any(at: i64) -> Option<String> {
    (at != 0).then(|| rfc3339::text(at))
}

fn token_value(token: &TokenInfo, secret: Option<&str>) -> Value {
    let grant = token.grant.clone().unwrap_or_default();
    record!(token =>
        id, name, role = grant.role, folder_id = grant.folder_id, created_at = rfc3339::text(token.created_at),
        expires_at = time_if_any(token.expires_at), last_used_at = time_if_any(token.last_used_at),
        parent, token = secret,
    )
}

fn account_value(account: &ServiceAccountInfo) -> Value {
    let grant = account.grant.clone().unwrap_or_default();
    record!(account =>
        id, key_id, name, role = grant.role, folder_id = grant.folder_id,
        created_at = rfc3339::text(account.created_at), last_used_at = time_if_any(account.last_used_at),
    )
}
