package planted

import (
	"time"

	"github.com/keyquorum/keyquorum/test/sim"
)

// only returns options with no faults but these.
func only(faults ...sim.Fault) sim.Options { return sim.Options{Faults: faults} }

// revoking returns only(faults...) with many revocations.
func revoking(faults ...sim.Fault) sim.Options { return sim.Options{Faults: faults, Revoking: true} }

// greedy has hardly any workload before the greedy user, who runs alone.
var greedy = sim.Options{Faults: []sim.Fault{sim.Greedy}, Duration: time.Second}

// outages has only the outages of the application with grace.
var outages = sim.Options{Faults: []sim.Fault{sim.AppOutage}, Duration: 30 * time.Second}

// options make the conditions more likely that a planted fault needs to show. Faults without an entry use the default
// simulation. The checks are always the same.
var options = map[string]sim.Options{
	"age-from-a-clock-that-stops":             only(sim.Pause),
	"back-off-after-a-return":                 only(sim.CleanReturn),
	"log-not-kept-for-a-follower":             only(sim.SlowSnapshot),
	"tick-before-catching-up":                 only(sim.SlowSnapshot),
	"silence-not-reported":                    only(sim.CrashReturn),
	"budget-charged-before-the-mac":           greedy,
	"budget-logs-out":                         greedy,
	"budget-of-the-user-unlimited":            greedy,
	"demotion-starves":                        greedy,
	"late-login-not-a-repeat":                 only(sim.LateCalls),
	"late-login-revives":                      only(sim.LateCalls),
	"order-not-taken":                         only(sim.LateCalls),
	"changed-snapshot-believed":               only(sim.Rot),
	"digests-not-compared":                    only(sim.Misread),
	"drop-before-seen":                        revoking(sim.AppPause),
	"former-member-forgotten":                 only(sim.Replace),
	"former-member-forgotten-by-a-new-leader": only(sim.Replace),
	"freshness-kept-over-a-restart":           only(sim.Crash, sim.Blackout),
	"ended-remembered":                        revoking(sim.AppMove),
	"leader-that-cannot-be-asked":             only(sim.Port),
	"lease-from-question":                     revoking(sim.AppPause),
	"drop-before-lease":                       revoking(sim.AppPause),
	"lease-and-quarter":                       revoking(sim.AppPause),
	"member-known-by-its-address":             {Faults: []sim.Fault{sim.Readdress}, Replicas: true},
	"ready-before-it-votes":                   only(sim.Rollout),
	"requests-wait-for-a-snapshot":            only(sim.Stall),
	"revoke-finds-nothing-to-do-and-returns":  {Faults: []sim.Fault{sim.Lone, sim.Halves, sim.Pause}, Revoking: true},
	"snapshot-without-old-keys":               only(sim.Crash, sim.Lag),
	"state-read-before-the-check":             only(sim.Lone, sim.Halves, sim.Pause),
	"sync-lost":                               only(sim.Crash, sim.Blackout),
	"ticks-of-earlier-leaders-forgotten":      only(sim.Lone, sim.Halves, sim.OneWay, sim.Pause),
	"tokens-issued-before-all-have-the-time":  only(sim.ClocksOff),

	"grace-only-where-chosen": outages,
	"grace-after-failure":     outages,
	"grace-ends-with-answer":  outages,
	"grace-runs-out":          outages,
	"grace-logout-ends":       outages,
	"grace-logout-remembered": outages,
	"grace-keeps-expiry":      outages,
}

// sample has the faults that the simulation searches for at the level full. Each takes few seeds, and they need different checks.
var sample = []string{
	"expiry-with-leeway", "freshness-by-last-contact", "old-key-deleted-too-early", "renewal-not-checked",
	"revoke-waits-for-a-majority", "revoked-api-token-writes", "drop-before-seen", "digests-not-compared", "sync-lost",
	"order-not-taken", "demotion-starves",
}

