//! One connection from the accept to its shard: PROXY header, handshake, WebSocket, CONNECT, login.
//!
//! A plain sequence with a deadline for each part. Every way out but the last is a [`Reject`], or a probe that
//! connects and closes, which is neither logged nor counted.

use std::{
    io,
    net::{SocketAddr, TcpStream},
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use mainstay_core::{
    cluster::{routing_table::RoutingTable, shard_messages::ConnectArrival},
    ids::{Index, SessionKey},
    protocol::codec::{Connect, Version},
    shard::{ConnectOptions, Login},
    state::catalog::SessionGrant,
    state::{catalog::SerialHash, replica::FeatureLevel},
    time::{Moment, WallTime},
};
use tokio::{sync::OwnedSemaphorePermit, time::timeout};

use super::{
    ClientListener, ListenerContext,
    bounds::{
        CLOSE_CHECK, FREE_REQUEST_BYTES, LEVEL_TIMEOUT, LOGIN_TIMEOUT, PROXY_TIMEOUT, SHORT_WAIT,
    },
    connect::{self, ReceivedConnect},
    half_open::Place,
    pipe::{self, Pipe},
    proxied::{self, ProxyHeader},
    refusal_report::{NO_FILE, Refusal, RefusedLogin},
    socket::Socket,
    turn,
};
use crate::{
    config::ProxyProtocol,
    mqtt::{
        auth::{Attempt, Connecting},
        listener::reject::Reject,
        shards::{Admission, CountedConnection, Handover, ListenerKind, ShardSeat},
        websocket::{self, Upgrade},
    },
    runtime::{
        causes::WithCauses,
        open_files::ConnectionFile,
        random, sockets,
        tasks::clock,
        tls::{self, HandshakeError, TlsSession},
    },
    storage::connection_log::LoginFailure,
};

/// The first bytes of a ClientHello.
const TLS_HANDSHAKE: &[u8] = &[0x16, 0x03];
const TLS_HEADER_BYTES: usize = 5;
/// Read at once; a ClientHello with a post-quantum key share fits.
const HELLO_BYTES: usize = 2 * 1024;

/// A connection that was just accepted.
pub(super) struct NewConnection {
    pub(super) peer: SocketAddr,
    pub(super) accepted: Moment,
    pub(super) place: Place,
    pub(super) file: ConnectionFile,
    /// How long it has waited for its handshake to begin.
    pub(super) queued: Duration,
    /// What was read at the accept.
    pub(super) first: Vec<u8>,
    /// When its first bytes arrived, or its handshake began. A CONNECT that needs no further read has this time.
    pub(super) arrived: Option<WallTime>,
    /// The node's log index at the accept.
    pub(super) applied: Index,
}

/// A connection that is not let in.
struct RefusedConnection {
    /// None for a probe.
    refusal: Option<Box<Refusal>>,
    /// Sent to the client. If it is empty, the client gets the CONNACK of the refusal, if there is one.
    answer: Vec<u8>,
}

impl RefusedConnection {
    fn new(why: Reject, cause: impl Into<String>) -> Self {
        Refusal::new(why, cause).into()
    }

    const PROBE: Self = Self {
        refusal: None,
        answer: Vec::new(),
    };
}

impl From<Refusal> for RefusedConnection {
    fn from(refusal: Refusal) -> Self {
        Self {
            refusal: Some(Box::new(refusal)),
            answer: Vec::new(),
        }
    }
}

impl From<io::Error> for RefusedConnection {
    fn from(error: io::Error) -> Self {
        Self::new(Reject::IoError, error.to_string())
    }
}

/// What the CONNECT came to.
struct AcceptedLogin {
    login: Login,
    signers: Vec<SerialHash>,
    grant: Option<Arc<SessionGrant>>,
    arrival: ConnectArrival,
    /// It counts among the node's connections.
    counted: CountedConnection,
    seat: ShardSeat,
}

/// Leads a connection to its shard, or turns it away.
pub(super) async fn admit(
    listener: &ClientListener,
    stream: TcpStream,
    mut newcomer: NewConnection,
) {
    let mut client = newcomer.peer;
    let mut proxy = ProxyHeader::default();
    let mut socket = Socket::Unregistered(stream);
    let (read, mut arrived) = (std::mem::take(&mut newcomer.first), newcomer.arrived);
    let first = {
        let opening = pin!(open(
            listener,
            &mut socket,
            (read, &mut arrived),
            &mut client,
            &mut proxy
        ));
        newcomer.within_deadline(listener, opening).await
    };
    newcomer.arrived = arrived;
    let opened = match first {
        Ok(first) => secure(listener, &mut socket, &mut newcomer, first).await,
        Err(refused) => Err(refused),
    };
    let (first, incoming) = match opened {
        Ok(opened) => opened,
        Err(RefusedConnection {
            refusal: Some(refusal),
            ..
        }) => return refusal.report(listener, client),
        Err(_) => return,
    };
    let mut pipe = Pipe::new(socket, first, incoming, newcomer.arrived);
    let mut packet = Vec::new();
    let origin = (client, proxy);
    match log_in(listener, (&mut pipe, &mut packet), &mut newcomer, origin).await {
        Ok(accepted) => hand_over(listener, pipe, newcomer, client, accepted),
        Err(refused) => {
            let Some(mut refusal) = refused.refusal else {
                return;
            };
            let first = if packet.is_empty() {
                pipe.bytes()
            } else {
                &packet
            };
            if refusal.why == Reject::ProtocolError && !pipe.is_websocket() {
                refusal.remedy = wrong_listener(listener.kind(), first).map(Into::into);
            }
            refusal.report(listener, client);
            // Without an answer the end says enough, but a WebSocket has one of its own.
            let mut answer = refused.answer;
            if answer.is_empty() {
                answer = connect::refusal(
                    first,
                    refusal.why,
                    &refusal.cause,
                    listener.context.gate.bounds.mqtt5,
                );
            }
            drop(packet);
            if !answer.is_empty() || pipe.is_websocket() {
                Box::pin(pipe.refuse(&answer)).await;
            }
        }
    }
}

/// The remedy if the first bytes are those of another listener's protocol.
fn wrong_listener(kind: ListenerKind, bytes: &[u8]) -> Option<&'static str> {
    use ListenerKind::{Plain, Tls, Ws, Wss};
    match (kind, bytes) {
        (Plain | Ws, [0x16, 0x03, ..]) => {
            Some("the client uses TLS; connect it to the listener mqtts or wss")
        }
        (Plain | Tls, [b'G', b'E', b'T', ..]) => {
            Some("the client uses HTTP or WebSocket; connect it to the listener ws or wss")
        }
        (Ws | Wss, [0x10, ..]) => {
            Some("the client does not use WebSocket; connect it to the listener mqtt or mqtts")
        }
        _ => None,
    }
}

