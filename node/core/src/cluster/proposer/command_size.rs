//! About how many bytes a command takes, in memory and in a log entry.
//!
//! The proposer needs it for its bounds. The exact size would need another encoding of each command.

use crate::state::replica::{Claim, Command, SessionUpdate};

/// Names, keys and positions of one command, rounded up.
const FIXED: usize = 96;

/// At least the encoded size, for all but extreme settings of a resource.
pub(super) fn of(command: &Command) -> usize {
    FIXED
        + match command {
            Command::WithToken { command, .. } => of(command),
            Command::Change(change) => change.bytes(),
            Command::Claim(claim) => of_claim(claim),
            Command::ClaimAt { claim, .. } => of_claim(claim) + 32,
            Command::ClaimWithGrant(one) => of_claim(&one.claim) + 32 + one.grant.bytes(),
            Command::ClaimDated(one) => {
                of_claim(&one.claim) + 64 + one.grant.as_ref().map_or(0, |grant| grant.bytes())
            }
            Command::KeepRetained { topics, .. } => {
                topics.iter().map(|topic| topic.as_str().len() + 2).sum()
            }
            Command::File(command) => command.bytes(),
            Command::ReleaseFenced(release) => release.key.client_id.0.len(),
            Command::Evacuate { nodes, .. } => nodes.len() * 10,
            Command::EndSession(end) => end.key.client_id.0.len(),
            Command::UpdatePositions { updates, .. } => {
                updates.iter().map(|one| one.key.bytes()).sum()
            }
            Command::Forwarded(report)
            | Command::ForwardedFrom(_, report, _)
            | Command::ForwardedWithReplay(_, report, ..) => report.bytes(),
            Command::DataGroups(edit) => edit.bytes(),
            Command::Release { key, .. }
            | Command::ReleaseAt { key, .. }
            | Command::DropWill { key, .. } => key.client_id.0.len(),
            Command::AddInterest { filter, .. } | Command::RemoveInterest { filter, .. } => {
                filter.as_str().len()
            }
            Command::Publish(message) => {
                let publisher = message.site().map_or(0, |site| site.client_id.0.len());
                message.topic.as_str().len() + message.body.bytes() + publisher
            }
            Command::EndNode { .. }
            | Command::Sweep { .. }
            | Command::Expire { .. }
            | Command::RaiseLevel { .. }
            | Command::AdvanceClock { .. }
            | Command::LimitSpaces(_)
            | Command::SetWallClock(_)
            | Command::RecordBackup(_)
            | Command::RecordFollower(_)
            | Command::LimitSessions(_)
            | Command::LimitSpools { .. }
            | Command::ReportDisk { .. }
            | Command::SkipChunk(_)
            | Command::DeleteGroup(_)
            | Command::RemoveMember { .. }
            | Command::ForgetNode { .. } => 0,
            Command::UpdateSession { update, .. } => of_update(update),
            Command::JoinGroup(join) | Command::JoinGroupWithMaxPacket(join, _) => {
                let name = &join.subscription.name;
                let filters = name
                    .canonical
                    .iter()
                    .chain(&name.aliased)
                    .chain([&name.asked, &name.filter]);
                filters.map(|filter| filter.as_str().len() + 8).sum()
            }
            Command::LeaveGroup { asked, .. } => asked.as_str().len(),
            Command::Append { block, .. } => block.data.len(),
            Command::Progress { done, .. } => done.len() * 20,
        }
}

fn of_update(update: &SessionUpdate) -> usize {
    match update {
        SessionUpdate::Subscribe(subscriptions) => subscriptions
            .iter()
            .flat_map(|one| one.canonical.iter().chain(&one.aliased).chain([&one.asked]))
            .map(|filter| filter.as_str().len() + 8)
            .sum(),
        SessionUpdate::Unsubscribe(filters) => {
            filters.iter().map(|filter| filter.as_str().len() + 8).sum()
        }
        SessionUpdate::Receive(positions) | SessionUpdate::Forget(positions) => {
            positions.len() * 10
        }
        SessionUpdate::Consume(_)
        | SessionUpdate::Renumber(..)
        | SessionUpdate::ScanRetained
        | SessionUpdate::WidenWindow
        | SessionUpdate::ReleasePacketId(_) => 0,
    }
}

fn of_claim(claim: &Claim) -> usize {
    let will = claim.will.as_ref();
    claim.key.client_id.0.len()
        + will.map_or(0, |will| will.topic.as_str().len() + will.body.bytes())
}
