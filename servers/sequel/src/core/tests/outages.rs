use super::*;

/// A server whose clock passes every backoff.
struct Recovery {
    core: Core,
    now: i64,
}

impl Recovery {
    /// A server whose database went down during the write "a" at position 1, for so long that every rollback now
    /// reopens it.
    fn with_interrupted_write() -> Self {
        let mut server = Self { core: serving(), now: 0 };
        server.handle(Input::Found { number: 1, data: batch(8, 1, vec![write("a")]) });
        server.ran(Some(Failure::Lost("it is gone".to_owned())));
        server.fail_to_open(4);
        server
    }

    fn handle(&mut self, input: Input) -> Vec<Output> {
        self.core.handle(self.now, input)
    }

    fn ran(&mut self, failure: Option<Failure>) -> Vec<Output> {
        // The failing step is not a request.
        self.handle(Input::Ran(Outcome { steps: 2, results: Vec::new(), failure }))
    }

    fn wait_for_open(&mut self) {
        let opens = (0..6).any(|_| {
            self.now += 1_000_000;
            self.handle(Input::Tick).iter().any(|output| matches!(output, Output::Open))
        });
        assert!(opens, "the database is not reopened");
    }

    fn fail_to_open(&mut self, times: usize) {
        for _ in 0..times {
            self.handle(Input::Unopened("it is down".to_owned()));
            self.wait_for_open();
        }
    }

    /// Opens the database, which begins a sync.
    fn open(&mut self, position: u64) {
        let outputs = self.handle(Input::Opened(Progress { position, ..Progress::default() }));
        assert!(steps(&outputs).ends_with(&format!(", finish {position}-{position} with 0 names, commit")));
    }

    /// The steps that retry the interrupted write.
    fn retry(&mut self) -> String {
        self.open(1);
        self.ran(None);
        steps(&self.handle(Input::Found { number: 1, data: batch(8, 1, vec![write("a")]) }))
    }
}

#[test]
fn a_server_serves_after_a_long_outage_even_if_the_log_is_empty() {
    for position in [0, 5] {
        let mut server = Recovery { core: Core::new(ME), now: 0 };
        server.handle(Input::LogConnected);
        server.fail_to_open(4);
        server.open(position);
        assert_eq!(created(&server.ran(None)), [1]);
        let number = i32::try_from(position).unwrap();
        assert!(has_served(&server.handle(Input::Appended { batch: 1, number })));
        assert_eq!(server.core.trouble(), None);
    }
}

#[test]
fn a_retry_has_savepoints_although_a_sync_precedes_it() {
    let mut server = Recovery::with_interrupted_write();
    assert_eq!(server.retry(), "begin, a, finish 1-2 with 0 names");
    assert_eq!(steps(&server.ran(Some(error("25000")))), "rollback");
    server.ran(None);
    server.wait_for_open();
    assert_eq!(server.retry(), "begin with care, a, finish 1-2 with 0 names");
}

#[test]
fn a_server_stays_stuck_at_a_write_although_a_sync_fails_and_another_succeeds() {
    for failure in [Failure::Lost("it is gone".to_owned()), error("53100")] {
        let mut server = Recovery::with_interrupted_write();
        server.open(1);
        if steps(&server.ran(Some(failure))) == "rollback" {
            server.ran(None);
        }
        server.wait_for_open();
        server.retry();
        assert!(server.core.trouble().is_some());
    }
}
