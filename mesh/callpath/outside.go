package callpath

// Outside describes a host or an address outside the mesh. If a ServiceEntry opens it, which means allows connections
// to it, Facts.Port is set.
type Outside struct {
	// Passthrough is set if the client's proxy lets through the connections that no entry opens. WhyClosed names what
	// turns that off.
	Passthrough bool   `json:"passthrough,omitempty"`
	WhyClosed   string `json:"whyClosed,omitempty"`
	// Entry is the ServiceEntry that opens the host to the client. Endpoints are the entry's first few endpoints.
	Entry     string   `json:"entry,omitempty"`
	Endpoints []string `json:"endpoints,omitempty"`
	// Wildcard is set if the entry opens it by a wildcard host, which holds only for some DNS answers.
	Wildcard bool `json:"wildcard,omitempty"`
	// TLSOnly is the entry or rule because of which the proxy refuses plaintext to it.
	TLSOnly string `json:"tlsOnly,omitempty"`
	// TakenBy is the entry whose host gets the connection instead.
	TakenBy string `json:"takenBy,omitempty"`
	// Unlisted is set if the client's namespace can open nothing until mesh.egressNamespaces lists it.
	Unlisted bool `json:"unlisted,omitempty"`
	// Misses say, for the entries that name the host, why they do not open it.
	Misses []string `json:"misses,omitempty"`
}
