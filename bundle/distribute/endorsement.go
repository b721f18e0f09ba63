package distribute

import (
	"crypto/x509"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// endorser endorses the server's certificates with the bundle key. It is safe for concurrent use.
type endorser struct {
	config *Config
	source *BundleSource
	last   atomic.Pointer[endorsed]
}

// endorse returns the bundle key's endorsement of a server certificate, with the key's history, or nil if the key
// cannot sign. Unlike a bundle, an endorsement cannot be out of date, so a replica that is behind makes one too.
func (e *endorser) endorse(leaf *x509.Certificate) []byte {
	k := e.source.current()
	if k.signer == nil {
		return nil
	}
	want := endorsed{leaf: string(leaf.Raw), by: k.signer, shared: e.mayShareRoot()}
	last := e.last.Load()
	for x := last; x != nil; x = x.previous {
		if x.leaf == want.leaf && x.by == want.by && x.shared == want.shared {
			return endorsement.Staple(x.signed, k.history)
		}
	}
	want.signed = k.signer.EndorseServer(leaf, want.shared)
	if want.signed == nil {
		return nil
	}
	if last != nil {
		want.previous = &endorsed{leaf: last.leaf, by: last.by, shared: last.shared, signed: last.signed}
	}
	e.last.Store(&want)
	return endorsement.Staple(want.signed, k.history)
}

// mayShareRoot reports whether another CA may be able to issue certificates under one of this CA's roots.
func (e *endorser) mayShareRoot() bool {
	state := e.source.current().doc.Of(e.config.Domain)
	return len(e.config.Siblings) > 0 || (state != nil && state.MayShareRoot(time.Now()))
}

// endorsed caches an endorsement, because each may cost a call to the key store. The previous one is kept too, because
// a server has two certificates during a root rotation.
type endorsed struct {
	leaf     string
	by       *trust.BundleSigner
	shared   bool
	signed   []byte
	previous *endorsed
}