impl NewConnection {
    /// Waits for a part of what the client has to say, as long as it may take for all of it.
    async fn within_deadline<T>(
        &mut self,
        listener: &ClientListener,
        part: Pin<&mut impl Future<Output = Result<T, RefusedConnection>>>,
    ) -> Result<T, RefusedConnection> {
        let passed = clock::now().since(self.accepted);
        let left = listener.context.gate.bounds.connect_timeout + self.queued;
        tokio::select! {
            biased;
            heard = timeout(left.saturating_sub(passed), part) => {
                heard.unwrap_or_else(|_| Err(late("timed out waiting for CONNECT")))
            }
            () = self.place.is_wanted() => {
                Err(RefusedConnection::new(Reject::HalfOpen, "evicted before CONNECT: too many unauthenticated connections"))
            }
        }
    }
}

fn late(cause: &str) -> RefusedConnection {
    RefusedConnection::new(Reject::ConnectTimeout, cause)
}

/// Reads the PROXY header, and the first record of a handshake. Returns what follows the header.
async fn open(
    listener: &ClientListener,
    socket: &mut Socket,
    (mut first, arrived): (Vec<u8>, &mut Option<WallTime>),
    client: &mut SocketAddr,
    proxy: &mut ProxyHeader,
) -> Result<Vec<u8>, RefusedConnection> {
    let trusted = listener
        .options
        .trusted_networks
        .iter()
        .any(|net| net.contains(client.ip()));
    match (listener.options.proxy, trusted) {
        (ProxyProtocol::Off, _) | (ProxyProtocol::Optional, false) => {}
        (ProxyProtocol::Required, false) => {
            return Err(RefusedConnection::new(
                Reject::ProxyError,
                "not from a trusted network",
            ));
        }
        (mode, true) => {
            // A direct client sends no header, and has the whole connect timeout for its first bytes.
            if mode == ProxyProtocol::Optional && first.is_empty() {
                // The read below reports an error.
                let _ = socket.registered()?.readable().await;
            }
            let certificates = listener.options.proxy_client_certificates;
            let header = timeout(PROXY_TIMEOUT, async {
                // The CONNECT may be read with the header.
                if arrived.is_none() && listener.kind() == ListenerKind::Plain {
                    *arrived = socket.next_arrival().await;
                }
                proxied::read_header(
                    socket.registered().map_err(|_| None)?,
                    &mut first,
                    mode,
                    certificates,
                )
                .await
            })
            .await;
            let header = header.map_err(|_| late("timed out waiting for the PROXY header"))?;
            let header = header.map_err(|why| {
                why.map_or(RefusedConnection::PROBE, |(why, cause)| {
                    RefusedConnection::new(why, cause)
                })
            })?;
            *client = header.source.map_or(*client, pipe::canonical);
            *proxy = header;
        }
    }
    if listener.options.tls.is_some() {
        while let Some(missing) = missing_of_hello(&first) {
            first.reserve(missing.max(HELLO_BYTES));
            let read = socket.read(&mut first).await;
            match read.unwrap_or(0) {
                0 if first.is_empty() => return Err(RefusedConnection::PROBE),
                // The handshake reports it.
                0 => break,
                _ => {}
            }
        }
    }
    Ok(first)
}

