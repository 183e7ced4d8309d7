//! Publishers and subscribers that run for a time: pubsub, fanout, fanin, group, rate and publish.

use super::*;

#[derive(PartialEq, Clone, Copy)]
pub enum Kind {
    Pubsub,
    Fanout,
    Fanin,
    Group,
    Rate,
    Publish,
}

/// pubsub, fanout, fanin, group, rate and publish.
pub fn traffic(a: &Args, kind: Kind) -> Result<Value, String> {
    let cx = Cx::new(a)?;
    let n: u64 = a.num("n", if kind == Kind::Rate { 100 } else { 10 })?;
    let qos: u8 = a.num("qos", u8::from(kind == Kind::Publish))?;
    if kind == Kind::Publish && qos == 0 {
        return Err("publish needs --qos 1 or 2".into());
    }
    let sub_qos: u8 = a.num("sub-qos", qos)?;
    if qos > 2 || sub_qos > 2 {
        return Err("--qos and --sub-qos are 0, 1 or 2".into());
    }
    let size: usize = a.num("size", 64)?;
    let window: u64 = a.num("window", if kind == Kind::Fanin { 1 } else { 64 })?;
    let secs: f64 = a.num("secs", 5.0)?;
    let warm: f64 = a.num("warmup", 1.0)?;
    let drain: f64 = a.num("drain", 2.0)?;
    let linger = Duration::try_from_secs_f64(a.num("linger", 0.0)?).map_err(|e| format!("--linger: {e}"))?;
    let threads: usize = a.num("threads", 1usize)?.max(1);
    if kind == Kind::Group && threads > 1 {
        return Err("group runs on one thread".into());
    }
    let rate: f64 = a.num("rate", 10_000.0)?;
    let is_open = kind == Kind::Rate || a.get("rate").is_some();
    let tick = cx.tick()?;
    let subs: u64 = a.num("subs", 1)?;
    if subs == 0 || subs > 1 && kind != Kind::Fanin {
        return Err("--subs is for fanin, and at least 1".into());
    }
    let fanout_pubs: u64 = a.num("pubs", 1)?;
    if fanout_pubs == 0 || fanout_pubs > 1 && kind != Kind::Fanout {
        return Err("--pubs is for fanout, and at least 1".into());
    }
    let messages: Option<u64> = a.get("messages").map(|_| a.num("messages", 0)).transpose()?;
    if is_open && messages.is_some() {
        return Err("--messages does not go with a rate".into());
    }
    let (np, ns, fan) = match kind {
        Kind::Pubsub | Kind::Rate => (n, n, 1),
        Kind::Fanout => (fanout_pubs, n, n),
        Kind::Fanin => (n, subs, 1),
        Kind::Group => (n, a.num("members", 9)?, 1),
        Kind::Publish => (n, 0, 1),
    };
    let run = cx.run.clone();
    let topic = a.get("topic").unwrap_or(if subs > 1 { "b/{run}/{k}/{iii}" } else { "b/{run}/{i}" });
    let filter = match (a.get("sub-topic"), kind) {
        (Some(t), _) => t.to_string(),
        (None, Kind::Fanin) if topic == "b/{run}/{k}/{iii}" => "b/{run}/{i}/+".into(),
        (None, Kind::Fanin) if topic == "b/{run}/{i}" => "b/{run}/+".into(),
        (None, Kind::Fanin) if topic.contains("{i}") => return Err("fanin with --topic needs --sub-topic".into()),
        (None, Kind::Group) if topic == "b/{run}/{i}" => "$share/{run}/b/{run}/+".into(),
        (None, Kind::Group) => return Err("group with --topic needs --sub-topic".into()),
        (None, _) => topic.to_string(),
    };
    let sh = Shared::new(np as usize, fan, threads);
    let mut engines: Vec<Engine> = (0..threads).map(|t| Engine::new(sh.clone(), t, cx.tls.clone())).collect();
    for e in engines.iter_mut() {
        e.ws = a.get("ws").map(str::to_string);
        e.blast = a.flag("no-window");
        e.scan_all = threads > 1 && matches!(kind, Kind::Fanin | Kind::Fanout);
        e.group = (kind == Kind::Group).then(|| Group::new(np as usize, u32::MAX, size));
        e.connect_limit = a.num("concurrency", 32)?;
    }
    let mut per = vec![0u64; threads];
    for i in 0..ns {
        let mut s = cx.spec("s", i, i)?;
        let filters = match (a.get("sub-topic"), kind) {
            (None, Kind::Fanout) => (0..np).map(|publisher| fill(topic, publisher, 0, "p", &run)).collect(),
            _ => vec![fill(&filter, i, 0, "s", &run)],
        };
        s.sub = Some(Box::new(SubState {
            filters,
            qos: sub_qos,
            per_packet: 1,
            sub_window: 1,
            many: matches!(kind, Kind::Fanin | Kind::Group | Kind::Fanout),
            ..Default::default()
        }));
        engines[i as usize % threads].pending.push_back(s);
    }
    for i in 0..np {
        let mut s = cx.spec("p", i, ns + i)?;
        let mut p = PubState::new(i as u32, fill(topic, i, subscriber_of(i, subs), "p", &run), qos, size, window);
        p.limit = messages.unwrap_or(u64::MAX);
        p.on_delivery = kind != Kind::Publish;
        if kind == Kind::Publish || is_open && qos > 0 {
            p.unacked = Some(Default::default());
        }
        s.publ = Some(Box::new(p));
        let t = i as usize % threads;
        per[t] += 1;
        engines[t].pending.push_back(s);
    }
    if is_open {
        for (t, e) in engines.iter_mut().enumerate() {
            let r = rate * per[t] as f64 / np as f64;
            e.open = Some(Open {
                interval_ns: 1e9 / r.max(1e-9),
                tick_ns: tick,
                next: 0.0,
                rr: 0,
                started: false,
                spin: a.flag("spin"),
            });
        }
    }
    procfs::reset_peak(&cx.pids);
    let rss0 = procfs::rss(&cx.pids);
    let mut handles = vec![];
    for mut e in engines {
        handles.push(std::thread::spawn(move || {
            while e.shared.phase.load(Relaxed) != EXIT {
                e.step(Duration::from_millis(10));
            }
            let shares = e.shares();
            e.close_all();
            (e, shares)
        }));
    }
    let t0 = Instant::now();
    let limit: f64 = a.num("connect-timeout", 60.0)?;
    let all = (np + ns) as usize;
    let mut failed = None;
    while sh.ready.load(Relaxed) < all {
        std::thread::sleep(Duration::from_millis(5));
        let errs = sh.sum(|s| &s.errors);
        if t0.elapsed().as_secs_f64() > limit || errs > 0 {
            failed = Some(format!("{} of {} clients ready, {} errors", sh.ready.load(Relaxed), all, errs));
            break;
        }
    }
    if let Some(f) = failed {
        sh.phase.store(EXIT, Relaxed);
        let mut why = None;
        for h in handles {
            why = why.or(h.join().ok().and_then(|(e, _)| e.last_error));
        }
        return Err(format!("{f}; {}", why.unwrap_or_default()));
    }
    let counters = Counters::read(a.all("metrics"), a.all("counters"))?;
    let written = cx.written()?;
    // With ticks, the measurement starts and ends just before one, so that it covers whole bursts.
    let sleep = |seconds: f64| {
        let end = sh.now() + (seconds * 1e9) as u64;
        let end = tick.map_or(end, |tick| end.next_multiple_of(tick) - tick / 20);
        std::thread::sleep(Duration::from_nanos(end.saturating_sub(sh.now())));
    };
    sh.phase.store(WARM, Relaxed);
    sleep(warm);
    let wakeups = procfs::Wakeups::read(&cx.pids);
    let m0 = mark(&sh, &cx.pids);
    sh.phase.store(MEASURE, Relaxed);
    match messages {
        None => sleep(secs),
        Some(each) => {
            while sh.sum(|s| &s.sent) < np * each && sh.sum(|s| &s.closed) == 0 {
                std::thread::sleep(Duration::from_millis(5));
            }
        }
    }
    let m1 = mark(&sh, &cx.pids);
    let wakeups = procfs::Wakeups::read(&cx.pids).since(&wakeups);
    sh.phase.store(DRAIN, Relaxed);
    let (mut last, mut lt) = (0, Instant::now());
    loop {
        std::thread::sleep(Duration::from_millis(20));
        let r = sh.sum(|s| &s.recv);
        if r != last {
            last = r;
            lt = Instant::now();
        }
        if r.saturating_sub(sh.sum(|s| &s.dup)) >= sh.sum(|s| &s.sent) * fan || lt.elapsed().as_secs_f64() > drain {
            break;
        }
    }
    std::thread::sleep(linger);
    let peak = procfs::peak(&cx.pids);
    let written = cx.written_since(written)?;
    let counters = counters.since()?;
    sh.phase.store(EXIT, Relaxed);
    let (mut lat, mut puback, mut lag) = (Hist::new(), Hist::new(), Hist::new());
    let mut last_error = None;
    let (mut receive_maximum, mut wrong_properties) = (u16::MAX, 0);
    let mut group = None;
    for h in handles {
        let (mut e, shares) = h.join().map_err(|_| "worker panicked")?;
        if e.suback_fail > 0 {
            return Err(format!("{} subscriptions were refused", e.suback_fail));
        }
        group = e.group.take().map(|group| (group, shares));
        lat.merge(if kind == Kind::Publish { &e.puback_lat } else { &e.lat });
        puback.merge(&e.puback_lat);
        lag.merge(&e.lag);
        receive_maximum = receive_maximum.min(e.receive_maximum);
        wrong_properties += e.wrong_properties;
        last_error = last_error.or(e.last_error.clone());
    }
    let dt = (m1.t - m0.t).as_secs_f64();
    let sent = sh.sum(|s| &s.sent);
    let recv = sh.sum(|s| &s.recv);
    let dup = sh.sum(|s| &s.dup);
    let pubs = (m1.sent - m0.sent) as f64;
    let dlv = (m1.recv - m0.recv) as f64;
    let cpu = m1.cpu.sub(&m0.cpu);
    let own = m1.own - m0.own;
    let name = match kind {
        Kind::Pubsub => "pubsub",
        Kind::Fanout => "fanout",
        Kind::Fanin => "fanin",
        Kind::Group => "group",
        Kind::Rate => "rate",
        Kind::Publish => "publish",
    };
    let mut m = cx.head(name);
    m.extend(written);
    m.extend(counters);
    let mut put = |k: &str, v: Value| {
        m.insert(k.into(), v);
    };
    put("pubs", json!(np));
    put("subs", json!(ns));
    put("qos", json!(qos));
    put("size", json!(size.max(MIN_PAYLOAD)));
    put("tls", json!(cx.tls.is_some()));
    put("ws", json!(a.get("ws").is_some()));
    if is_open {
        put("rate", json!(rate));
    } else {
        put("window", if a.flag("no-window") { json!("none") } else { json!(window) });
    }
    put("secs", json!(r3(dt)));
    put("pub_per_s", json!(r1(pubs / dt)));
    put("dlv_per_s", json!(r1(dlv / dt)));
    put("sent", json!(sent));
    put("received", json!(recv));
    let distinct = group.as_ref().map_or(recv - dup, |(group, _)| group.distinct);
    put("lost", json!((sent * fan) as i64 - distinct as i64));
    put("dup", json!(dup));
    put("out_of_order", json!(sh.sum(|s| &s.ooo)));
    if let Some((group, shares)) = group {
        put("corrupt", json!(group.corrupt));
        put("shares", json!(shares));
    }
    if cx.protocol != Protocol::V3 {
        put("receive_maximum", json!(receive_maximum));
        put("wrong_properties", json!(wrong_properties));
    }
    put("lat_p50_us", json!(us(lat.q(0.5))));
    put("lat_p99_us", json!(us(lat.q(0.99))));
    put("lat_p999_us", json!(us(lat.q(0.999))));
    put("lat_max_us", json!(us(lat.max)));
    if puback.n > 0 {
        put("puback_p50_us", json!(us(puback.q(0.5))));
        put("puback_p99_us", json!(us(puback.q(0.99))));
    }
    if is_open {
        put("gen_lag_p50_us", json!(us(lag.q(0.5))));
        put("gen_lag_p99_us", json!(us(lag.q(0.99))));
        put("gen_lag_p999_us", json!(us(lag.q(0.999))));
    }
    if !cx.pids.is_empty() {
        put("broker_cpu_s", json!(r3(cpu.total())));
        put("node_cpu_us", node_cpu_us(&m0, &m1));
        put("broker_user_s", json!(r3(cpu.user)));
        put("broker_sys_s", json!(r3(cpu.sys)));
        put("broker_cores", json!(r3(cpu.total() / dt)));
        put("broker_us_per_dlv", json!(r3(cpu.total() * 1e6 / dlv.max(1.0))));
        put("broker_us_per_pub", json!(r3(cpu.total() * 1e6 / pubs.max(1.0))));
        put("broker_wakeups_per_dlv", json!(r3(wakeups as f64 / dlv.max(1.0))));
        put("rss_start_mb", json!(mb(rss0)));
        put("rss_peak_mb", json!(mb(peak)));
    }
    put("gen_cores", json!(r3(own / dt)));
    put("gen_us_per_dlv", json!(r3(own * 1e6 / dlv.max(1.0))));
    let (other, steal) = noise(&m0, &m1);
    put("other_cores", json!(other));
    put("steal_cores", json!(steal));
    put("window_resets", json!(sh.sum(|s| &s.resets)));
    put("conn_lost", json!(sh.sum(|s| &s.closed)));
    if sh.sum(|s| &s.closed) > 0 {
        put("last_error", json!(last_error));
    }
    Ok(Value::Object(m))
}

/// With one subscriber per address, each address's publishers are spread evenly over the subscribers of the others.
fn subscriber_of(publisher: u64, subs: u64) -> u64 {
    (publisher + 1 + publisher / subs % (subs - 1).max(1)) % subs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn publishers_are_spread_evenly_over_the_other_nodes() {
        for nodes in [3, 6, 9] {
            for (from, to) in (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to))) {
                let count = (0..40 * nodes).filter(|i| i % nodes == from && subscriber_of(*i, nodes) == to).count();
                assert_eq!(count as u64, if from == to { 0 } else { 40 / (nodes - 1) });
            }
        }
        assert_eq!(subscriber_of(7, 1), 0);
    }
}
