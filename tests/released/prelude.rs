//! The macros and names that pins use; see docs/testing/released.md. Generic parameters are in `[…]`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::net::{IpAddr, SocketAddr};
use std::num::ParseIntError;
use std::ops::{Bound, ControlFlow, Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::str::FromStr;
use std::sync::{Arc, atomic::AtomicU64};
use std::time::{Duration, Instant, SystemTime};
use std::{error, io};

use bytes::{Bytes, BytesMut};
use clap::{ArgMatches, Args, Command, CommandFactory, FromArgMatches, Parser, ValueEnum};
use prometheus_client::registry::Registry;
use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};
use smallvec::SmallVec;
use tokio::{net::TcpStream, runtime::Runtime};
use tokio_rustls::rustls::{self, pki_types::pem as rustls_pki_types};
use {quorumkv_client as client, quorumkv_keeper as keeper, quorumkv_protocol as protocol};

/// Types of internal crates that occur in offered signatures. If one moves, change its import here.
mod internal {
    pub use {quorumkv_driver as driver, quorumkv_replica as replica};
    pub use {quorumkv_scaling as scaling, quorumkv_wal as wal};
    pub mod node {
        pub use quorumkv_links::{log::*, routes::Routes};
    }
    pub mod secure {
        pub use quorumkv_secure::{alpn::Protocols, certs::CertsError, *};
    }
    pub mod server {
        pub use quorumkv_server::{data_dir::ForeignEntries, listener::ListenError, program::*, settings::*};
    }
}

trait Auto: Send + Sync + Unpin {}
impl<T: Send + Sync + Unpin + ?Sized> Auto for T {}
trait Value: Clone + Debug + Eq {}
impl<T: Clone + Debug + Eq> Value for T {}
trait Serde: Serialize + DeserializeOwned {}
impl<T: Serialize + DeserializeOwned> Serde for T {}

fn sendable<T: Send>(future: T) -> T {
    future
}

/// A function takes these arguments and returns this type. `send` requires a future that is `Send`.
macro_rules! function {
    (@call send async: $call:expr) => { sendable($call).await };
    (@call async: $call:expr) => { $call.await };
    (@call $(const)?: $call:expr) => { $call };
    (@define [$($qualifier:tt)*] [$($kind:tt)*] $function:expr,
        $([$($generics:tt)*])? ($($name:ident: $input:ty),*) $($output:tt)*
    ) => {
        const _: () = {
            $($qualifier)* fn pin<$($($generics)*)?>($($name: $input),*) $($output)* {
                function!(@call $($kind)*: $function($($name),*))
            }
        };
    };
    ($function:expr, fn $($rest:tt)*) => { function!(@define [] [] $function, $($rest)*); };
    ($function:expr, send async fn $($rest:tt)*) => { function!(@define [async] [send async] $function, $($rest)*); };
    ($function:expr, $kind:tt fn $($rest:tt)*) => { function!(@define [$kind] [$kind] $function, $($rest)*); };
}

/// A constant has this type.
macro_rules! constant {
    ($constant:expr, $type:ty $(, [$($generics:tt)*])?) => {
        const _: () = { fn pin<$($($generics)*)?>() { let _: $type = $constant; } };
    };
}

/// Two types are equal.
macro_rules! alias {
    ($alias:ty $([$($generics:tt)*])?, $type:ty) => {
        const _: () = { fn pin<$($($generics)*)?>(value: *const $alias) -> *const $type { value } };
    };
}

/// Two paths name one item. Otherwise the last import is ambiguous.
macro_rules! same {
    ($first:path, $second:path) => {
        const _: () = {
            mod first { use crate::*; pub(crate) use $first as Item; }
            mod second { use crate::*; pub(crate) use $second as Item; }
            use {first::*, second::*};
            use Item as _;
        };
    };
}

/// A struct has exactly these fields, or at least these if `; ..` follows them.
macro_rules! fields {
    (@literal $type:path { $($name:tt),* } $value:ident) => { let $type { $($name: _),* } = $value; };
    (@literal $type:path { $($name:tt),* } $value:ident ..) => {};
    ($type:path) => { const _: $type = $type; };
    ($type:path $([$($generics:tt)*])? { $($name:tt: $field:ty),* $(; $open:tt)? }) => {
        const _: () = {
            fn pin<$($($generics)*)?>(value: $type) {
                $(let _: *const $field = &raw const value.$name;)*
                fields!(@literal $type { $($name),* } value $($open)?);
            }
        };
    };
}

/// An enum has exactly these variants, or at least these if `; _` follows them.
macro_rules! variants {
    ($type:path $([$($generics:tt)*])? {
        $($variant:ident $({ $($name:tt: $field:ty),* $(; $open:tt)? })?),* $(; $others:pat)?
    }) => {
        const _: () = {
            trait Pin { fn pin(&self); }
            impl<$($($generics)*)?> Pin for $type {
                fn pin(&self) {
                    match *self {
                        $(Self::$variant $({ $($name: _,)* $($open)? })? => {
                            $($(if let Self::$variant { $name: field, .. } = self {
                                let _: *const $field = &raw const *field;
                            })*)?
                        })*
                        $($others => {})?
                    }
                }
            }
        };
    };
}

/// A type implements these traits.
macro_rules! traits {
    ($type:ty $([$($generics:tt)*])?: $($trait:path),* $(where $($bounds:tt)*)?) => {
        const _: () = {
            fn pin<$($($generics)*)?>(value: $type) -> impl $($trait +)* $(where $($bounds)*)? { value }
        };
    };
}

/// A type with these supertraits implements a trait with these associated types and members.
macro_rules! implementable {
    ($trait:path: [$($supertraits:tt)*] ($($type:ident: [$($bounds:tt)*]),*) { $($members:tt)* }) => {
        const _: () = {
            struct Own<Any, $($type),*>(Any, $($type),*);
            impl<Any, $($type: $($bounds)*),*> $trait for Own<Any, $($type),*> where Self: $($supertraits)* {
                $(type $type = $type;)*
                $($members)*
            }
        };
    };
}
