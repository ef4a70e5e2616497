//! `kvctl user`.

use std::path::Path;

use quorumkv_client::access::{self, AccessTable, Edit, Hidden, Record, Role, RowKey, User};
use quorumkv_client::{Client, Secret, Version};
use quorumkv_secure::check_password;
use serde_json::json;

use super::arguments::{SecretArguments, UserCommand, UserRoles};
use super::change::{self, Changed};
use super::grants::{self, cell};
use super::role;
use crate::exit::{Code, Failure};
use crate::files;
use crate::options::{ClientOptions, usage};
use crate::output::{Format, Output, printable, text};
use crate::warnings::warn;

/// A validated command for users.
#[derive(Debug)]
pub(crate) enum UserTask {
    Add {
        name: String,
        roles: Vec<String>,
        secret: NewSecret,
    },
    Passwd {
        name: String,
        secret: NewSecret,
    },
    Grant(UserRoles),
    Revoke(UserRoles),
    Remove(String),
    /// One user, or all.
    Show(Option<String>),
}

/// How a user is going to log in.
#[derive(Debug)]
pub(crate) enum NewSecret {
    Generated(Secret),
    Chosen(Secret),
    CertificateOnly,
}

impl UserCommand {
    /// Validates the arguments, and reads the password.
    pub(crate) fn check(self) -> Result<UserTask, Failure> {
        Ok(match self {
            Self::Add { name, roles, secret } => UserTask::Add { name, roles, secret: secret.read()? },
            Self::Passwd { name, secret } => UserTask::Passwd { name, secret: secret.read()? },
            Self::Grant(roles) => UserTask::Grant(roles),
            Self::Revoke(roles) => UserTask::Revoke(roles),
            Self::Remove { name } => UserTask::Remove(name),
            Self::Show { name } => UserTask::Show(Some(name)),
            Self::List => UserTask::Show(None),
        })
    }
}

impl SecretArguments {
    fn read(self) -> Result<NewSecret, Failure> {
        let Some(file) = self.password_file else {
            return Ok(if self.certificate_only {
                NewSecret::CertificateOnly
            } else {
                NewSecret::Generated(Secret::generate())
            });
        };
        // Read as --secret-file is, so that the same file logs in.
        let password = Secret::read(if file.as_os_str() == "-" { Path::new("/dev/stdin") } else { &file })?;
        check_password(password.expose())
            .map_err(|problem| usage(problem).advise("without --password-file, a secret is generated"))?;
        Ok(NewSecret::Chosen(password))
    }
}

impl NewSecret {
    fn verifier(&self) -> Option<Hidden> {
        match self {
            Self::Generated(secret) | Self::Chosen(secret) => Some(access::verifier(secret)),
            Self::CertificateOnly => None,
        }
    }
}

pub(crate) async fn run(
    client: &Client,
    options: &ClientOptions,
    task: UserTask,
    output: &mut Output,
) -> Result<(), Failure> {
    let mut successor = None;
    let (verb, name, version) = match &task {
        UserTask::Show(name) => return show(&client.access().await?, name.as_deref(), output),
        UserTask::Add { name, roles, secret } => {
            refuse_configured_admin(client, name).await?;
            let user = User { verifier: secret.verifier(), ..User::new(name) };
            let version = change::apply(client, |table| add(table, user.clone(), roles)).await?;
            if roles.is_empty() {
                warn(&format!(
                    "{name} has no rights yet: `kvctl user grant {name} --role ROLE` gives it some"
                ));
            }
            ("added", name, version)
        }
        UserTask::Passwd { name, secret } => {
            let verifier = secret.verifier();
            let replace = |_: &AccessTable, user: &mut User| {
                user.verifier.clone_from(&verifier);
                Ok(())
            };
            let edited = edit(client, name, replace).await;
            successor = with_new_secret(options, name, secret)?;
            (
                "changed",
                name,
                match (edited, &successor) {
                    // The change ends this connection, which may cost the answer. The new secret logs in only if it was made.
                    (Err(failure), Some(successor)) if failure.code() == Some(Code::OutcomeUnknown) => {
                        successor.access().await.map_err(|_| failure)?;
                        Some(successor.seen_version())
                    }
                    (edited, _) => edited?,
                },
            )
        }
        UserTask::Grant(UserRoles { name, roles }) => {
            ("changed", name, edit(client, name, |table, user| grant(table, user, roles)).await?)
        }
        UserTask::Revoke(UserRoles { name, roles }) => {
            ("changed", name, edit(client, name, |table, user| revoke(user, &named(table, roles))).await?)
        }
        UserTask::Remove(name) => {
            ("removed", name, change::apply(client, |table| remove(table, name)).await?)
        }
    };
    let changed = Changed::confirm(successor.as_ref().unwrap_or(client), version).await;
    match &task {
        UserTask::Add { secret: NewSecret::Generated(secret), .. }
        | UserTask::Passwd { secret: NewSecret::Generated(secret), .. } => {
            print_secret(name, secret, &changed, output)
        }
        _ => changed.show(&format!("{verb} user {name}"), json!({ "user": name }), output),
    }
}

/// A client with the new secret, if the caller has logged in with the old one.
fn with_new_secret(
    options: &ClientOptions,
    name: &str,
    secret: &NewSecret,
) -> Result<Option<Client>, Failure> {
    let mut options = options.clone();
    match (&mut options.credentials.login, secret) {
        (Some((user, old)), NewSecret::Generated(new) | NewSecret::Chosen(new)) if user == name => {
            old.clone_from(new);
        }
        _ => return Ok(None),
    }
    options.client(1).map(Some)
}

