//! The users and ACLs of a cluster, as they are logged, applied and checkpointed.

use std::collections::{BTreeMap, BTreeSet};

use quorumkv_secure::scram::{Hash, Verifier};
use serde::{Deserialize, Serialize};

/// Stands for all users, all hosts, or all resources of a type.
pub const WILDCARD: &str = "*";

/// The name of the only resource of the type [`ResourceType::Cluster`].
pub const CLUSTER: &str = "kafka-cluster";

/// Maximum length of the resource name in an ACL, in bytes.
pub const MAX_PATTERN: usize = 255;

macro_rules! numbered {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $number:literal,)* }) => {
        $(#[$doc])*
        ///
        /// The order of the variants is part of the disk and wire formats.
        #[allow(missing_docs, reason = "they have Kafka's names")]
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
        #[repr(i8)]
        pub enum $name {
            $($variant = $number,)*
        }

        impl $name {
            /// All variants.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The number in Kafka's protocol.
            #[must_use]
            pub const fn number(self) -> i8 {
                self as i8
            }

            /// The variant with this number.
            #[must_use]
            pub fn of(number: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|it| it.number() == number)
            }
        }
    };
}

numbered! {
    /// The type of a resource. ACLs of the last three are stored for Kafka's tools, and have no effect.
    ResourceType { Topic = 2, Group = 3, Cluster = 4, TransactionalId = 5, DelegationToken = 6, User = 7, }
}

numbered! {
    /// An operation on a resource.
    Operation {
        All = 2, Read = 3, Write = 4, Create = 5, Delete = 6, Alter = 7, Describe = 8, ClusterAction = 9,
        DescribeConfigs = 10, AlterConfigs = 11, IdempotentWrite = 12, CreateTokens = 13, DescribeTokens = 14,
        TwoPhaseCommit = 15,
    }
}

numbered! {
    /// Whether an ACL names a resource, or the beginning of names.
    PatternType { Literal = 3, Prefixed = 4, }
}

numbered! {
    /// Whether an ACL denies or allows.
    Permission { Deny = 2, Allow = 3, }
}

/// One of Kafka's ACLs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Acl {
    /// The user's name without `User:`, or [`WILDCARD`].
    pub user: String,
    /// The resource's name, the beginning of names, or [`WILDCARD`].
    pub pattern: String,
    /// The other parts.
    pub rule: Rule,
}

/// An ACL without the user and the pattern, by which it is looked up.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Rule {
    /// The type of the resource.
    pub resource_type: ResourceType,
    /// How the pattern is compared.
    pub pattern_type: PatternType,
    /// The client's IP address, or [`WILDCARD`].
    pub host: String,
    /// The operation.
    pub operation: Operation,
    /// Whether it is denied or allowed.
    pub permission: Permission,
}

/// A change of the catalog. The order of the variants is part of the disk and wire formats.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum CatalogChange {
    /// Adds an ACL.
    AddAcl(Acl),
    /// Removes an ACL.
    RemoveAcl(Acl),
    /// Sets a user's verifier for one hash function, and creates the user if necessary.
    SetVerifier(String, Verifier),
    /// Removes a user's verifier for one hash function. The last one takes the user with it.
    RemoveVerifier(String, Hash),
}

/// A user with a password.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Account {
    /// Distinguishes it from a removed user of the same name.
    pub serial: u64,
    /// At most one for each hash function, and at least one.
    pub verifiers: Vec<Verifier>,
}

/// The rules of one user, by pattern.
pub type Rules = BTreeMap<String, BTreeSet<Rule>>;

/// All users and ACLs.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Catalog {
    /// How many changes were applied. It is the source of serial numbers.
    changes: u64,
    accounts: BTreeMap<String, Account>,
    /// By user.
    acls: BTreeMap<String, Rules>,
}

impl Account {
    /// The verifier for this hash function.
    #[must_use]
    pub fn verifier(&self, hash: Hash) -> Option<&Verifier> {
        self.verifiers.iter().find(|verifier| verifier.hash == hash)
    }
}

impl Catalog {
    /// Whether the log ever had a change of the catalog.
    #[must_use]
    pub const fn is_used(&self) -> bool {
        self.changes > 0
    }

    /// The users with passwords, by name.
    #[must_use]
    pub const fn accounts(&self) -> &BTreeMap<String, Account> {
        &self.accounts
    }

    /// Whether the user with this serial number still exists.
    #[must_use]
    pub fn has_account(&self, name: &str, serial: u64) -> bool {
        self.accounts.get(name).is_some_and(|account| account.serial == serial)
    }

    /// The rules that name this user, or [`WILDCARD`].
    #[must_use]
    pub fn rules(&self, user: &str) -> Option<&Rules> {
        self.acls.get(user)
    }

    /// The user, the pattern and the rule of each ACL.
    pub fn acls(&self) -> impl Iterator<Item = (&str, &str, &Rule)> {
        self.acls.iter().flat_map(|(user, patterns)| {
            patterns.iter().flat_map(|(pattern, rules)| rules.iter().map(|it| (&**user, &**pattern, it)))
        })
    }

    /// Whether this ACL exists.
    #[must_use]
    pub fn contains(&self, acl: &Acl) -> bool {
        self.rules(&acl.user).and_then(|it| it.get(&acl.pattern)).is_some_and(|it| it.contains(&acl.rule))
    }

    /// Applies a change. Removing what does not exist has no effect.
    pub fn apply(&mut self, change: &CatalogChange) {
        self.changes = self.changes.saturating_add(1);
        match change {
            CatalogChange::AddAcl(Acl { user, pattern, rule }) => {
                self.acls
                    .entry(user.clone())
                    .or_default()
                    .entry(pattern.clone())
                    .or_default()
                    .insert(rule.clone());
            }
            CatalogChange::RemoveAcl(Acl { user, pattern, rule }) => {
                let Some(patterns) = self.acls.get_mut(user) else { return };
                if patterns.get_mut(pattern).is_some_and(|rules| rules.remove(rule) && rules.is_empty()) {
                    patterns.remove(pattern);
                }
                if patterns.is_empty() {
                    self.acls.remove(user);
                }
            }
            CatalogChange::SetVerifier(name, verifier) => {
                let new = Account { serial: self.changes, verifiers: Vec::new() };
                let verifiers = &mut self.accounts.entry(name.clone()).or_insert(new).verifiers;
                verifiers.retain(|old| old.hash != verifier.hash);
                verifiers.push(verifier.clone());
            }
            CatalogChange::RemoveVerifier(name, hash) => {
                let Some(account) = self.accounts.get_mut(name) else { return };
                account.verifiers.retain(|old| old.hash != *hash);
                if account.verifiers.is_empty() {
                    self.accounts.remove(name);
                }
            }
        }
    }
}