/// How many bytes of the first TLS record have not arrived, at least. `None` also if the bytes are no such record.
fn missing_of_hello(bytes: &[u8]) -> Option<usize> {
    let total = match *bytes {
        [0x16, 0x03, _, high, low, ..] if high <= 0x40 => {
            TLS_HEADER_BYTES + usize::from(u16::from_be_bytes([high, low]))
        }
        [] | [0x16, ..] => TLS_HEADER_BYTES,
        _ => 0,
    };
    (total > bytes.len()).then(|| total - bytes.len())
}

/// The handshake, if the listener has TLS. Otherwise `first` is returned.
async fn secure(
    listener: &ClientListener,
    socket: &mut Socket,
    newcomer: &mut NewConnection,
    first: Vec<u8>,
) -> Result<(Vec<u8>, Option<Box<tls::TlsConnection>>), RefusedConnection> {
    // Chosen only now, so that a probe causes no log line.
    let Some(server) = listener.tls_server() else {
        return Ok((first, None));
    };
    // Boxed, or the task of a plain connection would have the size of both.
    let incoming = Box::pin(async {
        let arrived = clock::now();
        turn::before_handshake(listener, &mut newcomer.place, &first).await?;
        newcomer.queued = clock::now().since(arrived);
        newcomer.arrived = Some(clock::wall());
        // Other bytes cost no signature, and the handshake's error says what they are.
        let is_hello = first.starts_with(TLS_HANDSHAKE) && missing_of_hello(&first).is_none();
        if is_hello && socket.has_ended() {
            return Err(turn::client_gone().into());
        }
        let mut handshake = Box::pin(shake_hands(listener, server, socket, first));
        newcomer.within_deadline(listener, handshake.as_mut()).await
    });
    Ok((Vec::new(), Some(incoming.await?)))
}

async fn shake_hands(
    listener: &ClientListener,
    server: &tls::TlsServer,
    socket: &mut Socket,
    first: Vec<u8>,
) -> Result<Box<tls::TlsConnection>, RefusedConnection> {
    let start = clock::nanos();
    match tls::shake_hands(socket.registered()?, server, first).await {
        Ok(incoming) => {
            let took = Duration::from_nanos(clock::nanos().saturating_sub(start));
            tls::metrics::handshake_done(listener.kind().label(), took);
            Ok(Box::new(incoming))
        }
        Err(error) => {
            tls::metrics::handshake_failed(listener.kind().label());
            Err(failed_handshake(listener.kind(), server, &error).into())
        }
    }
}

fn failed_handshake(
    kind: ListenerKind,
    server: &tls::TlsServer,
    error: &HandshakeError,
) -> Refusal {
    let tls::Diagnosis { cause, remedy } = server.diagnose(error);
    let may_be_browser = kind == ListenerKind::Wss
        && server.client_auth() == tls::ClientAuth::Offered
        && matches!(error, HandshakeError::Closed | HandshakeError::Socket(_));
    let remedy = remedy.map(|remedy| match may_be_browser {
        true => format!("for browsers, set listeners.wss.request_client_certificate to false; otherwise {remedy}").into(),
        false => remedy.into(),
    });
    Refusal {
        remedy,
        ..Refusal::new(Reject::TlsError, cause)
    }
}

