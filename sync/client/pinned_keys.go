package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// This file follows the CA's key history, the signed record of which bundle key succeeded which. The learned keys are
// stored next to the bundle file, with the suffix .keys, so that the bundle file, which is decoded strictly, keeps its
// format. See pinned.go for the terms.

const (
	keysFormat  = 1
	maxKeysFile = 512 << 10
)

// errOverruled ends the calls that began under a key which may be a thief's.
var errOverruled = errors.New("the bundle key was replaced by the recovery key or by a new pin")

// keyState is what a PinnedTrust knows of the CA's keys.
type keyState struct {
	endorsement.Trust
	History []byte `json:"history,omitempty"` // from the last accepted bundle
	// Overruled is set while the stored bundle may be a thief's, until one by the present key replaces it.
	Overruled bool `json:"overruled,omitempty"`
}

// keysFile is the stored format.
type keysFile struct {
	Format int    `json:"format"`
	Bundle string `json:"bundle"` // the pin of the bundle file's key when this file was written
	keyState
}

func (a *PinnedTrust) keysPath() string { return a.config.File + ".keys" }

// loadKeys restores the learned keys, if their file belongs to the loaded bundle. It does if it was written for the
// bundle's key, or if it accepts that key: a crash between the two writes leaves the bundle file one key ahead. In that
// case the bundle is by the accepted key, and so no longer overruled.
func (a *PinnedTrust) loadKeys() error {
	data, err := strictjson.Read(a.keysPath(), maxKeysFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var f keysFile
	if err == nil {
		err = strictjson.Kept(data, maxKeysFile, keysFormat, &f, &f.Format)
	}
	if pin := trust.KeyFingerprint(a.key); err == nil && (f.Bundle == pin || f.Pin == pin) {
		a.keys = f.keyState
		a.keys.Overruled = f.Overruled && f.Pin != pin
	}
	return err
}

// saveKeys writes the learned keys, or removes their file if it would add nothing to the bundle file. The caller holds
// mu.
func (a *PinnedTrust) saveKeys() error {
	pin := trust.KeyFingerprint(a.key)
	if a.keys.Pin == pin && !a.keys.Learned() && len(a.keys.History) == 0 {
		return durable.Bounded(a.keysPath(), func() error {
			return sys.IgnoreMissing(durable.RemoveFile(a.keysPath()))
		})
	}
	return writeJSON(a.keysPath(), keysFile{keysFormat, pin, a.keys})
}

// setKeys changes the accepted keys. If the earlier ones are overruled, it ends all calls. The caller holds mu.
func (a *PinnedTrust) setKeys(next endorsement.Trust, overruled bool) {
	old := a.keys.Trust
	logger := a.config.Logger
	if next == old {
		return
	}
	a.keys.Trust = next
	a.keysDirty = true
	switch {
	case next.Pin == old.Pin || old.Pin == "": // the bundle key is unchanged, or is the first
	case overruled:
		logger.Warn("the recovery key or a new pin has replaced the bundle key; discarding what earlier keys have signed",
			"key", next.Pin, "earlier", old.Pin)
		a.keys.Overruled = a.bundle != nil
		a.former = ""
		a.endEra()
		a.era, a.endEra = context.WithCancel(context.Background())
	default:
		logger.Info("following a rotation of the bundle key", "key", next.Pin, "earlier", old.Pin)
		a.former = old.Pin
	}
	if next.Recovery != old.Recovery && next.Recovery != "" {
		logger.Info("learned the recovery key", "key", next.Recovery)
	}
	a.save()
}

// follow applies a key history, which may come from anyone. The caller holds mu.
func (a *PinnedTrust) follow(history []byte) {
	next := a.keys.Follow(history)
	a.setKeys(next, next.Epoch != a.keys.Epoch)
}

// configure applies the pin of the pin file. The caller holds mu.
func (a *PinnedTrust) configure(pin string) {
	a.setKeys(a.keys.Reconfigured(pin, a.keys.History), true)
}

// checkKey returns an error unless a bundle key is the accepted one, or none is pinned yet. The caller holds mu.
func (a *PinnedTrust) checkKey(key []byte) error {
	switch got := trust.KeyFingerprint(key); {
	case a.keys.Pin == "" || got == a.keys.Pin:
		return nil
	case got == a.former:
		return trust.NewOlder(fmt.Sprintf("the bundle is signed by key %s, which key %s has succeeded", got, a.keys.Pin))
	default:
		return fmt.Errorf("signed bundle: signed by key %s, but the pinned key is %s%s", got, a.keys.Pin, a.pinRemedy())
	}
}

// FollowKeys applies a key history from any source, and returns the keys that are accepted then.
func (a *PinnedTrust) FollowKeys(history []byte) endorsement.Trust {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.follow(history)
	return a.keys.Trust
}

// ResumeKeys adopts keys that an earlier run has learned and that the caller has stored elsewhere. It ignores them if
// they were learned under another configured pin, if their epoch is older, or if it has adopted the same value before.
func (a *PinnedTrust) ResumeKeys(stored endorsement.Trust) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if stored != a.resumed && stored.Origin == a.keys.Origin && stored.Epoch >= a.keys.Epoch {
		a.resumed = stored
		a.setKeys(stored, stored.Epoch != a.keys.Epoch)
	}
}

// currentEra returns a context that is canceled when the accepted key is overruled. Calls and connections that began in
// an era must not outlast it.
func (a *PinnedTrust) currentEra() context.Context {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.era
}

// recoveryKey returns the pin of the recovery key, or "" if none is known.
func (a *PinnedTrust) recoveryKey() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.keys.Recovery
}

// overruled reports whether the stored bundle may be a thief's, because its key was overruled.
func (a *PinnedTrust) overruled() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.keys.Overruled
}
