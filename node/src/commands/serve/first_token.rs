//! Creates the first admin token of a cluster that has none, and writes it to a file in the data directory.
//!
//! The secret is synced to a pending file before it is proposed, so no crash loses a valid token. The file gets its final
//! name after the commit, so a script can use the token as soon as it finds the file. The secret is never logged.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use mainstay_api::tokens;
use mainstay_core::state::{
    catalog::{Change, Edit, Grant, Role},
    replica::{Command, Replica},
};
use mainstay_files::atomic::{self, Durability};
use mainstay_server::{
    cluster::{control, raft},
    runtime::tasks::clock,
};

const FILE: &str = "first-admin-token";
const PENDING_FILE: &str = ".first-admin-token.pending";

/// Between two checks whether the cluster serves.
const PAUSE: Duration = Duration::from_millis(50);

/// Waits until the cluster serves, and creates the token if this node is the first by name and the cluster has no token or
/// service account. With single sign-on it does not, since that token would name nobody. Also
/// finishes or discards what an earlier process left pending.
pub(super) async fn make(
    data: PathBuf,
    name: String,
    has_sign_on: bool,
    control: control::Handle,
    raft: raft::RaftHandle,
) -> io::Result<()> {
    let pending = data.join(PENDING_FILE);
    // A proposal without a response may still be applied, so its secret must not be discarded. Those of an earlier process
    // cannot be: its incarnation has ended before this one serves.
    let mut is_outcome_unknown = false;
    loop {
        tokio::time::sleep(PAUSE).await;
        if !control.is_serving() {
            continue;
        }
        let Ok(state) = control.linearizable_state().await else {
            continue;
        };
        let known = read(&pending)?;
        if known.as_ref().is_some_and(|known| is_valid(&state, known)) {
            return publish(&data);
        }
        let members = raft.status().members;
        let is_first = members.iter().all(|member| *member.name >= *name);
        if !(is_outcome_unknown || is_first && !has_sign_on && state.tokens().is_empty()) {
            return known.map_or(Ok(()), |_| fs::remove_file(&pending));
        }
        let secret = match known {
            Some(secret) => secret,
            None => {
                // Never the secret in an existing final file, which may have been revoked.
                let secret = tokens::secret()?;
                let text = format!("{secret}\n");
                atomic::write(&pending, text, atomic::PRIVATE, Durability::Synced)?;
                secret
            }
        };
        let proposed = control.propose(add_token(secret.clone())?).await;
        is_outcome_unknown = proposed.is_err();
        if is_valid(&control.state(), &secret) {
            return publish(&data);
        }
    }
}

fn add_token(secret: String) -> io::Result<Command> {
    let grant = Grant {
        role: Role::Admin,
        folder: None,
    };
    let minted = tokens::mint(secret, grant, "first", clock::wall_millis())?;
    Ok(Command::Change(Box::new(Change {
        at: clock::wall_millis(),
        edit: Edit::AddToken(Box::new(minted.token)),
        operation: None,
    })))
}

fn is_valid(state: &Replica, secret: &str) -> bool {
    let found = state.tokens().find(&tokens::hash(secret), clock::wall());
    found.is_some()
}

/// The secret in a file; `None` if it is missing or empty.
fn read(path: &Path) -> io::Result<Option<String>> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text.trim().to_owned()).filter(|secret| !secret.is_empty())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn publish(data: &Path) -> io::Result<()> {
    let file = data.join(FILE);
    fs::rename(data.join(PENDING_FILE), &file)?;
    File::open(data)?.sync_all()?;
    tracing::info!(file = %file.display(), "wrote the first admin token");
    Ok(())
}