/// CONNECT, and who its client is. Once that packet is whole, it moves from the pipe to `packet`.
async fn log_in(
    listener: &ClientListener,
    (pipe, packet): (&mut Pipe, &mut Vec<u8>),
    newcomer: &mut NewConnection,
    (client, proxy): (SocketAddr, ProxyHeader),
) -> Result<AcceptedLogin, RefusedConnection> {
    let (length, _memory) = {
        let connect = pin!(async {
            upgrade(listener, pipe).await?;
            read_connect(listener, pipe).await
        });
        newcomer.within_deadline(listener, connect).await?
    };
    *packet = pipe.take_connect(length);
    let refused = |(why, cause)| RefusedConnection::new(why, cause);
    let ReceivedConnect::Whole(frame) = connect::find(packet, usize::MAX).map_err(refused)? else {
        return Err(RefusedConnection::new(Reject::ProtocolError, "no CONNECT"));
    };
    let connect = connect::read(&frame).map_err(refused)?;
    if matches!(newcomer.file, ConnectionFile::Refuse(_)) {
        return Err(RefusedConnection::new(Reject::OpenFiles, NO_FILE));
    }
    let context = &listener.context;
    let certificate = pipe.session().zip(listener.options.tls.as_ref());
    let certificate = match proxy.tls {
        Some(proxied) => proxied.certificate,
        None => certificate.and_then(|(session, tls)| tls.client_certificate(session)),
    };
    // Copies, since the pipe is read while the login waits.
    let server_name = pipe.server_name().map(Box::<str>::from);
    let chain = pipe
        .session()
        .map_or(&[][..], TlsSession::peer_chain)
        .to_vec();
    let requires_certificate = listener.options.requires_certificate;
    let attempt = Attempt {
        address: client.ip(),
        listener: listener.kind().name(),
        server_name: server_name.as_deref().or(proxy.server_name.as_deref()),
        username: connect.username,
        password: connect.password.filter(|_| !requires_certificate),
        requires_certificate,
        certificate: certificate.as_ref(),
        chain: &chain,
    };
    let accepted = accept(listener, pipe, newcomer, &connect, client, &attempt);
    accepted.await.map_err(|mut refused| {
        if let Some(refusal) = &mut refused.refusal
            && refusal.why != Reject::IoError
        {
            refusal.identify(&context.shards, &attempt, connect.client_id);
        }
        refused
    })
}

/// Checks the login and the connection limits.
async fn accept(
    listener: &ClientListener,
    pipe: &mut Pipe,
    newcomer: &mut NewConnection,
    connect: &Connect<'_>,
    client: SocketAddr,
    attempt: &Attempt<'_>,
) -> Result<AcceptedLogin, RefusedConnection> {
    let context = &listener.context;
    let arrived = clock::now();
    let place = &mut newcomer.place;
    let turn = turn::before_login(listener, place, pipe, attempt, connect.client_id);
    let was_queued = turn.await?;
    let counted = context.gate.connections.add();
    let is_full = || RefusedConnection::new(Reject::Quota, "too many connections");
    // No password is hashed for a client that would not come in.
    if counted.is_none() && !context.may_exceed_limit(attempt, connect.client_id) {
        return Err(is_full());
    }
    let begun = clock::now();
    let checked = pin!(check(listener, connect, client, attempt, place));
    let left = LOGIN_TIMEOUT.saturating_sub(begun.since(arrived));
    let checked = tokio::select! {
        biased;
        checked = timeout(left, checked) => checked,
        gone = turn::client_gives_up(pipe) => return Err(gone.into()),
    };
    let (login, signers, grant) = checked.unwrap_or_else(|_| {
        Err(RefusedConnection::new(
            Reject::Busy,
            "authentication timed out",
        ))
    })?;
    let key = SessionKey {
        principal: login.principal,
        client_id: login.client_id.clone(),
    };
    let waited = clock::wall().since(pipe.arrived());
    // A closed login is not worth a place in a storm, nor another connection's session.
    if (was_queued || waited >= CLOSE_CHECK || context.connected.has_owner(&key))
        && pipe.has_given_up().await
    {
        return Err(turn::client_gone().into());
    }
    let arrival = ConnectArrival {
        at: pipe.arrived(),
        applied: newcomer.applied,
        has_publish: match was_queued || waited >= SHORT_WAIT {
            true => Some(pipe.has_publish().await),
            false => None,
        },
        others_follow: listener.options.tls.is_some() && context.gate.half_open.awaits_connect(),
    };
    let replaces = || context.connected.has(&key);
    let counted = match counted {
        Some(counted) => counted,
        None if replaces() => context.gate.connections.add_replacing(),
        None => return Err(is_full()),
    };
    let limits = &context.gate.bounds.connections;
    let seat = context.shards.seat(&login.principal, limits, replaces);
    let seat = seat.map_err(|limit| {
        let resource = login.principal.resource_id();
        Refusal {
            principal: Some(login.principal),
            ..Refusal::new(Reject::Quota, format!("{resource}: {limit}"))
        }
    })?;
    Ok(AcceptedLogin {
        login,
        signers,
        grant,
        arrival,
        counted,
        seat,
    })
}

