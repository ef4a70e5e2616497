use super::*;

/// A server that has just started, and whose database takes no time.
struct Replaying {
    core: Core,
    now: i64,
    /// The batch of the barrier in flight.
    batch: u64,
    /// The number of the next znode.
    number: i32,
}

impl Replaying {
    fn new() -> Self {
        Self { core: server(0), now: 0, batch: 1, number: 0 }
    }

    fn handle(&mut self, input: Input) {
        let mut outputs = self.core.handle(self.now, input);
        while !steps(&outputs).is_empty() {
            let outcome = Outcome { steps: 0, results: Vec::new(), failure: None };
            outputs = self.core.handle(self.now, Input::Ran(outcome));
        }
    }

    fn wait(&mut self, milliseconds: i64) {
        for _ in 0..milliseconds / 100 {
            self.now += 100_000;
            self.handle(Input::Tick);
        }
    }

    /// Whether the server serves if its barrier is appended after this time.
    fn serves_after(&mut self, milliseconds: i64) -> bool {
        self.wait(milliseconds);
        self.handle(Input::Appended { batch: self.batch, number: self.number });
        self.batch += 1;
        self.number += 1;
        self.core.is_serving()
    }
}

#[test]
#[should_panic = "it serves with a backlog"]
fn the_deliberate_bug_in_rounds_is_found() {
    switch_for_this_thread(Some(Mutant::ServesWithBacklog));
    a_server_serves_only_after_a_prompt_barrier();
}

#[test]
fn a_server_serves_only_after_a_prompt_barrier() {
    assert!(Replaying::new().serves_after(500));
    let mut server = Replaying::new();
    assert_eq!(
        [4000, 2000, 600].map(|time| server.serves_after(time)),
        [false; 3],
        "it serves with a backlog"
    );
    assert!(server.serves_after(100));
}

#[test]
fn a_server_whose_barriers_get_no_faster_serves_nonetheless() {
    let mut server = Replaying::new();
    assert_eq!([4000, 800, 800].map(|time| server.serves_after(time)), [false, false, true]);
}

#[test]
fn a_barrier_that_has_timed_out_is_not_compared() {
    let mut server = Replaying::new();
    assert_eq!([600, 31_000, 4000].map(|time| server.serves_after(time)), [false; 3]);
    assert!(server.serves_after(100));
}

#[test]
#[should_panic = "the outage ends the replay"]
fn the_deliberate_bug_in_outages_is_found() {
    switch_for_this_thread(Some(Mutant::OutageEndsReplay));
    a_barrier_that_an_outage_has_delayed_is_repeated();
}

#[test]
fn a_barrier_that_an_outage_has_delayed_is_repeated() {
    let mut server = Replaying::new();
    assert!(!server.serves_after(600));
    server.handle(Input::LogLost);
    server.wait(10_000);
    server.handle(Input::LogConnected);
    assert!(!server.serves_after(0), "the outage ends the replay");
    assert!(server.serves_after(0));
}

#[test]
fn the_wait_for_an_open_turn_is_no_backlog() {
    let mut server = Replaying::new();
    let turn = Request { work: Work::Turn("ann".to_owned()), ..Request::default() };
    server.handle(Input::Found { number: 0, data: batch(8, 1, vec![turn]) });
    server.number = 1;
    assert!(!server.serves_after(0));
    server.wait(3000);
    server.handle(Input::Decided(0, turn::Decision::Abort));
    assert!(server.core.is_serving());
}