// tests has the tests that find a fault for which the simulation would need too many seeds: the folder of the package, and the test's name.
var tests = map[string][2]string{
	"shared-wait-began-earlier":   {"internal/pace", "TestCallersShareOnlyARunThatBeganAfterTheirCall"},
	"shared-wait-settles-nothing": {"test/cluster", "TestARetryThatSharesItsWaitReturnsOnlyWhenTheEndIsFinal"},
	"quiet-after-two-trips":       {"test/cluster", "TestRulesOfOffers/quiet-after-two-trips"},
	"retry-at-any-time":           {"test/cluster", "TestRulesOfOffers/retry-at-any-time"},
	"retry-gets-an-offer":         {"test/cluster", "TestRulesOfOffers/retry-gets-an-offer"},
	"quiet-from-newest-offer":     {"test/cluster", "TestRulesOfOffers/quiet-from-newest-offer"},
	"promotion-when-quiet":        {"test/cluster", "TestRulesOfOffers/promotion-when-quiet"},
	"receipt-stored":              {"test/cluster", "TestRulesOfOffers/receipt-stored"},
	"slow-tab-served":             {"test/cluster", "TestRulesOfOffers/slow-tab-served"},
	"offers-differ":               {"test/cluster", "TestRulesOfOffers/offers-differ"},
	"reuse-ends-session":          {"test/cluster", "TestRulesOfOffers/reuse-ends-session"},
	"secret-id-compared":          {"test/cluster", "TestRulesOfOffers/secret-id-compared"},
	"refresh-judged-in-apply":     {"test/cluster", "TestRulesOfOffers/refresh-judged-in-apply"},
	"refresh-token-not-echoed":    {"test/cluster", "TestRulesOfOffers/refresh-token-not-echoed"},
	"mac-before-log":              {"test/cluster", "TestRulesOfOffers/mac-before-log"},
	"recovery-extends-offers":     {"test/cluster", "TestRulesOfOffers/recovery-extends-offers"},
	"recovery-numbers-by-clock":   {"test/cluster", "TestRulesOfOffers/recovery-numbers-by-clock"},
	"recovery-restarts-quiet":     {"test/cluster", "TestRulesOfOffers/recovery-restarts-quiet"},
	"reuse-returns-at-once":       {"test/cluster", "TestLoginRetriesWaitAsRevokeDoes/reuse"},
	"replacement-returns-at-once": {"test/cluster", "TestLoginRetriesWaitAsRevokeDoes/replacement"},
	"login-awaits-earlier-end":    {"test/cluster", "TestALoginWaitsUntilTheEndOfItsPredecessorIsFinal"},
	"claims-miss-a-new-session":   {"test/cluster", "TestLoginCallsThatOverlap"},
	"late-claims-overtake":        {"test/cluster", "TestALateCallUndoesNoNewerOne/claims"},
	"late-settings-overtake":      {"test/cluster", "TestALateCallUndoesNoNewerOne/settings"},
	"late-login-replaces":         {"test/cluster", "TestALateCallUndoesNoNewerOne/first_login"},
	"claims-read-before-commit":   {"test/cluster", "TestLoginCallsThatOverlap"},
	"marked-user-adopted":         {"test/cluster", "TestLoginByAdoption"},
	"claims-leave-the-keys":       {"test/cluster", "TestLoginClaimsChangeForOneAudience"},

	"age-before-state":           {"node/leases", "TestAnAnswerIsAboutOneState"},
	"answer-before-commit":       {"node/freshness", "TestAllQuestionsOfAFailedTickGetItsError"},
	"callers-hold":               {"node/leases", "TestARevocationWaitsUntilCallersAcknowledgeIt"},
	"clock-after-call":           {"client", "TestALeaseEnds"},
	"commit-index-not-lowered":   {"node/consensus/raftnet", "TestOnlyEntriesThatTheLeaderHasSentAreCommitted"},
	"freshness-by-verify-leader": {"test/cluster", "TestATickIsANewEntryOfTheLog"},
	"done-not-applied":           {"node/leases", "TestARevocationWaitsUntilCallersAcknowledgeIt"},
	"earlier-entries-count":      {"test/cluster", "TestARetriedLogoutWaitsForHolders"},
	"report-covers-entry":        {"test/cluster", "TestALogoutWaitsForANodeThatSendsNoReport"},
	"unknown-key-is-any-user":    {"test/cluster", "TestARetriedLogoutWaitsForHolders"},
	"earlier-run-holds":          {"node/leases", "TestLeasesOfAnEarlierRunAreWaitedFor"},
	"everything-if-unknown":      {"node/leases", "TestAnAnswerIsAboutOneState"},
	"goodbye-after-leases":       {"test/cluster", "TestARevocationWaitsForTheLeasesOfANodeThatWasStopped"},
	"jump-of-the-time-not-told":  {"test/cluster", "TestNoServiceAcceptsWhatWasRevokedAfterTheClocksWereSetForward"},
	"held-less-a-fifth":          {"node/leases", "TestALeaseEndsBeforeTheNodeStopsWaiting"},
	"leader-too":                 {"test/cluster", "TestALogoutWaitsForTheLeadersOwnHolders"},
	"lease-before-verdict":       {"client", "TestANewLeaseDoesNotCoverADroppedVerdict"},
	"lease-before-goodbye":       {"client", "TestAClientThatSaysGoodbyeUsesNoLease"},
	"lease-within-age":           {"node/leases", "TestALeaseEndsBeforeTheNodeStopsWaiting"},
	"lost-is-new":                {"node/leases", "TestOnlyCallersWithAVerdictAreAsked"},
	"marked-while-lent":          {"node/leases", "TestLeasesOfAnEarlierRunAreWaitedFor"},
	"never-back":                 {"client", "TestLateVerdictsAreNotKept"},
	"new-cluster-begins-anew":    {"client", "TestANewClusterBeginsAnew"},
	"new-id":                     {"client", "TestAClientThatSaysGoodbyeUsesNoLease"},
	"noted-before-look":          {"node/leases", "TestOnlyCallersWithAVerdictAreAsked"},
	"noted-with-state":           {"node/leases", "TestAnAnswerIsAboutOneState"},
	"old-snapshot-let-through":   {"node/consensus/raftnet", "TestALateSnapshotDoesNotRestoreAnOlderState"},
	"old-verdicts-refused":       {"client", "TestLateVerdictsAreNotKept"},
	"oldest-lease-holds":         {"node/leases", "TestARevocationWaitsUntilCallersAcknowledgeIt"},
	"others-dropped":             {"client", "TestAClientDropsWhatTheNodeDoesNotKnow"},
	"silence-from-leading":       {"test/cluster", "TestANewLeaderDoesNotEndTheLeasesOfARestartedNode"},
	"silence-of-this-term":       {"node/freshness", "TestASilenceIsReportedOnlyInItsTerm"},
	"sleep-counts":               {"client", "TestALeaseEndsWhileTheMachineIsAsleep"},
	"state-before-names":         {"node/leases", "TestAnAnswerIsAboutOneState"},
	"unknown-is-any":             {"node/leases", "TestOnlyCallersWithAVerdictAreAsked"},
	"verdicts-of-one-cluster":    {"client", "TestLateVerdictsAreNotKept"},
	"verdicts-of-this-id":        {"client", "TestLateVerdictsAreNotKept"},

	"waiter-joins-a-round-already-asked": {"node/freshness", "TestWaitersShareTheNextRound"},

	"watch-cancel-before-seen":   {"test/cluster", "TestWatchesUnderFaults"},
	"watch-ask-before-seen":      {"test/cluster", "TestAWatchIsCancelledBeforeTheLogoutReturns"},
	"watch-everything-asks":      {"test/cluster", "TestAWatchIsCancelledBeforeTheLogoutReturns"},
	"watch-run-out-asks":         {"test/cluster", "TestAWatchIsCancelledAfterTheClocksWereSetForward"},
	"watch-named-key-asks":       {"test/cluster", "TestAPlainWatchLastsUntilAStrictRotation"},
	"watch-waits-for-lease":      {"test/cluster", "TestAWatchIsCancelledBeforeTheLogoutReturns"},
	"watch-keeps-lease":          {"test/cluster", "TestAWatchIsCancelledBeforeTheLogoutReturns"},
	"watch-old-verdicts-refused": {"client", "TestLateVerdictsCoverNoWatch"},
	"watch-verdicts-of-this-id":  {"client", "TestLateVerdictsCoverNoWatch"},
	"watch-all-noted":            {"client", "TestAWatchingClientMovesWithoutAGap"},
	"watch-goodbye-after-lease":  {"client", "TestAWatchingClientMovesWithoutAGap"},
	"watch-check-reads-lease":    {"test/cluster", "TestAWatchThatIsCutOffFailsClosed"},
	"watch-fails-closed":         {"test/cluster", "TestAWatchThatIsCutOffFailsClosed"},
	"watch-lasting-id":           {"test/cluster", "TestAWatchLastsAsLongAsItsSession"},
	"watch-noted":                {"test/cluster", "TestWatchesUnderFaults"},
	"watch-from-position":        {"test/cluster", "TestANodeThatIsBehindDecidesNoWatch"},
	"watch-end-takes-a-round":    {"test/cluster", "TestANodeThatIsBehindDecidesNoWatch"},

	"grace-only-where-chosen":     {"test/cluster", "TestGraceIsOnlyWhereChosen"},
	"grace-after-failure":         {"test/cluster", "TestGraceCannotBeBegunByRequests"},
	"grace-not-in-overload":       {"test/cluster", "TestGraceNeedsTheLackOfACluster"},
	"grace-ends-with-answer":      {"client", "TestAnAnswerEndsAnOutageAndOutdatesAProbe"},
	"grace-runs-out":              {"test/cluster", "TestGraceRunsOutAndTokensExpire"},
	"grace-keeps-expiry":          {"test/cluster", "TestGraceRunsOutAndTokensExpire"},
	"grace-needs-real-lease":      {"client", "TestGraceCountsFromTheEndOfTheLastRealLease"},
	"grace-from-lease-end":        {"client", "TestGraceCountsFromTheEndOfTheLastRealLease"},
	"drop-before-grace":           {"client", "TestANewLeaseGivesADroppedVerdictNoGrace"},
	"grace-before-verdict":        {"client", "TestANewLeaseGivesADroppedVerdictNoGrace"},
	"grace-drops-reported":        {"client", "TestGraceLacksKeysThatWereReportedWithoutALease"},
	"grace-refusal-drops":         {"test/cluster", "TestGraceRevivesNoLogoutThatTheFrontKnowsOf"},
	"grace-keeps-lease":           {"test/cluster", "TestGraceRevivesNoLogoutThatTheFrontKnowsOf"},
	"grace-logout-ends":           {"test/cluster", "TestGraceEndsForASessionWhoseLogoutFails"},
	"grace-logout-remembered":     {"test/cluster", "TestGraceEndsForASessionWhoseLogoutFails"},
	"grace-issued-is-verified":    {"test/cluster", "TestGraceCoversNewTokens"},
	"grace-keeps-verdicts":        {"test/cluster", "TestGraceOutlastsAMove"},
	"grace-covers-whole-life":     {"test/cluster", "TestGraceCoversARefreshedTokenBeyondTheOldOnesExpiry"},
	"grace-refreshes-late":        {"test/cluster", "TestGraceRefreshesEarly"},
	"grace-refreshes-own-session": {"test/cluster", "TestGraceRefreshesEarly"},

	"grace-heir-needs-verdict":      {"test/cluster", "TestAnEarlyRefreshRevivesNoLogoutThatOvertakesItsResponse"},
	"grace-heir-same-id":            {"client/internal/verdicts", "TestAnInheritedVerdictEndsWithItsParent"},
	"grace-heir-same-key":           {"test/cluster", "TestATokenInheritsNoVerdictOnAnotherKey"},
	"grace-inherits":                {"test/cluster", "TestGraceOutlastsAnEarlyRefreshWhoseTokenNoNodeHasVerified"},
	"grace-caches-new-tokens":       {"test/cluster", "TestGraceCoversNewTokens"},
	"grace-refreshes-early":         {"test/cluster", "TestGraceRefreshesEarly"},
	"grace-refresh-waits-briefly":   {"test/cluster", "TestGraceRefreshesEarly"},
	"grace-refresh-notices-the-end": {"test/cluster", "TestGraceRefreshesEarly"},
	"grace-not-after-refusal":       {"test/cluster", "TestGraceNeedsTheLackOfACluster"},
	"grace-answers-at-once":         {"test/cluster", "TestGraceIsOnlyWhereChosen"},
	"grace-logs-nobody-out":         {"test/cluster", "TestGraceOutlastsAnEarlyRefreshWhoseTokenNoNodeHasVerified"},
}
