//! The records in requests and replies.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::wire::jute::{Decoder, Encoder, JuteError};

/// An identity in one scheme.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Id {
    /// `world`, `auth`, `digest`, `ip`, `x509` or `super`.
    pub scheme: String,
    /// The identity, whose form depends on the scheme, such as `user:digest`.
    pub id: String,
}

/// An entry of an access control list.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Acl {
    /// A bit set of [`permission`]s.
    pub permissions: i32,
    /// The identity that has the permissions.
    pub id: Id,
}

/// An ACL entry as a client requests it. Either part of the identity may be null.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct RequestedAcl {
    /// A bit set of [`permission`]s.
    pub permissions: i32,
    /// A scheme, as in [`Id::scheme`], or `auth` for the caller.
    pub scheme: Option<String>,
    /// As in [`Id::id`].
    pub id: Option<String>,
}

/// The bits of [`Acl::permissions`].
pub mod permission {
    /// Read data and list children.
    pub const READ: i32 = 1;
    /// Set data.
    pub const WRITE: i32 = 2;
    /// Create children.
    pub const CREATE: i32 = 4;
    /// Delete children.
    pub const DELETE: i32 = 8;
    /// Set the ACL.
    pub const ADMIN: i32 = 16;
    /// Everything.
    pub const ALL: i32 = 31;
}

impl Id {
    /// An identity.
    #[must_use]
    pub fn new(scheme: impl Into<String>, id: impl Into<String>) -> Self {
        Self { scheme: scheme.into(), id: id.into() }
    }

    /// The identity that matches everyone.
    #[must_use]
    pub fn anyone() -> Self {
        Self::new("world", "anyone")
    }

    pub(crate) fn encode(&self, encoder: &mut Encoder<'_>) {
        encoder.string(&self.scheme).string(&self.id);
    }
}

impl Acl {
    /// An ACL that grants everything to everyone.
    #[must_use]
    pub fn open() -> Vec<Self> {
        vec![Self { permissions: permission::ALL, id: Id::anyone() }]
    }

    pub(crate) fn encode(&self, encoder: &mut Encoder<'_>) {
        encoder.int(self.permissions);
        self.id.encode(encoder);
    }
}

impl RequestedAcl {
    /// An ACL that grants everything to everyone.
    #[must_use]
    pub fn open() -> Vec<Self> {
        Acl::open().into_iter().map(Into::into).collect()
    }

    pub(crate) fn decode(decoder: &mut Decoder<'_>) -> Result<Self, JuteError> {
        Ok(Self { permissions: decoder.int()?, scheme: decoder.nullable()?, id: decoder.nullable()? })
    }
}

impl From<Acl> for RequestedAcl {
    fn from(Acl { permissions, id: Id { scheme, id } }: Acl) -> Self {
        Self { permissions, scheme: Some(scheme), id: Some(id) }
    }
}

/// The metadata of a znode.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Stat {
    /// The transaction that created it.
    pub czxid: i64,
    /// The transaction that last set its data.
    pub mzxid: i64,
    /// When it was created, in milliseconds since the Unix epoch.
    pub ctime: i64,
    /// When its data was last set, in milliseconds since the Unix epoch.
    pub mtime: i64,
    /// How many times its data was set.
    pub version: i32,
    /// How many times its children changed.
    pub cversion: i32,
    /// How many times its ACL was set.
    pub aversion: i32,
    /// The session of an ephemeral znode; 0 for others, including containers and TTL znodes.
    pub ephemeral_owner: i64,
    /// Bytes of data.
    pub data_length: i32,
    /// The number of its children.
    pub num_children: i32,
    /// The transaction that last changed its children.
    pub pzxid: i64,
}

impl Stat {
    pub(crate) fn encode(&self, encoder: &mut Encoder<'_>) {
        encoder
            .long(self.czxid)
            .long(self.mzxid)
            .long(self.ctime)
            .long(self.mtime)
            .int(self.version)
            .int(self.cversion)
            .int(self.aversion)
            .long(self.ephemeral_owner)
            .int(self.data_length)
            .int(self.num_children)
            .long(self.pzxid);
    }
}

/// The kind of an event, as watchers see it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(i32)]
pub enum EventKind {
    /// It was created.
    Created = 1,
    /// It was deleted.
    Deleted = 2,
    /// Its data was set.
    DataChanged = 3,
    /// A child was created or deleted.
    ChildrenChanged = 4,
}

/// The first packet of a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConnectRequest {
    /// Always 0.
    pub protocol_version: i32,
    /// The last transaction that the client has seen.
    pub last_zxid_seen: i64,
    /// The requested session timeout in milliseconds.
    pub timeout_ms: i32,
    /// The session to resume, or 0 for a new one.
    pub session: i64,
    /// That session's password.
    pub password: Bytes,
    /// Whether the client accepts a read-only server. Old clients do not send this byte, and must not get it
    /// in the response.
    pub read_only: Option<bool>,
}

impl ConnectRequest {
    /// Decodes the request.
    ///
    /// # Errors
    /// The request is malformed.
    pub fn decode(frame: &[u8]) -> Result<Self, JuteError> {
        let mut decoder = Decoder::new(frame);
        Ok(Self {
            protocol_version: decoder.int()?,
            last_zxid_seen: decoder.long()?,
            timeout_ms: decoder.int()?,
            session: decoder.long()?,
            password: decoder.buffer()?.unwrap_or_default(),
            read_only: if decoder.is_empty() { None } else { Some(decoder.boolean()?) },
        })
    }
}

/// The response to a [`ConnectRequest`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConnectResponse {
    /// The negotiated session timeout in milliseconds; 0 if the session has expired.
    pub timeout_ms: i32,
    /// The session; 0 with a timeout of 0.
    pub session: i64,
    /// Its password.
    pub password: [u8; 16],
    /// Whether this server is read-only. Omitted for clients that did not send the flag.
    pub read_only: Option<bool>,
}

impl ConnectResponse {
    /// Encodes the response, without the frame's length.
    pub fn encode(&self, encoder: &mut Encoder<'_>) {
        encoder.int(0).int(self.timeout_ms).long(self.session).buffer(Some(&self.password));
        if let Some(read_only) = self.read_only {
            encoder.boolean(read_only);
        }
    }
}
