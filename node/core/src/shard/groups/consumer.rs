//! The consumer of a group's partition: it gives each record to one member, and collects the acknowledgements.
//!
//! - A record that was read is unacknowledged at one member, parked, withheld, or done.
//! - A member's credit returns only when the log has its acknowledgements. So a new consumer, which starts from the
//!   log's progress, repeats at most one window of each member.
//! - Where order is kept, the unacknowledged records of one key are all at one member, and later ones are parked until
//!   that member has credit or has none of the key left.
//! - During a switch, the records of a key are parked while the former generation has some of it.
//! - A record that may exceed a member's Maximum Packet Size waits for a member with the largest size of the group.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    ops::Range,
    sync::Arc,
};

use crate::{
    limits::CHUNK_BYTES,
    protocol::{body::Remaining, codec::QoS, reason::DropReason, topic::HashKey},
    session::SessionBug,
    shard::{
        counters::Counters,
        groups::{
            envelope::{self, Channel, Header, Kind, ShardAddress},
            withheld_records::WithheldRecords,
        },
    },
    state::{
        data_groups::{KeyReports, RemainingKeys, SwitchRole},
        groups::{Group, MemberAddress},
        injected_bug::InjectedBug,
        spools::{Partition, PartitionId, SpoolReader, SpoolRecord},
    },
    time::{MessageTime, Moment},
};

/// The consumers of a shard divide this among them: see [`Dispatch::share`].
const SHARD_BYTES: usize = 32 * 1024 * 1024;
/// With less, a chunk would be read from its file too often.
const MIN_SHARE: usize = 128 * 1024;
/// How many shares a consumer reads past keys whose member has no credit.
const PARKED_SHARES: usize = 4;
/// An envelope is larger only if it has a single record.
const ENVELOPE_BYTES: usize = 64 * 1024;
/// A PUBLISH is at most this much larger than its record.
const PACKET_OVERHEAD: u32 = 16;
/// Each run of records that is left behind costs memory, and time in apply. Beyond this many the group waits.
const MAX_GAPS: usize = 65_536;
/// No further withheld records are dropped while so many offsets wait for the log.
const MAX_DONE: usize = 16_384;

#[derive(Debug)]
pub(super) struct Consumer {
    id: PartitionId,
    address: ShardAddress,
    pub(super) group: Arc<Group>,
    pub(super) reader: SpoolReader,
    /// An earlier consumer may have sent the records below this offset, so those at QoS 0 are dropped [MQTT-4.3.1-1].
    inherited_below: u64,
    /// An index stays while the member has outstanding records.
    members: Vec<Recipient>,
    /// Where the search for the next member starts.
    turn: usize,
    /// Parked records that may go to any member.
    returned: BTreeMap<u64, Entry>,
    keys: HashMap<u64, Key, HashKey>,
    /// Keys with parked records and no holder.
    free_keys: VecDeque<u64>,
    /// Like `returned` and `free_keys`, but only for members with the largest Maximum Packet Size.
    large: VecDeque<Entry>,
    large_keys: VecDeque<u64>,
    /// Such records were left in the spool, so the reader has to start again when a member can take them.
    has_skipped: bool,
    parked_bytes: usize,
    withheld: WithheldRecords,
    /// The highest offset that was sent. It has overtaken the withheld records below it.
    last_sent: u64,
    /// Offsets that the log has not been told of.
    done: Vec<u64>,
    /// An offset of the progress that the log has not applied yet. There is one at a time, so load makes them larger.
    committing: Option<u64>,
    switch: SwitchRole,
    pub(super) key_reports: KeyReports,
    bug: InjectedBug<SessionBug>,
}

#[derive(Debug)]
struct Entry {
    offset: u64,
    /// `None` where order is not kept.
    key: Option<u64>,
    record: Box<[u8]>,
}

#[derive(Debug, Default)]
struct Key {
    /// The member with unacknowledged records of this key, and how many.
    holder: Option<(usize, u32)>,
    /// In the order of their offsets.
    parked: VecDeque<Entry>,
    /// Its records stay in the spool, behind a large one.
    is_skipped: bool,
}

