//! SQLite's functions for dates and times, with the time of the request in place of the clock's.
//!
//! A connection of their own computes them with SQLite's own functions, so they know every format and
//! modifier.

use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::Value;
use rusqlite::{Connection, params_from_iter};

use super::functions::{RequestContext, VOLATILE};
use super::guard::Reason;
use super::rows::owned;
use super::times;
use crate::wire::Message;

/// Each function, with the index of its time argument.
const FUNCTIONS: &[(&str, usize)] =
    &[("date", 0), ("time", 0), ("datetime", 0), ("julianday", 0), ("unixepoch", 0), ("strftime", 1)];

/// The keywords of standard SQL, and the equivalent functions.
const WORDS: &[(&str, &str)] =
    &[("current_timestamp", "datetime"), ("current_date", "date"), ("current_time", "time")];

/// Without the clock they are deterministic, so they are allowed in indexes and generated columns.
const CONSTANT: FunctionFlags = VOLATILE.union(FunctionFlags::SQLITE_DETERMINISTIC);

#[derive(Clone)]
struct Clock {
    helper: Arc<Mutex<Connection>>,
    present: RequestContext,
    reason: Reason,
}

pub(super) fn replace(
    connection: &Connection,
    present: &RequestContext,
    reason: &Reason,
) -> rusqlite::Result<()> {
    let clock = Clock {
        helper: Arc::new(Mutex::new(Connection::open_in_memory()?)),
        present: present.clone(),
        reason: reason.clone(),
    };
    for &(name, before) in FUNCTIONS {
        let clock = clock.clone();
        connection.create_scalar_function(name, -1, CONSTANT, move |context| {
            let mut arguments = values(context);
            if arguments.len() >= before {
                clock.set(&mut arguments, before);
            }
            clock.compute(name, &arguments)
        })?;
    }
    for &(word, name) in WORDS {
        let clock = clock.clone();
        connection
            .create_scalar_function(word, 0, VOLATILE, move |_| clock.compute(name, &[clock.time()]))?;
    }
    connection.create_scalar_function("timediff", 2, CONSTANT, move |context| {
        let mut arguments = values(context);
        for argument in &mut arguments {
            if is(argument, &["now"]) {
                *argument = clock.now();
            }
        }
        clock.compute("timediff", &arguments)
    })
}

/// Whether the function with this name understands `'now'`.
pub(super) fn is_date_function(name: &str) -> bool {
    FUNCTIONS.iter().map(|(own, _)| *own).chain(["timediff"]).any(|own| own.eq_ignore_ascii_case(name))
}

fn values(context: &Context<'_>) -> Vec<Value> {
    (0..context.len()).map(|index| owned(context.get_raw(index))).collect()
}

fn is(value: &Value, keywords: &[&str]) -> bool {
    matches!(value, Value::Text(text) if keywords.iter().any(|word| text.eq_ignore_ascii_case(word)))
}

impl Clock {
    /// The value of `'now'`. SQLite restricts its use, unlike that of `CURRENT_TIMESTAMP`.
    fn now(&self) -> Value {
        self.present.lock().has_read_now = true;
        self.time()
    }

    fn time(&self) -> Value {
        Value::Text(times::timestamp_text(self.present.lock().time))
    }

    /// Puts the time of the request where SQLite would take the clock's.
    fn set(&self, arguments: &mut Vec<Value>, at: usize) {
        match arguments.get_mut(at) {
            None => arguments.push(self.now()),
            Some(time) if is(time, &["now"]) => *time = self.now(),
            // The modifier alone is the current time with its fraction.
            Some(time) if is(time, &["subsec", "subsecond"]) => arguments.insert(at, self.now()),
            Some(_) => {}
        }
    }

    fn compute(&self, name: &str, arguments: &[Value]) -> rusqlite::Result<Value> {
        if let [Value::Text(time)] = arguments
            && let Some(part) = part(name, time)
        {
            return Ok(Value::Text(part.to_owned()));
        }
        if let Some(Value::Text(zone)) = arguments.iter().find(|argument| is(argument, &["localtime", "utc"]))
            && self.present.is_replayed()
        {
            let message =
                format!("'{zone}' is the time zone of one server, and others may have a different one");
            self.reason.keep_first(
                Message::error("0A000", &message).hint("Compute with an offset, such as '+02:00'."),
            );
            return Err(rusqlite::Error::UserFunctionError(message.into()));
        }
        let marks = vec!["?"; arguments.len()].join(",");
        let helper = self.helper.lock();
        helper.query_row(&format!("SELECT {name}({marks})"), params_from_iter(arguments), |row| {
            row.get_ref(0).map(owned)
        })
    }
}

/// The part of a time that these functions return. Most times are written as SQLite writes them, and nothing
/// has to be computed.
fn part<'a>(name: &str, time: &'a str) -> Option<&'a str> {
    let is_default = time.len() >= 19 && time.as_bytes()[10] == b' ' && !time.contains(['+', 'Z', 'z']);
    if !is_default || time[10..].contains('-') || times::timestamp_to_postgres(time).is_none() {
        return None;
    }
    match name {
        "date" => Some(&time[..10]),
        "time" => Some(&time[11..19]),
        "datetime" => Some(&time[..19]),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_times_are_those_of_sqlite() {
        let connection = Connection::open_in_memory().expect("memory");
        for time in [
            "2024-02-29 12:30:05",
            "2024-02-29 12:30:05.999999",
            "2024-02-30 12:30:05",
            "2024-02-29 12:30:05+01:00",
            "2024-02-29 12:30:05-01:00",
            "2024-02-29T12:30:05Z",
            "2024-02-29 12:30:05 ",
            "2024-02-29 24:30:05",
            "2024-02-29",
            "2024-02-29 1\u{e9}:30:05",
            "now and then, nothing",
        ] {
            for name in ["date", "time", "datetime", "unixepoch"] {
                let Some(part) = part(name, time) else { continue };
                let sql = format!("SELECT {name}(?)");
                let expected: Option<String> =
                    connection.query_row(&sql, [time], |row| row.get(0)).expect("a value");
                assert_eq!(Some(part), expected.as_deref(), "{name} of {time}");
            }
        }
        assert_eq!(part("date", "2024-02-29 12:30:05.5"), Some("2024-02-29"));
    }
}
