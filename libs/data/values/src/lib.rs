//! Shows a user's bytes to people, on a terminal or on a page. Nothing here makes markup.

pub mod difference;
pub mod json;
pub mod kubernetes;
mod protobuf;
pub mod text;

#[cfg(test)]
mod fuzz;
