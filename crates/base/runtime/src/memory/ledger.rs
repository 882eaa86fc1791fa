//! The accounts of all leases, and the decisions of a shortage.
//!
//! A lease that wants to grow stores a *request*, and then calls [`Ledger::answer`] until it is
//! granted or refused. Deployments rank before queries, queries before caches, and older leases
//! before newer ones. A request gets only what those of higher rank leave. A *victim* is a lease that
//! was told to give way. For a while its bytes count as coming, so that one shortage does not take
//! more victims than it needs.

use super::usage::REMEDY;
use super::{MEMORY_WAIT_MAX, MemorySize, MemoryUsage, MemoryUse, Shortage};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Time for which the bytes of a victim count as coming, or a holder that declines is left alone.
const GIVE_WAY_TIME: Duration = Duration::from_secs(2);
/// First lease of a worker.
const WORKER_BYTES: usize = 4 << 20;
/// The numbers below this one are for [`Ledger::make_old`].
const SEQUENCE_START: u64 = 1 << 62;
/// A lease that shrinks by this much leaves freed memory that is worth a trim.
const TRIMMED_BYTES_MIN: usize = 32 << 20;
const NAMED_HOLDERS_MAX: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LeaseId(u64);

/// Leases with the same use and name are one holder in messages and in step 4.
type Owner = (MemoryUse, Arc<str>);

#[derive(Debug, Clone, Copy)]
pub(super) struct Request {
    bytes: usize,
    /// `None` for a request that does not wait.
    deadline: Option<Duration>,
}

pub(super) enum Answer {
    Granted,
    Refused(Shortage),
    /// The caller tells the holders, reports those that decline, and asks again.
    Evict(Victims),
    /// The caller asks again after a change, or after this time.
    Wait(Duration),
}

pub(super) struct Victims {
    pub leases: Vec<LeaseId>,
    pub shortage: Shortage,
}

pub(super) struct Ledger {
    size: MemorySize,
    accounts: BTreeMap<LeaseId, Account>,
    /// Source of ids and of [`Account::since`].
    sequence: u64,
    /// Measured bytes of the node's process beyond its leases.
    unleased_bytes: usize,
    /// Queries that have ended without being stopped.
    queries_ended: u64,
    /// Set if a victim or a compilation has freed memory in the node's process.
    has_evicted: bool,
}

struct Account {
    id: LeaseId,
    owner: Owner,
    bytes: usize,
    /// Set for a process of its own.
    measured_bytes: Option<usize>,
    is_at_rest: bool,
    /// Place in the order in which leases became busy or came to rest.
    since: u64,
    request: Option<Request>,
    notice: Option<Notice>,
}

/// The last demand that a lease give way.
struct Notice {
    at: Duration,
    is_accepted: bool,
}

/// Bytes that are missing in the pool, or in the deployments' share of it.
#[derive(Clone, Copy)]
struct Lack {
    bytes: usize,
    is_of_deployments: bool,
}

impl Request {
    pub fn new(bytes: usize, now: Duration, wait: Duration) -> Self {
        let deadline = (!wait.is_zero()).then_some(now + wait);
        Self { bytes, deadline }
    }
}

impl Account {
    const fn purpose(&self) -> MemoryUse {
        self.owner.0
    }

    fn counted_bytes(&self) -> usize {
        self.bytes.max(self.measured_bytes.unwrap_or(0))
    }

    /// Returns by how much the request would raise [`Self::counted_bytes`].
    fn wanted_bytes(&self) -> usize {
        let more = self.request.map_or(0, |request| request.bytes);
        let total = self.bytes.saturating_add(more);
        total.saturating_sub(self.counted_bytes())
    }

    fn rank(&self) -> (bool, bool, u64) {
        let purpose = self.purpose();
        let is_cache = purpose == MemoryUse::Cache;
        (is_cache, !purpose.is_deployment(), self.since)
    }

    fn is_giving_way(&self) -> bool {
        self.notice.as_ref().is_some_and(|one| one.is_accepted)
    }

    fn is_running_query(&self) -> bool {
        self.purpose() == MemoryUse::Query && !self.is_at_rest && !self.is_giving_way()
    }

