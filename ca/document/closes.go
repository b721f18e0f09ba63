package document

// The reasons of RFC 5280 section 5.3.1 that decide whether connections close.
const (
	reasonKeyCompromise = 1
	reasonCACompromise  = 2
	reasonSuperseded    = 4
)

// Closes reports whether proxies close the open connections of the revocation's certificates.
func (r *Revocation) Closes() bool {
	switch {
	case r.Serial != "":
		return r.Reason != reasonSuperseded
	case r.SPIFFEID != "" || r.Node != "":
		return true
	}
	return r.Reason == reasonKeyCompromise || r.Reason == reasonCACompromise
}