#[derive(Debug)]
struct Recipient {
    address: MemberAddress,
    window: usize,
    /// `usize::MAX` if no member takes larger packets. Its shard then drops what is too large.
    max_record: usize,
    /// The group has it as connected.
    is_listed: bool,
    /// This shard knows its node to be running.
    is_reachable: bool,
    /// It has returned a record, which the log may not show yet.
    has_left: bool,
    /// It has declined a record.
    is_busy: bool,
    unacked: VecDeque<Entry>,
    unacked_bytes: usize,
    /// Its acknowledgements in `done`, and in the progress that is being committed.
    acked: usize,
    committing: usize,
    /// Keys that it holds, or held, and that have parked records.
    blocked_keys: VecDeque<u64>,
    envelopes: Vec<Vec<u8>>,
}

/// What one call of [`Consumer::dispatch`] works with.
pub(super) struct Dispatch<'a> {
    pub(super) now: Moment,
    pub(super) time: MessageTime,
    pub(super) is_ordered: bool,
    /// Whether the spool is full, so that no later record can come to overtake withheld ones.
    pub(super) holds_publishers: bool,
    /// Bytes that one member may leave unacknowledged, however large its window is, and that the reader keeps of a chunk.
    pub(super) share: usize,
    pub(super) counters: &'a mut Counters,
}

/// [`Dispatch::share`] on a shard with this many consumers.
pub(super) fn share(consumers: usize) -> usize {
    (SHARD_BYTES / consumers.max(1)).clamp(MIN_SHARE, CHUNK_BYTES as usize)
}

impl Consumer {
    pub(super) fn new(
        (id, address): (PartitionId, ShardAddress),
        group: Arc<Group>,
        partition: Arc<Partition>,
        hash: HashKey,
        bug: InjectedBug<SessionBug>,
    ) -> Self {
        let mut consumer = Self {
            id,
            address,
            group,
            inherited_below: partition.next_offset(),
            reader: SpoolReader::new(partition),
            members: Vec::new(),
            turn: 0,
            returned: BTreeMap::new(),
            keys: HashMap::with_hasher(hash),
            free_keys: VecDeque::new(),
            large: VecDeque::new(),
            large_keys: VecDeque::new(),
            has_skipped: false,
            parked_bytes: 0,
            withheld: WithheldRecords::default(),
            last_sent: 0,
            done: Vec::new(),
            committing: None,
            switch: SwitchRole::default(),
            key_reports: KeyReports::default(),
            bug,
        };
        consumer.list_members();
        consumer
    }

    /// Takes a newer replicated state. Returns whether the members may have changed.
    pub(super) fn update(&mut self, group: Arc<Group>, partition: Arc<Partition>) -> bool {
        if self
            .committing
            .take_if(|offset| partition.is_done(*offset))
            .is_some()
        {
            for member in &mut self.members {
                member.committing = 0;
            }
        }
        self.reader.partition = partition;
        let is_changed = !Arc::ptr_eq(&self.group, &group);
        if is_changed {
            self.group = group;
            self.list_members();
        }
        is_changed
    }

    /// The records of the backlog for which no acknowledgement has arrived, committed or not.
    pub(super) fn unacknowledged(&self) -> u64 {
        let committing: usize = self.members.iter().map(|member| member.committing).sum();
        let acknowledged = (self.done.len() + committing) as u64;
        self.reader.partition.pending().saturating_sub(acknowledged)
    }

    pub(super) fn set_switch(&mut self, switch: SwitchRole) {
        if switch == self.switch {
            return;
        }
        self.key_reports.set_closed(switch.is_closed);
        let before = std::mem::replace(&mut self.switch, switch);
        let released = before
            .keys()
            .filter(|key| !self.switch.blocks(*key) && self.keys.contains_key(key));
        self.free_keys.extend(released);
    }

    /// For a closed partition, once every record was read and every acknowledgement is committed.
    pub(super) fn poll_remaining_keys(&mut self, now: Moment) -> Option<RemainingKeys> {
        let records = &self.reader.partition;
        let is_due =
            self.key_reports.is_due(now) && self.done.is_empty() && self.committing.is_none();
        if !is_due || records.pending() == 0 || !self.reader.is_at_end() {
            return None;
        }
        self.key_reports.poll(
            now,
            (self.id, records.next_offset()),
            self.keys.keys().copied(),
        )
    }

