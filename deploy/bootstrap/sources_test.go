package bootstrap

import (
	"crypto/x509"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store/kubestore"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

func TestChangedSources(t *testing.T) {
	process.SkipShort(t)
	r := newRelease(t, apiserver.Start(t, ""), "sources", keys.NewSealingKey())
	r.check(r.prepare(""))

	t.Log("the roots' file is needed only to create the CA")
	gone := func() ([]*x509.Certificate, error) { return nil, errors.New("the file is gone") }
	r.fails(Init(t.Context(), r.settings(names.FirstServer), gone, io.Discard), "the file is gone")
	r.start(names.FirstServer)
	r.check(Init(t.Context(), r.settings(names.FirstServer), gone, io.Discard))

	t.Log("values without the issuer's key store are refused only while a server runs")
	c := r.as("chancery-prepare")
	doc := r.document()
	c.Sources = must(server.ParseSources([]byte("{}"), nil))
	must(doc.Active(c.Domain, document.KindIssuer)).KeyRef = "secret:1"
	st := must(kubestore.Open(t.Context(), r.c.State, nil))
	defer st.Close()
	r.check(checkSources(t.Context(), c, doc))
	if held, _, err := st.Acquire(t.Context(), names.FirstServer, time.Minute); !held {
		t.Fatalf("the lease is not free: %v", err)
	}
	r.fails(checkSources(t.Context(), c, doc), "would stop the servers")
	r.check(checkSources(t.Context(), c, r.document()))
	rotated := r.document()
	rotated.Of(c.Domain).BundleKey = &document.BundleKey{KeyRef: "secret:2"}
	r.fails(checkSources(t.Context(), c, rotated), "chancery bundle-key rotate")
	r.check(st.GiveUp(t.Context(), names.FirstServer))
	r.check(checkSources(t.Context(), c, doc))
}
