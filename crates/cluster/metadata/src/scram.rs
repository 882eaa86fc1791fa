//! SCRAM credentials of users by Kafka's rules (KIP-554).

use crate::access::commands::revocations;
use crate::record::ScramCredentialRecord;
use crate::{Decision, Error, Image, Record};
use millstream_sasl::{Credential, Scram};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::num::NonZeroU32;

/// Request to delete a credential.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    pub user: String,
    /// Kafka's number of the mechanism.
    pub mechanism: i8,
}

/// Request to create or replace a credential.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upsertion {
    pub user: String,
    /// Kafka's number of the mechanism.
    pub mechanism: i8,
    /// Number of hash iterations.
    pub iterations: i32,
    pub salt: Vec<u8>,
    /// Password after salting and hashing.
    pub salted_password: Vec<u8>,
}

/// Request to delete and set credentials.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterCredentials {
    pub deletions: Vec<Deletion>,
    pub upsertions: Vec<Upsertion>,
}

/// Result for one user.
pub type Outcome = (String, Result<(), Error>);

/// Deletes and sets credentials. Applies all valid changes in one decision. Returns one result per
/// user.
///
/// # Errors
/// None: errors are part of the results.
pub fn alter(
    image: &Image,
    deletions: &[Deletion],
    upsertions: &[Upsertion],
) -> Result<Decision<Vec<Outcome>>, Error> {
    let mut outcomes: BTreeMap<&str, Result<Record, Error>> = BTreeMap::new();
    let wishes = deletions
        .iter()
        .map(|wish| (&*wish.user, delete(image, wish)))
        .chain(upsertions.iter().map(|wish| (&*wish.user, upsert(wish))));
    for (user, outcome) in wishes {
        // A user with an earlier error keeps that error.
        let twice = || Error::CredentialTwice {
            user: user.to_owned(),
        };
        outcomes
            .entry(user)
            .and_modify(|before| {
                if before.is_ok() {
                    *before = Err(twice());
                }
            })
            .or_insert(outcome);
    }
    let changes = || outcomes.values().flatten();
    let records = changes()
        .cloned()
        .chain(changes().flat_map(|change| revocations(image, change)))
        .collect();
    let answer = outcomes
        .into_iter()
        .map(|(user, outcome)| (user.to_owned(), outcome.map(|_| ())));
    Ok(Decision::new(records, answer.collect()))
}

fn delete(image: &Image, wish: &Deletion) -> Result<Record, Error> {
    let user = wish.user.clone();
    let mechanism = mechanism(&wish.user, wish.mechanism)?;
    if image.scram_credential(&user, mechanism).is_none() {
        return Err(Error::UnknownCredential {
            user,
            mechanism: mechanism.name().into(),
        });
    }
    Ok(Record::RemoveUserScramCredential { user, mechanism })
}

fn upsert(wish: &Upsertion) -> Result<Record, Error> {
    let user = wish.user.clone();
    let mechanism = mechanism(&wish.user, wish.mechanism)?;
    let allowed = Credential::ITERATIONS_MIN..=Credential::ITERATIONS_MAX;
    let iterations = u32::try_from(wish.iterations)
        .ok()
        .and_then(NonZeroU32::new);
    let Some(iterations) = iterations.filter(|iterations| allowed.contains(iterations)) else {
        let min = allowed.start();
        let max = allowed.end();
        let is_more = u32::try_from(wish.iterations).is_ok_and(|iterations| iterations > max.get());
        let what = if is_more {
            "too many iterations"
        } else {
            "too few iterations"
        };
        let reason = format!("{what}: {}, expected {min} to {max}", wish.iterations);
        return Err(Error::UnacceptableCredential { user, reason });
    };
    let credential = Credential::from_salted_password(
        mechanism,
        &wish.salted_password,
        wish.salt.clone(),
        iterations,
    );
    Ok(Record::UserScramCredential(ScramCredentialRecord {
        user,
        mechanism,
        credential,
    }))
}

fn mechanism(user: &str, number: i8) -> Result<Scram, Error> {
    if user.is_empty() {
        let reason = "username must not be empty".to_owned();
        return Err(Error::UnacceptableCredential {
            user: String::new(),
            reason,
        });
    }
    Scram::from_number(number).ok_or(Error::UnknownScram { number })
}