/// Reads and answers the request for a WebSocket, if the listener speaks that.
async fn upgrade(listener: &ClientListener, pipe: &mut Pipe) -> Result<(), RefusedConnection> {
    let Some(path) = &listener.options.websocket else {
        return Ok(());
    };
    let mut memory = None;
    loop {
        match websocket::read_upgrade(pipe.bytes(), path) {
            Ok(Upgrade::Granted { used, answer }) => {
                let granted = pipe.upgrade(used, &answer).await;
                return granted.map_err(|error| {
                    RefusedConnection::new(Reject::IoError, WithCauses(&error).to_string())
                });
            }
            Ok(Upgrade::Incomplete) => {
                if memory.is_none() && pipe.bytes().len() >= FREE_REQUEST_BYTES {
                    let permit = listener.context.gate.room_for(websocket::REQUEST_BYTES);
                    memory = permit.ok_or_else(|| {
                        let refusal = websocket::Refusal::busy(path);
                        RefusedConnection {
                            answer: refusal.answer,
                            ..RefusedConnection::new(Reject::Busy, refusal.cause)
                        }
                    })?;
                }
                read_more(pipe).await?;
            }
            Err(refusal) => {
                return Err(RefusedConnection {
                    answer: refusal.answer,
                    ..RefusedConnection::new(Reject::ProtocolError, refusal.cause)
                });
            }
        }
    }
}

/// Reads until the CONNECT is whole; gives its length, and its share of the memory for large ones.
async fn read_connect(
    listener: &ClientListener,
    pipe: &mut Pipe,
) -> Result<(usize, Option<OwnedSemaphorePermit>), RefusedConnection> {
    let max_bytes = listener.context.gate.bounds.max_connect_bytes;
    let mut memory = None;
    loop {
        match connect::find(pipe.bytes(), max_bytes)
            .map_err(|(why, cause)| RefusedConnection::new(why, cause))?
        {
            ReceivedConnect::Whole(frame) => return Ok((frame.len, memory)),
            ReceivedConnect::Part {
                length: Some(length),
            } if memory.is_none() => {
                memory = listener.context.gate.room_for(length).ok_or_else(|| {
                    RefusedConnection::new(
                        Reject::Busy,
                        "too many concurrent large CONNECT packets",
                    )
                })?;
            }
            ReceivedConnect::Part { .. } => {}
        }
        pipe.date_next_read().await;
        read_more(pipe).await?;
    }
}

async fn read_more(pipe: &mut Pipe) -> Result<(), RefusedConnection> {
    let read = pipe.read_some().await;
    if let Some(rule) = pipe.violation() {
        return Err(RefusedConnection::new(
            Reject::ProtocolError,
            rule.to_string(),
        ));
    }
    match read {
        Ok(true) => Ok(()),
        // A balancer's probe, and a client that changed its mind.
        Ok(false) if pipe.bytes().is_empty() => Err(RefusedConnection::PROBE),
        Ok(false) => Err(RefusedConnection::new(
            Reject::IoError,
            "connection closed during CONNECT",
        )),
        Err(HandshakeError::Socket(error)) if pipe.bytes().is_empty() => {
            tracing::debug!(%error, "connection reset before its first byte");
            Err(RefusedConnection::PROBE)
        }
        Err(error) => Err(RefusedConnection::new(
            Reject::IoError,
            WithCauses(&error).to_string(),
        )),
    }
}

