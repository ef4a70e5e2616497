//! Finds etcd's users and settings, and warns about those that will not work after a move.

use std::io;

use kvd_recover::new::OPEN;
use quorumkv_etcd::messages::MemberListRequest;
use quorumkv_protocol::access::Record;
use serde_json::{Value, json};

use super::accounts::Accounts;
use super::source::Source;
use super::{EtcdError, item};

/// The keys of the v2 API that a warning names.
const MAX_NAMED: usize = 20;

/// etcd's flags that clients notice, and what stands for them in kvd.
const FLAGS: [(&str, &str); 3] = [
    ("max-request-bytes", "give all nodes the same flag"),
    ("max-txn-ops", "give all nodes the same flag"),
    ("auto-compaction-retention", "set the retention with `kvctl history on`"),
];

const CERTIFICATES: &str = "etcd admits only clients with a certificate, so the copy requires a login: start the nodes with TLS \
    and etcd's CA in --tls-client-ca, and put the common names of those certificates into --admins, or give them roles";

const CERTIFICATES_AND_USERS: &str = "etcd requires a client certificate even for a login by password, while kvd admits either \
    alone; for certificates, start the nodes with TLS and etcd's CA in --tls-client-ca";

const OTHER_PORT: &str = "etcd also has a port with TLS, which may require client certificates, but the copy is as open as this \
    plain one: copy through the https:// URL, or start the nodes with --secure";

/// The results of the checks before a move.
pub(super) struct Preflight {
    accounts: Accounts,
    needs_certificate: bool,
    /// Whether the operator wants the users, and with them the need for a login.
    with_users: bool,
    /// The warnings that do not depend on the users.
    others: Vec<String>,
}

impl Preflight {
    pub(super) async fn run(source: &mut Source, with_users: bool) -> Result<Self, EtcdError> {
        let accounts = Accounts::read(source).await?;
        if with_users {
            accounts.check()?;
        }
        let (access, endpoint) = (&source.access, source.endpoint());
        let (needs_certificate, v2, variables) = tokio::join!(
            access.needs_certificate(endpoint),
            access.page(endpoint, "/v2/keys/"),
            access.page(endpoint, "/debug/vars")
        );
        let variables = variables.map(|(_, page)| page).unwrap_or_default();
        let mut others: Vec<_> = v2_warning(v2).into_iter().chain(flag_warnings(&variables)).collect();
        if access.is_plain(endpoint) {
            let members = source.call(MemberListRequest::default()).await?.unwrap_or_default().members;
            let has_tls =
                members.iter().flat_map(|member| &member.client_urls).any(|url| url.starts_with("https://"));
            others.extend((has_tls || variables.contains("--cert-file")).then(|| OTHER_PORT.to_owned()));
        }
        Ok(Self { accounts, needs_certificate, with_users, others })
    }

    /// Replaces the users and roles with ones that were read later.
    pub(super) fn with(self, accounts: Accounts) -> Result<Self, EtcdError> {
        if self.with_users {
            accounts.check()?;
        }
        Ok(Self { accounts, ..self })
    }

    /// The users, roles and settings of the new cluster.
    pub(super) fn records(&self) -> Vec<Record> {
        if self.with_users { self.accounts.records(self.is_closed()) } else { Vec::new() }
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = self.others.clone();
        if self.with_users {
            warnings.extend(self.accounts.warnings());
            let advice = if self.accounts.is_enabled { CERTIFICATES_AND_USERS } else { CERTIFICATES };
            warnings.extend(self.needs_certificate.then(|| advice.to_owned()));
        } else if self.is_closed() {
            warnings.push(format!("etcd requires a login, but with --without-users {OPEN}"));
        }
        warnings
    }

    /// The report's line about users, if etcd has anything of that kind.
    pub(super) fn text(&self) -> Option<String> {
        let (users, roles) = (self.accounts.users.len(), self.accounts.roles.len());
        let fate = match (self.with_users, self.is_closed()) {
            (_, false) if users + roles == 0 => return None,
            (false, _) => "are left out",
            (true, false) => "are copied; as in etcd, no login is required until `auth enable`",
            (true, true) => {
                "are copied; as in etcd, clients must log in (--without-users makes an open copy)"
            }
        };
        Some(format!("users: {users} users and {roles} roles {fate}"))
    }

    /// The member `access` of a report in JSON.
    pub(super) fn json(&self) -> Value {
        let copied = |count: usize| if self.with_users { count } else { 0 }.to_string();
        json!({
            "users": copied(self.accounts.users.len()),
            "roles": copied(self.accounts.roles.len()),
            "requires_login": self.with_users && self.is_closed(),
        })
    }

    const fn is_closed(&self) -> bool {
        self.accounts.is_enabled || self.needs_certificate
    }
}

fn v2_warning(page: io::Result<(u16, String)>) -> Option<String> {
    let finding = match page {
        Ok((404, _)) => return None,
        Ok((200, page)) => {
            let page: Value = serde_json::from_str(&page).unwrap_or_default();
            let nodes = page["node"]["nodes"].as_array().into_iter().flatten();
            let keys: Vec<_> = nodes
                .filter_map(|node| Some(item::name(node["key"].as_str()?.as_bytes())))
                .take(MAX_NAMED)
                .collect();
            // Keys that begin with an underscore are in no list.
            if keys.is_empty() {
                "etcd serves it".to_owned()
            } else {
                format!("etcd has such keys, among them {}", keys.join(", "))
            }
        }
        Ok((status, _)) => format!("etcd does not tell whether it has any (HTTP {status})"),
        Err(error) => format!("etcd does not tell whether it has any ({error})"),
    };
    Some(format!("kvd has no v2 API, so its keys are not copied and its clients will fail: {finding}"))
}

/// Go's page of variables has the command line.
fn flag_warnings(page: &str) -> Vec<String> {
    let page: Value = serde_json::from_str(page).unwrap_or_default();
    let words = page["cmdline"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let words: Vec<_> = words.flat_map(|word| word.splitn(2, '=')).collect();
    let warning = |(flag, advice): (&str, &str)| {
        let pair = words.windows(2).rfind(|pair| pair[0].trim_start_matches('-') == flag)?;
        Some(format!(
            "etcd runs with --{flag} {}, which is not copied: {advice}",
            item::name(pair[1].as_bytes())
        ))
    };
    FLAGS.into_iter().filter_map(warning).collect()
}
