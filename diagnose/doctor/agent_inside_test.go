package doctor

import (
	"crypto/x509"
	"errors"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/sys"
)

func TestInsideAgent(t *testing.T) {
	p := newServerDir(t, serverConfig)
	p.write("agent.yaml", `{server: "127.0.0.1:1", serverRoots: roots.pem, tokenFile: token, socket: socket/agent.sock,
  identity: spiffe://cluster.local/ns/foo/sa/web}`, 0o600)
	p.write("token", tokenWith(`{"sub":"system:serviceaccount:foo:web","exp":99999999999}`), 0o600)
	p.write("roots.pem", "no roots", 0o644) // the check of the servers finds this before it dials
	s, err := agent.Load(p.path("agent.yaml"), nil)
	p.must(err)
	synctest.Test(t, func(t *testing.T) {
		doctor := InsideAgent(s)
		healthy := agent.Health{Connected: true}
		expect := func(step string, h agent.Health, want ...string) {
			t.Helper()
			if got := ids(doctor(t.Context(), h)); !slices.Equal(got, want) {
				t.Errorf("%s: got %q, want %q", step, got, want)
			}
		}
		expect("a connected agent does not try its servers yet", healthy)
		time.Sleep(2 * serversEvery)
		expect("it does later", healthy, "critical roots.unusable")
		expect("and again while that fails", healthy, "critical roots.unusable")

		doctor = InsideAgent(s)
		expect("a sidecar's pod has a mistyped annotation",
			agent.Health{Connected: true, NotReady: errors.New("no identity yet"), Misannotated: true},
			"warning pod.annotation")
		expect("the agent refuses a proxy",
			agent.Health{Connected: true, Outdated: map[string]float64{agent.OutdatedProxy: 1}}, "critical proxy.outdated")
		expect("the servers refuse the agent", agent.Health{Outdated: map[string]float64{agent.OutdatedAgent: 1}},
			"critical agent.unsupported", "critical roots.unusable")
		p.must(os.Remove(p.path("token")))
		expect("everything fails", agent.Health{
			NotReady: errors.New("no identity yet"),
			SVIDs:    []*x509.Certificate{{NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Minute)}},
			Limits:   []limits.Usage{{Name: "agent_pods", Used: 8, Limit: 10}},
		}, "critical token.unusable", "critical agent.no-identity", "warning agent.disconnected", "critical svid.ending",
			"warning capacity.low", "critical roots.unusable")
	})
}

func TestOnlyAPodsMountInMemoryIsItsOwn(t *testing.T) {
	const mount = "/dev/shm"
	if disk, err := sys.DiskOf(mount); err != nil || !disk.InMemory {
		t.Skipf("%s is not in memory", mount)
	}
	t.Setenv("KUBERNETES_SERVICE_HOST", "")
	if isPodsOwnVolume(mount) {
		t.Error("a host's mount counts as a pod's")
	}
	t.Setenv("KUBERNETES_SERVICE_HOST", "10.96.0.1")
	own := isPodsOwnVolume(mount)
	plain := isPodsOwnVolume(t.TempDir())
	if !own || plain {
		t.Errorf("in a pod, the mount is its own: %t, and a plain directory: %t", own, plain)
	}
}
