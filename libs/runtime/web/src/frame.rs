//! The document around a page.

use maud::{DOCTYPE, Markup, html};

/// How an open page learns of changes. It then fetches its own address, and merges the result into itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Live {
    /// It stays as it is, and does not fail over: for the result of a form.
    #[default]
    Off,
    /// It stays as it is, but fails over: for the result of a search or a measurement.
    Probe,
    /// It is fetched again after this many milliseconds.
    Poll(u32),
    /// It is fetched after each message of these server-sent events. An event `alive` must come every 3 s.
    Events(&'static str),
}

/// The parts of a page that surround its content.
#[derive(Clone, Debug, Default)]
pub struct Frame<'a> {
    /// The server's program, such as `kvd`.
    pub program: &'a str,
    /// The title of the document, which the program's name follows.
    pub title: &'a str,
    /// The navigation: addresses and labels.
    pub links: &'a [(&'a str, &'a str)],
    /// The address in `links` that this page belongs to.
    pub here: &'a str,
    /// The server that answers, such as `broker 2`.
    pub server: &'a str,
    /// The user, or a remark such as `read-only`.
    pub visitor: Option<&'a str>,
    /// The origins of the other servers' consoles, for failover.
    pub others: &'a [String],
    /// The cluster's identity. A page fails over only to a server that confirms it.
    pub cluster: &'a str,
    /// The address of a style sheet beside the shared one.
    pub style: Option<&'a str>,
    /// How the page stays current.
    pub live: Live,
}

impl Frame<'_> {
    /// The whole document.
    #[must_use]
    pub fn render(&self, content: &Markup) -> Markup {
        let (poll, events) = match self.live {
            Live::Poll(interval) => (Some(interval), None),
            Live::Events(address) => (None, Some(address)),
            Live::Off | Live::Probe => (None, None),
        };
        html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta name="color-scheme" content="light dark";
                    title { (self.title) " · " (self.program) }
                    link rel="stylesheet" href="/style.css";
                    @if let Some(style) = self.style { link rel="stylesheet" href=(style); }
                    link rel="icon" href="/icon.svg";
                    script type="module" src="/live.js" {}
                }
                body data-others=(self.others.join(" ")) data-cluster=(self.cluster) data-poll=[poll]
                    data-events=[events] data-probe[self.live == Live::Probe] {
                    a.skip href="#content" { "Skip to the content" }
                    header.top {
                        a.brand href="/" { img src="/icon.svg" alt="" width="24" height="24"; (self.program) }
                        nav aria-label="Sections" {
                            @for (href, label) in self.links {
                                a href=(href) aria-current=[(*href == self.here).then_some("page")] { (label) }
                            }
                        }
                        span.me {
                            @if let Some(visitor) = self.visitor { span.badge { (visitor) } }
                            (self.server)
                            @if self.live != Live::Off { span.live aria-hidden="true" {} }
                        }
                    }
                    p #connection .notice.warn role="status" hidden {}
                    main #content tabindex="-1" { (content) }
                }
            }
        }
    }
}
