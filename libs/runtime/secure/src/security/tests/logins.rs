use std::task::{Context, Poll, Waker};

use super::*;
use crate::audit::{Event, Record};
use crate::login::{Login, LoginError};
use crate::scram::{Hash, Verifier};
use crate::secret::Secret;
use crate::settings::Settings;

fn open(dir: &Path) -> Security {
    fs::write(dir.join("users"), "\"ann\" \"correct horse\"\n").unwrap();
    let (users, audit_log) = (Some(dir.join("users")), Some(dir.join("audit")));
    Security::open(Settings { users, audit_log, ..Settings::default() }).unwrap()
}

async fn log_in(server: &Security, user: &str, password: &str) -> Result<(), LoginError> {
    let login = Login { user, address: ([192, 0, 2, 1], 4000).into(), mechanism: "PLAIN" };
    server.check_password(login, password.as_bytes(), server.users().verifier(user, Hash::Sha256)).await
}

#[tokio::test]
async fn a_remembered_password_ends_with_its_line_in_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let server = open(dir.path());
    assert_eq!(log_in(&server, "ann", "correct horse").await, Ok(()));
    assert_eq!(log_in(&server, "ann", "correct").await, Err(LoginError::Wrong));
    assert_eq!(log_in(&server, "eve", "correct horse").await, Err(LoginError::Wrong));
    fs::write(dir.path().join("users"), "\"ann\" \"battery staple\"\n").unwrap();
    server.reload();
    assert_eq!(log_in(&server, "ann", "correct horse").await, Err(LoginError::Wrong));
    assert_eq!(log_in(&server, "ann", "battery staple").await, Ok(()));
    assert_eq!(server.statistics().failed_logins, 3);
}

#[tokio::test]
async fn a_guess_that_is_cancelled_at_once_counts_if_the_right_one_would_have_passed() {
    let dir = tempfile::tempdir().unwrap();
    let server = open(dir.path());
    log_in(&server, "ann", "correct horse").await.unwrap();
    let hasty = |password: &str| {
        let attempt = std::pin::pin!(log_in(&server, "ann", password));
        attempt.poll(&mut Context::from_waker(Waker::noop()))
    };
    assert_eq!(hasty("correct horse"), Poll::Ready(Ok(())));
    assert!((0..100).all(|guess| hasty(&guess.to_string()) != Poll::Ready(Ok(()))));
    assert_eq!(server.statistics().failed_logins, 100);
    assert_ne!(hasty("correct horse"), Poll::Ready(Ok(())));
}

#[test]
fn the_salt_of_an_unknown_name_is_stable_and_belongs_to_the_installation() {
    let dir = tempfile::tempdir().unwrap();
    let salt = |server: &Security, user| server.mock_verifier(user, Hash::Sha256).salt;
    let node = crate::certs::ensure_local(dir.path().join("certs")).unwrap().node;
    let start = || Security::open(Settings::from_folder(&node)).unwrap();
    let server = start();
    assert_eq!(salt(&server, "eve"), salt(&start(), "eve"));
    assert_ne!(salt(&server, "eve"), salt(&server, "bob"));
    assert_ne!(
        salt(&open(dir.path()), "eve"),
        salt(&open(dir.path()), "eve"),
        "it would verify guesses of the file"
    );
}

#[tokio::test]
async fn the_audit_log_escapes_names_holds_no_secret_and_follows_a_rotation() {
    let dir = tempfile::tempdir().unwrap();
    let (server, secret) = (open(dir.path()), Secret::generate());
    let forged = "x\",\"succeeded\":true}\n{\"user\":\"admin";
    for (user, password) in [("ann", "correct horse"), (forged, secret.expose()), (secret.expose(), "ann")] {
        let _ = log_in(&server, user, password).await;
    }
    server.flush();
    let text = fs::read_to_string(dir.path().join("audit")).unwrap();
    let records: Vec<serde_json::Value> =
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let found: Vec<_> = records
        .iter()
        .map(|record| (record["user"].as_str().unwrap(), record["succeeded"] == true))
        .collect();
    assert_eq!(found, [("ann", true), (forged, false), ("(a secret)", false)]);
    assert!(!text.contains(secret.expose()) && !text.contains("horse"), "{text}");

    fs::rename(dir.path().join("audit"), dir.path().join("audit.1")).unwrap();
    server.reload();
    log_in(&server, "ann", "correct horse").await.unwrap();
    server.flush();
    assert_eq!(fs::read_to_string(dir.path().join("audit")).unwrap().lines().count(), 1);
}

#[tokio::test]
async fn a_clear_password_passes_in_any_spelling_but_never_empty() {
    let dir = tempfile::tempdir().unwrap();
    let server = open(dir.path());
    let (composed, combining) = ("tr\u{e8}s", "tre\u{300}s");
    let [new, old, empty] =
        [composed, combining, ""].map(|text| Verifier::new(Hash::Sha256, text.as_bytes(), 16));
    let (new, old) = (new.to_text(), old.to_text());
    fs::write(
        dir.path().join("users"),
        format!("\"new\" \"{new}\"\n\"old\" \"{old}\"\n\"clear\" \"{combining}\""),
    )
    .unwrap();
    server.reload();
    let attempts = [
        ("new", combining),
        ("new", composed),
        ("old", combining),
        ("clear", composed),
        ("clear", combining),
    ];
    // The second time, the password is remembered.
    for (user, password) in attempts.repeat(2) {
        assert_eq!(log_in(&server, user, password).await, Ok(()), "{user}");
    }
    assert_eq!(log_in(&server, "clear", "tres").await, Err(LoginError::Wrong));
    let login = Login { user: "eve", address: ([192, 0, 2, 1], 4000).into(), mechanism: "PLAIN" };
    assert_eq!(server.check_password(login, b"", Some(&empty)).await, Err(LoginError::Wrong));
    assert!(Verifier::for_secret(&Secret::new(combining)).matches(composed.as_bytes()));
}

#[test]
fn a_long_change_is_recorded_whole_and_a_long_failure_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let (server, action) = (open(dir.path()), &("é".repeat(3_000) + "root"));
    for succeeded in [true, false] {
        server.audit(Record { event: Event::Change, user: None, address: None, action, succeeded });
    }
    // A line that is being written may end within a character.
    let read = || String::from_utf8_lossy(&fs::read(dir.path().join("audit")).unwrap()).into_owned();
    while !read().contains("false") {
        server.flush();
    }
    assert_eq!(read().lines().map(|line| line.contains("root")).collect::<Vec<_>>(), [false, true, false]);
}