    /// Takes back the records of members whose node has ended. Returns how many they are.
    pub(super) fn check_nodes(&mut self, is_running: impl Fn(&MemberAddress) -> bool) -> u64 {
        let mut returned = 0;
        for place in 0..self.members.len() {
            let member = &mut self.members[place];
            member.is_reachable = is_running(&member.address);
            if !member.is_reachable {
                member.unacked_bytes = 0;
                for entry in std::mem::take(&mut member.unacked) {
                    self.take_back(entry);
                    returned += 1;
                }
            }
        }
        returned
    }

    /// Returns how many records came back.
    pub(super) fn handle_receipts(&mut self, header: &Header, items: &[u8]) -> u64 {
        let (Header { kind, channel }, mut returned) = (header, 0);
        for offset in envelope::offsets(items) {
            let member = self.members.get_mut(channel.place);
            let Some(member) = member.filter(|member| member.address == channel.member) else {
                break;
            };
            if *kind == Kind::Ready {
                member.is_busy = false;
                continue;
            }
            let Some(entry) = member.remove(offset) else {
                continue;
            };
            if *kind == Kind::Declined {
                member.is_busy = true;
                self.take_back(entry);
            } else if *kind == Kind::Returned {
                member.has_left = true;
                self.take_back(entry);
                returned += 1;
            } else {
                member.acked += 1;
                self.done.push(offset);
                self.release_key(entry.key);
            }
        }
        returned
    }

    /// Sends records until the members have no credit, or there are none that they may take.
    pub(super) fn dispatch(&mut self, run: &mut Dispatch<'_>) {
        self.drop_withheld(run);
        if self.has_skipped && self.members.iter().any(Recipient::takes_large)
            || self.withheld.is_outdated(run.time)
        {
            // Reading again would repeat what is outstanding.
            if !self.is_settled() {
                return;
            }
            self.forget_parked();
        }
        for place in 0..self.members.len() {
            while self.members[place].has_credit(run.share)
                && let Some(key) = self.members[place].blocked_keys.pop_front()
            {
                if self.holder(key) == Some(place) {
                    self.send_parked(run, key, place);
                }
            }
        }
        self.send_large(run);
        let mut fewest = 0;
        while let Some(place) = self.choose(run, &mut fewest) {
            let before = self.members[place].unacked.len();
            if let Some((_, entry)) = self.returned.pop_first() {
                self.parked_bytes -= entry.bytes();
                self.send(run, entry, place);
            } else if let Some(key) = self.free_keys.pop_front() {
                self.send_parked(run, key, place);
            } else if (self.parked_bytes < PARKED_SHARES * run.share || self.skip_large())
                && let Some((offset, record)) = self.reader.read(run.now)
            {
                self.route(run, offset, record, place);
            } else {
                break;
            }
            self.turn = place + usize::from(self.members[place].unacked.len() > before);
        }
        self.send_large(run);
        self.drop_withheld(run);
        if self.is_settled() && !self.members.iter().any(Recipient::is_active) {
            self.forget_parked();
        }
    }

    pub(super) fn has_withheld(&self) -> bool {
        !self.withheld.is_empty()
    }

    pub(super) fn take_envelopes(&mut self) -> Vec<(Header, Vec<u8>)> {
        let mut all = Vec::new();
        for place in 0..self.members.len() {
            let header = self.header(place);
            let envelopes = self.members[place].envelopes.drain(..);
            all.extend(envelopes.map(|envelope| (header, envelope)));
        }
        all
    }

    /// The offsets to commit, unless earlier ones are being committed.
    pub(super) fn poll_progress(&mut self) -> Option<Vec<Range<u64>>> {
        if self.committing.is_some() {
            return None;
        }
        self.done.sort_unstable();
        let last = *self.done.last()?;
        self.committing = Some(last);
        for member in &mut self.members {
            member.committing = std::mem::take(&mut member.acked);
        }
        if self.bug.has(SessionBug::ProgressPastUnacked) {
            self.done.clear();
            return Some(std::iter::once(0..last + 1).collect());
        }
        let done = std::mem::take(&mut self.done);
        let runs = done.chunk_by(|offset, next| offset + 1 == *next);
        Some(runs.map(|run| run[0]..run[0] + run.len() as u64).collect())
    }

