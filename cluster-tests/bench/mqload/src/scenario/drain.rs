//! The members of a shared subscription take a backlog that `give` has published.

use super::*;

/// Expects `--messages` from each of `--n` publishers, and ends when all have arrived or none does for `--patience`.
pub fn drain(a: &Args) -> Result<Value, String> {
    let cx = Cx::new(a)?;
    let (publishers, each): (usize, u32) = (a.num("n", 16)?, a.num("messages", 10)?);
    let filter = a.get("sub-topic").ok_or("drain needs --sub-topic")?;
    let patience = Duration::from_secs_f64(a.num("patience", 20.0)?);
    let total = publishers as u64 * u64::from(each);
    let sh = Shared::new(0, 1, 1);
    let mut e = Engine::new(sh.clone(), 0, cx.tls.clone());
    e.group = Some(Group::new(publishers, each, a.num("size", 64)?));
    for i in 0..a.num("members", 9)? {
        let mut s = cx.spec("s", i, i)?;
        let filters = vec![fill(filter, i, 0, "s", &cx.run)];
        s.sub = Some(Box::new(SubState { filters, qos: 1, many: true, ..Default::default() }));
        e.pending.push_back(s);
    }
    let members = e.pending.len();
    let distinct = |e: &Engine| e.group.as_ref().map_or(0, |group| group.distinct);
    let is_done = |e: &Engine| distinct(e) == total && sh.ready.load(Relaxed) == members;
    let m0 = mark(&sh, &cx.pids);
    while !is_done(&e) && e.dead == 0 && Duration::from_nanos(sh.now() - e.last_recv) < patience {
        e.step(Duration::from_millis(10));
    }
    let m1 = mark(&sh, &cx.pids);
    if e.suback_fail > 0 {
        return Err(format!("{} subscriptions were refused", e.suback_fail));
    }
    let (received, dt) = (distinct(&e), (m1.t - m0.t).as_secs_f64());
    let mut m = cx.head("drain");
    let mut put = |k: &str, v: Value| {
        m.insert(k.into(), v);
    };
    put("messages", json!(total));
    put("lost", json!(total - received));
    put("dup", json!(sh.sum(|s| &s.dup)));
    put("out_of_order", json!(sh.sum(|s| &s.ooo)));
    put("corrupt", json!(e.group.as_ref().map(|group| group.corrupt)));
    put("shares", json!(e.shares()));
    put("secs", json!(r3(dt)));
    put("per_s", json!(r1(received as f64 / dt)));
    if !cx.pids.is_empty() {
        put("broker_us_per_dlv", json!(r3(m1.cpu.sub(&m0.cpu).total() * 1e6 / received.max(1) as f64)));
    }
    put("conn_lost", json!(e.dead));
    if let Some(error) = &e.last_error {
        put("last_error", json!(error));
    }
    e.close_all();
    Ok(Value::Object(m))
}
