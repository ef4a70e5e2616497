//! The definitions of a database that warnings depend on: keys, defaults, triggers, and the effects of
//! functions.
//!
//! Tables and functions are known by their names alone. The catalog assumes the worst of those that share a
//! name.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};

use serde::Deserialize;

use super::effects::{Code, Effects, Verb};

/// The definitions of one database. An empty catalog knows no table, so warnings go by the names of columns.
#[derive(Debug, Default)]
pub struct Catalog {
    tables: HashMap<String, Table>,
    functions: HashMap<String, Effects>,
}

/// The result of `postgres/catalog.sql`.
#[derive(Deserialize, Debug)]
pub struct Definitions {
    tables: Vec<Table>,
    functions: Vec<Function>,
}

#[derive(Deserialize, Debug)]
struct Function {
    name: String,
    body: Code,
    /// Whether it sees the database as it was before the statement that calls it.
    #[serde(default)]
    is_stable: bool,
}

#[derive(Deserialize, Debug, Default)]
#[serde(default)]
pub(super) struct Table {
    name: String,
    /// Sets of columns in which no two rows are equal, unless one of the columns is null.
    pub(super) keys: Vec<Vec<String>>,
    pub(super) nullable: Vec<String>,
    /// Columns of unique indexes that PostgreSQL checks after each row, and not at the end of the statement.
    pub(super) unique: Vec<String>,
    pub(super) floats: Vec<String>,
    defaults: Vec<ColumnDefault>,
    triggers: Vec<Trigger>,
    /// Tables in which a foreign key deletes or changes rows when a row of this one is deleted.
    cascades: Vec<String>,
}

#[derive(Deserialize, Debug)]
struct ColumnDefault {
    column: String,
    expression: Code,
}

#[derive(Deserialize, Debug)]
pub(super) struct Trigger {
    pub(super) name: String,
    function: String,
    on: Vec<Verb>,
    for_each_row: bool,
    /// Whether it runs between the rows, and not after all of them.
    is_before: bool,
}

impl Catalog {
    /// Works out what each function does, also through the functions, defaults and triggers that it sets off.
    #[must_use]
    pub fn new(Definitions { tables, functions }: Definitions) -> Self {
        let mut catalog = Self::default();
        for table in tables {
            match catalog.tables.entry(table.name.clone()) {
                Entry::Occupied(known) => known.into_mut().merge(table),
                Entry::Vacant(free) => drop(free.insert(table)),
            }
        }
        // Effects only grow, so this ends, also with functions that call each other.
        let mut changed = true;
        while std::mem::take(&mut changed) {
            for Function { name, body, is_stable } in &functions {
                let mut effects = catalog.effects(body);
                effects.reads.retain(|table| !is_stable && catalog.tables.contains_key(table));
                changed |= catalog.functions.entry(name.clone()).or_default().add(&effects);
            }
        }
        catalog
    }

    /// Functions that use what has another value on every server, for people.
    #[must_use]
    pub fn differing_functions(&self) -> Vec<String> {
        let line = |(name, effects): (&String, &Effects)| {
            Some(format!("{name}() uses {}", effects.differs.as_ref()?))
        };
        let mut lines: Vec<String> = self.functions.iter().filter_map(line).collect();
        lines.sort();
        lines
    }

    pub(super) fn table(&self, name: &str) -> Option<&Table> {
        self.tables.get(name)
    }

    pub(super) fn function(&self, name: &str) -> Option<&Effects> {
        self.functions.get(name)
    }

    /// The effects of the defaults when a row is inserted with values for the `listed` columns.
    pub(super) fn defaults<'a>(
        &'a self,
        table: &'a Table,
        listed: &'a [String],
    ) -> impl Iterator<Item = (&'a str, Effects)> {
        let used = table.defaults.iter().filter(|default| !listed.contains(&default.column));
        used.map(|default| (default.column.as_str(), self.effects(&default.expression)))
    }

    /// The triggers that a write fires, each with what its function does.
    pub(super) fn triggers<'a>(
        &'a self,
        table: &'a Table,
        verb: Verb,
    ) -> impl Iterator<Item = (&'a Trigger, &'a Effects)> {
        let fired =
            table.triggers.iter().filter(move |trigger| verb == Verb::Merge || trigger.on.contains(&verb));
        fired.filter_map(|trigger| Some((trigger, self.function(&trigger.function)?)))
    }

    /// A trigger whose result has the order of its rows, and which this write fires.
    pub(super) fn ordering_trigger<'a>(&'a self, table: &'a Table, verb: Verb) -> Option<&'a str> {
        self.triggers(table, verb).find_map(|(trigger, effects)| {
            let sees_earlier_rows = trigger.is_before && effects.reads.contains(&table.name);
            (trigger.for_each_row && (effects.has_order || sees_earlier_rows))
                .then_some(trigger.name.as_str())
        })
    }

    /// Such a trigger of a table in which a delete goes on, through foreign keys.
    pub(super) fn cascading_trigger<'a>(&'a self, table: &'a Table) -> Option<&'a str> {
        let mut waiting: Vec<&String> = table.cascades.iter().collect();
        let mut seen = HashSet::new();
        while let Some(name) = waiting.pop() {
            let Some(table) = self.table(name).filter(|_| seen.insert(name)) else { continue };
            let of = |verb| self.ordering_trigger(table, verb);
            if let Some(trigger) = of(Verb::Delete).or_else(|| of(Verb::Update)) {
                return Some(trigger);
            }
            waiting.extend(&table.cascades);
        }
        None
    }

    fn effects(&self, code: &Code) -> Effects {
        let mut effects = code.effects.clone();
        for called in code.calls.iter().filter_map(|name| self.function(name)) {
            effects.add(called);
        }
        for (verb, name) in &code.writes {
            let Some(table) = self.table(name) else { continue };
            effects.has_order |=
                effects.reads.contains(name) || code.adds.iter().any(|column| table.floats.contains(column));
            for (_, fired) in self.triggers(table, *verb) {
                effects.add(fired);
            }
            // An expression writes nothing, so this goes one level deep.
            let defaults = table.defaults.iter().filter(|default| default.expression.writes.is_empty());
            for default in defaults.filter(|_| matches!(verb, Verb::Insert | Verb::Merge)) {
                effects.add(&self.effects(&default.expression));
            }
        }
        effects
    }
}

impl Table {
    /// Takes in a table of the same name in another schema.
    fn merge(&mut self, other: Self) {
        fn unite<T>(known: &mut Vec<T>, more: Vec<T>, is_same: impl Fn(&T, &T) -> bool) {
            for one in more {
                if !known.iter().any(|known| is_same(known, &one)) {
                    known.push(one);
                }
            }
        }
        self.keys.retain(|key| other.keys.contains(key));
        unite(&mut self.nullable, other.nullable, PartialEq::eq);
        unite(&mut self.unique, other.unique, PartialEq::eq);
        unite(&mut self.floats, other.floats, PartialEq::eq);
        unite(&mut self.cascades, other.cascades, PartialEq::eq);
        unite(&mut self.defaults, other.defaults, |a, b| {
            (&a.column, &a.expression) == (&b.column, &b.expression)
        });
        unite(&mut self.triggers, other.triggers, |a, b| {
            (&a.function, &a.on, a.for_each_row, a.is_before)
                == (&b.function, &b.on, b.for_each_row, b.is_before)
        });
    }
}
