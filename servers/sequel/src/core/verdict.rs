//! Compares the checksums that servers have taken at one position, to name the tables that differ and the
//! database that is wrong.

use std::collections::{BTreeMap, BTreeSet};

/// The content of each table or sequence: a readable summary, a space, and a checksum.
pub type Tables = BTreeMap<String, String>;

/// Whether a majority of the `known` servers agrees on contents that differ from this server's. `None` if
/// there is no majority, so that an operator has to decide. Offline servers count too, so those that stop
/// serving are always a minority.
#[must_use]
pub fn is_outvoted(own: &Tables, found: &BTreeMap<String, Tables>, known: usize) -> Option<bool> {
    let has_majority = |tables: &&Tables| found.values().filter(|other| other == tables).count() > known / 2;
    found.values().find(has_majority).map(|tables| tables != own)
}

/// A line for each table that differs, with the most common content first.
#[must_use]
pub fn differences(found: &BTreeMap<String, Tables>) -> Vec<String> {
    let tables: BTreeSet<&String> = found.values().flat_map(BTreeMap::keys).collect();
    let mut lines = Vec::new();
    for table in tables {
        let mut groups: BTreeMap<Option<&String>, Vec<&str>> = BTreeMap::new();
        for (server, tables) in found {
            groups.entry(tables.get(table)).or_default().push(server);
        }
        if groups.len() < 2 {
            continue;
        }
        let mut groups: Vec<_> = groups.into_iter().collect();
        groups.sort_by_key(|(_, servers)| std::cmp::Reverse(servers.len()));
        let told =
            groups.iter().map(|(holds, servers)| format!("{} on {}", summary(*holds), servers.join(", ")));
        let told = told.collect::<Vec<_>>().join("; ");
        let rows: BTreeSet<_> = groups.iter().map(|(holds, _)| summary(*holds)).collect();
        let contents = if rows.len() < groups.len() { " (in values or columns)" } else { "" };
        lines.push(format!("{table} differs{contents}: {told}"));
    }
    lines
}

fn summary(holds: Option<&String>) -> &str {
    holds.and_then(|holds| holds.rsplit_once(' ')).map_or("missing", |(summary, _)| summary)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tables(text: &str) -> Tables {
        Tables::from([("public.t".to_owned(), text.to_owned())])
    }

    fn found(texts: &[&str]) -> BTreeMap<String, Tables> {
        ["a", "b", "c"].iter().zip(texts).map(|(name, text)| ((*name).to_owned(), tables(text))).collect()
    }

    #[test]
    fn differences_name_table_and_servers() {
        assert!(differences(&found(&["3 rows 7", "3 rows 7", "3 rows 7"])).is_empty());
        assert_eq!(
            differences(&found(&["2 rows 9", "3 rows 7", "3 rows 7"])),
            ["public.t differs: 3 rows on b, c; 2 rows on a"]
        );
        assert_eq!(
            differences(&found(&["3 rows 9", "3 rows 7"])),
            ["public.t differs (in values or columns): 3 rows on b; 3 rows on a"]
        );
    }

    #[test]
    fn only_a_majority_of_all_known_servers_outvotes() {
        let verdict = |texts: &[&str], known| is_outvoted(&tables(texts[0]), &found(texts), known);
        assert_eq!(verdict(&["x", "y", "y"], 3), Some(true));
        assert_eq!(verdict(&["x", "x", "y"], 3), Some(false));
        assert_eq!(verdict(&["x", "y", "z"], 3), None);
        assert_eq!(verdict(&["x", "y"], 2), None);
        assert_eq!(verdict(&["x", "y", "y"], 4), None);
        assert_eq!(verdict(&["x"], 3), None);
        assert_eq!(verdict(&["x"], 1), Some(false));
    }
}
