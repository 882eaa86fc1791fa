//! `millstream profile`: logins to nodes.

use crate::args::OUTPUT_HEADING;
use crate::prompt;
use clap::{Args, Subcommand};
use millstream_command::Error;
use millstream_command::http::Client;
use millstream_command::output::{Format, print, print_result};
use millstream_command::profiles::{self, Profiles};
use reqwest::Method;
use serde_json::{Value, json};
use std::path::PathBuf;

const LOGIN_EXAMPLES: &str = r"Example:
  millstream profile login https://kafka.example.com:9080 --user admin --ca-file node.crt";

/// Logins to nodes: login, list, use, logout.
#[derive(Args)]
#[command(
    after_help = "Profiles are stored in ~/.config/millstream/profiles.toml, or in the file MILLSTREAM_PROFILES. MILLSTREAM_PROFILE selects one.\n\
                  Scripts need none: they set MILLSTREAM_HTTP, MILLSTREAM_CA_FILE, and MILLSTREAM_TOKEN or MILLSTREAM_USER and MILLSTREAM_PASSWORD, or MILLSTREAM_LOGIN_FILE, whose first NAME:PASSWORD line is the login."
)]
pub struct Profile {
    /// The output format.
    #[arg(long, short, global = true, value_enum, default_value_t = Format::Table)]
    #[arg(value_name = "FORMAT", help_heading = OUTPUT_HEADING)]
    output: Format,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Log in to a node and use it for later commands. The profile stores a session of 30 days, not
    /// the password.
    #[command(after_help = LOGIN_EXAMPLES)]
    Login(Login),
    /// List the profiles.
    List,
    /// Use another profile for later commands.
    Use {
        /// The name of the profile.
        name: String,
    },
    /// End the session of a profile and delete the profile.
    Logout {
        /// The name of the profile [default: the one in use].
        name: Option<String>,
    },
}

#[derive(Args)]
struct Login {
    /// The node's HTTP address, such as https://kafka.example.com:9080, or those of several
    /// nodes separated by commas.
    url: String,
    /// The name of the profile.
    #[arg(long, default_value = "default")]
    name: String,
    /// The user. The password is read from the terminal or from standard input.
    #[arg(long)]
    user: Option<String>,
    /// A PEM file with the authority that signed the node's certificate.
    #[arg(long, value_name = "FILE", env = "MILLSTREAM_CA_FILE")]
    ca_file: Option<PathBuf>,
    /// A PEM file with a client certificate and its private key.
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
}

/// Runs the command.
pub async fn run(command: Profile) -> Result<(), Error> {
    let mut stored = Profiles::load()?;
    let (name, done) = match command.verb {
        Verb::List => {
            return print(
                command.output,
                &["name", "url", "user", "in_use"],
                &rows(&stored),
            );
        }
        Verb::Login(options) => {
            let profile = login(&options).await?;
            let done = format!(
                "logged in to {} as {}",
                profile.url,
                profile.user.as_deref().unwrap_or_default()
            );
            stored.profiles.insert(options.name.clone(), profile);
            stored.current = Some(options.name.clone());
            (options.name, done)
        }
        Verb::Use { name } => {
            stored.get(&name)?;
            stored.current = Some(name.clone());
            (name, "in use".to_owned())
        }
        Verb::Logout { name } => (logout(&mut stored, name).await?, "deleted".to_owned()),
    };
    stored.save()?;
    print_result(
        command.output,
        &format!("{name}: {done}"),
        &json!({"name": name}),
    )
}

fn rows(stored: &Profiles) -> Vec<Value> {
    let current = stored.current.as_ref();
    let profiles = stored.profiles.iter();
    profiles
        .map(|(name, one)| json!({"name": name, "url": one.url, "user": one.user, "in_use": current == Some(name)}))
        .collect()
}

async fn login(options: &Login) -> Result<profiles::Profile, Error> {
    let mut profile = profiles::Profile {
        url: profiles::url(&options.url),
        ca_file: options
            .ca_file
            .as_ref()
            .map(std::path::absolute)
            .transpose()?,
        certificate: options
            .certificate
            .as_ref()
            .map(std::path::absolute)
            .transpose()?,
        ..profiles::Profile::default()
    };
    let client = Client::with_profile(profile.clone())?;
    profile.user = client.get("/v1/session").await?["user"]["name"]
        .as_str()
        .map(str::to_owned);
    if let Some(user) = &options.user {
        let body = json!({"user": user, "password": prompt::secret(&format!("password of {user}"))?, "bearer": true});
        profile.token = client.call(Method::POST, "/v1/session", &body).await?["token"]
            .as_str()
            .map(str::to_owned);
        profile.user = Some(user.clone());
    }
    match profile.user {
        Some(_) => Ok(profile),
        None => Err(Error::Usage(format!(
            "{} needs a login: add --user NAME",
            profile.url
        ))),
    }
}

/// Deletes the profile even if its node is gone. Returns its name.
async fn logout(stored: &mut Profiles, name: Option<String>) -> Result<String, Error> {
    let name = name.or_else(|| stored.current.clone());
    let name = name
        .ok_or_else(|| Error::Usage("no profile is in use; name the one to delete".to_owned()))?;
    let profile = stored.get(&name)?.clone();
    if let Err(error) = async { Client::with_profile(profile)?.delete("/v1/session").await }.await {
        eprintln!("warning: the node did not end the session: {error}");
    }
    stored.profiles.remove(&name);
    stored.current.take_if(|current| *current == name);
    Ok(name)
}
