//! A period of exhausted storage. Whatever clients request and however much time passes, the server must store no new
//! payload or output, and must become idle. The checks that follow it show that the paused work resumes.

use std::collections::BTreeSet;
use std::time::Duration;

use millpond_rules::Command;

use super::World;
use crate::auditor::{Verdict, demand};
use crate::driver::Simulation;

const STEPS: u64 = 40;

impl World {
    pub(super) fn exhaust_space(&mut self) -> Verdict {
        // A restart would forget the state, and a fetch that already waits may still lease jobs.
        self.stop_faults()?;
        self.rest()?;
        self.driver.clock.pass(Duration::from_secs(30));
        self.rest()?;
        let messages: BTreeSet<_> = self.stored.dump.deliveries.iter().map(|row| row.sequence).collect();
        let jobs = self.stored.jobs.clone();
        self.driver.open.environment.set_space_exhausted(true);
        for _ in 0..STEPS {
            let now = self.driver.now();
            match self.workload.request(&self.stored, now) {
                // Low space has stopped these already.
                Command::Send(_) => {}
                request => self.submit(request),
            }
            self.submit_themed();
            self.driver.clock.pass(Duration::from_secs(2));
            self.run_until_idle()?;
        }
        let added = self.stored.dump.deliveries.iter().find(|row| !messages.contains(&row.sequence));
        demand!(added.is_none(), "a payload was stored without space: {added:?}");
        let grown = self.stored.jobs.iter().find(|(order, new)| {
            jobs.get(order).is_some_and(|old| new.row.output_bytes > old.row.output_bytes)
        });
        demand!(grown.is_none(), "an output was stored without space: {grown:?}");
        self.driver.open.environment.set_space_exhausted(false);
        Ok(())
    }
}
