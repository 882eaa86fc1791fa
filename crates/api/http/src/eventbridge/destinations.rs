//! Operations on API destinations, for administrators.

use super::arn::{Arn, connection_name};
use super::paging::Listing;
use super::{Answer, AwsError, Call, merged, times};
use crate::v1::documents::store;
use millstream_access::{Document, Right};
use millstream_events::{Connection, Destination};
use serde::Deserialize;
use serde_json::{Value, json};

/// Default of EventBridge, on which the receivers of its users rely.
const RATE_PER_SECOND: u32 = 300;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct DestinationInput {
    name: String,
    description: Option<String>,
    connection_arn: Option<String>,
    invocation_endpoint: Option<String>,
    http_method: Option<String>,
    invocation_rate_limit_per_second: Option<u32>,
}

impl Call {
    pub(super) async fn create_destination(&self) -> Answer {
        let input: DestinationInput = self.input()?;
        if input.connection_arn.is_none() {
            return Err(AwsError::invalid("ConnectionArn is required"));
        }
        let defaults = Destination {
            url: String::new(),
            method: String::new(),
            connection: None,
            rate_per_second: Some(RATE_PER_SECOND),
        };
        self.change_destination(self.new_document(&input.name, defaults)?, input)
            .await
    }

    pub(super) async fn update_destination(&self) -> Answer {
        self.change_destination(self.document_to_update()?, self.input()?)
            .await
    }

    pub(super) fn describe_destination(&self) -> Answer {
        let document: Document<Destination> = self.named_document()?;
        Ok(merged(
            self.destination_row(&document),
            json!({"Description": document.description}),
        ))
    }

    pub(super) fn list_destinations(&self) -> Answer {
        self.caller.require(Right::Admin)?;
        let listing: Listing = self.input()?;
        let connection = listing
            .connection_arn
            .as_deref()
            .map(connection_name)
            .transpose()?;
        let mut all = self.node.access.documents::<Destination>();
        all.retain(|one| connection.is_none() || one.spec.connection == connection);
        let named = all.iter().map(|one| (one.name.as_str(), one));
        listing.page("ApiDestinations", named, |one| {
            Some(self.destination_row(one))
        })
    }

    pub(super) async fn delete_destination(&self) -> Answer {
        self.delete_document::<Destination>().await?;
        Ok(json!({}))
    }

    async fn change_destination(
        &self,
        mut document: Document<Destination>,
        input: DestinationInput,
    ) -> Answer {
        let connection = input
            .connection_arn
            .as_deref()
            .map(connection_name)
            .transpose()?;
        let old = document.spec;
        document.spec = Destination {
            url: input.invocation_endpoint.unwrap_or(old.url),
            method: input.http_method.unwrap_or(old.method),
            connection: connection.or(old.connection),
            rate_per_second: input
                .invocation_rate_limit_per_second
                .or(old.rate_per_second),
        };
        document.description = input.description.or(document.description);
        store(&self.node, &self.caller, &mut document).await?;
        Ok(self.destination_summary(&document))
    }

    fn destination_summary(&self, document: &Document<Destination>) -> Value {
        let exists = |name: &str| self.node.access.document::<Connection>(name).is_ok();
        let is_active = document.spec.connection.as_deref().is_none_or(exists);
        let state = if is_active { "ACTIVE" } else { "INACTIVE" };
        let arn = Arn::Destination(&document.name).format();
        merged(
            times(document),
            json!({"ApiDestinationArn": arn, "ApiDestinationState": state}),
        )
    }

    fn destination_row(&self, document: &Document<Destination>) -> Value {
        let spec = &document.spec;
        let row = json!({
            "Name": document.name, "InvocationEndpoint": spec.url, "HttpMethod": spec.method,
            "ConnectionArn": spec.connection.as_deref().map(|name| Arn::Connection(name).format()),
            "InvocationRateLimitPerSecond": spec.rate_per_second,
        });
        merged(self.destination_summary(document), row)
    }
}
