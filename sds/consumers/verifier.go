package consumers

import "github.com/chancery-project/chancery/trust/verifiers"

// SetVerifier records which program the stream's process says it is. An unknown or guessed program does not replace a
// known one, because a process may name itself on only one of its streams.
func (s *Stream) SetVerifier(v verifiers.Verifier) {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	declared := v.Program != "" && v.Program != verifiers.GRPCJava
	if id := v.ID(); id != s.of.verifier && (declared || s.of.verifier == "") {
		s.of.verifier = id
		s.table.dirty = s.table.dirty || s.of.storedVerifier() != ""
		s.table.signal()
	}
}

// storedVerifier returns the program if it must outlast a restart of the agent. Others are unknown until they
// reconnect, which only makes gates wait longer.
func (c *consumer) storedVerifier() string {
	if verifiers.StricterThanUnknown(c.verifier) {
		return c.verifier
	}
	return ""
}
