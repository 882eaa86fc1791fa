//! A limit on things in use, such as queries or connections, with a share for each user and a
//! reserve for administrators.
//!
//! A user gets a slot while it holds fewer than are free (the dynamic threshold of Choudhury and
//! Hahne). One user can thus hold half of the slots, a second one half of the rest, and so on.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The reserve is an eighth of the limit, within these bounds. It comes on top of the limit.
const RESERVE_MIN: usize = 2;
const RESERVE_MAX: usize = 16;

/// A logged-in user who asks for a slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claimant {
    pub user: String,
    pub is_admin: bool,
}

/// Slots of one limit. Clones share them.
#[derive(Clone)]
pub struct Slots {
    limit: usize,
    /// Plural noun for messages.
    what: &'static str,
    usage: Arc<Mutex<Usage>>,
}

/// One slot, which is in use until it is dropped.
pub struct Slot {
    holder: Holder,
    usage: Arc<Mutex<Usage>>,
}

/// Reason for refusing a slot.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoSlot {
    #[error("the node has {limit} {what}, which is the limit")]
    Full { limit: usize, what: &'static str },
    #[error("user {user:?} has {held} {what}, which is its share of the limit of {limit}")]
    Share {
        user: String,
        held: usize,
        limit: usize,
        what: &'static str,
    },
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Holder {
    Anonymous,
    User(String),
    Reserve,
}

#[derive(Default)]
struct Usage {
    /// Number of slots in use, including those of the reserve.
    total: usize,
    held: BTreeMap<Holder, usize>,
}

impl Slots {
    #[must_use]
    pub fn new(limit: usize, what: &'static str) -> Self {
        Self {
            limit,
            what,
            usage: Arc::default(),
        }
    }

    /// Takes a slot. Without a claimant, as on a node without users, only the limit applies.
    ///
    /// # Errors
    /// No slot is free, or the user has its share, and the reserve is not open to the user.
    pub fn take(&self, claimant: Option<&Claimant>) -> Result<Slot, NoSlot> {
        self.take_shared(claimant)
            .or_else(|refusal| self.take_reserved(claimant).ok_or(refusal))
    }

    /// Takes a slot of the reserve, if the claimant is an administrator.
    #[must_use]
    pub fn take_reserved(&self, claimant: Option<&Claimant>) -> Option<Slot> {
        let mut usage = self.usage.lock();
        let is_free = usage.of(&Holder::Reserve) < (self.limit / 8).clamp(RESERVE_MIN, RESERVE_MAX);
        (claimant?.is_admin && is_free).then(|| self.count(&mut usage, Holder::Reserve))
    }

    fn take_shared(&self, claimant: Option<&Claimant>) -> Result<Slot, NoSlot> {
        let Self { limit, what, .. } = *self;
        let mut usage = self.usage.lock();
        let free = limit - (usage.total - usage.of(&Holder::Reserve));
        if free == 0 {
            return Err(NoSlot::Full { limit, what });
        }
        let Some(Claimant { user, .. }) = claimant else {
            return Ok(self.count(&mut usage, Holder::Anonymous));
        };
        let holder = Holder::User(user.clone());
        let held = usage.of(&holder);
        if held >= free {
            return Err(NoSlot::Share {
                user: user.clone(),
                held,
                limit,
                what,
            });
        }
        Ok(self.count(&mut usage, holder))
    }

    fn count(&self, usage: &mut Usage, holder: Holder) -> Slot {
        usage.total += 1;
        *usage.held.entry(holder.clone()).or_default() += 1;
        Slot {
            holder,
            usage: self.usage.clone(),
        }
    }
}

impl Usage {
    fn of(&self, holder: &Holder) -> usize {
        self.held.get(holder).copied().unwrap_or_default()
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut usage = self.usage.lock();
        usage.total -= 1;
        if let Some((holder, held @ 2..)) = usage.held.remove_entry(&self.holder) {
            usage.held.insert(holder, held - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take_all(slots: &Slots, user: Option<&str>) -> Vec<Slot> {
        let claimant = user.map(|user| Claimant {
            user: user.to_owned(),
            is_admin: user == "root",
        });
        std::iter::from_fn(|| slots.take(claimant.as_ref()).ok()).collect()
    }

    #[test]
    fn each_user_leaves_half_and_administrators_have_a_reserve() {
        let slots = Slots::new(8, "queries");
        for _ in 0..2 {
            let held = ["a", "b", "c", "d", "e", "root"].map(|user| take_all(&slots, Some(user)));
            assert_eq!(held.each_ref().map(Vec::len), [4, 2, 1, 1, 0, 2]);
        }
        assert!(slots.usage.lock().held.is_empty());
    }

    #[test]
    fn an_administrator_leaves_slots_for_others() {
        let slots = Slots::new(8, "queries");
        let held = ["root", "a"].map(|user| take_all(&slots, Some(user)));
        assert_eq!(held.each_ref().map(Vec::len), [6, 2]);
    }

    #[test]
    fn without_users_only_the_limit_applies() {
        assert_eq!(take_all(&Slots::new(8, "queries"), None).len(), 8);
    }
}
