//! The lock and the format of the data directory.

use super::*;

#[test]
fn a_directory_in_use_is_refused_until_it_is_free() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = open(dir.path());
    assert!(matches!(refused(dir.path()), OpenError::Directory(DirectoryError::Locked(_))));
    drop(server);
    open(dir.path()).assert_holds(0);
}

#[test]
fn a_foreign_directory_is_left_alone() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("thesis.tex"), "x").expect("written");
    assert!(matches!(refused(dir.path()), OpenError::Directory(DirectoryError::Foreign(..))));
    assert_eq!(fs::read_dir(dir.path()).expect("listed").count(), 1);
}

#[test]
fn files_of_a_zookeeper_deployment_do_not_prevent_the_first_start() {
    let dir = tempfile::tempdir().expect("a directory");
    for name in ["myid", "initialize", "zookeeper_server.pid", "zoo.cfg.dynamic.100000000"] {
        fs::write(dir.path().join(name), "1").expect("written");
    }
    open(dir.path()).assert_holds(0);
}

#[test]
fn another_format_is_refused() {
    for (content, reason) in [("quorumkv-keeper 3\n", "its version is 3"), ("", "damaged"), ("{}", "damaged")]
    {
        let dir = tempfile::tempdir().expect("a directory");
        drop(open(dir.path()));
        fs::write(dir.path().join("format"), content).expect("written");
        let error = refused(dir.path()).to_string();
        assert!(error.contains(reason), "{error}");
        assert!(error.contains("if a newer version wrote it, run that version"), "{error}");
    }
    let dir = tempfile::tempdir().expect("a directory");
    drop(open(dir.path()));
    fs::remove_file(dir.path().join("format")).expect("removed");
    assert!(refused(dir.path()).to_string().contains("it is missing"));
}
