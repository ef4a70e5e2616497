//! ACL validation and permission checks.

use super::*;

fn acl(permissions: i32, scheme: &str, id: &str) -> Acl {
    Acl { permissions, id: Id::new(scheme, id) }
}

fn fixed(requested: Vec<Acl>, ids: &[Id]) -> Result<Vec<Acl>, ErrorCode> {
    fixup(&requested.into_iter().map(Into::into).collect::<Vec<_>>(), ids, true)
}

#[test]
fn an_acl_grants_permissions_to_matching_identities() {
    let me = [Id::new("ip", "10.1.2.3"), Id::new("digest", "u:hash")];
    let all = permission::ALL;
    let cases = [
        (vec![], permission::WRITE, true),
        (vec![acl(all, "world", "anyone")], permission::WRITE, true),
        (vec![acl(permission::READ, "world", "anyone")], permission::WRITE, false),
        (vec![acl(permission::READ, "world", "anyone")], permission::WRITE | permission::READ, true),
        (vec![acl(all, "digest", "u:hash")], permission::WRITE, true),
        (vec![acl(all, "digest", "u:other")], permission::WRITE, false),
        (vec![acl(all, "x509", "u:hash")], permission::WRITE, false),
        (vec![acl(all, "auth", "")], permission::WRITE, false),
        (vec![acl(1, "world", "anyone"), acl(2, "digest", "u:hash")], permission::WRITE, true),
    ];
    for (list, wanted, permitted) in cases {
        assert_eq!(permits(&list, wanted, &me), permitted, "{list:?}");
    }
    assert!(permits(&[acl(0, "digest", "a:b")], permission::ADMIN, &[Id::new("super", "")]));
}

#[test]
fn addresses_are_matched_by_prefix() {
    let cases = [
        ("10.1.2.3", "10.1.2.3", true),
        ("10.1.2.3", "10.1.2.4", false),
        ("10.0.0.0/8", "10.255.0.1", true),
        ("10.0.0.0/8", "11.0.0.1", false),
        ("10.1.2.3/0", "200.0.0.1", true),
        ("10.1.2.128/25", "10.1.2.127", false),
        ("10.1.2.128/25", "10.1.2.255", true),
        ("10.1.2.03", "10.1.2.3", true),
        ("10.1.2.3", "::ffff:10.1.2.3", true),
        ("::1", "::1", true),
        ("::1/128", "::2", false),
        ("2001:db8::/32", "2001:db8:1::1", true),
        ("2001:db8::/32", "10.1.2.3", false),
        ("::/0", "10.1.2.3", false),
        ("nonsense", "10.1.2.3", false),
    ];
    for (entry, address, permitted) in cases {
        let list = [acl(permission::READ, "ip", entry)];
        assert_eq!(
            permits(&list, permission::READ, &[Id::new("ip", address)]),
            permitted,
            "{entry} {address}"
        );
    }
}

/// The hashes are those of Apache ZooKeeper 3.8.
#[test]
fn a_password_yields_a_digest_or_the_super_user() {
    let ours = "u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=";
    let sup = "super:0bX78nEegDzJM3ju0iLBEJdWzjg=";
    let proven = |scheme, auth, sup| authenticate(scheme, auth, &[Id::new("ip", "::1")], sup);
    assert_eq!(proven("digest", Some(b"u:p"), Some(sup)), Ok(vec![Id::new("digest", ours)]));
    assert_eq!(
        proven("digest", Some(b"super:pw"), Some(sup)),
        Ok(vec![Id::new("super", ""), Id::new("digest", sup)])
    );
    assert_eq!(proven("digest", Some(b"super:pw"), None), Ok(vec![Id::new("digest", sup)]));
    for scheme in ["world", "auth", "super", "sasl", "x509", ""] {
        assert_eq!(proven(scheme, Some(b"a:b"), None), Err(ErrorCode::AuthFailed), "{scheme}");
    }
    // Neither UTF-8 nor a colon is required, but null is not a password.
    assert_eq!(proven("digest", Some(&[0xff]), None).map(|ids| ids.len()), Ok(1));
    assert_eq!(proven("digest", None, None), Err(ErrorCode::AuthFailed));
    assert_eq!((proven("ip", Some(b""), None), proven("ip", None, None)), (Ok(vec![]), Ok(vec![])));
    assert_eq!(authenticate("x509", None, &[Id::new("x509", "CN=a")], None), Ok(vec![]));
}

#[test]
fn an_acl_is_validated_and_expanded() {
    let me =
        [Id::new("ip", "10.1.2.3"), Id::new("digest", "u:h"), Id::new("super", ""), Id::new("digest", "v:i")];
    assert_eq!(
        fixed(vec![acl(1, "auth", "x"), acl(2, "world", "anyone"), acl(1, "auth", "x")], &me),
        Ok(vec![acl(1, "digest", "u:h"), acl(1, "digest", "v:i"), acl(2, "world", "anyone")])
    );
    let valid =
        [("digest", ":a"), ("digest", "a:b:"), ("ip", "1.2.3.4/8"), ("ip", "::1/64"), ("x509", "CN=a")];
    for (scheme, id) in valid {
        assert_eq!(fixed(vec![acl(1, scheme, id)], &[]), Ok(vec![acl(1, scheme, id)]), "{scheme} {id}");
    }
    let invalid = [
        ("", ""),
        ("world", "x"),
        ("auth", ""),
        ("digest", "a"),
        ("digest", "a:"),
        ("digest", ":"),
        ("digest", "a:b:c"),
        ("ip", "1.2.3"),
        ("ip", "1.2.3.4.5"),
        ("ip", "1.2.3.4/"),
        ("ip", "1.2.3.4/33"),
        ("ip", "::1/129"),
        ("x509", ""),
        ("x509", "anyone"),
        ("super", ""),
        ("sasl", "x"),
    ];
    for (scheme, id) in invalid {
        let list = vec![acl(31, "world", "anyone"), acl(1, scheme, id)];
        assert_eq!(fixed(list, &[Id::new("ip", "10.1.2.3")]), Err(ErrorCode::InvalidAcl), "{scheme} {id}");
    }
    assert_eq!(fixed(vec![], &me), Err(ErrorCode::InvalidAcl));
}