    fn is_coming(&self, now: Duration) -> bool {
        let notice = self.notice.as_ref();
        notice.is_some_and(|one| one.is_accepted && now < one.at + GIVE_WAY_TIME)
    }

    /// A victim that is late is not asked again at once, so that the next one gets its turn.
    fn can_give_way(&self, now: Duration) -> bool {
        let is_due = |notice: &Notice| {
            let pause = if notice.is_accepted {
                MEMORY_WAIT_MAX
            } else {
                GIVE_WAY_TIME
            };
            now >= notice.at + pause
        };
        self.notice.as_ref().is_none_or(is_due)
    }
}

impl Ledger {
    pub const fn new(size: MemorySize) -> Self {
        Self {
            size,
            accounts: BTreeMap::new(),
            sequence: SEQUENCE_START,
            unleased_bytes: 0,
            queries_ended: 0,
            has_evicted: false,
        }
    }

    pub fn open(&mut self, purpose: MemoryUse, name: &str) -> LeaseId {
        self.sequence += 1;
        let id = LeaseId(self.sequence);
        let account = Account {
            id,
            owner: (purpose, name.into()),
            bytes: 0,
            measured_bytes: None,
            is_at_rest: false,
            since: self.sequence,
            request: None,
            notice: None,
        };
        self.accounts.insert(id, account);
        id
    }

    pub fn close(&mut self, id: LeaseId) {
        if let Some(account) = self.accounts.remove(&id) {
            self.queries_ended += u64::from(account.is_running_query());
            self.has_evicted |= account.is_giving_way() && account.measured_bytes.is_none();
        }
    }

    pub fn bytes(&self, id: LeaseId) -> usize {
        self.accounts.get(&id).map_or(0, |account| account.bytes)
    }

    pub fn resize(&mut self, id: LeaseId, bytes: usize) {
        let Some(account) = self.accounts.get_mut(&id) else {
            return;
        };
        // A stopped query stays stopped until it ends.
        if bytes < account.bytes && account.purpose() != MemoryUse::Query {
            let is_large = account.bytes - bytes >= TRIMMED_BYTES_MIN;
            let needs_trim = is_large || account.is_giving_way();
            self.has_evicted |= needs_trim && account.measured_bytes.is_none();
            account.notice = None;
        }
        account.bytes = bytes;
    }

    pub fn set_at_rest(&mut self, id: LeaseId, is_at_rest: bool) {
        let Some(account) = self.accounts.get_mut(&id) else {
            return;
        };
        self.queries_ended += u64::from(is_at_rest && account.is_running_query());
        self.sequence += 1;
        account.since = self.sequence;
        if account.is_at_rest != is_at_rest {
            account.is_at_rest = is_at_rest;
            account.notice = None;
        }
    }

    pub fn set_purpose(&mut self, id: LeaseId, purpose: MemoryUse) {
        self.update(id, |account| account.owner.0 = purpose);
    }

    pub fn make_old(&mut self, id: LeaseId) {
        self.update(id, |account| account.since %= SEQUENCE_START);
    }

    pub fn measure(&mut self, id: LeaseId, bytes: usize) {
        self.update(id, |account| account.measured_bytes = Some(bytes));
    }

    pub fn ask(&mut self, id: LeaseId, request: Request) {
        self.update(id, |account| account.request = Some(request));
    }

    pub fn withdraw(&mut self, id: LeaseId) {
        self.update(id, |account| account.request = None);
    }

    /// Records that a victim does not give way. A query that asks has no choice.
    pub fn decline(&mut self, id: LeaseId) {
        self.update(id, |account| {
            let must_stop = account.purpose() == MemoryUse::Query && account.request.is_some();
            if let Some(notice) = &mut account.notice {
                notice.is_accepted = must_stop;
            }
        });
    }

    pub fn measure_node(&mut self, bytes: usize) {
        self.unleased_bytes = self.beyond_leases(bytes);
    }

    /// Returns whether the pool would shrink if the node's process had this size.
    pub fn is_too_large(&self, node_bytes: usize) -> bool {
        self.beyond_leases(node_bytes) > self.size.processes_bytes() - self.size.pool_bytes()
    }

