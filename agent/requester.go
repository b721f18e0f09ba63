package agent

import (
	"context"
	"crypto"
	"crypto/x509"
	"sync/atomic"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/rotate"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
)

// subject says whom an SVID is for.
type subject struct {
	kind         string // kindPod or kindRegistration; empty for the agent's own identity
	id           trust.ID
	podUID       string
	registration string // the ID of a machine's registration, or syncwire.PodRegistration for a pod's
}

// requester asks a server for the certificates of one subject.
type requester struct {
	subject
	client *client.Client
	// lastKeyType is the ca.KeyType of the pool's last SVID, which saves a new member a request. It is nil outside a
	// pool.
	lastKeyType *atomic.Value
}

// issue requests an SVID for a key. current is the SVID that it replaces, or nil.
func (r *requester) issue(
	ctx context.Context, key crypto.Signer, current *trust.Identity,
) (got rotate.Issued, err error) {
	if r.kind == "" {
		got.Chain, got.Bundle, err = r.client.Issue(ctx, key)
	} else {
		got.Chain, got.Bundle, err = r.client.IssueMember(ctx, client.MemberRequest{
			ID: r.id, PodUID: r.podUID, Registration: r.registration, Key: key, Current: current,
		})
	}
	if err == nil && r.lastKeyType != nil {
		// An RSA key costs far more than the request that it may save.
		if keyType, _ := ca.TypeOf(key.Public()); keyType != ca.RSA {
			r.lastKeyType.Store(keyType)
		}
	}
	return got, err
}

// issueTrial requests a trial certificate for a probe. It also returns the generation of the server's bundle.
func (r *requester) issueTrial(ctx context.Context, key crypto.Signer) ([]*x509.Certificate, uint64, error) {
	return r.client.IssueTrial(ctx, r.id, r.podUID, r.registration, key)
}

// firstKeyType returns the type of the subject's first key. The zero value selects the default.
func (r *requester) firstKeyType() (keyType ca.KeyType) {
	if r.lastKeyType != nil {
		keyType, _ = r.lastKeyType.Load().(ca.KeyType)
	}
	return keyType
}
