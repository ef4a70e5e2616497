//! The settings that the operator has given, from arguments and variables.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use super::error::CommandError;
use super::syntax::{self, Kind};
use super::{root, table};

/// The environment of the process.
pub(crate) type Variables = BTreeMap<String, String>;

/// Values by the name of their flag. Each fits its flag's type.
#[derive(Debug, Default)]
pub(super) struct Given {
    values: BTreeMap<&'static str, String>,
    /// The values that a file gives as lists. Their items may contain commas.
    lists: BTreeMap<&'static str, Vec<String>>,
    /// Variables and keys that belong to no flag. etcd tolerates them.
    pub(super) unknown: Vec<String>,
}

impl Given {
    /// `None` if the arguments ask for help.
    pub(super) fn from_arguments(arguments: &[String]) -> Result<Option<Self>, CommandError> {
        let (mut given, mut words) = (Self::default(), arguments.iter());
        while let Some(word) = words.next().filter(|word| *word != "--") {
            let Some(flag) = word.strip_prefix("--").or(word.strip_prefix('-')).filter(|it| !it.is_empty())
            else {
                return Err(CommandError::Positional(word.clone()));
            };
            let (name, value) =
                flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value)));
            if matches!(name, "h" | "help") {
                return Ok(None);
            }
            let malformed = |problem: &str| CommandError::Syntax(format!("{problem}: --{name}"));
            let (name, kind) = table::find(name).ok_or_else(|| malformed("flag provided but not defined"))?;
            let value = match (value, kind) {
                (Some(value), _) => value,
                (None, Kind::Switch | Kind::Obsolete) => "true",
                (None, _) => words.next().ok_or_else(|| malformed("flag needs an argument"))?,
            };
            given
                .set(name, kind, value)
                .map_err(|problem| CommandError::Syntax(format!("--{name}: {problem}")))?;
        }
        words.next().map_or(Ok(Some(given)), |word| Err(CommandError::Positional(word.clone())))
    }

    /// Adds the `ETCD_…` variables. As in etcd, a setting must not be given both ways.
    pub(super) fn add_variables(&mut self, variables: &Variables) -> Result<(), CommandError> {
        for (variable, value) in
            variables.iter().filter(|(name, value)| name.starts_with("ETCD_") && !value.is_empty())
        {
            let refused = |problem| CommandError::Variable { variable: variable.clone(), problem };
            match table::flags().find(|(name, _)| variable_of("ETCD", name) == *variable) {
                None if root::VARIABLES.contains(&&**variable) => {}
                // Images state their release in ETCD_VERSION.
                None | Some(("version", _)) => self.unknown.push(variable.clone()),
                Some((name, _)) if self.values.contains_key(name) => {
                    return Err(refused(format!("it conflicts with --{name}: leave out one of them")));
                }
                Some((name, kind)) => self.set(name, kind, value).map_err(refused)?,
            }
        }
        Ok(())
    }

    pub(super) fn set(&mut self, name: &'static str, kind: Kind, value: &str) -> Result<(), String> {
        if !kind.accepts(value) {
            return Err(format!("invalid value {value:?}: expected {}", kind.expected()));
        }
        self.values.insert(name, value.to_owned());
        self.lists.remove(name);
        Ok(())
    }

    pub(super) fn set_list(
        &mut self,
        name: &'static str,
        kind: Kind,
        items: Vec<String>,
    ) -> Result<(), String> {
        if !items.is_empty() {
            self.set(name, kind, &items.join(","))?;
            self.lists.insert(name, items);
        }
        Ok(())
    }

    /// The value of a flag, unless it is empty.
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        debug_assert!(table::find(name).is_some(), "--{name} is not in the table");
        self.values.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub(super) fn path(&self, name: &str) -> Option<PathBuf> {
        self.text(name).map(PathBuf::from)
    }

    /// The items of a list exactly as they were given, with blanks and empty ones.
    pub(super) fn items(&self, name: &str) -> Vec<String> {
        let split =
            || self.text(name).into_iter().flat_map(|text| text.split(',')).map(str::to_owned).collect();
        self.lists.get(name).cloned().unwrap_or_else(split)
    }

    pub(super) fn list(&self, name: &str) -> Vec<String> {
        let items = self.items(name).into_iter().map(|item| item.trim().to_owned());
        items.filter(|item| !item.is_empty()).collect()
    }

    pub(super) fn switch(&self, name: &str) -> Option<bool> {
        syntax::switch(self.text(name)?)
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        self.switch(name) == Some(true)
    }

    /// A number; `beyond` if its type cannot hold it.
    pub(super) fn number<T: TryFrom<i128>>(&self, name: &str, beyond: T) -> Option<T> {
        Some(T::try_from(syntax::integer(self.text(name)?)?).unwrap_or(beyond))
    }

    /// A duration, unless it is zero, which selects the default.
    pub(super) fn time(&self, name: &str) -> Option<Duration> {
        syntax::duration(self.text(name)?).filter(|time| !time.is_zero())
    }
}

pub(super) fn variable_of(program: &str, flag: &str) -> String {
    format!("{program}_{}", flag.to_uppercase().replace('-', "_"))
}