    pub fn take_has_evicted(&mut self) -> bool {
        std::mem::take(&mut self.has_evicted)
    }

    pub fn has_room_for_query(&self) -> bool {
        let promised = self.promised_bytes(|one| one.purpose() != MemoryUse::Cache);
        self.available_bytes().saturating_sub(promised) >= WORKER_BYTES || !self.has_queries()
    }

    pub fn may_restart(&self, stop: &Shortage) -> bool {
        (self.queries_ended > stop.queries_ended || !self.has_queries())
            && self.has_room_for_query()
    }

    /// Decides about the request of a lease.
    pub fn answer(&mut self, id: LeaseId, now: Duration) -> Answer {
        let Some(asker) = self.accounts.get(&id) else {
            return Answer::Granted;
        };
        let lack = self.lack_of(asker);
        if lack.bytes == 0 || asker.wanted_bytes() == 0 {
            self.update(id, |account| {
                let more = account.request.take().map_or(0, |request| request.bytes);
                account.bytes = account.bytes.saturating_add(more);
            });
            return Answer::Granted;
        }
        let deadline = asker.request.and_then(|request| request.deadline);
        let is_hopeless = !asker.purpose().is_deployment()
            && asker.counted_bytes().saturating_add(asker.wanted_bytes()) > self.size.pool_bytes();
        if asker.is_giving_way() || is_hopeless || deadline.is_some_and(|end| now >= end) {
            return Answer::Refused(self.describe(lack, asker.is_giving_way()));
        }
        let leases = self.victims_for(asker, lack, now);
        if let Some(victims) = self.give_notice(leases, lack, now) {
            return Answer::Evict(victims);
        }
        let Some(deadline) = deadline else {
            return Answer::Refused(self.describe(lack, false));
        };
        let notices = self.accounts.values().filter_map(|one| one.notice.as_ref());
        let ends = notices.map(|notice| notice.at + GIVE_WAY_TIME);
        let next = ends.filter(|end| *end > now).fold(deadline, Duration::min);
        Answer::Wait(next.saturating_sub(now))
    }

    /// Chooses victims if the leases exceed the pool without a request. Work gives way only if all
    /// processes together are too large, and the oldest query never does.
    pub fn relieve(&mut self, now: Duration) -> Option<Victims> {
        let used = self.sum(|_| true);
        let lack = Lack {
            bytes: used.saturating_sub(self.limit_bytes()),
            is_of_deployments: false,
        };
        if lack.bytes == 0 {
            return None;
        }
        let mut choice = self.choose_at_rest(lack, now);
        let spare = self.ceiling_bytes() - self.limit_bytes();
        choice.missing = choice.missing.saturating_sub(spare);
        let mut queries = self.newest_queries();
        queries.pop();
        choice.take(queries, now);
        if choice.missing > 0 {
            choice.leases.extend(self.largest_deployment(None, now));
        }
        self.give_notice(choice.leases, lack, now)
    }

    pub fn usage(&self) -> MemoryUsage {
        let of = |purpose| self.sum(|one| one.purpose() == purpose);
        MemoryUsage {
            base_bytes: self.unleased_bytes,
            queries_bytes: of(MemoryUse::Query),
            views_bytes: of(MemoryUse::View),
            functions_bytes: of(MemoryUse::Function) + of(MemoryUse::QueryFunction),
            caches_bytes: of(MemoryUse::Cache),
            available_bytes: self.available_bytes(),
        }
    }

    fn update(&mut self, id: LeaseId, update: impl FnOnce(&mut Account)) {
        if let Some(account) = self.accounts.get_mut(&id) {
            update(account);
        }
    }

    fn sum(&self, is_counted: impl Fn(&Account) -> bool) -> usize {
        let counted = self.accounts.values().filter(|one| is_counted(one));
        counted.fold(0, |sum, one| sum.saturating_add(one.counted_bytes()))
    }

    fn beyond_leases(&self, node_bytes: usize) -> usize {
        node_bytes.saturating_sub(self.sum(|one| one.measured_bytes.is_none()))
    }

    /// Returns the sum of the leases at which all processes together reach their limit.
    const fn ceiling_bytes(&self) -> usize {
        let limit = self.size.processes_bytes();
        limit.saturating_sub(self.unleased_bytes)
    }

