// Package stages is the state machine of rotations and migrations: phases, gates and admin commands, as pure functions
// of the authority document, the evidence and the time.
//
// A gate passes only on evidence or a named override, a tainted authority is never reactivated, and only one rotation
// runs at a time. Package rotate/staged performs the side effects.
package stages
