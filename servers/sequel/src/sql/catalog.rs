//! The definitions of a database that checks of writes depend on: keys, defaults, triggers, types, and the
//! effects of functions.
//!
//! Tables and functions are known by their names alone. The catalog assumes the worst of those that share a
//! name.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};

use serde::Deserialize;

use super::bodies::bodies;
use super::boundaries::OWN_TABLES;
use super::casts::Types;
use super::effects::{Code, Effects, Verb};
use super::reach::{Reach, Reaches, Source};
use super::{SideEffects, Tokens, begins_with, name};
use crate::sql::Statement;

/// The definitions of one database. An empty catalog knows no table, so warnings rely on column names.
#[derive(Debug, Default)]
pub struct Catalog {
    /// Views, and tables with policies.
    computed: HashSet<String>,
    tables: HashMap<String, Table>,
    functions: HashMap<String, Effects>,
    /// Functions that may succeed in a read-only transaction without their write.
    hiding: BTreeSet<String>,
    types: HashMap<u32, String>,
    foreign: Vec<ForeignTable>,
    /// Settings that definitions read or change.
    settings: BTreeSet<String>,
    presets: Vec<String>,
    reserved_prefixes: Vec<String>,
    reaches: Reaches,
    pub(super) column_types: Types,
    /// Whether definitions have changed since, and could not be read.
    is_outdated: AtomicBool,
}

/// The result of `storage/postgres/catalog.sql`.
#[derive(Deserialize, Debug)]
pub struct Definitions {
    tables: Vec<Table>,
    functions: Vec<Function>,
    /// The names of user-defined types, by OID.
    #[serde(default)]
    types: HashMap<u32, String>,
    #[serde(default)]
    foreign: Vec<ForeignTable>,
    /// Policies, constraints and views that read settings.
    #[serde(default)]
    expressions: Vec<Code>,
    /// Settings from `ALTER DATABASE` and `ALTER ROLE`.
    #[serde(default)]
    presets: Vec<String>,
    /// The first parts of the names of extensions' settings.
    #[serde(default)]
    reserved_prefixes: Vec<String>,
}

#[derive(Deserialize, Debug)]
struct ForeignTable {
    schema: String,
    name: String,
    /// Whether another schema has a relation of this name.
    has_namesake: bool,
    /// Whether a write may reach it without naming it: through a parent, a view, a rule or a function.
    #[serde(default)]
    is_reachable: bool,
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
    /// Computes the transitive effects of each function, through the functions, defaults and triggers that it
    /// invokes.
    #[must_use]
    pub fn new(definitions: Definitions) -> Self {
        let Definitions { tables, functions, types, foreign, expressions, mut presets, reserved_prefixes } =
            definitions;
        let defaults = tables.iter().flat_map(|table| &table.defaults).map(|default| &default.expression);
        let codes = functions.iter().map(|function| &function.body).chain(defaults).chain(&expressions);
        // A write carries these even if they are empty, so that they exist on every server.
        let revealing = codes.clone().filter(|code| code.sees_history);
        presets.extend(revealing.flat_map(|code| code.effects.side.read_settings.iter().cloned()));
        let settings = codes.flat_map(|code| &code.effects.side.read_settings);
        let settings = settings.chain(&presets).cloned().collect();
        let mut catalog = Self { types, foreign, settings, presets, reserved_prefixes, ..Self::default() };
        for table in tables {
            match catalog.tables.entry(table.name.clone()) {
                Entry::Occupied(known) => known.into_mut().merge(table),
                Entry::Vacant(free) => drop(free.insert(table)),
            }
        }
        // Effects only grow, so this reaches a fixed point even with mutual recursion.
        let mut changed = true;
        while std::mem::take(&mut changed) {
            for Function { name, body, is_stable } in &functions {
                let mut effects = catalog.effects(body);
                effects.reads.retain(|table| !is_stable && catalog.tables.contains_key(table));
                changed |= catalog.functions.entry(name.clone()).or_default().add(&effects);
            }
        }
        let hiding = catalog.functions.iter().filter(|(_, effects)| effects.side.hides_write);
        catalog.hiding = hiding.map(|(name, _)| name.clone()).collect();
        catalog
    }

    /// Whether any function catches the refusal of its own write. Those that were created through sequeld do
    /// not.
    #[must_use]
    pub fn has_hidden_writes(&self) -> bool {
        !self.hiding.is_empty()
    }

    /// The names of those functions and of their callers.
    #[must_use]
    pub fn hiding_functions(&self) -> Vec<String> {
        self.hiding.iter().map(|name| format!("{name}()")).collect()
    }

