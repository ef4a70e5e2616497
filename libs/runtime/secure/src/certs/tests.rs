use std::os::unix::fs::PermissionsExt;

use super::*;

fn hosts(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn certificate(folder: &Path) -> Certificate {
    Certificate::parse(&files::certificates(&folder.join(CERT_FILE)).unwrap()[0])
}

#[test]
fn a_host_gets_the_given_names_only_and_no_key_of_an_authority() {
    let dir = tempfile::tempdir().unwrap();
    let folders = init(&dir, &hosts(&["kv1,10.0.0.1,[::1]", "kv2"])).unwrap();
    assert_eq!(folders, ["kv1", "kv2", "admin"].map(|name| dir.path().join(name)));
    let first = certificate(&folders[0]);
    assert_eq!(first.hosts(), ["kv1", "10.0.0.1", "::1"]);
    assert!(first.names_host("KV1.") && first.names_host("[::1]") && !first.names_host("localhost"));
    let listing = |folder: &Path| {
        let entries = fs::read_dir(folder).unwrap().map(Result::unwrap);
        let entries =
            entries.inspect(|entry| assert_eq!(entry.metadata().unwrap().permissions().mode() & 0o077, 0));
        let mut names: Vec<_> = entries.map(|entry| entry.file_name()).collect();
        names.sort();
        names
    };
    assert_eq!(listing(&folders[0]), ["ca.pem", "cert.pem", "client-ca.pem", "key.pem", "zookeeper.secret"]);
    assert_eq!(listing(&folders[2]), ["ca.pem", "cert.pem", "key.pem"]);
}

#[test]
fn nothing_is_overwritten_and_a_bad_name_writes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    for bad in [&["kv1:5000"][..], &["../x"], &["admin"], &["kv1", "kv1"], &["kv1,"], &["authority"]] {
        assert!(matches!(init(&dir, &hosts(bad)), Err(CertsError::Name { .. })), "{bad:?}");
    }
    assert!(matches!(node(&dir, "kv1"), Err(CertsError::NoAuthority(_))));
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
    init(&dir, &hosts(&["kv1"])).unwrap();
    assert!(matches!(init(&dir, &hosts(&["kv9"])), Err(CertsError::Initialised(_))));
    for taken in ["kv1", "admin", "authority", "..", "."] {
        assert!(matches!(client(&dir, taken), Err(CertsError::Exists(_))), "{taken}");
    }
}

#[test]
fn a_renewal_keeps_the_names_and_the_key() {
    let dir = tempfile::tempdir().unwrap();
    let folders = init(&dir, &hosts(&["kv1,*.example.com"])).unwrap();
    let before = certificate(&folders[0]);
    assert_eq!(renew(&dir).unwrap().len(), 2);
    let after = certificate(&folders[0]);
    assert!(
        after.der() != before.der() && after.hosts() == before.hosts() && after.names_host("a.example.com")
    );
    assert_eq!(certificate(&folders[1]).common_name(), "admin");
    files::certified_key(&folders[0].join(CERT_FILE), &folders[0].join(KEY_FILE)).unwrap();
}

#[test]
fn files_are_read_as_people_save_them() {
    let dir = tempfile::tempdir().unwrap();
    let path = ensure_local(&dir).unwrap().node.join(CA_FILE);
    let (clean, expected) = (fs::read_to_string(&path).unwrap(), files::certificates(&path).unwrap());
    let windows = format!("\u{feff}{}", clean.replace('\n', "\r\n"));
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let indented = format!("subject=x\n{}", clean.replace('\n', " \n    "));
    let classic_mac = indented.replace('\n', "\r").into_bytes();
    for saved in [windows.into_bytes(), utf16, classic_mac, indented.into_bytes()] {
        fs::write(&path, saved).unwrap();
        assert_eq!(files::certificates(&path).unwrap(), expected);
    }
    fs::write(&path, clean.trim_end().repeat(2)).unwrap();
    assert_eq!(files::certificates(&path).unwrap().len(), 2, "concatenated without a final newline");
    let unmarked = Vec::from_iter(clean.encode_utf16().flat_map(u16::to_be_bytes));
    for refused in [&expected[0][..], &unmarked] {
        fs::write(&path, refused).unwrap();
        assert!(files::certificates(&path).unwrap_err().to_string().contains("must be PEM"));
        assert!(files::read_text(&path).unwrap_err().to_string().contains("save it as UTF-8"));
    }
}

#[test]
fn a_revocation_outlasts_renewals_and_reaches_later_hosts_but_not_a_new_key() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, name) = (dir.path(), "system:node/../a");
    init(dir, &["kv1".to_owned()]).unwrap();
    let issue = || files::certificates(&client(dir, name).unwrap()[0].join(CERT_FILE)).unwrap().remove(0);
    let stolen = issue();
    assert_eq!(Certificate::parse(&stolen).common_name(), name);
    renew(dir).unwrap();
    assert_eq!(revoke(dir, name).unwrap(), [dir.join("kv1")]);
    let (new, later) = (issue(), node(dir, "kv2").unwrap().remove(0));
    for host in [dir.join("kv1"), later] {
        let list = files::revocations(&host.join(REVOKED_FILE)).unwrap();
        assert!(list.contains(&stolen) && !list.contains(&new));
    }
}
