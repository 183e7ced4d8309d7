//! The work of control for a command, its effects and a tick does not grow with the state; see `state/replica/cost_test.rs`.
//!
//! Control leads, and runs the incarnation that has all connections, groups and integrations of the state.

use super::{Control, Output, testing::TestCluster};
use crate::{
    cluster::shard_messages::{ControlRequest, ShardEvent},
    counted_maps::count_visits,
    ids::{NodeId, NodeSlot},
    state::replica::{
        AppliedEntry, Effect, Entry, Replica,
        cost_test::{Run, SAMPLES, growth, is_exception},
    },
    time::Moment,
};

const NOW: Moment = Moment(10_000);

/// States with data groups are left out: there, each routing table lists all held spools, and the leader looks at all spools for a switch.
#[test]
fn the_work_of_control_does_not_grow_with_the_state() {
    let is_of_metadata_log = |run: &Run| run.before.nodes().next().is_some();
    let samples = SAMPLES
        .iter()
        .filter(|sample| !sample.has_data_groups && is_of_metadata_log(&sample.runs[0]))
        .filter(|sample| sample.runs[0].after.data_groups().is_unused());
    let mut controls = SAMPLES[0].runs.each_ref().map(start);
    let mut faults = Vec::new();
    for sample in samples {
        let visits = std::array::from_fn(|size| {
            let (control, run) = (&mut controls[size], &sample.runs[size]);
            handle(control, Vec::new(), &run.before);

            count_visits(|| handle(control, run.applied.effects.clone(), &run.after)).1
        });
        for with in growth(visits).filter(|with| !is_exception(sample.name, *with)) {
            faults.push(format!("{}: grows with {with:?}, {visits:?}", sample.name));
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

fn start(run: &Run) -> Control {
    let mut control = TestCluster::new(1).nodes.remove(0).control;
    control.handle_tick(NOW);
    let nonce = std::iter::from_fn(|| control.poll_output()).find_map(|output| match output {
        Output::Propose { entry, .. } if let Entry::NodeUp { nonce, .. } = *entry => Some(nonce),
        _ => None,
    });
    let up = Effect::NodeUp {
        node: NodeId(1),
        slot: NodeSlot(0),
        incarnation: run.node,
        nonce: nonce.unwrap(),
    };
    let assignments = run
        .before
        .integrations()
        .iter()
        .map(|(one, _)| Effect::SpoolChanged(one.spool));
    handle(
        &mut control,
        [up].into_iter().chain(assignments).collect(),
        &run.before,
    );
    control.handle_leadership(NOW, true, 1);
    control
}

/// Control handles an applied entry and a tick, and the shards adopt its routing table.
fn handle(control: &mut Control, mut effects: Vec<Effect>, state: &Replica) {
    // This control has not proposed the command.
    effects.retain(|effect| !matches!(effect, Effect::Answer { .. }));
    control.handle_applied(
        NOW,
        vec![AppliedEntry {
            index: state.applied(),
            effects,
        }],
        state.clone(),
    );
    control.handle_tick(NOW);
    control.next_deadline();
    while let Some(output) = control.poll_output() {
        if let Output::Shard(shard, ShardEvent::AdoptTable(table)) = output {
            control.handle_request(NOW, shard, ControlRequest::TableAdopted(table.index));
        }
    }
    assert!(control.incarnation().is_some());
}
