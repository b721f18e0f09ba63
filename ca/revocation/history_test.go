package revocation

import (
	"context"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
)

// fill logs some bundles of intents that expire at once.
func (w *singleServer) fill(bundles int) {
	records := make([]audit.Record, bundles*issuelog.TileWidth)
	for i := range records {
		records[i] = audit.Record{
			Time: time.Now(), Event: audit.Intent, Serial: fmt.Sprintf("7e%x", w.issuance.Size()+int64(i)),
			SPIFFEID: "spiffe://cluster.local/old", NotAfter: new(time.Now()),
		}
	}
	must(0, w.issuance.Write(records))
	must(0, w.issuance.Sequence())
}

// index lets the log finish its index.
func (w *singleServer) index() {
	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	running.Go(func() { w.issuance.Run(ctx) })
	synctest.Wait()
	cancel()
	running.Wait()
}

// An expired bundle is made unreadable, so that a search which reads it fails.
func TestASearchSkipsWhatHasLeftTheCRLs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := start(t, true)
		w.fill(66)
		bySerial := w.issue(db, "a")
		must(w.authority.Revoker.Revoke(t.Context(), document.Revocation{ // as another replica does, which does not know its expiry
			Predicate: document.Predicate{Serial: serial(bySerial)}, Time: time.Now(), Until: new(time.Now().AddDate(0, 0, 7)),
		}))
		w.fill(1)
		w.refresh()
		w.fill(2)
		time.Sleep(5 * time.Hour)
		graced := w.issue(web, "a")
		w.fill(2)
		time.Sleep(90 * time.Minute)
		live := w.issue(web, "a")
		w.fill(2)
		w.index()
		w.revoke(document.Predicate{Serial: "abcd"}) // new CRLs, which no longer list what had expired before
		log := w.replica.IssuanceDir
		must(0, os.WriteFile(filepath.Join(log, issuelog.BundlePath(40, issuelog.TileWidth)), []byte("x"), 0o600))

		w.revoke(document.Predicate{SPIFFEID: web})
		w = w.restart()
		w.refresh()
		w.expect("after a restart", []*x509.Certificate{graced, live}, nil)
		if w.listed()[serial(bySerial)] || w.manager.matches.found[serial(bySerial)].Issuer == "" {
			t.Error("an expired serial counts as missing from the log")
		}

		must(0, os.Truncate(filepath.Join(log, "expiries"), 100))
		w = w.restart()
		if err := w.manager.Refresh(t.Context()); err == nil {
			t.Error("a search without the index has not read every bundle")
		}
		w.index()
		if err := w.manager.Refresh(t.Context()); err == nil {
			t.Error("a bundle that could not be indexed is skipped")
		}
	})
}