/// Nodes ignore a stored secret of a name in `--admins`. Only the caller's own name is known to be one of those.
async fn refuse_configured_admin(client: &Client, name: &str) -> Result<(), Failure> {
    let whoami = client.whoami().await?;
    if whoami.name.as_deref() != Some(name) || !whoami.admin || !whoami.roles.is_empty() {
        return Ok(());
    }
    let problem =
        format!("{name} is one of the nodes' --admins, which log in by certificate or by --users only");
    Err(Failure::new(Code::PreconditionFailed, problem)
        .advise("`kvctl user add NAME --role root` makes an administrator with a secret"))
}

/// Prints a generated secret, alone unless the format is JSON. It exists nowhere else, so losing it is a failure.
fn print_secret(name: &str, secret: &Secret, changed: &Changed, output: &mut Output) -> Result<(), Failure> {
    files::make_stdout_private();
    let printed = match output.format {
        Format::Json => changed.show("", json!({ "user": name, "secret": secret.expose() }), output),
        Format::Table | Format::Raw => output.line(secret.expose()),
    };
    let saved = printed.and_then(|()| output.flush()).is_ok() && files::sync_stdout().is_ok();
    saved.then_some(()).ok_or_else(|| {
        Failure::new(Code::Other, format!("{name} has a new secret, but it could not be written to stdout"))
            .advise(format!("`kvctl user passwd {name}` generates another"))
    })
}

fn add(table: &AccessTable, mut user: User, roles: &[String]) -> Result<Vec<Edit>, Failure> {
    let name = &user.name;
    if table.user(name).is_some() {
        return Err(Failure::new(Code::PreconditionFailed, format!("user {name} exists"))
            .advise(format!("`kvctl user passwd {name}` replaces its secret")));
    }
    grant(table, &mut user, roles)?;
    Ok(vec![Edit::put(Version::ZERO, Record::User(user))])
}

/// The roles that the arguments of `--role` name. Commas separate names, unless a role has the whole argument as its name.
fn named(table: &AccessTable, arguments: &[String]) -> Vec<String> {
    let names = |argument: &String| match table.role(argument) {
        Some(_) => vec![argument.clone()],
        None => argument.split(',').map(str::to_owned).collect(),
    };
    arguments.iter().flat_map(names).collect()
}

fn grant(table: &AccessTable, user: &mut User, roles: &[String]) -> Result<(), Failure> {
    for name in named(table, roles) {
        role::find(table, &name)?;
        if !user.roles.contains(&name) {
            user.roles.push(name);
        }
    }
    Ok(())
}

/// The user must have each role: a typo must not look like a revocation.
fn revoke(user: &mut User, roles: &[String]) -> Result<(), Failure> {
    if let Some(missing) = roles.iter().find(|role| !user.roles.contains(role)) {
        let name = &user.name;
        return Err(Failure::new(
            Code::NotFound,
            format!("{name} has no role {missing}, and nothing was changed"),
        )
        .advise(format!("`kvctl user show {name}` shows its roles")));
    }
    user.roles.retain(|role| !roles.contains(role));
    Ok(())
}

async fn edit(
    client: &Client,
    name: &str,
    change: impl Fn(&AccessTable, &mut User) -> Result<(), Failure>,
) -> Result<Option<Version>, Failure> {
    change::apply(client, |table| {
        let before = find(table, name)?;
        let mut user = before.clone();
        change(table, &mut user)?;
        let version = table.version(&RowKey::User(name.to_owned()));
        Ok(Vec::from_iter((user != *before).then(|| Edit::put(version, Record::User(user)))))
    })
    .await
}

fn remove(table: &AccessTable, name: &str) -> Result<Vec<Edit>, Failure> {
    find(table, name)?;
    let key = RowKey::User(name.to_owned());
    Ok(vec![Edit::remove(table.version(&key), key)])
}

fn find<'a>(table: &'a AccessTable, name: &str) -> Result<&'a User, Failure> {
    table.user(name).ok_or_else(|| {
        Failure::new(Code::NotFound, format!("there is no user {name}"))
            .advise("`kvctl user list` shows the users, except those of the servers' --admins and --users")
    })
}

fn show(table: &AccessTable, name: Option<&str>, output: &mut Output) -> Result<(), Failure> {
    let users = match name {
        Some(name) => vec![find(table, name)?],
        None => table.users().collect(),
    };
    let mut rows = Vec::new();
    for User { name, verifier, roles } in users {
        let mut rights = Role::new(name);
        for role in roles.iter().filter_map(|name| role::find(table, name).ok()) {
            grants::grant(&mut rights, &role);
        }
        if output.format == Format::Json {
            let user = json!({ "user": name, "has_secret": verifier.is_some(), "roles": roles });
            output.json(&grants::with_rights(user, &rights))?;
        }
        let login = if verifier.is_some() { "secret" } else { "certificate" };
        rows.push(vec![
            printable(name.as_bytes()),
            login.to_owned(),
            cell(roles, ","),
            cell(&grants::flags(&rights), " "),
        ]);
    }
    match output.format {
        Format::Json => Ok(()),
        Format::Table | Format::Raw => {
            output.rows(&[text("USER"), text("LOGIN"), text("ROLES"), text("RIGHTS")], &rows)
        }
    }
}
