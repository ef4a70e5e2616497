//! Seeds that previously detected mutants: the quickest check that they are still detected.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, anyhow};
use quorumkv_mutants::Mutant;

/// The seed that last detected each mutant, stored as one line of name and seed per mutant.
#[derive(Default)]
pub(crate) struct Witnesses(BTreeMap<String, u64>);

impl Witnesses {
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let text = fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
        let parse = |line: &str| {
            let (name, seed) = line.split_once(' ')?;
            Some((name.to_owned(), seed.trim().parse().ok()?))
        };
        let lines = text.lines().map(|line| {
            parse(line).ok_or_else(|| anyhow!("{}: not a name and a seed: {line:?}", path.display()))
        });
        lines.collect::<Result<_>>().map(Self)
    }

    pub(crate) fn of(&self, mutant: Mutant) -> Option<u64> {
        self.0.get(&mutant.name()).copied()
    }

    /// The recorded names that no simulated mutant has.
    pub(crate) fn unknown(&self) -> impl Iterator<Item = &String> {
        self.0.keys().filter(|name| !is_simulated(name))
    }

    pub(crate) fn note(&mut self, mutant: Mutant, seed: u64) {
        self.0.insert(mutant.name(), seed);
    }

    /// Writes the file, without unknown names.
    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        let known = self.0.iter().filter(|(name, _)| is_simulated(name));
        let lines: String = known.map(|(name, seed)| format!("{name} {seed}\n")).collect();
        fs::write(path, lines).with_context(|| format!("cannot write {}", path.display()))
    }
}

fn is_simulated(name: &str) -> bool {
    Mutant::named(name).is_some_and(Mutant::is_simulated)
}
