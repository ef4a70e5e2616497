//! The buttons of `kvd dev`. Only that process can signal and start nodes, so a node leaves it an empty file in
//! a private directory, named after the target and the action.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use axum::Extension;
use axum::http::StatusCode;
use quorumkv_protocol::access::Requirement;

use super::client::ConsoleClient;
use super::page::{Outcome, Page};

/// The action of a button on a node's process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// SIGKILL.
    Kill,
    /// SIGSTOP.
    Pause,
    /// SIGCONT.
    Resume,
    /// A graceful stop if it runs, and a start.
    Restart,
}

impl Action {
    const ALL: [Self; 4] = [Self::Kill, Self::Pause, Self::Resume, Self::Restart];

    /// The word for it in forms and files.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Restart => "restart",
        }
    }
}

/// The directory that `kvd dev` shares with its nodes, which it knows by their addresses.
#[derive(Debug)]
pub struct Controls(PathBuf);

impl Controls {
    /// The controls in a directory, which need not exist yet.
    pub const fn new(directory: PathBuf) -> Self {
        Self(directory)
    }

    /// The shared directory.
    pub fn directory(&self) -> &Path {
        &self.0
    }

    /// Makes the directory, without the files of an earlier run.
    pub fn reset(&self) -> io::Result<()> {
        match fs::remove_dir_all(&self.0) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => DirBuilder::new().mode(0o700).create(&self.0),
        }
    }

    /// Takes an action that was requested for a node.
    pub fn take(&self, node: &str) -> Option<Action> {
        Action::ALL.into_iter().find(|action| fs::remove_file(self.file(node, action.name())).is_ok())
    }

    /// Tells the consoles whether a node is paused. A failure only leaves the wrong button on the page.
    pub fn set_paused(&self, node: &str, is_paused: bool) {
        let file = self.file(node, "paused");
        let _ = if is_paused { File::create(file).map(drop) } else { fs::remove_file(file) };
    }

    /// The address of a node's console, if it could open its port.
    pub fn url(&self, node: &str) -> Option<String> {
        fs::read_to_string(self.file(node, "url")).ok().filter(|url| !url.is_empty())
    }

    pub(super) fn publish_url(&self, node: &str, url: &str) {
        if let Err(error) = fs::write(self.file(node, "url"), url) {
            tracing::debug!("cannot tell kvd dev the address of the console: {error}");
        }
    }

    pub(super) fn is_paused(&self, node: &str) -> bool {
        self.file(node, "paused").exists()
    }

    fn file(&self, node: &str, ending: &str) -> PathBuf {
        self.0.join(format!("{}.{ending}", node.replace([':', '/'], "-")))
    }
}

/// Requests an action. The empty response keeps the browser on its page, whose node may be the target.
pub(super) async fn press(Extension(client): Extension<ConsoleClient>) -> Outcome<StatusCode> {
    let missing = |message| Page::problem(StatusCode::NOT_FOUND, message);
    let controls =
        client.console.controls.as_ref().ok_or_else(|| missing("Only kvd dev has these buttons."))?;
    client.require_writable()?;
    client.session().check("control", &Requirement::Operate)?;
    let (query, configurations) = (&client.query, client.node().topology.configurations());
    let action = Action::ALL.into_iter().find(|action| query.text("action") == Some(action.name()));
    let member = query.number("node").and_then(|node| configurations.latest.member(node));
    let (action, member) = action.zip(member).ok_or_else(|| missing("There is no such node or action."))?;
    let requested = File::create(controls.file(&member.address, action.name()));
    client.session().audit_change(&format!("{} {}", action.name(), member.address), requested.is_ok());
    let failed = |error| Page::problem(StatusCode::BAD_GATEWAY, &format!("Cannot reach kvd dev: {error}."));
    requested.map(|_| StatusCode::NO_CONTENT).map_err(failed)
}
