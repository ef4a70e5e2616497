//! Django and Alembic migrate a SQLite schema through sequeld as they do in a file.

use std::process::Command;

use anyhow::{Result, ensure};
use quorumkv_tests::command::run;
use quorumkv_tests::sequeld::{Kind, Servers};

use super::applications::PACKAGES;
use super::{FOLDER, ensure_equal};
use crate::python::python;

const PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging/python");

#[test]
fn django_and_alembic_rebuild_tables_of_sqlite_and_lose_no_row() -> Result<()> {
    let (python, folder) = (python(PACKAGES)?, tempfile::tempdir()?);
    let install = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps", PACKAGE];
    run(Command::new(&python).args(install).arg("--target").arg(folder.path()))?;
    for tool in ["django", "alembic"] {
        let servers = Servers::start_with(2, Kind::Sqlite, &["--turn-idle-timeout", "0s"])?;
        let migrate = |place: String| {
            let mut command = Command::new(&python);
            command.args([&format!("{FOLDER}/migrations.py"), tool, &place]);
            run(command.env("PYTHONPATH", folder.path()).current_dir(folder.path()))
        };
        let printed = migrate(servers.port(0).to_string())?;
        ensure!(printed.contains("children: 2"), "{printed}");
        assert_eq!(printed, migrate(format!("{tool}.db"))?);
        ensure_equal(&servers)?;
    }
    Ok(())
}
