// Package planted tests the checks of the simulation. Each of its patches adds one fault to a copy of the code. One build has
// all of them, each behind a switch. The tests run seeds of the simulation with one fault switched on, until a check finds it. For
// some faults, they run a test of the package instead.
//
// TestPlanted makes that build. It plants a sample of the faults at the level full, and all of them at the level deep.
package planted
