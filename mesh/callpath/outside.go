package callpath

// Outside describes a host or an address outside the mesh. If an entry opens it, Facts.Port is set.
type Outside struct {
	// Passthrough is the client's setting for what no entry opens. WhyClosed says what turns it off.
	Passthrough bool   `json:"passthrough,omitempty"`
	WhyClosed   string `json:"whyClosed,omitempty"`
	// Entry is the ServiceEntry that opens it to the client, and Endpoints are the first of those that it leads to.
	Entry     string   `json:"entry,omitempty"`
	Endpoints []string `json:"endpoints,omitempty"`
	// Wildcard is set if the entry opens it by a wildcard host, which holds only for some DNS answers.
	Wildcard bool `json:"wildcard,omitempty"`
	// TLSOnly is the entry or rule because of which the proxy refuses plaintext to it.
	TLSOnly string `json:"tlsOnly,omitempty"`
	// TakenBy is the entry whose host gets the connection instead.
	TakenBy string `json:"takenBy,omitempty"`
	// Unlisted is set if mesh.egressNamespaces lacks the client's namespace.
	Unlisted bool `json:"unlisted,omitempty"`
	// Misses say why the entries that name it do not open it.
	Misses []string `json:"misses,omitempty"`
}
