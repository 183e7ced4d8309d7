//! Accepts connections on the local socket, and hands their requests to the API as those of an admin.

use std::{
    convert::Infallible, fs, io, os::unix::fs::PermissionsExt, path::Path, sync::Arc,
    time::Duration,
};

use hyper::body::Incoming;
use mainstay_api::{ApiBindings, Origin, Peer};
use mainstay_server::runtime::{
    connection_slots::ConnectionSlots,
    http_server::{self, IdleLimits},
    tasks::{Kind, Tasks},
};
use tokio::net::UnixListener;

use crate::commands::socket::{
    calls::{Error as ClientError, PATH_BYTES, socket_path},
    released_paths,
};

/// A command asks at once and then goes away.
const IDLE_LIMITS: IdleLimits = IdleLimits {
    first: Duration::from_secs(5),
    next: Duration::from_secs(60),
    goodbye: Duration::from_secs(5),
};
/// Between two tries when accepting fails, as when the system has no file left: it would only fail again at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Binds the socket of a data directory, mode 0600, and returns a future that serves it.
///
/// # Errors
/// If the socket cannot be bound.
pub(crate) fn serve(
    data: &Path,
    api: ApiBindings,
    slots: ConnectionSlots,
    tasks: &Tasks,
) -> io::Result<impl Future<Output = Result<(), Infallible>> + use<>> {
    let path = socket_path(data);
    if path.as_os_str().len() >= PATH_BYTES {
        return Err(io::Error::other(ClientError::PathTooLong { path }));
    }
    // This process has locked the data directory, so an existing socket is stale.
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    Ok(accept(listener, api, slots, tasks.clone()))
}

async fn accept(
    listener: UnixListener,
    api: ApiBindings,
    slots: ConnectionSlots,
    tasks: Tasks,
) -> Result<(), Infallible> {
    let builder = Arc::new(http_server::builder(&tasks));
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let slot = slots.enter().await;
        let (builder, api, stop) = (builder.clone(), api.clone(), tasks.stop().clone());
        tasks.spawn(Kind::Request, async move {
            let peer = stream.peer_cred().map(|peer| Peer::User(peer.uid()));
            let call = |request: http::Request<Incoming>| {
                let (api, mut request) = (api.clone(), released_paths::to_public(request));
                if let Ok(peer) = peer {
                    request.extensions_mut().insert(peer);
                }
                async move { api.answer(request, Origin::LocalSocket).await }
            };
            let serve = http_server::serve(&builder, stream, IDLE_LIMITS, &stop, Some(&slot), call);
            // A command that has exited needs no response.
            let _ = slot.hold(serve).await;
            Ok::<(), Infallible>(())
        });
    }
}