/// Who the client is, and the CA certificates above its own.
async fn check(
    listener: &ClientListener,
    connect: &Connect<'_>,
    client: SocketAddr,
    attempt: &Attempt<'_>,
    place: &mut Place,
) -> Result<(Login, Vec<SerialHash>, Option<Arc<SessionGrant>>), RefusedConnection> {
    let mut random = [0; 16];
    if connect.client_id.is_empty() {
        random::fill(&mut random)
            .map_err(|_| RefusedConnection::new(Reject::Busy, "cannot generate random bytes"))?;
    }
    let report = RefusedLogin {
        shards: &listener.context.shards,
        attempt,
        client,
        client_id: connect.client_id,
    };
    let id = connect::client_id(connect, random).map_err(|why| {
        report.log(LoginFailure::BadClientId);
        RefusedConnection::new(why, "client ID not allowed")
    })?;
    let will =
        connect::will(connect).map_err(|why| RefusedConnection::new(why, "will topic too long"))?;
    let table = serving_table(&listener.context, connect).await?;
    connect::check_version(connect, listener.context.gate.bounds.mqtt5, table.level).map_err(
        |(why, cause)| {
            report.log(LoginFailure::Unsupported(cause));
            RefusedConnection::new(why, cause)
        },
    )?;
    let connecting = Connecting {
        client_id: connect.client_id,
        place: Some(place.permit()),
    };
    let checked = listener
        .context
        .auth
        .check_connection(&table.catalog, *attempt, connecting)
        .await;
    let login = checked.map_err(|refusal| {
        report.log_refusal(&refusal);
        Refusal::of_login(&table.catalog, attempt, &refusal)
    })?;
    // A shard that has already handled the revocation would not close this connection.
    let user = login.principal.resource_id();
    let current = listener.context.shards.serving();
    if current.is_some_and(|current| table.catalog.is_login_replaced_in(&current.catalog, &user)) {
        let cause = "the login changed while its password was checked";
        return Err(RefusedConnection::new(Reject::Busy, cause));
    }
    let keep_alive = connect::keep_alive(connect);
    let checked = Login {
        principal: login.principal,
        credential: login.credential,
        expires_at: login.expires_at,
        client_id: id,
        keep_alive,
        will,
        is_clean: connect.clean_session,
        options: ConnectOptions::of(connect),
        address: Some(client),
    };
    Ok((checked, login.signers, login.grant))
}

/// The routing table against which a client is checked.
async fn serving_table(
    context: &ListenerContext,
    connect: &Connect<'_>,
) -> Result<Arc<RoutingTable>, RefusedConnection> {
    let unavailable = |cause| RefusedConnection::new(Reject::NoQuorum, cause);
    let serving = async || {
        let table = context.shards.serving_soon().await;
        table.ok_or_else(|| unavailable("the node is not serving"))
    };
    let table = serving().await?;
    let is_mqtt5 = connect.version == Version::V5 && context.gate.bounds.mqtt5;
    if table.level >= FeatureLevel::MQTT5 || !(is_mqtt5 || connect.is_bridge) {
        return Ok(table);
    }
    let mut is_rising = context.gate.is_level_rising.subscribe();
    let risen = is_rising.wait_for(|is_rising| !is_rising);
    if timeout(LEVEL_TIMEOUT, risen).await.is_err() {
        return Err(unavailable("the feature level is being raised"));
    }
    serving().await
}

fn hand_over(
    listener: &ClientListener,
    pipe: Pipe,
    mut newcomer: NewConnection,
    client: SocketAddr,
    accepted: AcceptedLogin,
) {
    // A connection with a file for a refusal does not come this far.
    let (ConnectionFile::Serve(file) | ConnectionFile::Refuse(file)) = newcomer.file;
    let mut keep_alive = accepted.login.keep_alive;
    if keep_alive.is_zero() && accepted.login.options.is_mqtt5() {
        keep_alive = listener.context.gate.bounds.max_keep_alive;
    }
    let parts = pipe.into_parts().inspect(|parts| {
        // macOS refuses options once the peer has reset the socket. What was read behind the CONNECT still counts.
        let _ = sockets::set_client_timeouts(&parts.stream, keep_alive);
    });
    let parts = match parts {
        Ok(parts) => parts,
        Err(error) => {
            return Refusal::new(Reject::IoError, error.to_string()).report(listener, client);
        }
    };
    let handover = Handover {
        stream: parts.stream,
        tls: parts.tls,
        websocket: parts.websocket,
        login: accepted.login,
        signers: accepted.signers,
        grant: accepted.grant,
        plain: parts.plain,
        cipher: parts.cipher,
        client,
        listener: listener.kind(),
        accepted: newcomer.accepted,
        counted: accepted.counted,
        file,
    };
    let ListenerContext { gate, shards, .. } = &listener.context;
    let place = gate.logins.begin_claim(newcomer.place.permit().split(1));
    let admission = Admission {
        arrival: accepted.arrival,
        place: Box::new(place),
    };
    shards.hand_over(handover, accepted.seat, Some(admission));
}
