//! Finds the statements that may call a function with side effects.

use crate::sql::Tokens;

/// Functions that are called often, and change no settings.
const HARMLESS_FUNCTIONS: &[&str] = &[
    "abs",
    "array_agg",
    "avg",
    "cast",
    "coalesce",
    "concat",
    "count",
    "current_database",
    "current_schema",
    "current_setting",
    "date_part",
    "date_trunc",
    "exists",
    "extract",
    "filter",
    "format",
    "greatest",
    "in",
    "json_agg",
    "jsonb_agg",
    "jsonb_build_object",
    "least",
    "left",
    "length",
    "lower",
    "max",
    "min",
    "now",
    "nullif",
    "over",
    "pg_sleep",
    "position",
    "replace",
    "right",
    "round",
    "row_number",
    "string_agg",
    "substring",
    "sum",
    "to_char",
    "trim",
    "unnest",
    "upper",
    "values",
    "version",
];

/// Whether any other function may be called. A word before a parenthesis is not always a function, which
/// costs only an extra query.
pub(super) fn calls_unknown(tokens: &Tokens<'_>) -> bool {
    (0..tokens.len()).any(|at| {
        tokens.text(at + 1) == "(" && tokens.is_name(at) && !tokens.is_one_of(at, HARMLESS_FUNCTIONS)
    })
}
