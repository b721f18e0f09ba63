package document

import "time"

// JoinedAccount is the Account of a downstream server that an admin has added. It has no namespace and no name, because
// that server authenticates with its bundle key.
const JoinedAccount = "/"

// DownstreamJoin is an admin's permission for one cluster to join. It is replaced, never changed.
type DownstreamJoin struct {
	Token       []byte        `json:"token"` // SHA-256 of the join token
	Created     time.Time     `json:"created"`
	Expires     time.Time     `json:"expires"` // of the join token
	MaxLifetime time.Duration `json:"maxLifetime"`
	// Pin is the CA pin of the server that has used the token, or empty.
	Pin string `json:"pin,omitempty"`
}

// Joined reports whether a server has used the join token. j may be nil.
func (j *DownstreamJoin) Joined() bool { return j != nil && j.Pin != "" }

// Admits reports whether a server has joined, or still can. j may be nil.
func (j *DownstreamJoin) Admits(now time.Time) bool {
	return j != nil && (j.Joined() || now.Before(j.Expires))
}

// Supersedes reports whether j is a later permission than another of the same cluster, or that one after its use.
func (j *DownstreamJoin) Supersedes(other *DownstreamJoin) bool {
	return j.Created.After(other.Created) || j.Created.Equal(other.Created) && j.Joined() && !other.Joined()
}
