//! The list of all mutants. Their order determines which simulation looks for each.

mutants! {
    // Votes and promises (docs/design/elections.md#takeover).
    /// A promise is answered before it is durable.
    PromiseNotDurable,
    /// A candidate asks for promises before its own is durable.
    AsksBeforeOwnPromise,
    /// The promise is forgotten at a restart.
    PromiseForgotten,
    /// A promise omits unsynced entries.
    PromiseOmitsUnsynced,
    /// The leader counts its own unsynced entries.
    LeaderCountsUnsynced,
    /// A follower votes before it has synced.
    VotesBeforeSync,
    /// An append of a lower epoch than promised is accepted.
    AcceptsBelowPromise,
    /// An entry of an old epoch is committed by counting (Raft's figure 8).
    CommitsOldEpochByCounting,
    /// A new leader opens no epoch: it takes writes at once.
    OpeningSkipped,
    /// A new leader does not adopt the best log.
    BestLogNotAdopted,
    /// The best log is the longest, whatever its epoch.
    BestLogByLength,
    /// A candidate continues while a snapshot replaces its log.
    ContendsWhileInstalling,

    /// A leader's lease starts at the reply instead of the request.
    LeaseFromAnswer,

    // Elections among the voters (docs/design/elections.md#built-in-election).
    /// The last leader follows itself after a restart.
    FollowsItself,
    /// Only nodes with the same promise count as leaderless.
    LeaderlessByPromise,

    // The log (docs/design/writes.md#replication).
    /// Entries that differ are not replaced.
    ConflictNotTruncated,
    /// Everything after the entries of an append is dropped, even if it does not differ.
    TruncatesAfterEveryAppend,
    /// Entries that were dropped still count as durable.
    TruncationKeepsDurable,
    /// A conflicting append truncates all unapplied entries, committed or not.
    TruncatesCommitted,
    /// The entry before an append is not compared.
    PreviousNotCompared,
    /// A follower commits beyond what is known to match.
    CommitsBeyondMatched,
    /// Entries read from disk are sent although the log was trimmed meanwhile.
    SendsWhatWasTrimmed,
    /// The log is trimmed up to a snapshot whose installation has not been reported yet.
    TrimsBeforeInstallation,
    /// A backlog of uncommitted entries refuses the entry that would commit it.
    BacklogRefusesCommit,
    /// Appends that were sent over a connection that broke are not sent again.
    LostAppendsNotResent,

    // The write-ahead log (docs/design/storage.md).
    /// The log is written and not synced.
    LogNotSynced,
    /// A segment that is full is not synced before the next one is begun.
    FullSegmentNotSynced,
    /// The header of a segment is not synced before the segment has its name.
    SegmentHeaderNotSynced,
    /// The name of a segment is not made durable before records are written to it.
    SegmentNameNotSynced,
    /// Checksums of records are not compared.
    ChecksumIgnored,
    /// The previous record's checksum is not compared, and a torn tail is not cleared: either check alone
    /// compensates for the other.
    PredecessorIgnored,
    /// Corruption is mistaken for a torn tail.
    DamageTakenForTorn,
    /// A torn tail is not cleared.
    TornTailStays,
    /// A trimmed segment is recycled before its rename is durable.
    ReusedSegmentKeepsName,
    /// A segment gets no seal when its successor begins.
    SegmentNotSealed,

    // Snapshots (docs/design/recovery.md#catching-up).
    /// A snapshot is installed after its first chunk.
    SnapshotHalfApplied,
    /// A snapshot omits the request results.
    ResultsLostInSnapshot,
    /// A chunk report of an earlier pull is attributed to the current one.
    ChunkOfEarlierPull,
    /// A log that leads up to a snapshot is dropped although votes were given for it.
    SnapshotDropsVotes,

    // Versions (docs/design/versions.md).
    /// An entry that changes no key uses up a version.
    UnchangedTakesVersion,
    /// A leader continues from the version of its state, without its unapplied entries.
    VersionFromAppliedOnly,
    /// A sample names the version of an unapplied entry in the place of its index.
    SampleNamesVersion,
    /// The horizon stops at the version of an evicted result, although its entry may not have raised that.
    HorizonAtKeptVersion,
    /// A leader leaves the version below the horizon, so that every request is expired.
    HorizonNotReached,
    /// The gets of a transaction without effects read the version before the one that it saw.
    UnchangedGetsReadEarlier,

    // Reads (docs/design/reads.md).
    /// Answers are compared without the epochs of their logs.
    ReadIgnoresEpoch,
    /// Logs that have promised another epoch count as votes.
    ReadCountsUnsettled,
    /// One answer fewer than a quorum decides.
    ReadQuorumTooSmall,
    /// The highest version among present values decides, so that an absent key has none.
    ReadHighestVersion,
    /// A delete that is not committed is returned.
    ReadUncommittedDelete,
    /// A read returns the deciding voter's entry, committed or not.
    ReadUncommitted,
    /// Samples include unsynced entries.
    SampleShowsUnsynced,
    /// A voter confirms the reader's version from its state, although its log has a later one.
    SampleSkipsLog,
    /// A read joins a sample that was sent before it began.
    ReadJoinsEarlierSample,
    /// Samples of another configuration count.
    SampleIgnoresConfiguration,
    /// A scan does not wait until its node holds what the sample showed.
    ScanDoesNotWait,
    /// A read consults only the local node.
    ReadLocalOnly,

    // Requests (docs/design/writes.md#retries).
    /// Results of requests are not looked up.
    ResultsNotLookedUp,
    /// Requests that are in the log and not applied yet are not looked up.
    UnderWayNotLookedUp,
    /// Requests whose result was forgotten are run again.
    ForgottenRunAgain,
    /// A retry is answered before its entry is committed.
    RetryAnsweredEarly,
    /// A write is answered before it is committed.
    AnsweredBeforeCommit,
    /// Writes are evaluated against the applied state only.
    EvaluatesAppliedOnly,
    /// A compare-and-set does not compare.
    SetsWithoutComparing,
    /// Logged writes are called superseded when the leader steps down.
    SupersededAtStandDown,
    /// Writes that a snapshot covers are called superseded.
    SupersededBySnapshot,

    // Transactions, upgrades, leases and history (docs/design/transactions.md).
    /// A condition is decided by its first test alone.
    OnlyFirstTestCounts,
    /// The tests and deletes of a range miss the entries that are not applied yet.
    RangeMissesUnapplied,
    /// An entry of a new protocol version is logged as soon as a majority can read it.
    UpgradeOfMajority,
    /// A node of an older release is sent entries that it cannot read.
    SendsToOutdated,
    /// A put is attached to a lease whose end is logged but not applied.
    LeaseCheckedInAppliedOnly,
    /// A new leader takes over only the leases of its applied state.
    LeasesFromAppliedOnly,
    /// A new leader counts only a part of each lease's time to live.
    TakeoverShortensLeases,
    /// A renewal is answered before a quorum has confirmed that its leader still leads.
    RenewalNotConfirmed,
    /// A renewal is answered before the entries that its answer depends on are committed.
    LeaseAnswerNotCommitted,
    /// A renewal leaves the lease's checkpoint in the log, so the next leader counts too little.
    RenewalKeepsCheckpoint,
    /// Leases run on the leader's own clock, even while it has no quorum.
    LeasesOnLocalClock,
    /// A pause of the leader counts in full against leases.
    PauseExpiresLeases,
    /// Leases run while their renewals wait in the leader's queue.
    BackpressureExpiresLeases,
    /// Leases run while nothing can be committed.
    StalledLogExpiresLeases,
    /// The age of a state counts from when an answer is read, however long it has waited.
    AgeFromAnswer,
    /// A state counts as up to date before it has applied what a quorum has shown.
    AgeBeforeApply,
    /// An expiry deletes a key that an unapplied put has detached.
    ExpiryIgnoresDetach,
    /// An expiry misses the keys that unapplied puts have attached.
    ExpiryMissesUnapplied,
    /// A lease with more keys than one entry deletes is removed with the first.
    EndingLeaseForgotten,
    /// The remaining time of leases is never logged, so takeovers keep them alive.
    LeasesNotCheckpointed,
    /// A rejected command is answered before its entry is committed.
    RejectionAnsweredEarly,
    /// The gets of a transaction are replayed on the state after its entry.
    GetsReadAfterEntry,
    /// A get does not see the deletes before it in its transaction.
    GetMissesOwnDeletes,
    /// An update that should keep the lease of its key detaches it.
    UpdateDropsLease,
    /// Turning history on leaves the compaction mark, although keys have changed before.
    PastTakenForEmpty,
    /// A quorum get of one key stands in for the barrier of a query.
    QuorumGetAsBarrier,
    /// A put does not carry over the creation and the count of its key while history is on.
    CreationNotTracked,
    /// Watches get an entry before the state has applied it.
    EventsBeforeState,
    /// The history is compacted before its retention period is over.
    HistoryCompactedEarly,
    /// The history is not compacted when it exceeds its size.
    HistorySizeIgnored,

    // Full and stalled disks (docs/design/storage.md#full-and-stalled-disks).
    /// One full voter has puts refused, although a quorum has space.
    OneFullDiskRefuses,
    /// Puts are accepted although no quorum has space.
    FullMajorityAccepts,
    /// One full voter costs all nodes their history.
    OneFullDiskCompacts,
    /// A history is dropped for space although that frees next to nothing.
    SmallHistoryDropped,
    /// A full voter campaigns as early as those with space.
    FullVoterCampaigns,
    /// A follower whose log does not sync reports no stall.
    StallUnnoticed,

    // Watches (docs/design/watches.md).
    /// The ring does not advance over entries without events, so progress never reaches them.
    RingSkipsEmptyEntries,
    /// Watches continue after a snapshot as if it had changed no key.
    SnapshotSkipsEvents,
    /// A watch whose next events are gone continues with later ones.
    WatchSkipsCompacted,
    /// An event is sent without the previous value that was requested.
    PreviousOmitted,
    /// Progress is reported beyond events that have not been sent.
    ProgressOvertakesEvents,
    /// The cursor of a watch without events does not advance.
    IdleWatchStalls,
    /// The first part of a large version is sent as if it were all of it.
    FragmentCompletesVersion,
    /// A watch from a future version gets the events before it.
    FutureWatchStartsNow,

    // Members (docs/design/membership.md).
    /// Votes of learners count.
    LearnersCount,
    /// Votes are counted in the newest committed configuration, not in the newest of the log.
    CountsInCommitted,
    /// A configuration that was dropped from the log still counts.
    DroppedConfigurationCounts,
    /// A membership change does not wait for the one before it.
    ChangesOverlap,
    /// A candidate leads although the log that it has adopted lacks its promotion.
    LearnerLeads,

    // Damage (docs/design/recovery.md#damage).
    /// A node serves reads from a damaged state.
    DamagedShowsState,
    /// A node serves snapshots of a damaged state.
    DamagedServes,
    /// A node whose state is damaged continues applying.
    DamagedApplies,
    /// A repair accepts a snapshot older than the entries already queued for applying.
    RepairTooOld,
    /// Nothing is applied after a repair.
    RepairAppliesNothing,
    /// An append cancels the pull of a full state.
    EntriesEndRepair,
    /// The leader's digest is authoritative, regardless of the quorum.
    LeaderIsRight,

    // Users and rights (docs/design/access.md).
    /// The leader checks rights before it looks for the known result of a retry.
    RightsBeforeKnownResult,
    /// The leader checks rights against the applied state, without the entries after it.
    RightsFromAppliedOnly,
    /// A grant covers the keys that are a prefix of it, instead of those that it is a prefix of.
    PrefixReversed,
    /// The leader ignores the user of a forwarded write.
    ForwardedUserIgnored,
    /// The steps of a nested condition need no rights.
    NestedBranchUnchecked,
    /// Attaching to a lease, renewing it and revoking it need no rights on its keys.
    LeaseKeysUnchecked,
    /// A user that was removed and created again is taken for the same user.
    RecreatedUserAccepted,
    /// The leader accepts a write whose login rests on a former password.
    OldPasswordAccepted,
    /// The leader accepts a write without a login after `auth enable`.
    AnonymousWriteUnchecked,
    /// A change of users or roles is made without comparing versions.
    AccessSetWithoutComparing,
    /// A role that is removed stays with its users.
    RemovedRoleKept,

    // Ensembles of keepers (docs/keeperd/design.md). They come last: other runs look for them.
    /// Requests on a broken forwarding link are resent although the leader is unchanged.
    LaneAskedAgain,
    /// Requests are executed although their session has moved to another server.
    SessionServedAnywhere,
    /// Clients are answered although their sessions may have expired.
    SpeaksWithoutLease,
    /// A standalone server sends events to a client that it no longer hears.
    StandaloneAlwaysSpeaks,
    /// A deposed leader answers clients whose sessions it confirmed after its lease.
    DeposedLeaderConfirms,
    /// A `sync` is answered at once.
    SyncAnsweredAtOnce,
    /// A client that moves from another server is served before the move is logged.
    ResumesInThePast,
    /// A server accepts writes over a client's earlier connection while it resumes the session on a new one.
    AbandonedConnectionWrites,
    /// A client gets a new session although the leader has refused its id as taken.
    TakenSessionGranted,
    /// A client is told of the expiry of its session before that is committed.
    ExpiryReportedEarly,
    /// Requests to the last leader are not sent again.
    NotAskedAgain,
    /// Old servers are removed before the new ones have joined.
    LeavesBeforeOthersCome,
    /// A reconfiguration is acknowledged when it starts.
    ReconfigAnsweredEarly,
    /// A reconfiguration is acknowledged although a replacement will give a removed server its vote back.
    UnwantedReplacementStays,
    /// Read-only servers show clients an older state than they have seen.
    ReadOnlyShowsPast,
    /// Timeouts that wait for a sync are fixed, however slow the disks are.
    TimeoutsIgnoreSyncs,
    /// A leader that was paused takes the pause for silence of the others.
    OwnPauseIsSilence,
    /// A follower that no longer hears its leader keeps its clients.
    CutOffKeepsClients,
    /// The leader's shorter list removes servers before the others have that list.
    OneListRemovesServers,
    /// An observer is promoted as any other learner is.
    ObserverPromoted,
    /// A rescued ensemble continues with the zxids of the rescued server.
    RescueRepeatsZxids,
    /// A keeper serves before it has asked the listed servers for a successor.
    ServesBeforeAsking,
    /// A running keeper never looks for a successor.
    AsksOnlyAtStart,
    /// A survivor without a list answers no probes.
    SurvivorHides,
    /// A successor forgets all but its last ancestor.
    OnlyParentRemembered,
    /// A keeper gives way to a successor that lacks its writes.
    LaterWritesSuperseded,
    /// A keeper refuses a successor that has missed only elections and sessions.
    ElectionCountsAsWrite,
    /// Superseded keepers serve again while the newer server is down.
    RivalForgotten,
    /// A keeper that was started alone keeps serving although others hold later writes.
    StaleSurvivorServes,
    /// A shrink is undone although clients have written since.
    SurvivorDropsWrites,
    /// A list of one takes effect while other members run.
    ShrinksBesideMembers,
    /// A list of one shrinks an ensemble that has grown by `reconfig`.
    OutdatedListShrinks,
    /// A removed or rescued directory votes again.
    RetiredServerServes,
    /// A keeper is rescued while a quorum runs.
    RescueBesideQuorum,
    /// A keeper whose rescue is spent founds an empty ensemble.
    SpentRescueFounds,
    /// Old directories ignore a newer ensemble whose lineage does not name theirs.
    OldServersOutvoteRestore,
    /// Empty keepers wait forever for members that have lost their disks.
    EmptyServersKeepWaiting,
    /// A keeper that is down counts as one without data.
    SilentServerIsEmpty,
    /// An older copy of a directory votes.
    OlderCopyVotes,
    /// The only voter of a list of three acknowledges writes.
    SoleVoterServes,

    // Clusters of brokers (docs/brokerd/design.md).
    /// Records are acknowledged when the leader has them.
    RecordsAcknowledgedEarly,
    /// Records that were sent again are appended again.
    RecordsRepeated,
    /// A re-elected leader continues from the offsets that it assigned in its earlier epoch.
    OffsetsOfLostRecords,
    /// A broker that has lost the lead acknowledges records that are not committed.
    LostRecordsAcknowledged,
    /// A deposed leader reports end offsets and group offsets.
    DeposedLeaderAnswers,
    /// A lagging broker makes consumers reset their offsets.
    LaggardSendsBack,
    /// A new leader knows no members of groups.
    GroupsForgotten,
    /// A member learns its assignment before the log has it.
    AssignmentNotLogged,
    /// The new identity of a restarted static member is not logged.
    StaticMemberNotLogged,
    /// A change of a topic's settings undoes those that are not committed yet.
    SettingsOverwritten,
    /// A broker that lags or is silent is reported as in sync.
    LaggardInSync,
    /// Records are acknowledged before as many brokers have them as `min.insync.replicas` demands.
    TooFewReplicas,
    /// Retention trusts timestamps that are missing or in the future.
    RetentionTrustsTimestamps,
    /// Compaction removes records that are younger than `min.compaction.lag.ms`.
    CompactionIgnoresLag,
    /// A tombstone expires before `delete.retention.ms` has passed.
    TombstoneExpiresEarly,
    /// Records count as compacted although their keys did not fit into the map.
    UnmappedRecordsClean,
    /// Compaction removes the last record of a partition.
    LastRecordCompacted,
    /// A mapped record supersedes a later one of its key.
    OlderRecordSupersedes,
    /// A tombstone expires although a batch that stayed whole has a record of its key.
    TombstoneExpiresBeforeRecord,
    /// A batch counts as compacted although it has kept a superseded record.
    UnfilteredBatchClean,

    // The disasters of brokers (docs/brokerd/recovery.md).
    /// Brokers look for each other only at the addresses in the log.
    MovedBrokersNotLocated,
    /// A broker is rescued while a quorum runs.
    BrokerRescuedBesideQuorum,
    /// The registry keeps the first voters of a cluster of brokers.
    VotersNotPublished,
    /// The rescue of a broker omits the entries after its checkpoint.
    RescueDropsLogTail,
    /// A rescued broker leaves the old cluster in the registry.
    RescueKeepsOldCluster,
    /// A rescued broker serves before the others have its data.
    RescuedBrokerServesAlone,
    /// A rescued broker promotes so few others that they can serve on a minority of the disks.
    RescuePromotesTooFew,
    /// A broker with the data of a replaced cluster keeps running.
    SupersededBrokerRuns,
    /// A broker that is down counts as one without data.
    SilentBrokerIsEmpty,
    /// A broker that runs with its data counts as one without.
    IntactBrokerIsEmpty,
    /// Empty brokers wait forever for members that have lost their disks.
    EmptyBrokersKeepWaiting,
    /// An empty broker does not join the cluster that replaces the one it has waited for.
    EmptyBrokerKeepsCluster,
    /// A broker has no start counter.
    BrokerStartsNotCounted,
    /// A broker takes part with a directory that is known to be an older copy.
    BrokerCopyVotes,
    /// A broker votes before the registry has judged its directory.
    UnconfirmedBrokerVotes,
    /// A broker with an older copy keeps waiting although the others can restore it.
    BrokerCopyNeverReplaced,
    /// Brokers keep waiting although all have older copies.
    BrokerCopiesKeepWaiting,
    /// A quorum of older copies elects a broker without the latest copy.
    BrokerCopiesElectByQuorum,
    /// A candidate with an older copy insists on an epoch that it has opened since the copy was made.
    CopyReopensEpoch,

    // Ordered SQL (docs/sequeld/design.md).
    /// Sequences that advanced without a commit are not restored.
    SequencesNotRestored,
    /// A transaction does not check the database's log position.
    PositionNotCompared,
    /// The position is recorded in a separate, later transaction.
    PositionOutsideTransaction,
    /// A server-local error is treated as a request's result.
    ServerErrorIsResult,
    /// Znode sequence numbers are compared without wraparound.
    NumbersDoNotWrap,
    /// A server accepts clients before it has replayed the log.
    ServesBeforeReplay,
    /// A batch that is in the log twice is executed twice.
    RepeatedBatchRuns,
    /// A request that its client has named and sent again is executed again.
    NamedRequestRunsAgain,
    /// Requests are trimmed although a server still needs them.
    TrimsWhatIsNeeded,
    /// Sequences that advanced in an aborted transaction are not restored.
    TroubleMovesSequences,
    /// A committed transaction is assumed to be durable.
    MemoryCountsAsDisk,
    /// Requests that do nothing take time where they are in a transaction.
    BarriersTakeTime,
    /// Only the server that was asked keeps the results of requests that clients have named.
    NamedResultsOnOneServer,
    /// A batch that ZooKeeper refuses leaves a gap in the numbers of its sender.
    RefusedBatchLeavesGap,
    /// A server keeps serving although its database may have lost commits.
    ServesWhatHasGoneBack,
    /// Results that were lost with the connection to the database are answered as empty ones.
    LostResultsAnswered,
    /// A server whose clock is set back waits until the old time comes again.
    PausesFollowWallClock,
    /// A possibly server-local error becomes a result without consulting the other servers.
    NobodyIsConsulted,
    /// A server that reaches an error late ignores the result that the others agreed on.
    AgreementForgotten,
    /// A server executes the batch that it has in memory, although an operator has taken it out of the log.
    HeldBatchNotReadAgain,
    /// A server commits a write although another outcome is recorded for it.
    OutcomeNotCompared,
    /// A server commits as soon as it has proposed its outcomes, before ZooKeeper has recorded them.
    CommitsBeforeRecord,
    /// A server that is catching up commits without looking at the recorded outcomes.
    ReplayIgnoresOutcomes,
    /// A server records the outcomes of later batches although an earlier one has diverged.
    RecordsAfterDivergence,
    /// A server requests a sequence number although the counter is exhausted.
    ExhaustedCounterUsed,
    /// The holder's server commits a transaction as soon as it has proposed to.
    CommitsBeforeDecision,
    /// The holder's server commits a transaction whose turn another server has aborted.
    AbortIgnored,
    /// A write commits although it was cancelled while it ran.
    CancelledWriteCommits,
    /// The numbers that a session has drawn are given again after it has left its turn.
    DrawnNumbersGivenAgain,
    /// A server that is stuck commits nothing while the log is empty, and so never recovers.
    StuckOnEmptyLog,
    /// A turn is granted while sequences are ahead of their committed values.
    GrantsBeforeRestore,
    /// The session of an aborted turn is not evicted.
    AbortedSessionSurvives,
    /// A client is told that its transaction is aborted, although its commit was proposed.
    ProposedTurnAbandoned,
    /// The turn of a dead server is never aborted.
    DeadHolderAwaited,

    // Bugs that simulations reach rarely or never. A test in its own crate enables each, and must detect it.
    /// The check of a lease's keys stays valid after another key was attached.
    LeaseCheckKept,
    /// One read with a wrong checksum counts as damage.
    FirstBadReadIsDamage,
    /// A flush takes a row that it cannot read for an absent one, and so the history shows its key as new.
    LostRowTakenForAbsent,
    /// Merges and cleaning choose a damaged table again and again.
    DamagedTableMaintained,
    /// A new cluster's first leader logs the writes that wait for it before it begins to count versions.
    FirstWritePrecedesUpgrade,
    /// A restoring follower whose log differs gives up the pull.
    RestoringGivesUp,
    /// A leader stays although its log or its state stands still, and those of the others do not.
    StalledLeaderStays,
    /// A leader that stands still steps down although the others are as slow.
    LeaderJudgedAlone,
    /// A voter trusts a leader that it hears, but to which it can pass no write.
    UnreachableLeaderTrusted,
    /// Nobody passes over a nominee that does not take over.
    NomineeAwaited,
    /// A nominee campaigns without a round trip with a quorum.
    SlowNomineeCampaigns,
    /// A node's keeper stays the leader of its ensemble after its links have become slow.
    SlowKeeperLeads,
    /// Damage of a database that a snapshot has replaced counts against its successor.
    ReplacedDamageCounts,
    /// Damage of a new database is forgotten if it is found before the replica learns of the snapshot.
    EarlyDamageForgotten,
    /// A chunk that is still on its way is sent again.
    SlowChunksRepeated,
    /// An append that is still on its way is sent again.
    SlowAppendsRepeated,
    /// A snapshot of a later epoch is taken by a candidate of an earlier one.
    SnapshotOfLaterEpoch,
    /// A follower accepts an append after an entry that differs from its committed one.
    CommittedEntryNotCompared,
    /// A new leader adopts the commit version of a voter whose log differs from its own.
    CommitOfOtherLogAdopted,
    /// The leader keeps the rights of an entry that was dropped from its log.
    DroppedRightsKept,
    /// Leases run only on regular heartbeats, however rare those are.
    LeasesWaitForHeartbeats,
    /// An outage counts against leases if its heartbeats are answered afterwards.
    LateAnswersExpireLeases,
    /// Each commit counts as half a second of a lease at most, even if all are slower.
    SlowCommitsLengthenLeases,
    /// A slow commit counts against a lease whose holder waits for it, to be answered.
    AwaitedCommitShortensLease,
    /// A stalled log counts in full as soon as another commit is a little slow.
    StallCountsAsPace,
    /// A lease whose keys cannot be read is reported as ended, and stays in the state.
    UnreadableLeaseForgotten,
    /// etcd's port does not check the operations of a nested transaction.
    EtcdNestedTxnUnchecked,
    /// etcd's port gives the previous value to a user who may only write.
    EtcdPreviousValueUnchecked,
    /// etcd's port checks a call when it begins, and neither when it reads nor while it runs.
    EtcdCheckedOnlyAtStart,
    /// A connection of etcd's port keeps the rights and the password that its user had at first.
    EtcdLoginOutlivesChange,
    /// etcd's port sends the events that it has read without a look at the rights.
    EtcdEventsSentUnreviewed,
    /// A member that replaces its lost self passes its health checks before it votes.
    HealthyBeforeVote,
    /// A member passes its health checks although its log is not committed.
    HealthyWithoutCommits,
    /// A member passes its health checks although it cannot reach a leader.
    HealthyWithoutLeader,
    /// A node's own keeper returns to its ensemble after a restart, which has erased its log.
    KeeperRejoinsWithoutMemory,
    /// A client's certificate makes a node.
    ClientCertificateMakesNode,
    /// Any node's certificate proves any member.
    MemberHostUnchecked,
    /// A node without TLS is admitted although a login is required.
    LoginAvoidedAsNode,
    /// A keeper takes the scheme `digest`, which accepts any password, for a login.
    DigestIsLogin,
    /// A keeper makes every user who logs in a super user.
    EveryLoginIsSuper,
    /// Keepers that join together mistake each other for founders.
    NewcomersAreFounders,
    /// A joining keeper considers itself a voter from the start.
    NewcomerVotes,
    /// A keeper takes part in an ensemble before all others know that.
    BeginsBeforeAllKnow,
    /// A keeper acknowledges a reconfiguration while a committed membership change waits to be applied.
    UnappliedMembersIgnored,

    // The checks of kvd (docs/design/access.md#enforcement-in-kvd). Tests find them in `kvd-mutant`.
    /// A connection keeps the rights that it had at its login.
    RightsKeptFromLogin,
    /// A connection survives the removal of its user if the name is made again.
    RemadeUserKeepsLogin,
    /// A node that has not caught up takes its state's users for the cluster's.
    EmptyStateHasNoUsers,
    /// A name of `--admins` can be given a password in the state.
    StoredPasswordOfAdmin,
    /// A node's certificate has the rights of an anonymous client.
    NodeMayReadKeys,
    /// A client may name a user as a forwarder does.
    ClientMaySendAs,
    /// The leader ignores the user of a forwarded request.
    ForwardedUserDropped,
    /// A forwarder without a certificate may change users.
    UnprovenForwarderBelieved,
    /// Listing the keys of a lease needs no right to them.
    ListedLeaseUnchecked,
    /// A snapshot can be read by any user who knows its number.
    SnapshotOfAnotherUser,
    /// The gets of a transaction with a used request id are not checked.
    ReplayedGetsUnchecked,
    /// Creating a watch needs no right.
    WatchUnchecked,
    /// A watch continues after its right was revoked.
    WatchOutlivesRight,
    /// The write of a user of sequeld's `--readers` enters the log.
    ReaderWriteOrdered,
    /// Its write is sent to the local database, whose read-only mode procedural code can leave.
    ReaderWriteRelayed,

    // Bugs of sequeld that about one seed in 30,000 reaches. The tests of its core find them.
    /// A response from before the release of a hold brings back a batch that an operator has removed.
    ResponseOutlivesHold,
    /// Each dead server with a write in the log costs a timeout of its own.
    DeadSendersAwaitedInTurn,
    /// A replay ends with its first barrier, whatever backlog has accumulated meanwhile.
    ServesWithBacklog,
    /// A barrier that an outage has delayed counts as a round that got no faster.
    OutageEndsReplay,
    /// A majority that has an error waits for the write's sender, however slow that is.
    SlowSenderAwaited,
    /// A server that has missed a ballot costs a timeout in each later one too.
    AbsenteeAwaitedAgain,

    // The rights of brokerd (docs/brokerd/security.md). The tests of its core find them.
    /// An ACL that allows wins over one that denies.
    AllowBeatsDeny,
    /// An ACL that denies reading also denies describing.
    DenialImpliesDescribe,
    /// A literal ACL also matches longer names.
    LiteralAclIsPrefix,
    /// An ACL for a group also applies to the topic of that name.
    AclTypeIgnored,
    /// An ACL for one host applies to all.
    AclHostIgnored,
    /// A broker lets a client without a login change users and ACLs.
    StrangerManagesAcls,
    /// A node's certificate has all rights on a broker's client port.
    BrokerIsAdmin,
    /// A broker checks requests against the applied ACLs only.
    UncommittedDenialIgnored,
    /// An ACL permits requests before it is committed.
    UncommittedAclUsed,
    /// The retry of a stored batch is refused after its producer has lost the right.
    StoredBatchRefused,
    /// A fetch that has waited is answered without a check.
    WaitingFetchUnchecked,
    /// Naming a topic creates it without the right to create it.
    TopicCreatedByNaming,
    /// A topic that is identified by its id needs no right.
    TopicIdUnchecked,
    /// Lists have topics and groups that the user may not describe.
    ListsNotFiltered,
    /// The connections of a broker's removed user work again when its name is reused.
    RecreatedAccountRevives,
    /// A change of users or ACLs is answered before the followers have applied it.
    AclAnsweredEarly,

    // The shell of kvd. The simulation of whole nodes finds them (docs/testing/nodes.md).
    /// An entry answers the call with its sequence number, even if another node has sent it.
    ForeignEntryAnswersCall,
    /// A node continues with a directory that it knows to be an older copy.
    OlderCopyContinues,
    /// The newest of several copies does not ask for the promises of the older ones.
    CopiesNeverElect,
    /// A damaged member waits for a leader, even if all members are damaged.
    DamagedMembersWait,
    /// Connections may take all descriptors.
    SocketsUnbounded,
    /// The owner learns of a sync only after the votes that waited for it have left.
    SyncToldLate,
    /// A node that has lost its disk comes back under its old identity.
    AmnesiacVotes,
    /// Each attempt at a write of etcd's port has a request id of its own.
    RetryGetsNewId,
    /// The next in line does not delete the znode of a leader that a quorum suspects.
    DeadLeaderKeepsPlace,
    /// After all sessions were lost, the others do not let the leader enrol first.
    IncumbentIgnored,

    // The store of kvd (docs/design/store.md). The model test of `daemon/state` finds them.
    /// A table is not synced.
    TableNotSynced,
    /// The manifest is replaced before the names of its tables are durable.
    TableNamesNotSynced,
    /// A new manifest gets its name before it is synced.
    ManifestNotSynced,
    /// A checkpoint ends before the name of its manifest is durable.
    ManifestNameNotSynced,
    /// The manifest is overwritten in place.
    ManifestWrittenInPlace,
    /// The manifest that a killed process has left counts as durable.
    OpenedManifestNotSynced,
    /// A replaced table is removed while the durable manifest lists it.
    TableRemovedBeforeCheckpoint,
    /// A replaced table is removed while a reader has it.
    TableRemovedUnderReader,
    /// A checkpoint that has failed is assumed not to have reached the disk.
    FailedCheckpointIgnored,
    /// A merge drops tombstones although there are older runs.
    TombstoneDroppedEarly,
    /// A restart forgets how far the runs of a merge were consumed.
    MergePositionForgotten,
    /// Scans still skip a range of tombstones after a put into it.
    GapOutlivesPut,
    /// The value of an expired row is never released.
    ExpiredValueKept,
    /// A value that is replaced without history is never released.
    ReplacedValueKept,
    /// A replaced value is released although the history has it.
    HistoryValueReleased,
    /// Rows expire by a compaction mark that is only in the write buffer.
    BufferedMarkExpiresRows,
    /// A batch leaves the write buffer although its flush has failed.
    FailedFlushDropsBatch,
    /// A snapshot becomes the state without a checkpoint.
    SnapshotNotCheckpointed,
    /// `CURRENT` names a database before the name of its directory is durable.
    DatabaseNameNotSynced,
    /// A new `CURRENT` gets its name before it is synced.
    CurrentNotSynced,
    /// The old database is removed before the name of the new `CURRENT` is durable.
    CurrentNameNotSynced,
    /// The `CURRENT` that a killed process has left counts as durable.
    OpenedCurrentNotSynced,
}
