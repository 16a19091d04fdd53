package cluster_test

import (
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // the clusters are small and short-lived
	os.Exit(testkit.Search(m))
}

// in runs a test in virtual time. At the level quick, it skips the test unless it is in the sample.
func in(t *testing.T, test func(*testing.T)) {
	t.Helper()
	if name, _, _ := strings.Cut(t.Name(), "/"); !slices.Contains(sample, name) {
		testkit.Full(t)
	}
	synctest.Test(t, test)
}

// repeats returns how many of its rounds a test runs at this level.
func repeats(all int) int { return testkit.ByLevel(all/10, all/4, all) }

// sample has the tests that run at the level quick: short ones, and at least one for each feature.
var sample = strings.Fields(`
	TestEveryNodeIssuesAndVerifies
	TestANodeImplementsEachService
	TestARevokedUsersTokensAreRefusedEverywhere
	TestWhatFellDueWithoutALeaderIsRotatedByTheNext
	TestWithoutAQuorumWritesFailInTimeAndVerificationsOnceTheStateIsOld
	TestARevocationIsFinalOnAllNodesAtOnce
	TestALeaderThatIsCutOffNeverSaysThatARevocationIsFinal
	TestANewTokenIsValidEverywhereAtOnce
	TestALogoutWaitsOnlyForHoldersOfItsUser
	TestARevocationWaitsForTheLeasesOfANodeThatWasStopped
	TestAWatchIsCancelledBeforeTheLogoutReturns
	TestAWatchThatIsCutOffFailsClosed
	TestGraceIsOnlyWhereChosen
	TestCallsShareAStream
	TestLoginOutlastsItsKeysAndItsLeader
	TestLoginIsEndedByAnyOfItsTokens
	TestLoginClaimsChangeForOneAudience
	TestALateCallUndoesNoNewerOne
	TestLoginByAdoption
	TestLoginLeavesNothingReadable
	TestDormantAndActiveSessionsOutliveTheirMasterKey
	TestRetiringAMasterKeyInUseIsRefused
	TestAStaleNodeTakesNoAPIToken
	TestEveryMemberKeepsTheSameAuditRecords
	TestWritesWaitForTheNextLeader
	TestAnOrderlyShutdownHandsLeadershipOverFirst
	TestALeaderWhoseDiskHangsIsReplaced
	TestDisksThatFillTogetherStopOnlyNewTokens
	TestANodeWhoseStateDiffersFromTheMajoritysEnds
	TestWithoutTheTimeNothingIsIssuedAndRevocationGoesOn
	TestInitFoundsOnceOnly
	TestAnEmptiedNodeComesBackAsANewMember
	TestARemovedMemberDoesNotComeBack
	TestAServiceInARegionThatIsCutOffHearsSoAtOnce
	TestAnOldClusterThatReturnsIsIgnoredAndEnds
	TestUpgradeWaitsForAllMembersAndTheOperator
`)

func TestTheSampleNamesTestsThatExist(t *testing.T) {
	var source strings.Builder
	files, _ := filepath.Glob("*_test.go")
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		source.Write(text)
	}
	for _, name := range sample {
		if !strings.Contains(source.String(), "\nfunc "+name+"(") {
			t.Errorf("the sample has %s, but there is no such test", name)
		}
	}
}