    /// Returns the size of the pool, less what the node's process takes beyond the log's share.
    fn limit_bytes(&self) -> usize {
        self.size.pool_bytes().min(self.ceiling_bytes())
    }

    fn available_bytes(&self) -> usize {
        let busy = self.sum(|one| !one.is_at_rest);
        self.limit_bytes().saturating_sub(busy)
    }

    /// Returns the part of the pool that deployments may hold.
    fn share_bytes(&self) -> usize {
        self.limit_bytes() / 4 * 3
    }

    fn has_queries(&self) -> bool {
        self.accounts.values().any(Account::is_running_query)
    }

    /// Sums requests. A deployment that waits for room in the deployments' share keeps nobody else
    /// from the pool.
    fn promised_bytes(&self, is_counted: impl Fn(&Account) -> bool) -> usize {
        let deployed = self.sum(|one| one.purpose().is_deployment());
        let share_left = self.share_bytes().saturating_sub(deployed);
        let counted = self.accounts.values().filter(|one| {
            is_counted(one) && (!one.purpose().is_deployment() || one.wanted_bytes() <= share_left)
        });
        counted.fold(0, |sum, one| sum.saturating_add(one.wanted_bytes()))
    }

    fn lack_of(&self, asker: &Account) -> Lack {
        let wanted = asker.wanted_bytes();
        let deployed = self.sum(|one| one.purpose().is_deployment());
        let beyond_share = deployed
            .saturating_add(wanted)
            .saturating_sub(self.share_bytes());
        if asker.purpose().is_deployment() && beyond_share > 0 {
            return Lack {
                bytes: beyond_share,
                is_of_deployments: true,
            };
        }
        let promised = self.promised_bytes(|one| one.rank() <= asker.rank());
        let total = self.sum(|_| true).saturating_add(promised);
        Lack {
            bytes: total.saturating_sub(self.limit_bytes()),
            is_of_deployments: false,
        }
    }

    /// Takes the steps 1, 3 and 4.
    fn victims_for(&self, asker: &Account, lack: Lack, now: Duration) -> Vec<LeaseId> {
        let mut choice = self.choose_at_rest(lack, now);
        let waits = asker.request.is_some_and(|one| one.deadline.is_some());
        // Holders at rest can decline, so work gives way only after they have answered.
        if !choice.leases.is_empty() || choice.missing == 0 || !waits {
            return choice.leases;
        }
        let mut queries = self.newest_queries();
        match asker.purpose() {
            MemoryUse::Cache => {}
            MemoryUse::Query => {
                let has_older = queries.iter().any(|one| one.since < asker.since);
                queries.retain(|one| one.since > asker.since);
                choice.take(queries, now);
                // Newer queries do not stop in vain.
                if choice.missing > 0 {
                    return Vec::from_iter(has_older.then_some(asker.id));
                }
            }
            MemoryUse::QueryFunction => {
                // The asker's own query can be among them, and starts again after the oldest one.
                queries.pop();
                choice.take(queries, now);
            }
            MemoryUse::View | MemoryUse::Function => {
                if !lack.is_of_deployments {
                    choice.take(queries, now);
                    choice.take(self.newest_busy_caches(), now);
                }
                if choice.missing > 0 {
                    let largest = self.largest_deployment(Some(asker), now);
                    choice.leases.extend(largest);
                }
            }
        }
        choice.leases
    }

    /// Counts the bytes that are coming, and takes step 1 for the rest.
    fn choose_at_rest(&self, lack: Lack, now: Duration) -> Choice {
        let helps = |one: &Account| !lack.is_of_deployments || one.purpose().is_deployment();
        let coming = self.sum(|one| helps(one) && one.is_coming(now));
        let mut choice = Choice {
            leases: Vec::new(),
            missing: lack.bytes.saturating_sub(coming),
        };
        let accounts = self.accounts.values().filter(|one| one.request.is_none());
        let mut resting = Vec::from_iter(accounts.filter(|one| one.is_at_rest && helps(one)));
        resting.sort_by_key(|one| one.since);
        choice.take(resting, now);
        choice
    }

