//! Lists all keys in pages as Kubernetes does, while they are overwritten at a fixed rate.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use quorumkv_etcd::messages::{PutRequest, RangeRequest};
use tokio::task::JoinSet;
use tokio::time::{interval, sleep};

use super::{Bench, wrong_answer};
use crate::commands::bench::closed_loop::WARM_UP;
use crate::commands::bench::figures::{Figures, figure, median_and_max, rate};
use crate::commands::bench::values::is_intact;
use crate::exit::Failure;

impl Bench<'_> {
    pub(super) async fn lists(&self) -> Result<Figures, Failure> {
        self.ensure_filled().await?;
        let (puts, begun) = (Cell::new(0), Instant::now());
        let times = tokio::select! {
            Err(failure) = self.write_steadily(&puts) => return Err(failure),
            times = self.list_repeatedly() => times?,
        };
        let mut figures =
            vec![("lists", figure(times.len() as u64)), ("puts_per_s", rate(puts.get(), begun.elapsed()))];
        figures.extend(median_and_max(["median_ms", "max_ms"], times));
        Ok(figures)
    }

    async fn write_steadily(&self, acknowledged: &Cell<u64>) -> Result<Infallible, Failure> {
        let (mut ticks, mut puts) = (interval(Duration::from_secs(1) / self.arguments.rate), JoinSet::new());
        loop {
            tokio::select! {
                _ = ticks.tick(), if puts.len() < self.arguments.clients as usize => {
                    let key = fastrand::usize(..self.arguments.keys());
                    let put = PutRequest::new(self.key(key), self.value());
                    let connection = self.connection(key).clone();
                    puts.spawn(async move { connection.call(put).await });
                }
                Some(response) = puts.join_next() => {
                    response.expect("a put does not panic")?;
                    acknowledged.update(|puts| puts + 1);
                }
            }
        }
    }

    async fn list_repeatedly(&self) -> Result<Vec<Duration>, Failure> {
        sleep(WARM_UP).await;
        let (end, mut times) = (Instant::now() + self.time(), Vec::new());
        while Instant::now() < end {
            let begun = Instant::now();
            self.list().await?;
            times.push(begun.elapsed());
        }
        Ok(times)
    }

    /// All pages are at the revision of the first. They go to the nodes in turn, as with etcd's Go client.
    async fn list(&self) -> Result<(), Failure> {
        let limit = self.arguments.page.into();
        let mut request = RangeRequest { limit, ..RangeRequest::prefix(self.prefix.clone()) };
        let (mut left, mut pages) = (self.arguments.keys(), 0);
        while left > 0 {
            let page = self.connection(pages).call(request.clone()).await?;
            if request.revision == 0 {
                request.revision = page.header.map_or(0, |header| header.revision);
            }
            let is_sound = usize::try_from(page.count) == Ok(left)
                && page.kvs.len() == left.min(self.arguments.page as usize)
                && page.more == (page.kvs.len() < left)
                && page.kvs.iter().all(|item| {
                    item.mod_revision <= request.revision
                        && is_intact(&item.value, self.arguments.value_size())
                });
            let Some(last) = page.kvs.last().filter(|_| is_sound) else {
                return Err(wrong_answer(format!("page {pages} of a list is wrong, with {left} keys left")));
            };
            request.key = [&*last.key, &[0]].concat().into();
            (left, pages) = (left - page.kvs.len(), pages + 1);
        }
        Ok(())
    }
}
