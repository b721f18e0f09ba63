// Package clock detects a wrong wall clock, and has helpers for waiting and for code that must survive a jump of it.
//
// Go compares two times by the monotonic clock if both have a reading of it, and otherwise by the wall clock. Times
// that were parsed or stored have none. The monotonic clock never jumps, but stops while a machine is
// suspended, so a suspension looks like a forward jump.
//
// # The vote among replicas
//
// Each replica compares its clock with those of the other replicas and of the store, if that is PostgreSQL or the
// Kubernetes API server. Two replicas and the store are enough to outvote one wrong clock.
//   - A replica in the majority works as usual, and names the other clock in a warning.
//   - A replica in the minority neither issues nor leads.
//   - A replica in a tie, such as one replica against the store, does not lead. It issues unless its own clock has
//     jumped.
package clock
