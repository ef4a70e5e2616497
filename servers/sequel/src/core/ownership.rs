//! Tags the stored result of a named request with the login that sent it, so that another login using the
//! same name cannot read it.
//!
//! The name itself is unchanged, so a retry finds its result on a server of any version. The tag follows the
//! last message of the result and begins with an invalid length, at which every version stops reading.

use bytes::BytesMut;

use super::Reply;
use crate::wire::Frame;

/// The setting that carries the login of a named request.
pub const LOGIN: &str = "sequel.login";

const MARK: &[u8] = b"L\xff\xff\xff\xff";

/// The result of a request in its stored form.
#[must_use]
pub fn marked(reply: &Reply, login: Option<&str>) -> Reply {
    let mut reply = reply.clone();
    if let (Some(login), Some(last)) = (login, reply.frames.last_mut()) {
        *last = [&last[..], MARK, login.as_bytes()].concat().into();
    }
    reply
}

/// Whether a stored result belongs to a different login.
#[must_use]
pub fn belongs_to_other_login(reply: &Reply, login: &str) -> bool {
    let mut rest = BytesMut::from(reply.frames.last().map_or(&[][..], |last| last));
    while let Ok(Some(_)) = Frame::take(&mut rest) {}
    rest.strip_prefix(MARK).is_some_and(|owner| owner != login.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Message;

    #[test]
    fn a_remembered_result_belongs_to_its_login() {
        let reply = Reply { failed: true, frames: vec![Message::error("23505", "a secret").bytes()] };
        assert!(belongs_to_other_login(&marked(&reply, Some("ann")), "bob"));
        assert!(!belongs_to_other_login(&marked(&reply, Some("ann")), "ann"));
        assert!(!belongs_to_other_login(&marked(&reply, None), "bob"));
    }
}
