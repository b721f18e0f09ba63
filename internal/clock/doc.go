// Package clock detects a wrong wall clock, and has helpers for waiting and for code that must survive a jump of it.
//
// Go compares two times by the monotonic clock if both have a reading of it, and otherwise by the wall clock. Times
// from certificates and from the store have none. The monotonic clock never jumps, but stops while a machine is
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
//
// # A clock that may be ahead
//
// A server without another clock cannot tell a forward jump from a suspension. It keeps issuing, but delays the work
// that it could not undo: planned root rotations, migrations and deletions. The rotation of a compromised key is not
// delayed. If the clock stays ahead for longer than the delay, the server trusts it.
//
// After a jump, the delay is as long as the jump, up to 24 hours. After a downtime of over 5 minutes, it is up to an
// hour, unless another clock confirms the time. An issuer that expired before the server replaced it is another sign of
// a jump. After that, rotation.rootMaxAge starts no rotation for 7 days.
//
// # Certificates with wrong dates
//
// A server does not replace its root, or an issuer that was imported or supplied in files. If a clock that was ahead
// created such a certificate, the server stays unready until it becomes valid. That can happen to a root in `authority
// init`, and in a rotation once the server trusts the wrong clock. A root that is created while the clock is behind
// expires that much earlier.
package clock