    /// Adds the result of `storage/postgres/sources.sql`.
    ///
    /// # Errors
    ///
    /// It is malformed.
    pub fn with_sources(mut self, json: &str) -> serde_json::Result<Self> {
        let (sources, column_types): (Vec<Source>, Types) = serde_json::from_str(json)?;
        let reaches = Reaches::new(&sources, &self.hiding, &column_types);
        self.settings.extend(reaches.settings().cloned());
        self.computed = sources.iter().filter_map(Source::computed_relation).collect();
        Ok(Self { reaches, column_types, ..self })
    }

    /// Whether a statement names a view, or a table with a policy.
    #[must_use]
    pub fn reads_computed_rows(&self, tokens: &Tokens<'_>) -> bool {
        (0..tokens.len()).any(|at| self.computed.contains(&name(tokens.text(at))))
    }

    /// Whether a statement that calls no function can have any reach.
    #[must_use]
    pub fn has_reaches(&self) -> bool {
        !self.reaches.is_empty()
    }

    /// What a statement may do to its session. `new` has the definitions of its own transaction.
    #[must_use]
    pub fn reach(&self, tokens: &Tokens<'_>, new: &Reaches) -> Reach {
        self.reaches.of(tokens, new)
    }

    /// Adds to `new` what a statement defines.
    pub fn define(&self, sql: &str, new: &mut Reaches) {
        if begins_with(sql, &["alter", "create"])
            || begins_with(sql, &["do"]) && sql.to_ascii_lowercase().contains("create")
        {
            self.reaches.define(&Tokens::of(sql), &self.column_types, new);
        }
    }

    /// Records that the database may have functions which this catalog lacks.
    pub fn outdate(&self) {
        self.is_outdated.store(true, Ordering::Relaxed);
    }

