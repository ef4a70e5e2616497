//! Certificates, and the security options as far as they need no closed cluster.

use std::fs;

use expect_test::expect;

use crate::fake::FakeNode;
use crate::run::{RunOutput, command, kvctl, kvctl_at, kvctl_with};

#[test]
fn certs_prints_the_next_commands_and_overwrites_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let run = |line: &str| {
        let mut command = command(&line.split(' ').collect::<Vec<_>>());
        // The variable may be exported before its folder exists.
        let output = command.current_dir(&directory).env("KVCTL_SECURE", "certs/admin").output().unwrap();
        format!("$ kvctl {line}\n{}", RunOutput::from(output).all())
    };
    let transcript = [
        "certs node certs kv1",
        "certs init certs kv1 kv2,10.0.0.2 -o table",
        "certs init certs kv3",
        "certs node certs kv3 -o table",
        "certs client certs web --json",
        "certs client certs web",
        "certs client certs ../web",
        "certs renew certs",
    ];
    expect![[r##"
        $ kvctl certs node certs kv1
        exit 3
        kvctl: there is no certs/authority: give the directory that `kvctl certs init` has made
        $ kvctl certs init certs kv1 kv2,10.0.0.2 -o table
        exit 0
        wrote certs/kv1, certs/kv2, certs/admin

        # Copy each host's folder to that host, and start its servers with it:
        kvd --secure certs/kv1 --host 0.0.0.0 --advertise kv1:5000 …
        kvd --secure certs/kv2 --host 0.0.0.0 --advertise kv2:5000 …
        # Then, as the administrator:
        export KVCTL_SECURE=certs/admin KVCTL_ENDPOINTS=kv1:5000,kv2:5000
        kvctl role add app --read app/ --write app/
        kvctl user add web --role app >web.secret
        # Keep certs/authority off the servers: its keys sign new certificates.
        $ kvctl certs init certs kv3
        exit 4
        kvctl: certs has certificates already: add to them with `kvctl certs node` or `kvctl certs client`
        $ kvctl certs node certs kv3 -o table
        exit 0
        wrote certs/kv3

        # Copy each host's folder to that host, and start its servers with it:
        kvd --secure certs/kv3 --host 0.0.0.0 --advertise kv3:5000 …
        kvctl member add kv3:5000
        $ kvctl certs client certs web --json
        exit 0
        {"folders":["certs/web"],"next":["# Unless the user exists or is one of --admins, give it rights as the administrator:","kvctl user add web --role ROLE --certificate-only","# Then, as that user:","kvctl --secure certs/web whoami"]}
        $ kvctl certs client certs web
        exit 4
        kvctl: certs/web exists, and nothing is overwritten: move it away first, or run `kvctl certs renew`
        $ kvctl certs client certs ../web
        exit 0
        certs/..%2Fweb
        $ kvctl certs renew certs
        exit 0
        certs/..%2Fweb
        certs/admin
        certs/kv1
        certs/kv2
        certs/kv3
        certs/web
    "##]].assert_eq(&transcript.map(run).concat());
}

#[test]
fn incomplete_or_dangerous_options_are_usage_errors() {
    for (line, reason) in [
        ("get k --user web", "needs --secret-file"),
        ("get k --secret-file f", "needs --user"),
        ("get k --user web:hunter2hunter2", "--secret-file"),
        ("get k --tls-ca f --tls-cert f", "needs --tls-key"),
        ("get k --tls-ca f --tls-key f", "needs --tls-cert"),
        ("get k --tls-cert f --tls-key f", "needs --tls-ca"),
        ("role add app --write app/*", "app/ covers all keys that begin with it"),
        ("role grant app", "no right is given"),
        ("role add root --read a/", "built in"),
        ("user add ", "4,096 bytes"),
        ("user add web --password-file f --certificate-only", "cannot be used with"),
        ("user grant web", "--role"),
    ] {
        let ran = kvctl(&line.split(' ').collect::<Vec<_>>());
        assert_eq!((ran.code, ran.text()), (2, ""), "{line}");
        assert!(ran.stderr.contains(reason) && !ran.stderr.contains("hunter2"), "{line}: {}", ran.stderr);
    }
}

#[test]
fn a_short_password_is_refused_without_being_shown() {
    let ran = kvctl_with(&FakeNode::start(), &["user", "add", "web", "--password-file", "-"], b"hunter2\n");
    assert_eq!((ran.code, ran.text()), (2, ""));
    assert!(ran.stderr.contains("12 characters") && !ran.stderr.contains("hunter2"), "{}", ran.stderr);
}

#[test]
fn an_unusable_folder_does_not_fall_back_to_plain() {
    let (node, directory) = (FakeNode::start(), tempfile::tempdir().unwrap());
    let ran = kvctl_at(&[&node], &["put", "k", "v", "--secure", directory.path().to_str().unwrap()]);
    assert_eq!((ran.code, node.content()), (1, Vec::new()));
    assert!(ran.stderr.contains(".pem"), "{}", ran.stderr);
}

#[test]
fn nodes_without_logins_serve_a_user_as_anonymous() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("secret");
    fs::write(&file, "a long password\n").unwrap();
    let node = FakeNode::start();
    let ran = kvctl_at(&[&node], &["whoami", "--user", "web", "--secret-file", file.to_str().unwrap()]);
    assert_eq!(ran.all(), "exit 0\n-\tanonymous\t-\t--read '' --write '' --operate\n");
}

#[test]
fn an_anonymous_backup_says_that_it_lacks_users_only_if_there_are_some() {
    let node = FakeNode::start();
    let ran = kvctl_at(&[&node], &["backup", "-"]);
    assert_eq!((ran.code, ran.text().contains("lacks_users"), ran.stderr.as_str()), (0, false, ""));
    node.report_users();
    let ran = kvctl_at(&[&node], &["backup", "-"]);
    assert_eq!((ran.code, ran.text().contains("lacks_users")), (0, true));
    assert!(ran.stderr.contains("lacks the users"), "{}", ran.stderr);
}
