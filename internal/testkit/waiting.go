package testkit

import (
	"flag"
	"testing"
)

// RunWaiting is m.Run for a package whose parallel tests mostly wait. It runs more of them at once than there are
// processors, except with -cpu 1: under the race detector, one slow processor would starve nodes into elections.
func RunWaiting(m *testing.M) int {
	flag.Parse()
	parallel := "6"
	if flag.Lookup("test.cpu").Value.String() == "1" {
		parallel = "1"
	}
	if err := flag.Set("test.parallel", parallel); err != nil {
		panic(err)
	}
	return m.Run()
}