/// The expected results are those of Apache ZooKeeper 3.8.
#[test]
fn null_fields_are_refused_when_accessed() {
    fn requested(permissions: i32, scheme: Option<&str>, id: Option<&str>) -> RequestedAcl {
        RequestedAcl { permissions, scheme: scheme.map(Into::into), id: id.map(Into::into) }
    }
    let (invalid, malformed) = (Err(ErrorCode::InvalidAcl), Err(ErrorCode::MarshallingError));
    let me = [Id::new("digest", "u:h")];
    let mine = || Ok(vec![acl(31, "digest", "u:h")]);
    let world = || requested(31, Some("world"), Some("anyone"));
    let of = |scheme| requested(31, Some(scheme), None);
    let nobody = |permissions| requested(permissions, None, None);
    let cases = [
        (vec![of("auth")], mine()),
        (vec![nobody(31)], invalid.clone()),
        (vec![requested(31, None, Some("anyone"))], invalid.clone()),
        (vec![of("world")], malformed.clone()),
        (vec![of("digest")], malformed.clone()),
        (vec![of("ip")], malformed.clone()),
        (vec![of("x509")], invalid.clone()),
        (vec![of("super")], invalid.clone()),
        (vec![of("sasl")], invalid.clone()),
        (vec![world(), nobody(31)], malformed.clone()),
        (vec![world(), nobody(1)], invalid.clone()),
        (vec![nobody(31), world()], invalid.clone()),
        (vec![nobody(31), nobody(31)], malformed.clone()),
        (vec![of("auth"), of("auth")], malformed.clone()),
        (vec![requested(31, Some("auth"), Some("x")), of("auth")], malformed.clone()),
        (vec![of("x509"), of("digest")], invalid.clone()),
        (vec![of("digest"), of("x509")], malformed.clone()),
        (vec![world(), world(), of("world")], malformed),
    ];
    for (list, result) in cases {
        assert_eq!(fixup(&list, &me, false), result, "{list:?}");
    }
    assert_eq!(fixup(&[of("auth")], &[], false), invalid);
    let twice = vec![of("auth"), requested(31, Some("auth"), Some("x"))];
    assert_eq!(fixup(&twice, &me, false), Ok(vec![acl(31, "digest", "u:h"), acl(31, "digest", "u:h")]));
}

#[test]
fn hashes_require_the_admin_permission() {
    let list = [acl(permission::ALL, "digest", "u:h"), acl(permission::READ, "world", "anyone")];
    let hidden = vec![acl(permission::ALL, "digest", "u:x"), acl(permission::READ, "world", "anyone")];
    assert_eq!(redacted(&list, &[]), hidden);
    assert_eq!(redacted(&list, &[Id::new("digest", "u:h")]), list);
    assert_eq!(redacted(&list, &[Id::new("super", "")]), list);
}

/// keeperd 0.1.0 wrote `O=a=b`, and `EMAIL=` where ZooKeeper writes an OID.
#[test]
fn both_subject_formats_match_and_zookeepers_is_shown() {
    let subject = |name: &str, legacy: &str| Subject { name: name.to_owned(), legacy: legacy.to_owned() };
    let me: Vec<Id> = subject("O=a\\=b", "O=a=b").ids().collect();
    let you: Vec<Id> = subject("O=b", "O=b").ids().collect();
    let all = permission::ALL;
    let (old, new) = (acl(all, "x509", "O=a=b"), acl(all, "x509", "O=a\\=b"));
    for entry in [&old, &new] {
        let list = std::slice::from_ref(entry);
        assert!(permits(list, permission::READ, &me) && !permits(list, permission::READ, &you));
        assert_eq!(redacted(list, &me), std::slice::from_ref(&new));
        assert_eq!(redacted(list, &you), list);
    }
    assert_eq!(fixed(vec![acl(all, "auth", "")], &me), Ok(vec![new]));
    assert_eq!(visible_ids(&me).collect::<Vec<_>>(), [&Id::new("x509", "O=a\\=b")]);
    assert_eq!(you.len(), 1);
    assert!(!permits(&[acl(all, "digest", "O=a=b")], permission::READ, &me));
}

#[test]
fn the_x509_scheme_requires_a_tls_port() {
    let list = [acl(1, "x509", "CN=a").into()];
    assert_eq!(fixup(&list, &[], false), Err(ErrorCode::InvalidAcl));
    assert_eq!(fixup(&list, &[], true), Ok(vec![acl(1, "x509", "CN=a")]));
    let null = [RequestedAcl { permissions: 1, scheme: Some("x509".to_owned()), id: None }];
    assert_eq!(fixup(&null, &[], false), Err(ErrorCode::InvalidAcl));
    assert_eq!(fixup(&null, &[], true), Err(ErrorCode::MarshallingError));
}
