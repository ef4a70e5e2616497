//! Chooses the warning for a level, which is a statement or one pair of its parentheses, once all of it was
//! read.

use super::{Clause, Level, Owner};
use crate::sql::effects::Verb;
use crate::sql::name;
use crate::sql::warnings::context::{Context, Text};

const ROW_ORDER_WARNING: &str = "if several rows get numbers or random values, also as a DEFAULT or from a \
    function, their order may differ between servers: fill them one by one";
const INSERTED: &str = "INSERT … SELECT and MERGE may give rows other numbers or random defaults on every server, unless the order ends with a key: \
    ORDER BY …, id";

impl Level {
    /// `is_last` means that this is the last statement of the text.
    pub(in crate::sql::warnings) fn warning(&self, context: &Context<'_>, is_last: bool) -> Option<String> {
        self.query_warning(context, is_last).map(ToOwned::to_owned).or_else(|| self.write_warning(context))
    }

    fn query_warning(&self, context: &Context<'_>, is_last: bool) -> Option<&'static str> {
        let is_unordered = || self.selects && self.rows.is_unordered(context.catalog);
        let ties = |owner| {
            let mut orders = self.orders.iter().filter(|(own, _)| *own == owner);
            orders.any(|(_, order)| {
                if owner == Owner::List {
                    self.rows.ties_in_group(context.catalog, order)
                } else {
                    self.rows.ties(context.catalog, order)
                }
            })
        };
        let returns_first =
            context.text == Text::Scalar && self.owner == Owner::Other && self.write.is_none() && is_last;
        let has_no_order = self.clause != Clause::OrderBy;
        Some(if self.chooses && self.owner != Owner::Exists && is_unordered() {
            "LIMIT, OFFSET and DISTINCT ON may select different rows on each server, unless the order ends \
             with a key: ORDER BY …, id"
        } else if self.takes_first && is_unordered() {
            "SELECT … INTO takes the first of its rows, which may differ between servers: write INTO STRICT, or ORDER BY …, id"
        } else if returns_first && is_unordered() {
            "this function returns the first of its rows, which may differ between servers: ORDER BY …, id"
        } else if self.owner == Owner::Loop && is_unordered() {
            "a loop or cursor may visit its rows in a different order on each server, unless the order \
             ends with a key: ORDER BY …, id"
        } else if ties(Owner::Window(true)) {
            "row_number(), lag(), frames of ROWS and the like may differ between servers, unless the order \
             ends with a key: OVER (ORDER BY …, id)"
        } else if ties(Owner::List) || self.owner == Owner::Array && is_unordered() {
            "array_agg(), string_agg() and the like may have a different order on each server: write \
             array_agg(x ORDER BY id)"
        } else if self.owner == Owner::Sum && self.has_floats && has_no_order {
            "a sum of floating-point numbers may be rounded differently on every server: write \
             sum(x::numeric) or sum(x ORDER BY x)"
        } else if self.draws && (self.alters || is_unordered()) {
            ROW_ORDER_WARNING
        } else if self.has_oid
            && (self.write.is_some() || context.tokens.is(0, "create") && context.tokens.is(1, "table"))
        {
            "an OID differs between servers: store the name"
        } else {
            return None;
        })
    }

    fn write_warning(&self, context: &Context<'_>) -> Option<String> {
        let (catalog, (verb, at)) = (context.catalog, self.write?);
        let table = catalog.table(&name(context.tokens.text(at)));
        let listed = if self.has_default { &[] } else { &self.columns[..] };
        let defaults = || table.into_iter().flat_map(|table| catalog.defaults(table, listed));
        let mut triggers = table.into_iter().flat_map(|table| catalog.triggers(table, verb));
        if let Some((trigger, differs)) =
            triggers.find_map(|(trigger, fired)| Some((&trigger.name, fired.differs.as_ref()?)))
        {
            return Some(format!(
                "the trigger {trigger} uses {differs}, which is non-deterministic: run `sequeld check`"
            ));
        }
        let trigger = table.and_then(|table| catalog.ordering_trigger(table, verb));
        if matches!(verb, Verb::Insert | Verb::Merge) {
            if let Some((column, differs)) =
                defaults().find_map(|(column, default)| Some((column, default.differs?)))
            {
                return Some(format!(
                    "the default of {column} uses {differs}, which is non-deterministic: run `sequeld check`"
                ));
            }
            let has_order = || {
                table.is_none()
                    || self.draws
                    || trigger.is_some()
                    || self.clause == Clause::Conflict
                    || defaults().any(|(_, default)| default.has_order)
            };
            return (self.rows.is_unordered(catalog) && has_order()).then(|| INSERTED.to_owned());
        }
        let changes_many = !self.rows.changes_one(catalog);
        let cascading =
            || table.filter(|_| verb == Verb::Delete).and_then(|table| catalog.cascading_trigger(table));
        let is_unique = |column: &&String| table.is_some_and(|table| table.unique.contains(column));
        Some(if changes_many && self.draws {
            ROW_ORDER_WARNING.to_owned()
        } else if let Some(trigger) = trigger.filter(|_| changes_many).or_else(cascading) {
            format!(
                "the trigger {trigger} depends on the order of its rows, which may differ between servers: \
                 change them one by one"
            )
        } else if let Some(column) = self.columns.iter().find(is_unique).filter(|_| changes_many) {
            format!(
                "{column} is unique, and checked after each row, so this may fail on some servers only: \
                 make the constraint DEFERRABLE, or change rows one by one"
            )
        } else if verb == Verb::Update && !self.rows.matches_one(catalog) {
            "UPDATE … FROM may use a different match on each server, if a row has several: join by a key, \
             or write SET x = (SELECT …)"
                .to_owned()
        } else {
            return None;
        })
    }
}
