# shellcheck shell=bash
# shellcheck disable=SC2034 # for the scripts that source this file
# What the step race leaves out. scripts/test.sh runs all of it, without the race detector.
# Source this file after gotest.sh.

# The detector finds nothing in packages whose tests have one goroutine. What runs concurrently in a
# simulated history also does in the tests of node.
readonly sequential_packages=(
  cmd/p2pcache/internal/{config,descriptors,figure,sanitize,summary,top,units,variables,yamldoc}
  hashring
  lru
  node/simulation
)

# Each of these takes several seconds of CPU time under the detector: it has many members, cases or
# keys, or simulates a long time, or runs the Go command. Add a test only if a shorter one runs the
# same goroutines.
readonly too_slow_for_race=(
  # cmd/p2pcache
  TestAFileHasRoomForTenThousandGroups
  TestAFileThatIsTooLargeIsNotRead
  TestAWrongOriginIsRefusedWithoutItsPassword
  TestAliasesCannotMakeMoreOfAFileThanItsLimit
  TestColdLargeValuesAreAllServedInBoundedMemory
  TestConfigCheckRefusesWhatServeRefuses
  TestMembersRestoreWithoutOneThatNeverComesBack
  TestMemoryStaysBoundedUnderLargeValuesAndSlowReaders
  TestNodesNeverTellTheirOriginsPasswords
  TestTheClusterScriptOutlivesANodeAndEndsBySignals
  TestTheClusterScriptRunsUntilCtrlC

  # cmd/p2pcache/internal/memcached
  TestTenThousandIdleConnectionsTakeNoMoreThanDocumented

  # cmd/p2pcache/internal/origin
  TestEachValueThatTheGroupHoldsCanBeConfirmed
  TestOnlyTheSignatureOfATargetIsNoPartOfTheVersion

  # membership
  TestAKillAndAJoinAreSeenSoon
  TestAMemberAsksThoseItHearsOfLater
  TestAMemberThatHangsIsNoticedSoonAfterTheLagHasEnded
  TestATunnelCarriesNoOldNews
  TestManyMembersThatStartAtOnceConnectToAFewEach
  TestMembersThatAllPauseStayOnTheRing
  TestSilentMembersGetFewTunnelsWhileUDPWorks
  TestSlowMembersAgreeAgain

  # node
  FuzzAnyKey
  TestACopyDoesNotReplaceABackup
  TestAFastCrashLoopCostsNoReplicatedValue
  TestAFullClusterKeepsReplicasOfTheNewestValues
  TestAFullGroupKeepsWhatWasWrittenOnAllReplicas
  TestAGroupCostsTheSameHoweverManyThereAre
  TestAGroupKeepsToMaxBytesAfterManyWrites
  TestAJoinerAsksAndTellsOnlyTheFormerHolderOfAKey
  TestALargeGetManyDoesNotOverloadItself
  TestALoadThatLeavesNothingToKeepDropsTheOldValueEverywhere
  TestAMemberInASmallZoneCostsNoValues
  TestAMemberThatDiffersInWhatMustBeEqualIsRefusedAndLogged
  TestANodeThatNobodyReachesHarmsNobody
  TestARollOfAllNodesOneRightAfterTheOtherLoadsHardlyAnything
  TestARollingStartOfNearlyEvenZonesIsNotReported
  TestASmallZoneIsReportedOnce
  TestAStrangerAtADeadMembersAddressIsBelievedNothing
  TestAnExpiredValueIsKeptForItsLoader
  TestAnOwnerNamesTheMemberThatItWaitsFor
  TestCompleteEntriesBeforeEachChangeMeanThatNothingIsLost
  TestCompleteMeansThatEntriesAreAtAllTheirHolders
  TestCopyHitsMakeTheOwnerEvictOtherKeys
  TestCopyIsRarelyKeptOfAScanInAFullCache
  TestCopyLivesAsLongAsItsValueAndTellsItsTTL
  TestCopyingHardlyLowersTheHitRatioOfAFullCluster
  TestEachKindOfWriteNamesAPausedOwner
  TestForeignTypesStayInTheirPackages
  TestGetAsksPreviousOwnersAsLongAsTheyMayHandOver
  TestGetManyOfTenThousandKeys
  TestGetManySplitsLargeValuesIntoSeveralRequests
  TestGetOfAMissingKeyIsNotDelayedByAStoppedMemberThatDoesNotHoldIt
  TestGetsOfAScanLeaveTheHotSetOfAClusterAlone
  TestImportsRegisterNothingOnTheDefaultMux
  TestJournalClosedGroupCostsAMemberItsValuesOnlyIfThatHasMissedWrites
  TestNoWriteWaitsForATimeoutInASurgeDeploy
  TestOwnershipChangeDropsAnEntryThatTheNewOwnerDeclines
  TestOwnershipMemberThatMakesAGroupLateTakesItsKeysOverAndLosesNone
  TestPackagesImportOnlyWhatTheyMay
  TestPodsInACrashLoopCostNoReplicatedValue
  TestReleasesWithOtherCodecsLoadManyKeysAgainTogether
  TestReleasesWithOtherCodecsServeSideBySide
  TestReplicasAreChangedByARollingRestart
  TestServeAnswersAGetManyOfAbsentKeysAsAWhole
  TestServeAnswersAGetManyOfSmallValuesAsAWholeAfterLargeOnes
  TestServeGivesAClientAllOfManyLargeValues
  TestServeLoadsNoMoreForAGetManyThanItsReplyHasRoomFor
  TestSnapshotMembersThatStopTogetherLoseOnlyWhatWasWrittenMeanwhile
  TestSnapshotMembersWithFullGroupsLoseNothingIfTheyStopInTurn
  TestSnapshotOnlyAnOrderlyStopKeepsASnapshotThatIsNotRestored
  TestSnapshotShowsWhyItIsNotRestored
  TestSnapshotWaitsForAMemberThatComesLate
  TestTheMemoryOfAGroupGrowsWithItsUse
  TestTheSnapshotsOfAReleasedClusterAreRestoredWhole
  TestTheTimeoutOfACycleAcrossMembersSaysThatItMayBeOne
  TestThreeMembersBecomeFifteenAndThreeAgain
  TestWhatAGroupThatIsMadeLateShouldHoldIsFoundAndHandedOver
  TestWhatIsRefusedIsNeverCountedAsLessThanNothing
  TestWriteCostsTheSameInAnyCluster
  TestWriteIsFinalThoughAClockIsAhead
  TestWriteKeepsNoConnectionToALostMemberForLong
  TestWriteOrGetOfAPeersKeyAllocatesLittleOnBothNodes
  TestWriteReachesAMemberThatTakesItselfForAReplicaInAnotherZone

  # node/groupcache
  TestAGroupCountsOnlyKeysAndValues
  TestLargeValuesAndLongKeysReachPeers

  # node/internal/handoff
  TestKeysForWhichThereIsNoRoomInTheHintsAreSentLater

  # node/internal/keystate
  TestPrefixIsNotForgottenBeforeItsScan
  TestPrefixesAreForgottenAfterAMinute

  # node/internal/meter
  TestTopKeysFindsTheMostRequestedKeysAmongMany

  # node/internal/order
  TestWriteRequestThatComesLongAfterItsRepetitionIsRefused

  # node/internal/secrets
  TestWhatToolsPrintIsASecret

  # node/internal/tenure
  TestGapsAreBounded
  TestJournalClosedJournalCountsAsLostEvenIfItsNameIsForgotten
  TestMessagesGrowNoFasterThanTheMembers

  # node/internal/tenure/journal
  FuzzJournalForgetsNoWrite

  # node/internal/visibility
  TestAWatchKeepsItsEntriesInAStoreThatEvictsMuch

  # node/memo
  TestABulkRemovalTakesFewRequestsAndSparesOtherCaches
  TestAClientInvalidatesAKeyByItsText
  TestAHitReadsNoTagAndCountsOnce
  TestARemovalOfManyTagsEndsHits
  TestAnUpdateCostsFewRequests
  TestColdKeysShareRequests
  TestDecodedValuesStayWithinMaxBytesOfHeap
  TestMaxTagsLimitsEachValueOfDependEachAndNotTheirSum
  TestNestedBatchesTakeLinearMemory
  TestPartsThatFailToReloadEarlyStillStandIn
  TestSetTTLReplacesTheCachesTTLButNotThatOfAPart
  TestValuesThatTheLastOldMemberHandsOverAreReplacedOnce
  TestWatchedHitsKeepTheirValueInAFullCache

  # node/memo/internal/introspect
  TestSizesAreCloseToTheHeap

  # node/objects
  TestADeliveredObjectMustFit
  TestAReplyThatLacksAChunkBeginsOnlyWithTheCurrentVersion
  TestChunksOutliveTheirInfoOnlyIfTheyHaveAVersion
  TestStalledDownloadsKeepNobodyWaitingAndCanGoOn

  # transport
  TestACrowdOfStrangersKeepsNobodyFromBeingServed
  TestMoreConnectionsThanThereIsRoomFor
  TestValuesArriveAsTheyWereSent
)

# raced_packages prints the packages that the step race tests. pgmemo has a step of its own.
raced_packages() {
  local IFS='|'
  slowest_first | grep -vE "/p2pcache/(${sequential_packages[*]}|node/pgmemo(/.*)?)\$"
}
