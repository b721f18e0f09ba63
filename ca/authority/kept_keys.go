package authority

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust/pki"
)

// KeptKeys seals plugged-in keys into the document for a rotation, and removes them afterwards.
//
// The key of a plugged-in issuer is normally only in its files. A root rotation needs the predecessor's key after the
// files have lost it: to sign until the successor is trusted, for its CRL, and for a rollback. Any replica that still
// has the key therefore seals it into the document. Such a "kept" key is stored like a generated key, so it needs no
// new format. It is removed with its root, or after an abort or a rollback once the files have it again.
type KeptKeys struct {
	config  Config
	replica *replica.Replica
	cache   *Issuers
	files   *Files
}

// keptKeyGrace is how long a key stays after its rotation, so that the files of every replica get it back first.
const keptKeyGrace = 10 * time.Minute

// keep seals the plugged-in keys that the rotation in progress needs. Every replica calls it when the
// document or its files change.
func (k *KeptKeys) keep(ctx context.Context) error {
	if k.unsealed(k.replica.Document()) == nil {
		return nil
	}
	err := k.replica.Change(ctx, func(next *document.Document) error {
		if k.unsealed(next) == nil {
			return replica.ErrUnchanged
		}
		return k.Seal(next)
	})
	if err != nil {
		return fmt.Errorf("keeping the key of a plugged-in issuer, which a restart would lose: %w", err)
	}
	return nil
}

// Seal seals the same keys as keep, as part of another change. A change that makes a rotation
// need a key calls it, so that no stop between two writes can lose the key. A change that is retried may repeat the
// audit record.
func (k *KeptKeys) Seal(next *document.Document) error {
	for _, x := range k.toKeep(next) {
		key := k.cache.heldKey(x)
		if key == nil {
			continue
		}
		detail := fmt.Sprintf("sealing the key of plugged-in issuer %s into the state for the rotation", x.ID)
		if err := k.config.Log.Append(audit.Record{Event: audit.Admin, Actor: "files", Detail: detail}); err != nil {
			return err
		}
		if err := x.Seal(document.Key{Signer: key}, k.config.Domain, k.config.Sealer); err != nil {
			return err
		}
	}
	return nil
}

// unsealed returns an issuer whose key this process can seal into the document and should, or nil.
func (k *KeptKeys) unsealed(doc *document.Document) *document.Authority {
	return collect.Find(k.toKeep(doc), func(x *document.Authority) bool { return k.cache.heldKey(x) != nil })
}

// toKeep returns the plugged-in issuers whose keys belong in the document and are not there yet.
func (k *KeptKeys) toKeep(doc *document.Document) (all []*document.Authority) {
	state := doc.OrEmpty(k.config.Domain)
	set := k.files.current()
	r := state.Rotation
	if r == nil || r.Kind != document.KindRoot || set == nil {
		return nil
	}
	// In the first step of SwapSteps, the files have gained the new root and still have the old issuer's key. That step
	// may last for weeks, and needs no copy of the key.
	firstStep := r.Reason == document.ReasonFiles && r.ToIssuer == "" && FilesRootID(set) == r.FromRoot
	if x := state.Succession().Predecessor(); x != nil && !x.HasKey() && !firstStep {
		all = append(all, x)
	}
	// If the files have moved on to a third root, the successor is the predecessor of the next rotation.
	replacedAgain := state.Authorities.Get(document.KindRoot, FilesRootID(set)) == nil && FilesRootID(set) != r.FromRoot
	if x := state.Succession().Successor(); x != nil && !x.HasKey() && replacedAgain && r.HasSigned() {
		all = append(all, x)
	}
	return all
}

// drop removes the kept keys that are no longer needed. Only the leader calls it.
func (k *KeptKeys) drop(ctx context.Context, now time.Time) error {
	if len(k.needless(k.replica.Document(), now)) == 0 {
		return nil
	}
	return k.replica.ChangeAsLeader(ctx, func(next *document.Document) error {
		all := k.needless(next, now)
		if len(all) == 0 {
			return replica.ErrUnchanged
		}
		for _, x := range all {
			x.Key = nil
		}
		return nil
	})
}

// needless returns the plugged-in issuers whose kept key is in the files again, or has no valid certificates left.
// It returns none during a rotation, or within keptKeyGrace after one.
func (k *KeptKeys) needless(doc *document.Document, now time.Time) (all []*document.Authority) {
	state := doc.OrEmpty(k.config.Domain)
	set := k.files.current()
	seen := k.files.history.Load()
	if set == nil || seen == nil || state.Rotation != nil || len(state.Past) == 0 ||
		now.Sub(state.Past[0].Ended) < keptKeyGrace {
		return nil
	}
	for x := range state.Authorities.OfKind(document.KindIssuer) {
		tookPart := func(p document.PastRotation) bool {
			return p.Kind == document.KindRoot && (p.FromIssuer == x.ID || p.ToIssuer == x.ID)
		}
		// A kept key looks like a generated one, so the history of the files must tell them apart. A restart forgets
		// that history. An issuer then counts as plugged in if it is under the files' root and took part in a root
		// rotation.
		plugged := seen.issuers[x.ID] || (x.RootID() == FilesRootID(set) && slices.ContainsFunc(state.Past, tookPart))
		if len(x.Key) == 0 || !plugged {
			continue
		}
		inFiles := x.ID == pki.ID(set.Chain[0])
		leavesExpired := now.Sub(state.Succession().LastSigned(x)) > MaxTTL(k.config.Profiles)+keptKeyGrace
		if inFiles || (x.State == document.StateRetiring && leavesExpired) {
			all = append(all, x)
		}
	}
	return all
}
