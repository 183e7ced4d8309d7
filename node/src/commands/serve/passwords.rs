//! What is remembered of passwords: read at the start, written as it grows, wiped as credentials go.

use std::{io, path::Path, sync::Arc, time::Duration};

use mainstay_server::{
    cluster::control, config::Login, mqtt::auth::KnownPasswords, runtime::tasks::sleep_aligned,
};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

/// The file in a data folder.
const FILE: &str = "remembered-passwords";
/// Between two writes: a node that is killed forgets at most what it learned in this time.
const SAVE: Duration = Duration::from_secs(2);
/// So many writes between two looks for credentials that are gone: each look goes through all passwords.
const LOOK: u32 = 5;

/// Opens the file, or removes it if nothing is to be remembered. The node goes on without it: it costs time alone.
pub(super) async fn open(data: &Path, login: Login) -> Option<Arc<KnownPasswords>> {
    let wanted = login.remember_passwords;
    let path = data.join(FILE);
    let file = path.clone();
    let opened = spawn_blocking(move || {
        if wanted {
            return KnownPasswords::open(&file).map(Some);
        }
        KnownPasswords::remove(&file).map(|()| None)
    });
    match opened.await.map_err(io::Error::other).and_then(|o| o) {
        Ok(remembered) => {
            remembered.map(|one| Arc::new(one.with_shared_hmacs(login.share_password_hmacs)))
        }
        Err(error) => {
            let path = path.display();
            tracing::warn!(%path, %error, wanted, "cannot use the password cache file");
            None
        }
    }
}

/// For a node that leaves the cluster: its disk needs no entries for the users of the others.
pub(super) fn remove(data: &Path) {
    let path = data.join(FILE);
    if let Err(error) = KnownPasswords::remove(&path) {
        tracing::warn!(path = %path.display(), %error, "cannot delete the password cache file; delete it manually");
    }
}

/// Writes and wipes until the node stops.
pub(super) async fn look_after(
    remembered: Arc<KnownPasswords>,
    control: control::Handle,
    stop: CancellationToken,
) -> io::Result<()> {
    let (mut seen, mut is_told, mut look_at) = (None, false, 0);
    for number in 0_u32.. {
        let ends = tokio::select! {
            () = sleep_aligned(SAVE) => false,
            () = stop.cancelled() => true,
        };
        // Before the node serves, its state may be an old one, which lacks what came since.
        let looks = number >= look_at && !ends && control.is_serving();
        if looks {
            look_at = number.saturating_add(LOOK);
        }
        let catalog = looks.then(|| control.state().catalog().clone());
        seen.take_if(|_| remembered.has_unchecked());
        let changed = catalog.filter(|now| !seen.as_ref().is_some_and(|seen| now.is_same(seen)));
        if changed.is_some() {
            seen.clone_from(&changed);
        }
        if changed.is_none() && !ends && !remembered.has_unsaved() {
            continue;
        }
        let remembered = Arc::clone(&remembered);
        let saved = spawn_blocking(move || {
            if let Some(catalog) = &changed {
                remembered.keep(catalog);
            }
            remembered.save()
        });
        match saved.await.map_err(io::Error::other)? {
            Err(error) if !is_told => {
                is_told = true;
                tracing::warn!(%error, "cannot write the password cache; passwords will be verified again after a restart");
            }
            Ok(()) => is_told = false,
            Err(_) => {}
        }
        if ends {
            break;
        }
    }
    Ok(())
}
