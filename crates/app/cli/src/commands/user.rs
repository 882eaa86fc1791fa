//! `millstream user`: users with their passwords and roles.

use crate::args::Node;
use crate::prompt;
use clap::{Args, Subcommand};
use millstream_command::Error;
use millstream_command::http::{Client, rows, segment};
use millstream_command::output::{print, print_result};
use reqwest::Method;
use serde_json::json;

const CREATE_EXAMPLES: &str = r"Example:
  millstream user create ann --role read-only";

/// Users: create, list, alter, delete, password.
#[derive(Args)]
pub struct User {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a user. The password is read from the terminal or from standard input.
    #[command(after_help = CREATE_EXAMPLES)]
    Create {
        #[command(flatten)]
        user: UserWithRole,
        /// Only store the role, for the user of a client certificate or an identity provider.
        #[arg(long, requires = "role")]
        no_password: bool,
    },
    /// List the users with their roles.
    List,
    /// Change the role or the password of a user.
    Alter {
        #[command(flatten)]
        user: UserWithRole,
        /// Read a new password from the terminal or from standard input. It ends the user's
        /// connections, sessions and tokens.
        #[arg(long, required_unless_present = "role")]
        password: bool,
    },
    /// Delete a user's password, role, sessions, tokens and Allow ACLs. Deny ACLs remain.
    Delete {
        /// The name of the user.
        name: String,
    },
    /// Change your own password. The old and the new one are read from the terminal, or as two lines
    /// from standard input. It ends your connections, sessions and tokens.
    Password,
}

#[derive(Args)]
struct UserWithRole {
    /// The name of the user.
    name: String,
    /// The role. read-only consumes in the groups whose names begin with the user's. With none, the
    /// rights come from ACLs. After the cluster's first role or ACL, clients that have neither are
    /// refused.
    #[arg(long, value_parser = ["read-only", "write", "admin", "none"])]
    role: Option<String>,
}

/// Runs the command.
pub async fn run(command: User) -> Result<(), Error> {
    let output = command.node.output;
    let client = Client::new(&command.node.http);
    let path = |name: &str| format!("/v1/users/{}", segment(name));
    let (method, done, UserWithRole { name, role }, has_password) = match command.verb {
        Verb::Create { user, no_password } => (Method::POST, "created", user, !no_password),
        Verb::Alter { user, password } => (Method::PATCH, "altered", user, password),
        Verb::List => {
            return print(
                output,
                &["name", "role", "has_password", "in_options"],
                &rows(client.get("/v1/users").await?),
            );
        }
        Verb::Password => {
            let old = prompt::secret("old password")?;
            let body =
                json!({"old_password": old, "new_password": prompt::secret("new password")?});
            client
                .call(Method::PUT, "/v1/session/password", &body)
                .await?;
            let done = "password changed; a profile needs `millstream profile login` again";
            return print_result(output, done, &json!({}));
        }
        Verb::Delete { name } => {
            client.delete(&path(&name)).await?;
            return print_result(output, &format!("{name}: deleted"), &json!({"name": name}));
        }
    };
    let password = has_password
        .then(|| prompt::secret(&format!("new password of {name}")))
        .transpose()?;
    let user = client
        .call(
            method,
            &path(&name),
            &json!({"password": password, "role": role}),
        )
        .await?;
    print_result(
        output,
        &format!(
            "{name}: {done}, role {}",
            user["role"].as_str().unwrap_or("none")
        ),
        &user,
    )
}
