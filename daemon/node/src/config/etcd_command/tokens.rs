//! The kind and the lifetime of tokens: `--auth-token` and `--auth-token-ttl`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_etcd::port::{JwtKeys, TokenScheme};

use super::error::{CommandError, ensure, invalid};
use super::given::Given;
use super::syntax;

const FLAG: &str = "auth-token";

/// etcd's default for both kinds.
const LIFETIME: Duration = Duration::from_mins(5);

pub(super) fn scheme(given: &Given) -> Result<TokenScheme, CommandError> {
    let words = given.list(FLAG);
    let mut options = BTreeMap::new();
    for word in words.iter().skip(1) {
        let (name, value) = word.split_once('=').ok_or_else(|| invalid(FLAG, "an option is NAME=VALUE"))?;
        ensure(options.insert(name, value).is_none(), FLAG, "an option is given twice")?;
    }
    options.retain(|_, value| !value.is_empty());
    match words.first().map_or("simple", String::as_str) {
        "simple" => {
            let seconds = given.number("auth-token-ttl", u64::MAX).filter(|seconds| *seconds > 0);
            Ok(TokenScheme::Simple(seconds.map_or(LIFETIME, Duration::from_secs)))
        }
        "jwt" => Ok(TokenScheme::Jwt(Arc::new(jwt_keys(&options)?))),
        _ => Err(invalid(FLAG, "it must begin with simple or jwt")),
    }
}

fn jwt_keys(options: &BTreeMap<&str, &str>) -> Result<JwtKeys, CommandError> {
    let lifetime = options.get("ttl").map_or(Some(LIFETIME), |text| syntax::duration(text));
    let lifetime = lifetime.ok_or_else(|| invalid(FLAG, "ttl must be a duration such as 10m"))?;
    let read = |name: &str| {
        let read =
            |path| std::fs::read(path).map_err(|error| invalid(FLAG, format!("{name} {path}: {error}")));
        options.get(name).map(read).transpose()
    };
    let (method, private, public) = (options.get("sign-method"), read("priv-key")?, read("pub-key")?);
    JwtKeys::new(method.unwrap_or(&""), private.as_deref(), public.as_deref(), lifetime.as_secs())
        .map_err(|error| invalid(FLAG, error.to_string()))
}
