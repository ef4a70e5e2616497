//! Malformed requests. Apache ZooKeeper gets them as well, if it is known to survive them.

use anyhow::{Result, ensure};
use quorumkv_zookeeper_wire::{Session, body, encoded, op, open_acl};

use crate::keeperd::servers::{Kind, Server};

/// The outcome of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    /// An error; the connection stays open.
    Error(i32),
    /// The connection is closed, perhaps after an error.
    Closed,
}

/// An invalid request and its expected outcome.
struct BadRequest {
    name: &'static str,
    op: i32,
    body: Vec<u8>,
    outcome: Outcome,
    /// The outcome at Apache ZooKeeper; `None` if the request must not be sent to it.
    apache: Option<Outcome>,
}

#[allow(clippy::too_many_lines, reason = "it is a table")]
fn bad_requests() -> Vec<BadRequest> {
    let bad = |name, op, body, outcome| BadRequest { name, op, body, outcome, apache: Some(outcome) };
    let create = |path: &str| body::create(path, None, &open_acl(), 0);
    let raw_path = |bytes: &[u8]| {
        encoded(|e| {
            e.buffer(Some(bytes)).boolean(false);
        })
    };
    let acl_of = |length: i32| {
        encoded(|e| {
            e.string("/bad/x").buffer(None).int(length).int(0);
        })
    };
    let marshalling = Outcome::Error(-5);
    let arguments = Outcome::Error(-8);
    vec![
        bad("a create without anything", op::CREATE, Vec::new(), marshalling),
        bad("a getData without anything", op::GET_DATA, Vec::new(), marshalling),
        bad(
            "a path of a negative length",
            op::GET_DATA,
            encoded(|e| {
                e.int(-7).boolean(false);
            }),
            marshalling,
        ),
        bad(
            "a path of a huge length",
            op::GET_DATA,
            encoded(|e| {
                e.int(i32::MAX).boolean(false);
            }),
            marshalling,
        ),
        bad(
            "a path that is cut off",
            op::DELETE,
            encoded(|e| {
                e.int(10).int(0);
            }),
            marshalling,
        ),
        bad("an ACL of length -1", op::CREATE, acl_of(-1), Outcome::Error(-114)),
        // Apache ZooKeeper takes any negative length for null.
        BadRequest {
            apache: Some(Outcome::Error(-114)),
            ..bad("an ACL of length -2", op::CREATE, acl_of(-2), marshalling)
        },
        bad("an ACL of a huge length", op::CREATE, acl_of(i32::MAX), marshalling),
        bad("an empty ACL", op::CREATE, body::create("/bad/x", None, &[], 0), Outcome::Error(-114)),
        bad(
            "data of a negative length",
            op::SET_DATA,
            encoded(|e| {
                e.string("/bad").int(-3).int(0);
            }),
            marshalling,
        ),
        bad(
            "data of a huge length",
            op::SET_DATA,
            encoded(|e| {
                e.string("/bad").int(i32::MAX).int(0);
            }),
            marshalling,
        ),
        bad("a multi that does not end", op::MULTI, body::multi(&[])[..3].to_vec(), marshalling),
        bad(
            "a multi with a read",
            op::MULTI,
            body::multi(&[(op::GET_DATA, body::watched("/bad", false))]),
            marshalling,
        ),
        bad(
            "a multiRead with a write",
            op::MULTI_READ,
            body::multi(&[(op::CREATE, create("/bad/x"))]),
            marshalling,
        ),
        bad(
            "watches of length -1",
            op::SET_WATCHES,
            encoded(|e| {
                e.long(0).int(-1).int(-1).int(7);
            }),
            marshalling,
        ),
        bad(
            "watches of a huge length",
            op::SET_WATCHES,
            encoded(|e| {
                e.long(0).int(i32::MAX);
            }),
            marshalling,
        ),
        bad("a path without a slash", op::CREATE, create("bad"), arguments),
        bad("an empty path", op::CREATE, create(""), arguments),
        bad("a trailing slash", op::CREATE, create("/bad/x/"), Outcome::Error(-101)),
        bad("a double slash", op::CREATE, create("/bad//x"), Outcome::Error(-101)),
        bad("a dot", op::CREATE, create("/bad/./x"), Outcome::Error(-101)),
        bad("two dots", op::CREATE, create("/bad/.."), arguments),
        bad(
            "two dots at the end of a delete",
            op::DELETE,
            body::numbered("/bad/..", -1),
            Outcome::Error(-101),
        ),
        bad("a NUL", op::CREATE, create("/bad/\0x"), arguments),
        bad("a control character", op::CREATE, create("/bad/\u{7f}"), arguments),
        bad("a private character", op::CREATE, create("/bad/\u{f000}"), arguments),
        bad("a character beyond 16 bits", op::CREATE, create("/bad/\u{1f600}"), arguments),
        bad("a special character", op::CREATE, create("/bad/\u{fff5}"), arguments),
        bad("two dots in a setData", op::SET_DATA, body::set("/bad/../bad", None, -1), arguments),
        bad("two dots in a read", op::GET_DATA, body::watched("/bad/../bad", false), Outcome::Error(-101)),
        bad("the root again", op::CREATE, create("/"), Outcome::Error(-110)),
        bad("the root's end", op::DELETE, body::numbered("/", -1), arguments),
        bad("the end of /zookeeper", op::DELETE, body::numbered("/zookeeper", -1), arguments),
        BadRequest {
            // It would delete whatever is empty, without asking for permission.
            apache: None,
            ..bad("deleteContainer from outside", op::DELETE_CONTAINER, body::path("/bad"), Outcome::Closed)
        },
        bad(
            "a reconfiguration",
            op::RECONFIG,
            encoded(|e| {
                e.string("").string("").string("").long(-1);
            }),
            Outcome::Error(-123),
        ),
        BadRequest {
            name: "createTTL with the flags of another kind",
            op: op::CREATE_TTL,
            body: body::create_ttl("/bad/x", None, &open_acl(), 0, -1),
            outcome: arguments,
            // It would crash.
            apache: None,
        },
        // Apache ZooKeeper replaces what is not UTF-8 by question marks.
        BadRequest {
            apache: Some(Outcome::Error(-101)),
            ..bad("no UTF-8", op::GET_DATA, raw_path(b"/bad/\xff\xfe"), marshalling)
        },
        BadRequest {
            apache: Some(Outcome::Error(-101)),
            ..bad("a lone surrogate", op::EXISTS, raw_path(b"/bad/\xed\xa0\x80"), marshalling)
        },
    ]
}

