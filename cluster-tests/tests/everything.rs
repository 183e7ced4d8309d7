//! Everything at once on a cluster of three: whoever reads the logs stands still, a subscriber sleeps and comes back again
//! and again, 3,000 clients try to connect where 1,024 files may be open, clocks are set forward and back.
//!
//! Nothing that was acknowledged is lost. Short: 20 s; long (`MAINSTAY_LONG=1`): ten minutes, in which no publisher waits longer
//! than 2 s. `MAINSTAY_DISTURB` chooses some of `log,sleeper,files,clocks`.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use cluster_tests::harness::{
    Connecting, ExcessClients, Ledger, Load, Login, ServedCluster, Subscriber, Surroundings,
    Temporary, Traffic, Watch, counters, http_get, long, mainstay, metric, run_test,
    shiftable_mainstay, time_limit, until, with_long_timeouts,
};
use mainstay_core::protocol::codec::QoS;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::task::JoinSet;

const LONGEST_WAIT: Duration = Duration::from_secs(2);
/// Files that a node may have open.
const FILES: u32 = 1_024;
const CROWD: usize = 3_000;
/// Pictures of each node: 60 kB, ten a second. They fill the buffers of a sleeper's connection within some seconds.
const PICTURE_BYTES: usize = 60_000;
const PICTURE_EVERY: Duration = Duration::from_millis(100);
/// A sleeper takes little before its node notices that it sleeps.
const SLEEPER_BUFFER: u32 = 4_096;
const AWAKE_FOR: Duration = Duration::from_millis(500);
const ASLEEP_FOR: Duration = Duration::from_secs(5);
/// Its node closes a sleeper after ten seconds, and then it has to get past the excess clients: that is every fifth nap.
const ASLEEP_TOO_LONG: Duration = Duration::from_secs(12);
/// What clocks are set to, in turn: seconds beside the right time. A kept session lives for seven days.
const OFFSETS: [i64; 6] = [0, 8 * 86_400, -8 * 86_400, 3_600, 400 * 86_400, -5];
const CLOCK_EVERY: Duration = Duration::from_millis(1_500);
/// Live publishers and subscribers: for each node one of each for small messages and for pictures.
const STEADY: usize = 12;
/// Between two looks at a node's probes.
const PROBE_EVERY: Duration = Duration::from_millis(500);

/// What happens beside the messages.
#[derive(Clone, Copy, Debug)]
struct Disturbances {
    log: bool,
    sleeper: bool,
    files: bool,
    clocks: bool,
}

impl Disturbances {
    /// Those that were chosen, or all.
    fn chosen() -> Self {
        let chosen = std::env::var("MAINSTAY_DISTURB");
        let has = |name| {
            let chosen = chosen.as_deref();
            chosen.map_or(true, |chosen| chosen.split(',').any(|one| one == name))
        };
        Self {
            log: has("log"),
            sleeper: has("sleeper"),
            files: has("files"),
            clocks: has("clocks"),
        }
    }
}

/// Lets this process open as many files as it may; how many that are.
fn raise_own_files() -> usize {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // Where it cannot be raised, what is left says enough.
    let _unchanged = setrlimit(Resource::Nofile, limit);
    getrlimit(Resource::Nofile)
        .current
        .map_or(usize::MAX, |files| files as usize)
}

/// Publishes pictures at a address until it is over, or the connection is.
async fn publish_pictures(
    ledger: Arc<Ledger>,
    address: String,
    login: Login,
    node: usize,
    over: Arc<AtomicBool>,
) {
    let name = format!("pictures-{node}");
    let topic = format!("pictures/{node}");
    let client = Connecting::new(&address, &login, &name);
    let client = client.open_within(Duration::from_secs(10)).await;
    let id = ledger.publisher_connected(&name);
    while !over.load(Ordering::Relaxed) {
        let message = ledger.sent(id, &topic);
        let mut picture = message.payload();
        picture.resize(PICTURE_BYTES, b'.');
        let Ok(answer) = client.publish1(&topic, &picture, false).await else {
            break;
        };
        let Ok(at) = answer.await else { break };
        ledger.acknowledged(message, at);
        tokio::time::sleep(PICTURE_EVERY).await;
    }
    ledger.publisher_ended(id);
}

/// Subscribes to the pictures, reads for a moment, sleeps, and comes back: on its connection if that stands, else anew.
async fn sleep_always(address: String, login: Login, naps: Arc<AtomicUsize>) {
    let connecting = Connecting::new(&address, &login, "sleeper").receive_buffer(SLEEPER_BUFFER);
    loop {
        let Ok(client) = connecting.open().await else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let filter = [("pictures/#", QoS::AtLeastOnce)];
        if client.subscribe(&filter).await.is_err() {
            continue;
        }
        while client.ended_at().is_none() {
            let awake_until = Instant::now() + AWAKE_FOR;
            while Instant::now() < awake_until {
                if client.next_within(AWAKE_FOR).await.is_none() {
                    break;
                }
            }
            client.set_reading(false);
            let nap = naps.fetch_add(1, Ordering::Relaxed);
            let is_long = nap % 5 == 4;
            tokio::time::sleep(if is_long { ASLEEP_TOO_LONG } else { ASLEEP_FOR }).await;
            client.set_reading(true);
        }
    }
}

