package sources

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"

	"github.com/chancery-project/chancery/ca/parent/renewal"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/fleet"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// A server follows its parent if that is another Chancery whose CA pin is in the config. It then takes over the
// parent's roots, taints, revocations and CRLs through a stream; see package fleet.

// Followed describes the Chancery parent that a server follows. It is zero for any other parent.
type Followed struct {
	Pin     string // the parent's CA pin
	Stolen  string // an earlier pin whose key was stolen; may be empty
	Server  string
	Cluster string
	Joins   bool // with a join token
}

// Followed returns the parent that a server with these settings follows.
func (p *ParentSettings) Followed() Followed {
	if p.pin == "" {
		return Followed{}
	}
	c := p.config.Chancery
	return Followed{Pin: p.pin, Stolen: p.stolen, Server: c.Server, Cluster: c.Cluster, Joins: c.JoinTokenFile != ""}
}

// FollowedClient returns the renewer's client of a followed parent.
func (r *Renewer) FollowedClient() *client.Parent { return r.followed }

// SetFollower tells the renewer of the stream to a followed parent. Call it before anything runs.
func (r *Renewer) SetFollower(f *fleet.Follower) {
	if r.stream != nil {
		r.stream.Follower = f
	}
}

// parentStream tells the renewer of the stream to a followed parent. The follower is opened later, but before anything
// runs.
type parentStream struct{ *fleet.Follower }

// followedParent is a Chancery that this server follows. It signs under the root that a request names.
type followedParent struct {
	client *client.Parent
	root   string // the ID of the root to sign under; see Under
	stream *parentStream
}

// Connected reports whether the stream to the parent works. It is true without a follower, as in a command.
func (p followedParent) Connected() bool {
	return p.stream.Follower == nil || p.stream.Connected()
}

// Under returns the parent for one root.
func (p followedParent) Under(root string) renewal.Parent {
	p.root = root
	return p
}

// Sign has the parent sign an issuer under the chosen root, once its first state has arrived. A request without a root
// only probes which root the parent uses. That is refused, because the parent's state says so already.
func (p followedParent) Sign(ctx context.Context, der []byte) ([]*x509.Certificate, error) {
	if p.root == "" {
		return nil, errors.New("a followed parent is not probed")
	}
	if p.stream.Follower != nil {
		if err := p.stream.AwaitFirstState(ctx); err != nil {
			return nil, err
		}
	}
	return p.client.SignUnder(ctx, der, p.root)
}

// openFollowed returns the client of a parent whose bundle key is pinned. The document's roots verify the parent. If
// they do not, as after a missed rotation, the client fetches those that the pinned key has signed.
func (p *ParentSettings) openFollowed(e ParentEnv) *client.Parent {
	// Not the document's trust domain, which the thief of an earlier bundle key may have migrated.
	td := cmp.Or(p.domain, e.Authority.CurrentDomain())
	pinnedState := client.OpenPinnedTrust(client.PinnedTrustConfig{Domain: td, Pin: p.pin})
	c := p.chanceryClient(td, pinnedState)
	keys := func() endorsement.Trust { // the leader stores what it has learned, for restarts and the other replicas
		if parent := e.Authority.Document().Of(e.Domain).Parent; parent != nil {
			pinnedState.ResumeKeys(parent.Keys)
		}
		return pinnedState.FollowKeys(nil)
	}
	c.Roots = func() ([]*x509.Certificate, error) {
		keys() // before each connection
		bundle, err := e.Authority.Document().Bundle(e.Domain)
		if err != nil {
			return nil, err
		}
		return bundle.All(), nil
	}
	c.RootsAt = "the authority document"
	if f := p.config.Chancery; f.JoinTokenFile != "" {
		joined := func() bool {
			parent := e.Authority.Document().Of(e.Domain).Parent
			return parent != nil && parent.Pin == p.pin
		}
		c.Cluster = csr.JoinedCluster
		pin := func() string { return keys().Pin }
		c.Token = fleet.SignedTokens(f.Cluster, f.JoinTokenFile, pin, joined, e.credential)
	}
	return client.NewParent(c)
}

// credential opens the key with which this CA authenticates at its parent.
func (e ParentEnv) credential() (*trust.BundleSigner, error) {
	key := e.Authority.Document().Of(e.Domain).CurrentCredential()
	if key == nil || e.sealer == nil {
		return nil, errors.New("this CA has no bundle key yet")
	}
	ctx, cancel := context.WithTimeout(context.Background(), KeyTimeout)
	defer cancel()
	signer, err := key.Open(ctx, e.Domain, e.sealer, e.keys)
	if err != nil {
		return nil, err
	}
	return trust.BundleSignerOf(signer), nil
}