    /// Whether the log has an outcome for every record that was sent and not returned.
    pub(super) fn is_settled(&self) -> bool {
        self.done.is_empty()
            && self.committing.is_none()
            && self.members.iter().all(|member| member.unacked.is_empty())
    }

    fn list_members(&mut self) {
        let connections = self.group.connections();
        // The consumers of a partitioned group share each member's window.
        let share = |window: u16| (window / self.id.generation().partitions()).max(1);
        let mut new: BTreeMap<_, _> = connections
            .map(|one| (one.address, share(one.window)))
            .collect();
        for member in &mut self.members {
            member.is_listed = new.remove(&member.address).is_some();
        }
        let mut new = new.into_iter().map(Recipient::new);
        let unused = |member: &&mut Recipient| !member.is_listed && member.unacked.is_empty();
        for (place, member) in self.members.iter_mut().filter(unused).zip(&mut new) {
            *place = member;
        }
        self.members.extend(new);
        self.limit_records();
    }

    /// Offline members count too, so that a restart of the only one that takes large messages loses none.
    fn limit_records(&mut self) {
        let Group {
            members,
            max_packets,
            ..
        } = &*self.group;
        let is_limited = max_packets.len() == members.len();
        let largest = max_packets.values().max().filter(|_| is_limited);
        let smaller = max_packets.iter().filter(|(_, max)| Some(*max) != largest);
        let limits: BTreeMap<_, _> = smaller
            .filter_map(|(key, max)| {
                Some((
                    members.get(key)?.connection?.address,
                    max.saturating_sub(PACKET_OVERHEAD),
                ))
            })
            .collect();
        for member in &mut self.members {
            member.max_record = limits
                .get(&member.address)
                .map_or(usize::MAX, |max| *max as usize);
        }
    }

    fn send_large(&mut self, run: &mut Dispatch<'_>) {
        while !(self.large.is_empty() && self.large_keys.is_empty()) {
            let members = self.members.iter().enumerate();
            let members = members
                .filter(|(_, one)| one.max_record == usize::MAX && one.has_credit(run.share));
            let Some((place, _)) = members.min_by_key(|(_, one)| one.unacked.len()) else {
                return;
            };
            if let Some(entry) = self.large.pop_front() {
                self.parked_bytes -= entry.bytes();
                self.send(run, entry, place);
            } else if let Some(key) = self.large_keys.pop_front() {
                self.send_parked(run, key, place);
            }
        }
    }

    /// Frees the memory of the large records that no connected member can take, so that they delay only themselves and their
    /// keys. Returns whether there were any.
    #[cold]
    fn skip_large(&mut self) -> bool {
        if self.large.is_empty() && self.large_keys.is_empty()
            || self.members.iter().any(Recipient::takes_large)
            || self.reader.partition.gaps() > MAX_GAPS
        {
            return false;
        }
        let mut skipped = std::mem::take(&mut self.large);
        for key in std::mem::take(&mut self.large_keys) {
            if let Some(state) = self.keys.get_mut(&key) {
                state.is_skipped = true;
                skipped.extend(std::mem::take(&mut state.parked));
            }
        }
        self.parked_bytes -= skipped.iter().map(Entry::bytes).sum::<usize>();
        self.has_skipped = true;
        true
    }

    /// Parks a record that is too large for the chosen member, before all others of its key.
    #[cold]
    fn park_large(&mut self, entry: Entry) {
        self.parked_bytes += entry.bytes();
        let Some(key) = entry.key else {
            return self.large.push_back(entry);
        };
        let state = self.keys.entry(key).or_default();
        state.parked.push_front(entry);
        // Otherwise `release_key` frees it later.
        if state.holder.is_none() {
            self.large_keys.push_back(key);
        }
    }

    /// The member with credit that has the fewest unacknowledged records; of several, the next in turn. None has fewer
    /// than `fewest`, which ends most searches at the first.
    fn choose(&self, run: &Dispatch<'_>, fewest: &mut usize) -> Option<usize> {
        let (count, mut best) = (self.members.len(), None);
        for place in (self.turn..count).chain(0..self.turn.min(count)) {
            let member = &self.members[place];
            let unacked = member.unacked.len();
            if member.has_credit(run.share) && best.is_none_or(|(_, least)| unacked < least) {
                best = Some((place, unacked));
                if unacked <= *fewest {
                    break;
                }
            }
        }
        let (place, unacked) = best?;
        *fewest = unacked;
        Some(place)
    }

