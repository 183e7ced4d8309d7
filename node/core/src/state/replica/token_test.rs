//! Commands that depend on an API token.

use super::testing::*;
use crate::{
    ids::ResourceId,
    state::{
        catalog::{Edit, Grant, Role, Token, TokenHash},
        replica::{Command, Entry, Lane, Outcome, Refusal},
    },
    time::WallTime,
};

const EXPIRY: WallTime = WallTime(100);

fn token_id() -> ResourceId {
    ResourceId::from_random([7; 17])
}

fn with_token(at: WallTime, command: Command) -> Command {
    let (token, command) = (token_id(), Box::new(command));
    Command::WithToken { token, at, command }
}

#[test]
fn a_command_is_refused_once_its_token_has_expired_or_is_revoked() {
    let (mut log, node) = Log::start_at_newest_level();
    let token = Token {
        id: token_id(),
        hash: TokenHash([7; 32]),
        grant: Grant {
            role: Role::Admin,
            folder: None,
        },
        name: "".into(),
        created_at: WallTime(0),
        expires_at: Some(EXPIRY),
        parent: None,
    };
    log.one(node, catalog_edit(Edit::AddToken(Box::new(token))));
    let refused = Outcome::Refused(Refusal::TokenInvalid);
    let revoke = catalog_edit(Edit::RemoveToken { token: token_id() });
    assert_eq!(log.one(node, with_token(EXPIRY, revoke.clone())).1, refused);

    let (_, outcome) = log.one(node, with_token(WallTime(1), revoke));
    assert!(matches!(outcome, Outcome::Done(_)));
    let late = with_token(WallTime(1), Command::RecordBackup(WallTime(1)));
    assert_eq!(log.one(node, late).1, refused);
}

#[test]
fn an_entry_with_nested_tokens_is_refused() {
    let (_, incarnation) = Log::start();
    let entry = |command| Entry::Batch {
        incarnation,
        lane: Lane::Work,
        first: 1,
        commands: vec![command],
    };
    let once = with_token(EXPIRY, Command::RecordBackup(EXPIRY));
    let twice = entry(with_token(EXPIRY, once.clone()));
    assert!(Entry::decode(&twice.encode()).is_err());
    let once = entry(once);
    assert_eq!(Entry::decode(&once.encode()).unwrap(), once);
}
