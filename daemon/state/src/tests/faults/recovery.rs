//! Restarts from what a crash has left. Many crashes leave the same, which is checked once.

use std::collections::{HashMap, HashSet};

use fastrand::Rng;

use super::disk::Disk;
use super::image::Image;
use super::process::{Process, is_draft};
use super::workload::Workload;

pub(super) struct Recovery<'a> {
    workload: &'a Workload,
    random: Rng,
    crashed: HashSet<(u64, usize, u64)>,
    /// The version that a restart finds, by the files before it.
    versions: HashMap<u64, u64>,
    /// The files after restarts.
    audited: HashSet<u64>,
}

impl<'a> Recovery<'a> {
    pub(super) fn new(workload: &'a Workload, seed: u64) -> Self {
        let (crashed, versions, audited) = Default::default();
        Self { workload, random: Rng::with_seed(seed), crashed, versions, audited }
    }

    /// Cuts the power. Alternatively, kills the process, and cuts the power at each operation of the restart.
    pub(super) fn after_any_crash(&mut self, image: &Image) {
        if !self.is_new(image) {
            return;
        }
        image.power_cuts(&mut self.random).into_iter().for_each(|cut| self.check(cut));
        let (_, trace) = self.restart(image.clone());
        for image in &trace {
            self.after_power_cut(image);
        }
        let last = trace.last().unwrap_or(image).power_cut(&mut self.random, &|_| false);
        self.check(last);
    }

    /// The process exits, with or without a power cut.
    pub(super) fn after_exit(&mut self, image: &Image) {
        if self.is_new(image) {
            self.check(image.clone());
            self.after_power_cut(image);
        }
    }

    fn after_power_cut(&mut self, image: &Image) {
        let cut = image.any_power_cut(&mut self.random);
        self.check(cut);
    }

    fn is_new(&mut self, image: &Image) -> bool {
        self.crashed.insert((image.fingerprint(|_| true), image.at_risk(), image.persisted))
    }

    fn check(&mut self, image: Image) {
        let (files, persisted) = (image.fingerprint(|_| true), image.persisted);
        let version = self.versions.get(&files).copied().unwrap_or_else(|| self.restart(image).0);
        self.versions.insert(files, version);
        assert!(version >= persisted, "{persisted} was persisted, but the state is at {version}");
    }

    /// Returns the version of the state, and the images during the restart.
    fn restart(&mut self, image: Image) -> (u64, Vec<Image>) {
        let (persisted, disk) = (image.persisted, Disk::recording(image));
        let mut process = Process::start(self.workload, &disk).expect("restart");
        // A node may now drop its log up to here.
        let version = process.state.persist().expect("persist").index.get();
        assert!(version >= persisted, "{persisted} was persisted, but the state is at {version}");
        disk.promise(version);
        let trace = disk.take_trace();
        if self.audited.insert(disk.image().fingerprint(|path| !is_draft(path))) {
            process.audit();
        }
        (version, trace)
    }
}
