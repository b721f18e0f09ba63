package revocation

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock/clocktest"
	"github.com/chancery-project/chancery/trust"
)

// Every kind of cutoff separates the certificates before it from those after it, whichever way the clock is wrong.
func TestACutoffFollowsTheOrderOfTheLog(t *testing.T) {
	cutoffs := map[string]func(w *singleServer){
		"node": func(w *singleServer) { w.revoke(document.Predicate{Cluster: "east", Node: "a"}) },
		"time": func(w *singleServer) { w.revoke(document.Predicate{IssuedBefore: new(time.Now())}) },
		"restore": func(w *singleServer) {
			w.revoke(document.Predicate{SPIFFEID: web})
			must(0, w.manager.Restore(t.Context(), "test", must(trust.ParseID(web))))
		},
	}
	for name, cutOff := range cutoffs {
		for _, offset := range []time.Duration{0, 4 * time.Minute, -4 * time.Minute} {
			t.Run(name+" "+offset.String(), func(t *testing.T) {
				w := start(t, true)
				before := []*x509.Certificate{w.issue(web, "a")}
				wrong := clocktest.New(t)
				wrong.Set(offset)
				wrong.Do(func() { cutOff(w) })
				w.refresh()
				after := []*x509.Certificate{w.issue(web, "a")}
				must(0, w.issuance.Sequence())
				w.refresh()
				w.expect("once the clock is right", before, after)

				w = w.restart()
				w.refresh()
				w.expect("after a restart", before, after)

				must(0, os.WriteFile(filepath.Join(w.replica.IssuanceDir, positionsFile), []byte(`{"damaged":`), 0o600))
				w = w.restart()
				w.refresh()
				last := w.issue(web, "a")
				must(0, w.issuance.Sequence())
				w.refresh()
				w.expect("without the notes", before, []*x509.Certificate{last})
			})
		}
	}
}

// A replica that was down, and has issued with a clock that was ahead, revokes that by its own log's order.
func TestALaggingReplicaRevokesWhatItHadLogged(t *testing.T) {
	f := newFleet(t, "a", "b")
	a := f.replicas["a"]
	revoked := []*x509.Certificate{f.replicas["b"].issue(web, "n1")}
	ahead := clocktest.New(t)
	ahead.Set(20 * time.Minute)
	ahead.Do(func() { revoked = append(revoked, f.replicas["b"].issue(web, "n1")) })
	f.run()
	f.settled("start")
	f.replicas["b"].end()
	must(a.revoke(document.Predicate{Cluster: "east", Node: "n1"}))
	b := f.open("b")
	b.run()
	f.settled("it is back", revoked...)
	b.issue(web, "n1")
	must(0, b.manager.Refresh(t.Context()))
	f.settled("a new certificate is spared", revoked...)
}

// A restore into an empty store starts a new epoch of versions, and keeps the log. What was revoked stays so.
func TestARestoreKeepsTheCutoffs(t *testing.T) {
	w := start(t, true)
	revoked := []*x509.Certificate{w.issue(web, "a")}
	ahead := clocktest.New(t)
	ahead.Set(4 * time.Minute)
	ahead.Do(func() { w.revoke(document.Predicate{Cluster: "east", Node: "a"}) })
	w.refresh()
	spared := []*x509.Certificate{w.issue(web, "a")}

	restored := must(w.authority.Document().ReissueBy(0, document.Import{Actor: "test", Time: time.Now()}))
	data := must(restored.Encode(w.config.Sealer))
	w.ca.SQLite = catest.New(t).SQLite
	w.ca.Store = w.ca.SQLite
	must(0, w.ca.Store.Create(t.Context(), restored.Version, data))
	w = w.restart()
	w.refresh()
	w.expect("after the restore", revoked, spared)
}
