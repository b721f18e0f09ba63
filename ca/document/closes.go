package document

// The reasons of RFC 5280 section 5.3.1 that decide whether connections close.
const reasonKeyCompromise, reasonSuperseded = 1, 4

// Closes reports whether proxies close the open connections of the revocation's certificates. They do for an identity
// or a node, for a serial unless it was merely superseded, and for a revocation by time only after a key compromise.
func (r *Revocation) Closes() bool {
	switch {
	case r.Serial != "":
		return r.Reason != reasonSuperseded
	case r.SPIFFEID != "" || r.Node != "":
		return true
	}
	return r.Reason == reasonKeyCompromise
}
