//! What the web consoles of `kvd` and `brokerd` share. It knows neither server.
//!
//! Pages are rendered on the server by `maud`, which escapes all data, and work without JavaScript. One script
//! keeps an open page current, and continues with another server if its own fails.
//!
//! | Module | Does |
//! |---|---|
//! | [`frame`] | the document around a page: header, navigation, live updates |
//! | [`assets`] | serves the style sheet and the script, and answers failover probes |
//! | [`guard`] | refuses foreign `Host` headers and cross-site requests; sets the security headers |
//! | [`value`] | shows bytes as text, formatted JSON or hex |
//! | [`query`] | parses query strings and forms, and builds links, both for arbitrary bytes |
//! | [`widgets`], [`format`](mod@format) | paging, search and tabs; numbers, sizes and times |

pub mod assets;
pub mod format;
pub mod frame;
#[cfg(test)]
mod fuzz;
pub mod guard;
pub mod query;
pub mod value;
pub mod widgets;