    /// Whether [`Self::outdate`] was called.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.is_outdated.load(Ordering::Relaxed)
    }

    /// Whether a statement calls a function that the database defines.
    #[must_use]
    pub fn is_called_by(&self, tokens: &Tokens<'_>) -> bool {
        (0..tokens.len())
            .any(|at| tokens.text(at + 1) == "(" && self.functions.contains_key(&name(tokens.text(at))))
    }

    /// The side effects of executing a statement, with those of its functions, defaults and triggers.
    #[must_use]
    pub fn side_effects(&self, tokens: &Tokens<'_>) -> SideEffects {
        let of = |own: &Tokens<'_>| {
            let mut effects = self.effects(&Code::of(own, false)).side;
            // The text that a function executes is likely to be its argument.
            if effects.is_dynamic && tokens.is_one_of(0, &["call", "do", "select"]) {
                effects.scan_literals(own);
            }
            effects
        };
        if tokens.is(0, "do") {
            let body = bodies(tokens).into_iter().find_map(|(_, body)| body);
            return body.map(|body| of(&Tokens::of(&body.text))).unwrap_or_default();
        }
        if is_definition(tokens) { SideEffects::default() } else { of(tokens) }
    }

    /// The side effects of the functions that these statements both create and call, which no catalog has yet.
    #[must_use]
    pub fn side_effects_of_new_functions(&self, statements: &[Statement]) -> SideEffects {
        let (mut created, mut effects) = (HashMap::<String, SideEffects>::new(), SideEffects::default());
        for Statement { sql, .. } in statements.iter().filter(|_| statements.len() > 1) {
            if created.is_empty() && !begins_with(sql, &["create"]) {
                continue;
            }
            let tokens = Tokens::of(sql);
            let body = bodies(&tokens).into_iter().find_map(|(_, body)| body);
            let code = Code::of(&Tokens::of(body.as_ref().map_or(sql, |body| &body.text)), false);
            let target = match (1..4).find(|&at| tokens.is_one_of(at, &["function", "procedure"])) {
                Some(at) if tokens.is(0, "create") => {
                    let function = name(tokens.text(tokens.last_part(at + 1)));
                    created.insert(function.clone(), self.effects(&code).side);
                    Some(function)
                }
                _ if is_definition(&tokens) => continue,
                _ => None,
            };
            let called: Vec<SideEffects> =
                code.calls.iter().filter_map(|name| created.get(name)).cloned().collect();
            let target = target.and_then(|function| created.get_mut(&function)).unwrap_or(&mut effects);
            for side in &called {
                target.add(side);
            }
        }
        effects
    }

    /// The settings that definitions read or change.
    pub fn settings(&self) -> impl Iterator<Item = &str> {
        self.settings.iter().map(String::as_str)
    }

    /// Whether new sessions get this setting from `ALTER DATABASE` or `ALTER ROLE`, or a definition can
    /// distinguish empty from unset.
    #[must_use]
    pub fn is_preset(&self, setting: &str) -> bool {
        self.presets.iter().any(|preset| preset == setting)
    }

    /// Whether a setting belongs to an extension, so that a session may lack the privilege to read or change
    /// it.
    #[must_use]
    pub fn is_reserved(&self, setting: &str) -> bool {
        setting
            .split_once('.')
            .is_some_and(|(prefix, _)| self.reserved_prefixes.iter().any(|own| own == prefix))
    }

    pub(super) fn type_name(&self, oid: u32) -> Option<&str> {
        self.types.get(&oid).map(String::as_str)
    }

    pub(super) const fn has_foreign_tables(&self) -> bool {
        !self.foreign.is_empty()
    }

    /// Whether a write with these effects may reach a foreign table, by the current definitions.
    pub(super) fn may_reach_foreign(&self, effects: &SideEffects) -> bool {
        self.foreign.iter().any(|foreign| {
            foreign.is_reachable
                || effects.is_dynamic
                || effects.targets.iter().any(|(_, table)| *table == foreign.name)
        })
    }

    /// Whether a write to this table reaches a foreign table. `schema` is empty if the write names none.
    pub(super) fn is_foreign(&self, schema: &str, table: &str, search_path: &str) -> bool {
        self.foreign.iter().filter(|foreign| foreign.name == table).any(|foreign| {
            let is_in_path = || search_path.split(',').any(|part| name(part.trim()) == foreign.schema);
            schema == foreign.schema || schema.is_empty() && (!foreign.has_namesake || is_in_path())
        })
    }

    /// Descriptions of the functions that use non-deterministic features.
    #[must_use]
    pub fn non_deterministic_functions(&self) -> Vec<String> {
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

    /// An order-dependent trigger that this write fires.
    pub(super) fn ordering_trigger<'a>(&'a self, table: &'a Table, verb: Verb) -> Option<&'a str> {
        self.triggers(table, verb).find_map(|(trigger, effects)| {
            let sees_earlier_rows = trigger.is_before && effects.reads.contains(&table.name);
            (trigger.for_each_row && (effects.has_order || sees_earlier_rows))
                .then_some(trigger.name.as_str())
        })
    }

    /// Such a trigger on a table to which a delete cascades.
    pub(super) fn cascading_trigger<'a>(&'a self, table: &'a Table) -> Option<&'a str> {
        self.cascades(table).into_iter().find_map(|table| {
            self.ordering_trigger(table, Verb::Delete).or_else(|| self.ordering_trigger(table, Verb::Update))
        })
    }

    /// The tables that a delete reaches through foreign keys.
    fn cascades<'a>(&'a self, table: &'a Table) -> Vec<&'a Table> {
        let mut waiting: Vec<&String> = table.cascades.iter().collect();
        let (mut seen, mut reached) = (HashSet::new(), Vec::new());
        while let Some(name) = waiting.pop() {
            let Some(table) = self.table(name).filter(|_| seen.insert(name)) else { continue };
            reached.push(table);
            waiting.extend(&table.cascades);
        }
        reached
    }

    fn effects(&self, code: &Code) -> Effects {
        let mut effects = code.effects.clone();
        // Only these are needed later, and callers would accumulate all others.
        effects.side.targets.retain(|(_, table)| {
            OWN_TABLES.contains(&table.as_str()) || self.foreign.iter().any(|foreign| foreign.name == *table)
        });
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
            for child in (*verb == Verb::Delete).then(|| self.cascades(table)).into_iter().flatten() {
                for (_, fired) in self.triggers(child, Verb::Delete).chain(self.triggers(child, Verb::Update))
                {
                    effects.side.add(&fired.side);
                }
            }
            // An expression writes nothing, so this goes one level deep.
            let defaults = table.defaults.iter().filter(|default| default.expression.writes.is_empty());
            for default in defaults.filter(|_| matches!(verb, Verb::Insert | Verb::Merge)) {
                effects.add(&self.effects(&default.expression));
            }
        }
        // A function that writes may end a loop by its work.
        let mut awaited = code.effects.side.awaited.iter().filter_map(|name| self.function(name));
        effects.side.waits_for_clock |= awaited.any(|called| called.side.reads_clock && !called.side.writes);
        effects.side.hides_write |= effects.side.catches && effects.side.writes;
        effects
    }
}

/// Whether a statement names functions and tables without using them.
fn is_definition(tokens: &Tokens<'_>) -> bool {
    let is_query = tokens.is(0, "create") && tokens.is(1, "table") && tokens.have(&["select"]);
    tokens.is_one_of(0, &["alter", "comment", "create", "drop", "grant", "revoke"]) && !is_query
}

impl Table {
    /// Merges a table of the same name in another schema.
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
