package client

import (
	"bytes"
	"context"
	"errors"
	"log/slog"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
)

// JWTBundles receives the keys that verify JWT-SVIDs.
type JWTBundles interface {
	// Take verifies and applies signed bundles. The error is a *trust.Older if they are older than the current ones.
	// It is called with nil for updates of a stream that has brought none so far.
	Take(*chanceryv1.SignedJWTBundles) error
	// Version returns that of the bundles that are served, or 0.
	Version() uint64
}

// jwtResource applies the JWT bundles of one stream. They are verified with the bundle key, which the same update or a
// later one may pin. Bundles that cannot be verified yet are therefore tried again when the next request is built. That
// happens after each update, and the request acknowledges them.
type jwtResource struct {
	ResourceDefaults
	table  JWTBundles
	pinned *PinnedTrust
	logger *slog.Logger

	latest  *chanceryv1.SignedJWTBundles // nil if the server has sent none
	pending bool                         // latest has not been offered to the table
	err     error                        // from the last call of table.Take
	key     []byte                       // the pinned bundle key at that call
}

// Receive notes an update's JWT bundles. While the server has sent none, each update of the roots passes nil to the
// table.
func (r *jwtResource) Receive(u *chanceryv1.SyncUpdate) {
	if u.GetJwt() != nil || (r.latest == nil && u.GetVersion() != 0) {
		r.latest = u.GetJwt()
		r.pending = true
	}
	r.apply()
}

// apply passes the latest bundles to the table if they are new, or if they were rejected and the bundle key has changed
// since. It logs each distinct error once.
func (r *jwtResource) apply() {
	key := r.pinned.Key()
	mayPassNow := r.err != nil && !bytes.Equal(key, r.key) // they can precede the update that brings their key
	if !r.pending && !mayPassNow {
		return
	}
	if r.latest != nil && !r.pinned.Pinned() { // no key can verify them yet
		return
	}
	before := r.err
	r.key = key
	r.pending = false
	r.err = r.table.Take(r.latest)
	if r.err == nil || (before != nil && before.Error() == r.err.Error()) {
		return
	}
	level := slog.LevelError
	if r.Stale() {
		level = slog.LevelInfo
	}
	r.logger.Log(context.Background(), level, "rejected JWT bundles from the server; keeping the previous ones",
		"reason", r.err.Error())
}

// Subscribe retries the bundles, and reports the version that is served.
func (r *jwtResource) Subscribe(m *chanceryv1.SyncRequest) <-chan struct{} {
	r.apply()
	m.JwtVersion = r.table.Version()
	return nil
}

// Stale reports whether this server's bundles were rejected as older.
func (r *jwtResource) Stale() bool {
	_, older := errors.AsType[*trust.Older](r.err)
	return older
}
