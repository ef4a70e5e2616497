//! What the numbers of threads, objects and descriptors stand for.

pub(crate) type ThreadId = u32;

pub(crate) type ObjectId = u32;

#[derive(Clone, Debug)]
pub(crate) enum Descriptor {
    Output,
    File(OpenFile),
    Socket(ObjectId),
    Epoll(ObjectId),
    /// An `eventfd` or a `timerfd`.
    Signal(ObjectId),
}

/// A file or a directory on the disk of a host.
#[derive(Clone, Debug)]
pub(crate) struct OpenFile {
    /// Its path within the host's directory when it was opened.
    pub(crate) path: String,
    pub(crate) inode: u64,
}
