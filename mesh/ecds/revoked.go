package ecds

import (
	"context"
	"encoding/pem"
	"hash/crc32"
	"log/slog"
	"net/url"
	"time"

	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/policy/wasm/closer"
)

// spreadTime is the period over which the connections of a broad verdict close. Such a verdict also hits honest peers,
// which should not all reconnect at once. The period starts closures.SettleTime after the change, so the last
// connections close within 30 s of it.
const spreadTime = 15 * time.Second

// peer is the other end of a connection with mutual TLS.
type peer struct {
	handle closer.Handle
	leaf   string // URL-encoded PEM
	began  time.Time
	bound  bool // the proxy accepts each trust domain only under its own roots
}

// judge returns the list's verdict on the peer's certificate.
func (p peer) judge(list *closures.List) closures.Verdict {
	text, _ := url.PathUnescape(p.leaf) // the list also judges a certificate that cannot be decoded
	var der []byte
	if block, _ := pem.Decode([]byte(text)); block != nil {
		der = block.Bytes
	}
	return list.Judge(der, p.began, p.bound)
}

// reviewPeer closes a reported connection if its peer's certificate is revoked.
func (v *reviewer) reviewPeer(ctx context.Context, e *report) error {
	list, _ := v.closures.Current()
	if list.Empty() || !e.hasHandle || e.leaf == "-" || e.leaf == "" { // the leaf is "-" before the handshake
		return nil
	}
	p := peer{e.handle, e.leaf, e.began(time.Now()), v.peerLog == closer.BoundPeersLog}
	verdict := p.judge(list)
	if verdict.Reason == "" {
		return nil
	}
	var at time.Time
	if verdict.Broad {
		// The handle selects the time within spreadTime, so each report of a connection yields the same one.
		turn := time.Duration(crc32.ChecksumIEEE(p.handle[:])%1000) * spreadTime / 1000
		at = list.Broadened.Add(closures.SettleTime + turn)
	}
	return v.workload.closeRevoked(ctx, p.handle, verdict.Reason, at, v.logger)
}

// closeRevoked orders a connection to be closed, at once or at a later time.
func (w *Workload) closeRevoked(
	ctx context.Context, h closer.Handle, reason string, at time.Time, logger *slog.Logger,
) error {
	if wait := time.Until(at); wait > 0 {
		w.later(h, wait, func() { _ = w.closeRevoked(context.Background(), h, reason, at, logger) }) // cannot fail
		return nil
	}
	fresh, err := w.close(ctx, h, reason)
	if fresh {
		logger.Info("closing a connection", "reason", reason)
	}
	return err
}

// later calls f after a time, unless a call for the same connection is already waiting.
func (w *Workload) later(h closer.Handle, wait time.Duration, f func()) {
	if _, waiting := w.scheduled.LoadOrStore(h, true); !waiting {
		time.AfterFunc(wait, func() {
			w.scheduled.Delete(h)
			f()
		})
	}
}
