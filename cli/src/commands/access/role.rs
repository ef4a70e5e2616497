//! `kvctl role`.

use std::cell::RefCell;

use quorumkv_client::access::{AccessTable, Edit, ROOT_ROLE, Record, Role, RowKey};
use quorumkv_client::{Client, Version};
use serde_json::json;

use super::arguments::RoleCommand;
use super::change::{self, Changed};
use super::grants::{self, cell};
use crate::exit::{Code, Failure};
use crate::options::usage;
use crate::output::{Format, Output, printable, text};
use crate::warnings::warn;

/// A validated command for roles. A [`Role`] holds the name and the rights of the command line.
#[derive(Debug)]
pub(crate) enum RoleTask {
    Add(Role),
    Grant(Role),
    Revoke(Role),
    Remove(String),
    /// One role, or all.
    Show(Option<String>),
}

impl RoleCommand {
    /// Validates the arguments.
    pub(crate) fn check(self) -> Result<RoleTask, Failure> {
        let task = match self {
            Self::Add(rights) => RoleTask::Add(rights.into_role()?),
            Self::Grant(rights) => RoleTask::Grant(rights.into_role()?),
            Self::Revoke(rights) => RoleTask::Revoke(rights.into_role()?),
            Self::Remove { name } => RoleTask::Remove(name),
            Self::Show { name } => RoleTask::Show(Some(name)),
            Self::List => RoleTask::Show(None),
        };
        match &task {
            RoleTask::Add(role) | RoleTask::Grant(role) | RoleTask::Revoke(role)
                if role.name == ROOT_ROLE =>
            {
                return Err(usage("the role root is built in, and always has all rights")
                    .advise("choose another name"));
            }
            RoleTask::Grant(role) | RoleTask::Revoke(role) if !grants::has_rights(role) => {
                return Err(
                    usage("no right is given").advise("name one with --read, --write, --operate or --admin")
                );
            }
            RoleTask::Add(role) | RoleTask::Grant(role) => grants::check_prefixes(role)?,
            RoleTask::Revoke(_) | RoleTask::Remove(_) | RoleTask::Show(_) => {}
        }
        Ok(task)
    }
}

pub(crate) async fn run(client: &Client, task: RoleTask, output: &mut Output) -> Result<(), Failure> {
    let (verb, name, version) = match &task {
        RoleTask::Show(name) => return show(&client.access().await?, name.as_deref(), output),
        RoleTask::Add(role) => ("added", &role.name, change::apply(client, |table| add(table, role)).await?),
        RoleTask::Grant(rights) => {
            let grant = |role: &mut Role| {
                grants::grant(role, rights);
                Ok(())
            };
            ("changed", &rights.name, change::apply(client, |table| edit(table, &rights.name, grant)).await?)
        }
        RoleTask::Revoke(rights) => ("changed", &rights.name, revoke(client, rights).await?),
        RoleTask::Remove(name) => {
            ("removed", name, change::apply(client, |table| remove(table, name)).await?)
        }
    };
    Changed::confirm(client, version).await.show(
        &format!("{verb} role {name}"),
        json!({ "role": name }),
        output,
    )
}

fn add(table: &AccessTable, role: &Role) -> Result<Vec<Edit>, Failure> {
    let name = &role.name;
    if table.role(name).is_some() {
        return Err(Failure::new(Code::PreconditionFailed, format!("role {name} exists"))
            .advise(format!("`kvctl role grant {name}` adds rights to it")));
    }
    Ok(vec![Edit::put(Version::ZERO, Record::Role(role.clone()))])
}

async fn revoke(client: &Client, rights: &Role) -> Result<Option<Version>, Failure> {
    let remaining = RefCell::new(Vec::new());
    let revoke = |role: &mut Role| {
        grants::revoke(role, rights)?;
        remaining.replace(grants::still_covered(role, rights));
        Ok(())
    };
    let version = change::apply(client, |table| edit(table, &rights.name, revoke)).await?;
    for right in remaining.take() {
        warn(&format!("role {} still has {right}, as a part of a wider right", rights.name));
    }
    Ok(version)
}

fn edit(
    table: &AccessTable,
    name: &str,
    change: impl Fn(&mut Role) -> Result<(), Failure>,
) -> Result<Vec<Edit>, Failure> {
    let before = table.role(name).ok_or_else(|| not_found(name))?;
    let mut role = before.clone();
    change(&mut role)?;
    let version = table.version(&RowKey::Role(name.to_owned()));
    Ok(Vec::from_iter((role != *before).then(|| Edit::put(version, Record::Role(role)))))
}

fn remove(table: &AccessTable, name: &str) -> Result<Vec<Edit>, Failure> {
    table.role(name).ok_or_else(|| not_found(name))?;
    let key = RowKey::Role(name.to_owned());
    Ok(vec![Edit::remove(table.version(&key), key)])
}

/// The role with this name; `root` exists without a row.
pub(super) fn find(table: &AccessTable, name: &str) -> Result<Role, Failure> {
    if name == ROOT_ROLE {
        return Ok(Role { admin: true, ..Role::new(name) });
    }
    table.role(name).cloned().ok_or_else(|| not_found(name))
}

fn not_found(name: &str) -> Failure {
    if name == ROOT_ROLE {
        return usage("the role root is built in")
            .advise("`kvctl user revoke USER --role root` takes it from a user");
    }
    Failure::new(Code::NotFound, format!("there is no role {name}"))
        .advise("`kvctl role list` shows the roles, and `kvctl role add` creates one")
}

fn show(table: &AccessTable, name: Option<&str>, output: &mut Output) -> Result<(), Failure> {
    let names =
        name.map_or_else(|| table.roles().map(|role| role.name.as_str()).collect(), |name| vec![name]);
    let mut rows = Vec::new();
    for name in names {
        let role = find(table, name)?;
        let users = table.users().filter(|user| user.roles.contains(&role.name));
        let users: Vec<_> = users.map(|user| user.name.clone()).collect();
        if output.format == Format::Json {
            output.json(&grants::with_rights(json!({ "role": name, "users": users }), &role))?;
        }
        rows.push(vec![printable(name.as_bytes()), cell(&users, ","), cell(&grants::flags(&role), " ")]);
    }
    match output.format {
        Format::Json => Ok(()),
        Format::Table | Format::Raw => output.rows(&[text("ROLE"), text("USERS"), text("RIGHTS")], &rows),
    }
}
