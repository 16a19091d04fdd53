// Package model describes the freshness and revocation protocol as a small explicit-state model, and explores it exhaustively
// within bounds.
//
// Tests of the product see only some orders of events. Such a protocol fails when a few rare events come in the wrong order: a
// leader does not know that it was deposed, a machine is paused between two reads, a snapshot arrives late. In the model each
// of these is a step. All orders of steps are explored, the shortest runs first, and each run is checked against the promises
// P2, P3 and P4. Every rule of the protocol can be switched off by its name, and the model must then find a broken promise.
// This proves that the rule is needed, and that the model notices when it is missing.
//
// Raft's own safety is assumed: there is one log, and only the newest leader commits to it. docs/internals/protocol.md explains each rule
// of the protocol under the same name.
package model