    /// Sends a record that was just read to `chosen`, unless its key is taken.
    fn route(&mut self, run: &mut Dispatch<'_>, offset: u64, record: Box<[u8]>, chosen: usize) {
        let key = run
            .is_ordered
            .then(|| SpoolRecord::decode(&record))
            .flatten();
        let key = key.map(|record| record.key);
        let entry = Entry {
            offset,
            key,
            record,
        };
        if let Some(key) = key.filter(|key| self.switch.blocks(*key)) {
            // Without a holder, and not free: `set_switch` frees it.
            self.keys.entry(key).or_default();
        }
        let Some((key, state)) = key.and_then(|key| Some((key, self.keys.get_mut(&key)?))) else {
            return self.send(run, entry, chosen);
        };
        if state.is_skipped {
            return;
        }
        if let Some((holder, _)) = state.holder.filter(|_| state.parked.is_empty()) {
            if self.members[holder].has_credit(run.share) {
                return self.send(run, entry, holder);
            }
            self.members[holder].blocked_keys.push_back(key);
        }
        self.parked_bytes += entry.bytes();
        state.parked.push_back(entry);
    }

    /// `place` has credit, and holds the key unless nobody does.
    fn send_parked(&mut self, run: &mut Dispatch<'_>, key: u64, place: usize) {
        while let Some(state) = self.keys.get_mut(&key) {
            if state.parked.is_empty() {
                if state.holder.is_none() {
                    self.keys.remove(&key);
                }
                return;
            }
            if !self.members[place].has_credit(run.share) {
                // It stays first. If keys took turns, the member would never run out of any, and none could move to an idle one.
                return self.members[place].blocked_keys.push_front(key);
            }
            if let Some(entry) = state.parked.pop_front() {
                self.parked_bytes -= entry.bytes();
                if entry.record.len() > self.members[place].max_record {
                    return self.park_large(entry);
                }
                self.send(run, entry, place);
            }
        }
    }

    fn send(&mut self, run: &mut Dispatch<'_>, entry: Entry, place: usize) {
        // A limit has dropped it while it was parked.
        if self.reader.partition.is_done(entry.offset) {
            return;
        }
        let record = SpoolRecord::decode(&entry.record);
        if record.is_some_and(|record| self.drop_or_withhold(run, entry.offset, &record)) {
            return;
        }
        if entry.record.len() > self.members[place].max_record {
            return self.park_large(entry);
        }
        if let Some(key) = entry.key {
            let state = self.keys.entry(key).or_default();
            state.holder.get_or_insert((place, 0)).1 += 1;
        }
        self.last_sent = self.last_sent.max(entry.offset);
        let header = self.header(place);
        let envelopes = &mut self.members[place].envelopes;
        let is_full = |envelope: &Vec<u8>| envelope.len() + entry.record.len() > ENVELOPE_BYTES;
        if envelopes.last().is_none_or(is_full) {
            envelopes.push(header.encode());
        }
        if let Some(envelope) = envelopes.last_mut() {
            envelope.extend_from_slice(&entry.offset.to_le_bytes());
            // The member goes by the cluster clock.
            match record.and_then(|record| record.aged(run.time)) {
                Some(aged) => aged.encode(envelope),
                None => envelope.extend_from_slice(&entry.record),
            }
        }
        self.members[place].unacked_bytes += entry.bytes();
        self.members[place].unacked.push_back(entry);
    }

    /// Returns `false` if the record may be sent.
    fn drop_or_withhold(
        &mut self,
        run: &mut Dispatch<'_>,
        offset: u64,
        record: &SpoolRecord<'_>,
    ) -> bool {
        let is_inherited = record.qos == QoS::AtMostOnce && offset < self.inherited_below;
        let reason = match record.expiry().filter(|expiry| expiry.is_over(run.time)) {
            Some(expiry) if expiry.remaining(run.time) == Remaining::Withheld => {
                self.withheld.add(offset, expiry, run.time);
                return true;
            }
            Some(_) => DropReason::Expired,
            None if is_inherited => DropReason::SessionEnded,
            None => return false,
        };
        run.counters.dropped(reason, 1);
        self.done.push(offset);
        true
    }

