package meshagent

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/mesh/handshakes"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/test/process"
)

// The agents find no server, which their pages and metrics do not need.
func TestAnAgentHasTheMeshOnlyWithTheExtension(t *testing.T) {
	const sidecar, node = "identity: 'spiffe://td/ns/a/sa/b'", "trustDomain: td, node: {stateDir: state}"
	for _, c := range []struct {
		keys, policies string // policies is empty without the extension
	}{
		{sidecar, "No policies are served"}, {sidecar + ", labels: {}", "no policies received"},
		{node, "No pod has requested policies"}, {sidecar, ""}, {node, ""},
	} {
		t.Run("", func(t *testing.T) {
			var extensions []agent.Extension
			if c.policies != "" {
				extensions = append(extensions, Extension)
			}
			metrics := process.FreeAddr(t)
			file := filepath.Join(t.TempDir(), "agent.yaml")
			must(0, os.WriteFile(file, fmt.Appendf(nil, `{server: %q, metrics: %q, serverRoots: r, tokenFile: t,
  socket: s/a, cache: {keyFile: key}, %s}`, process.FreeAddr(t), metrics, c.keys), 0o600))
			settings := must(agent.Load(file, extensions))
			var running sync.WaitGroup
			t.Cleanup(running.Wait)
			running.Go(func() {
				if err := agent.Run(t.Context(), settings, slog.New(slog.DiscardHandler)); err != nil {
					t.Error(err)
				}
			})
			get := func(path string) (string, error) {
				body, err := process.HTTPGet(http.DefaultClient, "http://"+metrics+path)
				return string(body), err
			}
			var all string
			process.Eventually(t, process.Timeout, "the agent has metrics", func() (err error) {
				all, err = get("/metrics")
				return err
			})
			for _, part := range []string{"chancery_agent_policy_streams", "agent_mesh_topics"} {
				if strings.Contains(all, part) != (c.policies != "") {
					t.Errorf("%+v: the metrics are wrong about %s", c, part)
				}
			}
			if page, err := get("/policies"); (err == nil) != (c.policies != "") || !strings.Contains(page, c.policies) {
				t.Errorf("%+v: /policies is %q, %v", c, page, err)
			}
		})
	}
}

func TestARotationWaitsOnlyForProxiesWithTraffic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w handshakeWatch
		w.RootChanged("", []byte{1})
		if got := w.programs(nil); got != nil {
			t.Errorf("without traffic: %v", got)
		}
		w.record(socket.Peer{}, handshakes.Handshake{Name: "db", Peer: netip.MustParseAddrPort("10.0.0.1:1"), Began: time.Now()})
		if got := w.programs(nil); len(got) != 1 || !got[0].Stuck || !bytes.Equal(got[0].Issuer, []byte{1}) {
			t.Errorf("with traffic: %v", got)
		}
		time.Sleep(watchTime)
		if got := w.programs(nil); got != nil {
			t.Errorf("after the watch: %v", got)
		}
	})
}