/// Looks at the probes of all nodes until it is dropped; counts the looks, and fails with the first that is not answered,
/// or with a counter that was set back.
async fn probe_always(admins: Vec<String>, looks: Arc<AtomicUsize>) {
    let mut before = vec![String::new(); admins.len()];
    loop {
        for (admin, before) in admins.iter().zip(&mut before) {
            for path in ["/readyz", "/metrics"] {
                let start = Instant::now();
                let mut answer = http_get(admin, path).await;
                // A machine that stalls for 2 s delays the leases, so readiness is a time limit too.
                while answer.as_ref().is_some_and(|answer| answer.status == 503)
                    && start.elapsed() < time_limit(Duration::ZERO)
                {
                    tokio::time::sleep(PROBE_EVERY).await;
                    answer = http_get(admin, path).await;
                }
                let status = answer.as_ref().map(|answer| answer.status);
                assert_eq!(
                    status,
                    Some(200),
                    "{admin}{path} after {:?}: {}",
                    start.elapsed(),
                    answer.as_ref().map_or("", |answer| &answer.body)
                );
                if path == "/metrics" {
                    let metrics = answer.map(|answer| answer.body).unwrap_or_default();
                    let (now, earlier) = (counters(&metrics), counters(before));
                    for (series, value) in earlier {
                        assert!(now[series] >= value, "{admin}: {series} was {value}");
                    }
                    *before = metrics;
                }
            }
        }
        looks.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(PROBE_EVERY).await;
    }
}

/// Sets the clock of one node after the other.
async fn set_clocks(cluster: &ServedCluster, end: Instant, clocks: bool) {
    for (turn, offset) in OFFSETS.iter().cycle().enumerate() {
        if Instant::now() >= end {
            break;
        }
        if clocks {
            cluster.set_clock(turn % 3, *offset);
        }
        tokio::time::sleep(CLOCK_EVERY).await;
    }
}

#[test]
fn everything_at_once_loses_nothing_and_keeps_no_publisher_waiting() {
    let disturb = Disturbances::chosen();
    let lasts = Duration::from_secs(if long() { 600 } else { 20 });
    let own_files = raise_own_files();
    assert!(
        !disturb.files || own_files > CROWD + 500,
        "this test needs more files than {own_files}: raise the hard limit (ulimit -Hn)"
    );
    run_test(lasts + Duration::from_secs(240), async move {
        let folder = Temporary::new("everything-program");
        let program = Surroundings {
            files: disturb.files.then_some(FILES),
            stopped_log: disturb.log,
        };
        let mainstay = if disturb.clocks {
            shiftable_mainstay()
        } else {
            mainstay()
        };
        let program = program.program(&mainstay, folder.path());
        let cluster =
            ServedCluster::start_program(&program, "everything", 3, &with_long_timeouts("")).await;
        let (addresses, login) = (
            (0..3).map(|node| cluster.mqtt(node)).collect::<Vec<_>>(),
            cluster.broker(),
        );
        let traffic = Traffic::start(&addresses, &login).await;
        let (watch, start) = (Watch::start(), Instant::now());
        let (looks, naps) = (Arc::<AtomicUsize>::default(), Arc::<AtomicUsize>::default());

        let mut pictures = Load::new(traffic.ledger());
        let mut others = JoinSet::new();
        for (node, address) in addresses.iter().enumerate() {
            pictures.subscriber(Subscriber {
                name: format!("viewer-n{node}"),
                address: address.clone(),
                login: login.clone(),
                prefix: "pictures/".into(),
            });
        }
        let (mut publishing, over) = (JoinSet::new(), Arc::<AtomicBool>::default());
        for (node, address) in addresses.iter().enumerate() {
            let (ledger, over) = (Arc::clone(traffic.ledger()), Arc::clone(&over));
            publishing.spawn(publish_pictures(
                ledger,
                address.clone(),
                login.clone(),
                node,
                over,
            ));
            if disturb.sleeper {
                others.spawn(sleep_always(
                    address.clone(),
                    login.clone(),
                    Arc::clone(&naps),
                ));
            }
        }
        let ledger = traffic.ledger();
        let steady = || async {
            (ledger.standing(|_| true) + ledger.publishing(|_| true) == STEADY).then_some(())
        };
        until(
            "live clients are connected",
            Duration::from_secs(30),
            steady,
        )
        .await;
        let admins = (0..3).map(|node| cluster.admin(node)).collect();
        others.spawn(probe_always(admins, Arc::clone(&looks)));
        let excess =
            ExcessClients::start(if disturb.files { CROWD } else { 0 }, &addresses, &login);

        set_clocks(&cluster, start + lasts, disturb.clocks).await;

        if let Some(ended) = others.try_join_next() {
            ended.expect("the probes are answered");
        }
        over.store(true, Ordering::Relaxed);
        publishing.join_all().await;
        let (wait, stall) = (
            traffic.longest_wait(start),
            watch.longest(start, Instant::now()),
        );
        let mut counted = [0, 0];
        for node in 0..3 {
            let admin = cluster.admin(node);
            for (sum, name) in counted.iter_mut().zip([
                "mainstay_connection_rejected_total",
                "mainstay_log_lines_dropped_total",
            ]) {
                *sum += metric(&admin, name).await.unwrap_or_default() as usize;
            }
        }
        println!(
            "{disturb:?} for {lasts:?}: {} of the excess clients are connected, {} tries refused, {} closed later; the nodes counted \
             {} refused and {} log lines dropped; {} naps; probes answered {} times",
            excess.connected(),
            excess.refused(),
            excess.ended(),
            counted[0],
            counted[1],
            naps.load(Ordering::Relaxed),
            looks.load(Ordering::Relaxed),
        );
        println!("longest wait of a publisher {wait:.2?} (own stall {stall:.2?})");
        let made = traffic.ledger().connections(|_| true);
        assert_eq!(made, STEADY, "a live client was closed and came back");
        drop((excess, others));
        let account = traffic.end().await;
        pictures.end().await;
        println!("{account}");
        let wait = wait.max(account.longest_wait());
        assert!(
            wait <= time_limit(LONGEST_WAIT),
            "a publisher waited for {wait:.2?}"
        );
    });
}