    fn newest_queries(&self) -> Vec<&Account> {
        let accounts = self.accounts.values();
        let mut queries = Vec::from_iter(accounts.filter(|one| one.is_running_query()));
        queries.sort_by_key(|one| Reverse(one.since));
        queries
    }

    fn newest_busy_caches(&self) -> Vec<&Account> {
        let accounts = self.accounts.values().rev();
        Vec::from_iter(accounts.filter(|one| one.purpose() == MemoryUse::Cache && !one.is_at_rest))
    }

    /// Returns the busy leases of the largest deployment that can give way, unless one does so
    /// already. A deployment never gives way to one that would then be larger than itself.
    fn largest_deployment(&self, asker: Option<&Account>, now: Duration) -> Vec<LeaseId> {
        let accounts = self.accounts.values();
        let busy = accounts.filter(|one| one.purpose().is_deployment() && !one.is_at_rest);
        if busy.clone().any(|one| one.is_coming(now)) {
            return Vec::new();
        }
        let candidates = busy.filter(|one| one.counted_bytes() > 0 && one.can_give_way(now));
        let mut sizes = self.sizes();
        let mut bytes_min = 0;
        if let Some(asker) = asker {
            let own = sizes.entry(&asker.owner).or_default();
            *own = own.saturating_add(asker.wanted_bytes());
            bytes_min = *own;
        }
        let owners = candidates
            .clone()
            .map(|one| (sizes.get(&one.owner), &one.owner));
        let largest = owners.filter(|(bytes, _)| *bytes >= Some(&bytes_min)).max();
        let owner = largest.map(|(_, owner)| owner);
        let leases = candidates.filter(|one| Some(&one.owner) == owner);
        leases.map(|one| one.id).collect()
    }

    fn sizes(&self) -> BTreeMap<&Owner, usize> {
        let mut sizes = BTreeMap::<_, usize>::new();
        for one in self.accounts.values() {
            let size = sizes.entry(&one.owner).or_default();
            *size = size.saturating_add(one.counted_bytes());
        }
        sizes
    }

    fn give_notice(&mut self, leases: Vec<LeaseId>, lack: Lack, now: Duration) -> Option<Victims> {
        if leases.is_empty() {
            return None;
        }
        for id in &leases {
            let notice = Notice {
                at: now,
                is_accepted: true,
            };
            self.update(*id, |account| account.notice = Some(notice));
        }
        let shortage = self.describe(lack, true);
        Some(Victims { leases, shortage })
    }

    fn describe(&self, lack: Lack, is_stop: bool) -> Shortage {
        let mut sizes = Vec::from_iter(self.sizes());
        sizes.retain(|((purpose, _), bytes)| {
            *bytes > 0 && (!lack.is_of_deployments || purpose.is_deployment())
        });
        sizes.sort_by_key(|(_, bytes)| Reverse(*bytes));
        let largest = sizes.iter().take(NAMED_HOLDERS_MAX);
        let holders = Vec::from_iter(
            largest.map(|((_, name), bytes)| format!("{name} ({} MiB)", bytes.div_ceil(1 << 20))),
        );
        let holders = if holders.is_empty() {
            String::new()
        } else {
            format!(", and the largest holders are {}", holders.join(", "))
        };
        let (users, limit) = if lack.is_of_deployments {
            ("deployments", self.share_bytes())
        } else {
            ("queries, deployments and caches", self.limit_bytes())
        };
        let message = format!(
            "the node lacks {} MiB of memory: its {users} may use {} MiB{holders}; {REMEDY}",
            lack.bytes.div_ceil(1 << 20),
            limit >> 20
        );
        Shortage {
            message: message.into(),
            is_stop,
            queries_ended: self.queries_ended,
        }
    }
}

/// Victims so far, and the bytes that they leave missing.
struct Choice {
    leases: Vec<LeaseId>,
    missing: usize,
}

impl Choice {
    fn take(&mut self, candidates: Vec<&Account>, now: Duration) {
        for one in candidates {
            if self.missing > 0 && one.counted_bytes() > 0 && one.can_give_way(now) {
                self.missing = self.missing.saturating_sub(one.counted_bytes());
                self.leases.push(one.id);
            }
        }
    }
}
