use mainstay_core::{ids::LogPosition, time::Moment};

use super::schedule::{
    Schedule,
    Trigger::{self, Login, Timer},
};

fn starts(schedule: &mut Schedule, version: u64, trigger: Trigger, second: u64) -> bool {
    let started = schedule.start(LogPosition(version), trigger, Moment(second * 1000));
    started.is_some()
}

#[test]
fn the_timer_fetches_at_once_then_hourly_and_each_minute_after_a_failure() {
    let schedule = &mut Schedule::default();
    assert!(starts(schedule, 1, Timer, 0));
    assert!(!starts(schedule, 1, Timer, 59));
    assert!(starts(schedule, 1, Timer, 60));
    schedule.succeeded(Moment(60_000));
    assert!(!starts(schedule, 1, Timer, 3659));
    assert!(starts(schedule, 1, Timer, 3660));
    assert!(starts(schedule, 2, Timer, 3661));
}

#[test]
fn logins_cause_one_fetch_a_minute_beside_those_that_are_due() {
    for first in [Timer, Login] {
        let schedule = &mut Schedule::default();
        assert!(starts(schedule, 1, first, 0));
        schedule.succeeded(Moment(0));
        assert!(starts(schedule, 1, Login, 1));
        schedule.succeeded(Moment(1000));
        assert!(!starts(schedule, 1, Login, 60));
        assert!(starts(schedule, 1, Login, 61));
    }
}
