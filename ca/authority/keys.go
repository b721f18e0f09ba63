package authority

import (
	"context"
	"crypto"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
)

// deleteWait limits the wait for a key store to delete keys, during which the document cannot change.
const deleteWait = 5 * time.Second

// dropKeys deletes the keys that a change by this replica made unnecessary.
func (a *Manager) dropKeys(ctx context.Context, before, after *document.Document) {
	if a.config.Keys != nil {
		a.deleteKeys(ctx, before.KeyRefs(), after.KeyRefs())
	}
}

// deleteKeys deletes from the key store the references in have that are not in needed. Those that it cannot delete
// within deleteWait are left to retryDeletions.
func (a *Manager) deleteKeys(ctx context.Context, have, needed map[string]bool) {
	ctx, cancel := context.WithTimeout(ctx, deleteWait)
	defer cancel()
	for ref := range have {
		keys.DropUnneeded(ctx, a.config.Keys, map[string]bool{ref: true}, needed, a.config.Logger)
		if ctx.Err() != nil && !needed[ref] {
			a.undeleted.Store(ref, true)
		}
	}
}

// retryDeletions tries again to delete the keys for which deleteKeys ran out of time.
func (a *Manager) retryDeletions(ctx context.Context) {
	left := map[string]bool{}
	for ref := range a.undeleted.Range {
		a.undeleted.Delete(ref)
		left[ref.(string)] = true
	}
	if len(left) > 0 {
		a.deleteKeys(ctx, left, a.Document().KeyRefs())
	}
}

// Keys returns the keys to health-check: those of the signing issuers, which the server needs, and those of their roots
// unless they are external. A bundle key in the key store is checked too.
func (a *Manager) Keys() []keys.Watched {
	out := []keys.Watched{}
	if in := a.inUse.Load(); in != nil {
		out = append(out, keys.Watched{
			Name: a.KeyName(), Open: func(context.Context) (crypto.Signer, error) { return in.Key, nil },
		})
	}
	state := a.stateOf(a.Document())
	if p := a.pair.Load(); p != nil && p.Second.Issuer != nil {
		out = append(out, keys.Watched{
			Name: a.SecondKey(), Open: func(context.Context) (crypto.Signer, error) { return p.Second.Key, nil },
		})
	}
	if b := state.BundleKey; b != nil && b.KeyRef != "" {
		out = append(out, keys.Watched{Name: "bundle key " + b.Pin(), Open: func(ctx context.Context) (crypto.Signer, error) {
			return b.Open(ctx, a.config.Domain, a.config.Sealer, a.config.Keys)
		}})
	}
	for root := range state.Authorities.OfKind(document.KindRoot) {
		aboveSecond := state.Succession().Second() != nil && root.ID == state.Rotation.ToRoot
		inUse := root.State == document.StateActive || aboveSecond
		if !inUse || !root.HasKey() {
			continue
		}
		out = append(out, keys.Watched{Name: "root " + root.ID, Open: func(ctx context.Context) (crypto.Signer, error) {
			return root.OpenKey(ctx, a.config.Domain, a.config.Sealer, a.config.Keys)
		}})
	}
	return out
}

// SecondKey names the key of the issuer of a migration's other trust domain, as in Keys; empty if none signs.
func (a *Manager) SecondKey() string {
	if p := a.pair.Load(); p != nil && p.Second.Issuer != nil {
		return "issuer " + p.Second.SKI()
	}
	return ""
}

// KeyName names the active issuer's key, as in Keys.
func (a *Manager) KeyName() string {
	if in := a.inUse.Load(); in != nil {
		return "issuer " + in.SKI()
	}
	return ""
}

// KeyLocation describes where new keys are stored.
func (a *Manager) KeyLocation() string {
	if sealsNewKeys(a.config.Keys) {
		return "sealed individually in the authority document"
	}
	return "in the key store, each under its own reference"
}
