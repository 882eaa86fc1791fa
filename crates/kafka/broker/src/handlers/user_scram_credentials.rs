//! DescribeUserScramCredentials and AlterUserScramCredentials (KIP-554).

use crate::codes::Failure;
use crate::service::{Broker, Call};
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult as Altered;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult as Described,
};
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use millstream_metadata::Image;
use millstream_metadata::access::Operation;
use millstream_metadata::scram::{AlterCredentials, Deletion, Upsertion};
use millstream_protocol::{ResponseError, StrBytes};
use millstream_sasl::Scram;
use std::collections::BTreeMap;

impl Broker {
    /// Describes the requested users, or all users.
    pub(crate) fn describe_user_scram_credentials(
        &self,
        request: DescribeUserScramCredentialsRequest,
    ) -> DescribeUserScramCredentialsResponse {
        let image = self.image();
        let wanted = request.users.unwrap_or_default();
        let mut times: BTreeMap<String, usize> = BTreeMap::new();
        for user in &wanted {
            *times.entry(user.name.to_string()).or_default() += 1;
        }
        if wanted.is_empty() {
            times.extend(
                image
                    .scram_credentials()
                    .keys()
                    .map(|(user, _)| (user.clone(), 1)),
            );
        }
        let results = times.into_iter().map(|(user, times)| {
            let described = Described::default().with_user(StrBytes::from_string(user.clone()));
            match credentials(&image, &user, times) {
                Ok(credentials) => described
                    .with_credential_infos(credentials)
                    .with_error_message(None),
                Err(failure) => described
                    .with_error_code(failure.code.code())
                    .with_error_message(failure.text()),
            }
        });
        DescribeUserScramCredentialsResponse::default()
            .with_error_message(None)
            .with_results(results.collect())
    }

    /// Applies all valid changes as one decision.
    pub(crate) async fn alter_user_scram_credentials(
        &self,
        call: &Call<'_>,
        request: AlterUserScramCredentialsRequest,
    ) -> AlterUserScramCredentialsResponse {
        let deletions = request.deletions.iter();
        let deletions: Vec<Deletion> = deletions
            .map(|entry| Deletion {
                user: entry.name.to_string(),
                mechanism: entry.mechanism,
            })
            .collect();
        let upsertions = request.upsertions.iter().map(|entry| Upsertion {
            user: entry.name.to_string(),
            mechanism: entry.mechanism,
            iterations: entry.iterations,
            salt: entry.salt.to_vec(),
            salted_password: entry.salted_password.to_vec(),
        });
        let upsertions: Vec<Upsertion> = upsertions.collect();
        let mut users: Vec<String> = deletions.iter().map(|entry| entry.user.clone()).collect();
        users.extend(upsertions.iter().map(|entry| entry.user.clone()));
        let altered = match call.access.cluster(Operation::Alter) {
            Ok(()) => self
                .quorum
                .ask(AlterCredentials {
                    deletions,
                    upsertions,
                })
                .await
                .map_err(Failure::from),
            Err(failure) => Err(failure),
        };
        let outcomes = match altered {
            Ok(outcomes) => outcomes
                .into_iter()
                .map(|(user, done)| (user, done.map_err(Failure::from)))
                .collect(),
            Err(failure) => {
                users.sort_unstable();
                users.dedup();
                users
                    .into_iter()
                    .map(|user| (user, Err(failure.clone())))
                    .collect::<Vec<_>>()
            }
        };
        let results = outcomes.into_iter().map(|(user, done)| {
            if done.is_ok() {
                call.access.audit(format_args!("user:{user}"));
            }
            let altered = Altered::default().with_user(StrBytes::from_string(user));
            match done {
                Ok(()) => altered.with_error_message(None),
                Err(failure) => altered
                    .with_error_code(failure.code.code())
                    .with_error_message(failure.text()),
            }
        });
        AlterUserScramCredentialsResponse::default().with_results(results.collect())
    }
}

fn credentials(image: &Image, user: &str, times: usize) -> Result<Vec<CredentialInfo>, Failure> {
    if times > 1 {
        let message = format!(
            "cannot describe SCRAM credentials for the same user twice in a single request: {user}"
        );
        return Err(Failure::new(ResponseError::DuplicateResource, message));
    }
    let found = Scram::ALL
        .into_iter()
        .filter_map(|scram| Some((scram, image.scram_credential(user, scram)?)));
    let infos: Vec<CredentialInfo> = found
        .map(|(scram, credential)| {
            let iterations = i32::try_from(credential.iterations.get()).unwrap_or(i32::MAX);
            CredentialInfo::default()
                .with_mechanism(scram.number())
                .with_iterations(iterations)
        })
        .collect();
    if infos.is_empty() {
        return Err(Failure::new(
            ResponseError::ResourceNotFound,
            format!("attempt to describe a user credential that does not exist: {user}"),
        ));
    }
    Ok(infos)
}