#[test]
fn invalid_requests_are_answered_as_by_apache_zookeeper() -> Result<()> {
    let (apache, keeper) = (Server::apache()?, Server::keeper()?);
    let mut wrong = Vec::new();
    for server in [&apache, &keeper] {
        if server.kind == Kind::Old {
            continue;
        }
        Session::start(&server.address)?.create("/bad", b"", 0)?;
        for bad in bad_requests() {
            let expected = if server.kind == Kind::Keeper { Some(bad.outcome) } else { bad.apache };
            let Some(expected) = expected else { continue };
            let found = outcome(server, &bad)?;
            if found != expected {
                wrong.push(format!("{:?}: {}: {found:?} instead of {expected:?}", server.kind, bad.name));
            }
        }
        let children =
            Session::start(&server.address)?.call(op::GET_CHILDREN, &body::watched("/bad", false))?.reply;
        if (children.error, &children.body[..]) != (0, &[0; 4]) {
            wrong.push(format!("{:?}: something has changed: {children:?}", server.kind));
        }
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    Ok(())
}

fn outcome(server: &Server, bad: &BadRequest) -> Result<Outcome> {
    let mut session = Session::start(&server.address)?;
    let xid = session.send(bad.op, &bad.body)?;
    let Some(answer) = session.answer()? else { return Ok(Outcome::Closed) };
    ensure!(answer.reply.xid == xid, "{}: {answer:?}", bad.name);
    // A ping shows whether the connection is still open.
    let stays_open = session.send(op::PING, &[]).is_ok() && matches!(session.answer(), Ok(Some(_)));
    Ok(if stays_open { Outcome::Error(answer.reply.error) } else { Outcome::Closed })
}
