package barrier

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestOnlyARunningProxyKeepsTheGateOpen(t *testing.T) {
	dir := t.TempDir()
	expect := func(step string, err error, open bool) {
		t.Helper()
		created := os.MkdirAll(filepath.Join(dir, SubPath), 0o755) // as the kubelet tries
		if err != nil || (created == nil) != open || Closed(dir) == open {
			t.Fatalf("%s: %v; the barrier must be open: %t, and the kubelet gets %v", step, err, open, created)
		}
	}
	expect("a new volume", CloseAbandoned(dir), false)
	g, err := Hold(t.Context(), dir)
	expect("the proxy starts", err, false)
	expect("the proxy is ready", g.Open(), true)
	expect("the kubelet restarts", CloseAbandoned(dir), true)
	expect("the proxy exits", g.Release(), false)

	kill := func() {
		g := pkitest.Must(Hold(t.Context(), dir))
		expect("the next proxy is ready", g.Open(), true)
		g.dir.Close()
	}
	kill()
	expect("the kubelet restarts after a proxy was killed", CloseAbandoned(dir), false)
	kill()
	g, err = Hold(t.Context(), dir)
	expect("a killed proxy's successor starts", err, false)
	expect("it exits", g.Release(), false)
}