    /// Drops the withheld records that were overtaken or have expired by the cluster clock, or the oldest ones of a full spool.
    fn drop_withheld(&mut self, run: &mut Dispatch<'_>) {
        while self.has_withheld() && self.done.len() < MAX_DONE {
            let makes_room =
                run.holds_publishers && self.is_settled() && !self.withheld.is_outdated(run.time);
            let below = if makes_room { u64::MAX } else { self.last_sent };
            let Some(offsets) = self.withheld.pop(below, run.time.cluster) else {
                return;
            };
            let before = self.done.len();
            let pending = offsets.filter(|offset| !self.reader.partition.is_done(*offset));
            self.done.extend(pending);
            let dropped = (self.done.len() - before) as u64;
            run.counters.dropped(DropReason::Expired, dropped);
        }
    }

    /// Parks a record that a member will not acknowledge.
    fn take_back(&mut self, entry: Entry) {
        let key = entry.key;
        if self.bug.has(SessionBug::DepartedMemberLoses) {
            self.done.push(entry.offset);
            return self.release_key(key);
        }
        self.parked_bytes += entry.bytes();
        match key.and_then(|key| self.keys.get_mut(&key)) {
            Some(Key { parked, .. }) => {
                let at = parked.partition_point(|other| other.offset < entry.offset);
                parked.insert(at, entry);
            }
            None => _ = self.returned.insert(entry.offset, entry),
        }
        self.release_key(key);
    }

    /// The holder of a key has one unacknowledged record less.
    fn release_key(&mut self, key: Option<u64>) {
        let Some((key, state)) = key.and_then(|key| Some((key, self.keys.get_mut(&key)?))) else {
            return;
        };
        let holder = state.holder.map(|(place, unacked)| (place, unacked - 1));
        state.holder = holder.filter(|(_, unacked)| *unacked > 0);
        match (state.holder, state.parked.is_empty()) {
            (Some(_), _) => {}
            (None, true) => _ = self.keys.remove(&key),
            (None, false) => self.free_keys.push_back(key),
        }
    }

    /// Frees the memory of a group that may stay offline for days.
    fn forget_parked(&mut self) {
        self.returned.clear();
        self.keys.clear();
        self.keys.shrink_to_fit();
        self.free_keys = VecDeque::new();
        self.large = VecDeque::new();
        self.large_keys = VecDeque::new();
        self.has_skipped = false;
        self.parked_bytes = 0;
        self.withheld = WithheldRecords::default();
        self.reader.rewind();
    }

    fn holder(&self, key: u64) -> Option<usize> {
        self.keys.get(&key)?.holder.map(|(place, _)| place)
    }

    fn header(&self, place: usize) -> Header {
        let channel = Channel {
            partition: self.id,
            consumer: self.address,
            member: self.members[place].address,
            place,
        };
        Header {
            kind: Kind::Records,
            channel,
        }
    }
}

impl Entry {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.record.len()
    }
}

impl Recipient {
    fn new((address, window): (MemberAddress, u16)) -> Self {
        Self {
            address,
            window: window.into(),
            max_record: usize::MAX,
            is_listed: true,
            is_reachable: false,
            has_left: false,
            is_busy: false,
            unacked: VecDeque::new(),
            unacked_bytes: 0,
            acked: 0,
            committing: 0,
            blocked_keys: VecDeque::new(),
            envelopes: Vec::new(),
        }
    }

    fn is_active(&self) -> bool {
        self.is_listed && self.is_reachable && !self.has_left
    }

    fn takes_large(&self) -> bool {
        self.is_active() && self.max_record == usize::MAX
    }

    #[inline]
    fn has_credit(&self, share: usize) -> bool {
        self.is_active()
            && !self.is_busy
            && self.unacked.len() + self.acked + self.committing < self.window
            && self.unacked_bytes < share
    }

    fn remove(&mut self, offset: u64) -> Option<Entry> {
        let mut unacked = self.unacked.iter();
        let at = unacked.position(|entry| entry.offset == offset)?;
        let entry = self.unacked.remove(at)?;
        self.unacked_bytes -= entry.bytes();
        Some(entry)
    }
}
