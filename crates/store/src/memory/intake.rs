//! The in-memory intake: pending external commands and lease claims.
//!
//! Invariant: `places` maps exactly the pending commands to their positions in `waiting`.

use std::collections::BTreeMap;

use millpond_rules::external::{External, ExternalId};
use millpond_rules::id::Sequence;
use millpond_rules::{ChangeSet, Claim, LeaseKey};

use crate::{StoreError, StoreErrorKind};

/// The ID of an application transaction.
pub(super) type TransactionId = u64;

#[derive(Clone, Debug, Default)]
pub(super) struct Intake {
    drawn_ids: u64,
    drawn_sequences: u64,
    drawn_places: u64,
    drawn_transactions: TransactionId,
    /// The pending commands, each with the transaction that wrote it.
    waiting: BTreeMap<u64, (TransactionId, External)>,
    places: BTreeMap<ExternalId, u64>,
    /// Committed claims: [`Claim::Free`] for the owner's, [`Claim::Settled`] for an application's.
    claims: BTreeMap<LeaseKey, Claim>,
    held: BTreeMap<LeaseKey, TransactionId>,
}

impl Intake {
    pub(super) fn begin(&mut self) -> TransactionId {
        self.drawn_transactions += 1;
        self.drawn_transactions
    }

    /// Returns whether an application transaction has ever begun. Until then, no request waits for an intake read.
    pub(super) fn is_used(&self) -> bool {
        self.drawn_transactions > 0
    }

    /// Allocates an ID like a database sequence: it is used up even if the transaction rolls back.
    pub(super) fn draw_id(&mut self) -> ExternalId {
        self.drawn_ids += 1;
        ExternalId(self.drawn_ids)
    }

    pub(super) fn draw_sequence(&mut self) -> Sequence {
        self.drawn_sequences += 1;
        Sequence(Sequence::FIRST_EXTERNAL.0 + self.drawn_sequences - 1)
    }

    /// Releases the claims of open transactions, which do not survive in a copy.
    pub(super) fn end_all(&mut self) {
        self.held.clear();
    }

    /// Claims a lease for an open transaction.
    pub(super) fn hold(
        &mut self,
        key: LeaseKey,
        transaction: TransactionId,
    ) -> Result<(), super::AppTransactionError> {
        if self.claims.contains_key(&key) {
            return Err(super::AppTransactionError::Stale);
        }
        match self.held.get(&key) {
            Some(&other) if other != transaction => Err(super::AppTransactionError::Waits),
            Some(_) => Err(super::AppTransactionError::Stale),
            None => {
                self.held.insert(key, transaction);
                Ok(())
            }
        }
    }

    pub(super) fn commit(&mut self, transaction: TransactionId, commands: Vec<External>) {
        for external in commands {
            self.claims.extend(external.command.claim().map(|key| (key, Claim::Settled)));
            self.drawn_places += 1;
            self.places.insert(external.id, self.drawn_places);
            self.waiting.insert(self.drawn_places, (transaction, external));
        }
        self.roll_back(transaction);
    }

    pub(super) fn roll_back(&mut self, transaction: TransactionId) {
        self.held.retain(|_, holder| *holder != transaction);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the first `limit` pending commands and the rest of their last transaction, and whether more follow.
    pub(super) fn page(&self, limit: usize) -> (Vec<External>, bool) {
        let mut last = None;
        let on_page = self.waiting.values().enumerate().take_while(|(index, (transaction, _))| {
            let is_on_page = *index < limit || last == Some(*transaction);
            last = is_on_page.then_some(*transaction);
            is_on_page
        });
        let commands: Vec<_> = on_page.map(|(_, (_, external))| external.clone()).collect();
        let more = self.waiting.len() > commands.len();
        (commands, more)
    }

    /// Claims a lease for the owner. `is_leased` is whether the lease is held. If not, it cannot be settled,
    /// so no claim is stored.
    pub(super) fn claim(&mut self, key: LeaseKey, is_leased: bool) -> Claim {
        if self.held.contains_key(&key) {
            return Claim::Held;
        }
        match self.claims.get(&key) {
            Some(claim) => *claim,
            None if is_leased => *self.claims.entry(key).or_insert(Claim::Free),
            None => Claim::Free,
        }
    }

    pub(super) fn claims(&self) -> impl Iterator<Item = (LeaseKey, Claim)> + '_ {
        self.claims.iter().map(|(key, claim)| (*key, *claim))
    }

    pub(super) fn check(&self, changes: &ChangeSet) -> Result<(), StoreError> {
        let mut taken = changes.external_taken.clone();
        taken.sort_unstable();
        let twice = taken.windows(2).find(|pair| matches!(pair, [one, other] if one == other));
        let twice = twice.and_then(|pair| pair.first());
        let missing = taken.iter().find(|id| !self.places.contains_key(id));
        match twice.or(missing) {
            None => Ok(()),
            Some(id) => {
                let context = format!("external command {id} is not there to be taken");
                Err(StoreError::new(StoreErrorKind::Corrupt, context))
            }
        }
    }

    /// Applies changes that have passed validation.
    pub(super) fn write(&mut self, changes: &ChangeSet) {
        for id in &changes.external_taken {
            if let Some(place) = self.places.remove(id) {
                self.waiting.remove(&place);
            }
        }
        for key in &changes.claims_removed {
            self.claims.remove(key);
        }
        for key in &changes.claims_released {
            if self.claims.get(key) == Some(&Claim::Free) {
                self.claims.remove(key);
            }
        }
    }
}
