//! The arguments of `kvctl user` and `kvctl role`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use quorumkv_secure::check_user_name;

pub(crate) const USER_EXAMPLES: &str = "Examples:\n  kvctl user add web --role app >web.secret\n  \
    kvctl --tls-ca certs/ca.pem --user web --secret-file web.secret get app/greeting\n  \
    kvctl user grant web --role reports\n  kvctl user remove web\n\n\
    Only administrators manage users: those of the servers' --admins, and users with the role root.";

pub(crate) const ROLE_EXAMPLES: &str = "Examples:\n  kvctl role add app --read app/ --write app/ --read shared/\n  \
    kvctl role add operator --operate\n  kvctl role revoke app --read shared/\n\n\
    A right covers all keys that begin with its prefix, and '' covers all keys. Write does not include read.";

/// The commands for users
#[derive(Subcommand, Debug)]
pub(crate) enum UserCommand {
    /// Create a user, and print its generated secret
    #[command(after_help = "Examples:\n  kvctl user add web --role app >web.secret\n  \
        kvctl user add anna --role root --password-file anna.password\n  \
        kvctl user add batch --role app --certificate-only\n\n\
        The cluster does not store the secret, so it cannot be shown again.")]
    Add {
        /// The user
        #[arg(value_parser = parse_name)]
        name: String,
        /// A role of the user; may be repeated
        #[arg(long = "role", value_name = "ROLE", value_parser = parse_name)]
        roles: Vec<String>,
        #[command(flatten)]
        secret: SecretArguments,
    },
    /// Delete a user, and wait until all nodes have ended its connections
    #[command(aliases = ["delete", "del", "rm"], after_help = "Example:\n  kvctl user remove web")]
    Remove {
        /// The user
        #[arg(value_parser = parse_name)]
        name: String,
    },
    /// List the users
    #[command(alias = "ls", after_help = "Example:\n  kvctl user list")]
    List,
    /// Show a user's roles and rights
    #[command(alias = "get", after_help = "Example:\n  kvctl user show web")]
    Show {
        /// The user
        #[arg(value_parser = parse_name)]
        name: String,
    },
    /// Replace a user's secret, and print the new one; the old one's connections end
    #[command(
        after_help = "Example:\n  kvctl user passwd web >web.secret.new && mv web.secret.new web.secret"
    )]
    Passwd {
        /// The user
        #[arg(value_parser = parse_name)]
        name: String,
        #[command(flatten)]
        secret: SecretArguments,
    },
    /// Give roles to a user
    #[command(after_help = "Example:\n  kvctl user grant web --role reports")]
    Grant(UserRoles),
    /// Take roles from a user
    #[command(after_help = "Example:\n  kvctl user revoke web --role reports")]
    Revoke(UserRoles),
}

/// A user, and some roles
#[derive(Args, Debug)]
pub(crate) struct UserRoles {
    /// The user
    #[arg(value_parser = parse_name)]
    pub(super) name: String,
    /// A role; may be repeated
    #[arg(long = "role", required = true, value_name = "ROLE", value_parser = parse_name)]
    pub(super) roles: Vec<String>,
}

/// The alternatives to a generated secret
#[derive(Args, Debug)]
pub(crate) struct SecretArguments {
    /// Use the password in this file, of at least 12 characters; - for stdin
    #[arg(long, value_name = "FILE")]
    pub(super) password_file: Option<PathBuf>,
    /// No secret: the user logs in with a certificate of `kvctl certs client`
    #[arg(long, conflicts_with = "password_file")]
    pub(super) certificate_only: bool,
}

/// The commands for roles
#[derive(Subcommand, Debug)]
pub(crate) enum RoleCommand {
    /// Create a role
    #[command(after_help = "Example:\n  kvctl role add app --read app/ --write app/ --read shared/")]
    Add(RoleRights),
    /// Delete a role, and take it from its users
    #[command(aliases = ["delete", "del", "rm"], after_help = "Example:\n  kvctl role remove app")]
    Remove {
        /// The role
        #[arg(value_parser = parse_name)]
        name: String,
    },
    /// List the roles
    #[command(alias = "ls", after_help = "Example:\n  kvctl role list")]
    List,
    /// Show a role's rights and users
    #[command(alias = "get", after_help = "Example:\n  kvctl role show app")]
    Show {
        /// The role
        #[arg(value_parser = parse_name)]
        name: String,
    },
    /// Give rights to a role
    #[command(after_help = "Example:\n  kvctl role grant app --read reports/")]
    Grant(RoleRights),
    /// Take rights from a role, named as they were granted
    #[command(after_help = "Example:\n  kvctl role revoke app --write app/")]
    Revoke(RoleRights),
}

/// A role, and some rights
#[derive(Args, Debug)]
pub(crate) struct RoleRights {
    /// The role
    #[arg(value_parser = parse_name)]
    pub(super) name: String,
    /// The right to read and watch the keys with this prefix; may be repeated
    #[arg(long, value_name = "PREFIX")]
    pub(super) read: Vec<OsString>,
    /// The right to set and delete the keys with this prefix; may be repeated
    #[arg(long, value_name = "PREFIX")]
    pub(super) write: Vec<OsString>,
    /// --read and --write name single keys instead of prefixes
    #[arg(long)]
    pub(super) exact: bool,
    /// The right to stop and drain nodes, and to change the members
    #[arg(long)]
    pub(super) operate: bool,
    /// All rights, including the management of users
    #[arg(long)]
    pub(super) admin: bool,
}

fn parse_name(text: &str) -> Result<String, &'static str> {
    check_user_name(text).map(|()| text.to_owned())
}
