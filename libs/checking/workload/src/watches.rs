//! Clients that watch keys. The client library resumes a watch when its node fails; these clients also end their
//! watches now and then, and resume them from the last bookmark.

use quorumkv_checker::transactional::{Span, Watch};
use tokio::time::sleep;

use crate::actor::{Actor, RETRY_PAUSE};
use crate::api::WatchError;

/// The range of the number of deliveries after which a watch is ended.
const DELIVERIES: std::ops::Range<u32> = 1..400;

pub(crate) async fn run(mut actor: Actor, span: Span) {
    let mut cursor = None;
    loop {
        match follow(&mut actor, &span, &mut cursor).await {
            // Now and then, a watch of the present leaves a gap.
            Ok(()) => cursor = cursor.filter(|_| actor.random.u8(..4) > 0),
            Err(WatchError::Compacted) => cursor = None,
            Err(WatchError::Interrupted) => {}
        }
        // The next watch has to catch up.
        sleep(RETRY_PAUSE.mul_f64(1.0 + 3.0 * actor.random.f64())).await;
    }
}

/// Runs one watch from the cursor on, and advances the cursor.
async fn follow(actor: &mut Actor, span: &Span, cursor: &mut Option<u64>) -> Result<(), WatchError> {
    let recorder = &actor.shared.recorder;
    let (previous, resumes, called) =
        (actor.shared.has_history && actor.random.bool(), *cursor, recorder.now());
    let (after, mut watch) = actor.api.watch(span, previous, resumes).await?;
    let index = recorder.watch(Watch {
        client: actor.id,
        called,
        span: span.clone(),
        previous,
        resumes,
        after,
        batches: Vec::new(),
    });
    *cursor = Some(after);
    for _ in 0..actor.random.u32(DELIVERIES) {
        let (events, upto) = watch.next().await?;
        recorder.deliver(index, events, upto);
        *cursor = Some(upto);
    }
    Ok(())
}
