//go:build !noclientset

package watch

import (
	"strconv"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

func (b *bench) read(kind string) uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.upTo[kind]
}

// latest returns the resourceVersion of a fresh list of kind.
func (b *bench) latest(kind string) uint64 {
	b.t.Helper()
	all, err := b.of(kind).List(b.t.Context(), metav1.ListOptions{})
	b.must(err)
	n, err := strconv.ParseUint(all.GetResourceVersion(), 10, 64)
	b.must(err)
	return n
}

// TestHowFarWasRead checks that the reader reports the last resourceVersion it observed for each kind. The version
// advances with lists, creations, status updates, deletions and, for an idle kind, bookmarks. A kind without a CRD has
// none.
func TestHowFarWasRead(t *testing.T) {
	t.Parallel()
	b := open(t, apiserver.Start(t, ""))
	b.follow(b.rest)
	b.wait("no definitions are known", func() bool { return b.reader.Synced() && len(b.reader.Absent()) == 3 })
	if n := b.read(istio.KindAuthorization); n != 0 {
		t.Errorf("of a kind without a definition %d was read", n)
	}
	b.define()
	b.wait("all kinds are read", func() bool {
		return b.read(istio.KindAuthorization) > 0 && b.read(istio.KindPeer) > 0 && b.read(istio.KindRequest) > 0 && len(b.reader.Failing()) == 0
	})
	idle := b.read(istio.KindPeer)
	created := uint64(0)
	for _, c := range []struct {
		name   string
		change func()
	}{
		{"one is made", func() { b.create(istio.KindAuthorization, "a", "{action: DENY}") }},
		{"a status", func() {
			o, err := b.of(istio.KindAuthorization).Get(t.Context(), "a", metav1.GetOptions{})
			b.must(err)
			b.must(unstructured.SetNestedField(o.Object, int64(1), "status", "observedGeneration"))
			_, err = b.of(istio.KindAuthorization).UpdateStatus(t.Context(), o, metav1.UpdateOptions{})
			b.must(err)
		}},
		{"one is gone", func() { b.must(b.of(istio.KindAuthorization).Delete(t.Context(), "a", metav1.DeleteOptions{})) }},
	} {
		c.change()
		want := b.latest(istio.KindAuthorization)
		if want <= created {
			t.Fatalf("%s: the latest is %d, and was %d", c.name, want, created)
		}
		created = want
		b.wait(c.name+" is read", func() bool { return b.read(istio.KindAuthorization) >= want })
	}
	if process.Full() { // bookmarks arrive once a minute
		began := time.Now()
		b.wait("what is idle moves on", func() bool { return b.read(istio.KindPeer) >= created })
		t.Logf("of what is idle it is known after %s that it was read up to %d, from %d", time.Since(began).Round(time.Second), b.read(istio.KindPeer), idle)
	}
	before := b.read(istio.KindAuthorization)
	b.server.APIServer().Kill()
	b.wait("what cannot be read is named", func() bool { return len(b.reader.Failing()) == 3 })
	if n := b.read(istio.KindAuthorization); n < before {
		t.Errorf("then it was read up to %d, and up to %d before", n, before)
	}
	b.server.RestartAPIServer(t)
	b.wait("it can be read again", func() bool { return len(b.reader.Failing()) == 0 })
}
