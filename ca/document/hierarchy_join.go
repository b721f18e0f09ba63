package document

import (
	"slices"
	"strings"
	"time"
)

// JoinedAccount is the Account of a downstream server that an admin has added. It has no namespace and no name, because
// that server authenticates with its bundle key.
const JoinedAccount = "/"

// DownstreamJoin is an admin's permission for one cluster to join. It is replaced, never changed.
type DownstreamJoin struct {
	Token       []byte        `json:"token"` // SHA-256 of the join token
	Created     time.Time     `json:"created"`
	Expires     time.Time     `json:"expires"` // of the join token
	MaxLifetime time.Duration `json:"maxLifetime"`
	// Exact is set if the issuers get MaxLifetime even if the cluster asks for less.
	Exact bool `json:"exact,omitempty"`
	// Pin is the fingerprint of the credential that has used the token, or empty.
	Pin string `json:"pin,omitempty"`
	// Replaced holds the Pins of the cluster's earlier permissions, separated by spaces. None is accepted again.
	Replaced string `json:"replaced,omitempty"`
}

// Joined reports whether a server has used the join token. j may be nil.
func (j *DownstreamJoin) Joined() bool { return j != nil && j.Pin != "" }

// Refuses reports whether a credential with this fingerprint was replaced. j may be nil.
func (j *DownstreamJoin) Refuses(pin string) bool {
	return j != nil && slices.Contains(strings.Fields(j.Replaced), pin)
}

// After returns a copy of j that succeeds a cluster's earlier permission, which may be nil. The copy refuses all
// credentials of the earlier one.
func (j DownstreamJoin) After(earlier *DownstreamJoin) *DownstreamJoin {
	if earlier != nil {
		j.Replaced = strings.TrimSpace(earlier.Replaced + " " + earlier.Pin)
	}
	return &j
}

// Admits reports whether a server has joined, or still can. j may be nil.
func (j *DownstreamJoin) Admits(now time.Time) bool {
	return j != nil && (j.Joined() || now.Before(j.Expires))
}

// Supersedes reports whether j is newer than another permission of the same cluster: it was created later, or it is the
// same permission after its token was used.
func (j *DownstreamJoin) Supersedes(other *DownstreamJoin) bool {
	if j.Created.Equal(other.Created) {
		return j.Joined() && !other.Joined()
	}
	return j.Created.After(other.Created)
}
