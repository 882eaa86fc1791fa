//! `millstream schema import`: copies another registry with its ids and versions.

use clap::Args;
use millstream_command::Error;
use millstream_command::http::Client;
use millstream_command::output::{Format, print_result};
use millstream_command::profiles;
use millstream_command::registry_copy::{copy_from, source_error};
use millstream_schema_import::{Address, Source};
use millstream_tls::ClientTls;
use serde_json::json;
use std::path::PathBuf;

#[derive(Args)]
pub(super) struct Import {
    /// URL of the other registry.
    #[arg(long, value_name = "URL")]
    from: String,
    /// Certificates of the authorities to trust for it, in PEM format [default: the system's].
    #[arg(long, value_name = "FILE")]
    from_ca_file: Option<PathBuf>,
}

pub(super) async fn run(import: Import, node: &Client, output: Format) -> Result<(), Error> {
    let (subjects, count) = copy_from(&source(import)?, node).await?;
    print_result(
        output,
        &format!("imported with their ids: subjects {subjects}, versions {count}"),
        &json!({"subjects": subjects, "versions": count}),
    )
}

/// Returns the other registry. It never gets the credentials of the node.
fn source(import: Import) -> Result<Source, Error> {
    if import.from.contains('@') {
        return Err(Error::Usage(
            "--from contains credentials; set MILLSTREAM_FROM_USER and MILLSTREAM_FROM_PASSWORD instead".to_owned(),
        ));
    }
    let address = Address {
        url: profiles::url(&import.from),
        user: profiles::variable("MILLSTREAM_FROM_USER"),
        password: profiles::variable("MILLSTREAM_FROM_PASSWORD"),
        token: profiles::variable("MILLSTREAM_FROM_TOKEN"),
        tls: ClientTls {
            ca_file: import.from_ca_file,
            ..ClientTls::default()
        },
    };
    Source::new(address).map_err(source_error)
}
