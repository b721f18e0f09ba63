package meshagent

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/test/process"
)

func TestOnlyInjectedPodsReachTheInstaller(t *testing.T) {
	dir := t.TempDir()
	s := must(parseConfig([]byte(`{server: "localhost:1", serverRoots: r, trustDomain: td, tokenFile: t, socket: s/a,
  node: {stateDir: ., captureInstaller: i}}`), dir+"/agent.yaml"))
	var caller atomic.Value
	n := &node{pool: new(pool), pods: map[string]*pod{}, conns: &socket.Pods{Of: func(socket.Peer) (string, error) {
		if uid := caller.Load().(string); uid != "" {
			return uid, nil
		}
		return "", errors.New("not in a pod")
	}}}
	n.settings = s
	n.config.Logger = slog.New(slog.DiscardHandler)
	for uid, mode := range map[string]string{"injected": capture.ByNode, "privileged": capture.ByPod, "plain": ""} {
		n.pods[uid] = &pod{uid: uid}
		n.pods[uid].spec.Store(&podSpec{Labels: map[string]string{capture.Label: mode}})
	}
	var servers sync.WaitGroup
	t.Cleanup(servers.Wait)
	var installed atomic.Int32
	installer := must(net.Listen("unix", dir+"/i"))
	servers.Go(func() {
		capture.Accept(t.Context(), installer, func(c *net.UnixConn) {
			defer c.Close()
			installed.Add(1)
			io.WriteString(c, `{"installed": true}`)
			io.Copy(io.Discard, c)
		})
	})
	servers.Go(func() {
		if err := n.serveCapture(t.Context()); err != nil {
			t.Error(err)
		}
	})
	request := func(uid string) (reason error) {
		caller.Store(uid)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		err := capture.Request(ctx, dir+"/s/"+capture.SocketName, capture.Exclusions{}, func(err error) {
			reason = err
			cancel()
		})
		return errors.Join(reason, err)
	}
	process.Eventually(t, process.Timeout, "an injected pod is captured", func() error { return request("injected") })
	for uid, want := range map[string]string{"": "not in a pod", "plain": "lacks the label", "privileged": "lacks"} {
		if err := request(uid); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("pod %q: got %v, want %q", uid, err, want)
		}
	}
	if got := installed.Load(); got != 1 {
		t.Errorf("the installer got %d requests", got)
	}
}

func TestPodsCannotMountTheInstallersSocket(t *testing.T) {
	_, err := parseConfig([]byte(`{server: "localhost:1", serverRoots: r, trustDomain: td, tokenFile: t, socket: s/a,
  node: {captureInstaller: s/i}}`), "/etc/agent.yaml")
	if err == nil || !strings.Contains(err.Error(), "which pods mount") {
		t.Errorf("got %v", err)
	}
}
