package meshagent

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/test/process"
)

// labeledPods is an agent.Node whose pods have the capture label with these values, by UID.
type labeledPods struct {
	agent.Node
	conns *socket.Pods
	modes map[string]string
}

func (n labeledPods) Connections() *socket.Pods { return n.conns }

func (n labeledPods) PodOf(_ context.Context, peer socket.Peer) (agent.Pod, error) {
	labels := map[string]string{capture.Label: n.modes[peer.PodUID]}
	return fixedPod{info: agent.PodInfo{UID: peer.PodUID, Labels: labels}}, peer.PodError
}

type fixedPod struct {
	agent.Pod
	info agent.PodInfo
}

func (p fixedPod) Info() agent.PodInfo { return p.info }

func TestOnlyInjectedPodsReachTheInstaller(t *testing.T) {
	s, file, err := load(t, `{server: "localhost:1", serverRoots: r, trustDomain: td, tokenFile: t, socket: s/a,
  node: {stateDir: ., captureInstaller: i}}`)
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Dir(file)
	var caller atomic.Value
	relay := newCaptureRelay(agent.Host{Settings: s, Logger: slog.New(slog.DiscardHandler), Node: labeledPods{
		modes: map[string]string{"injected": capture.ByNode, "privileged": capture.ByPod, "plain": ""},
		conns: &socket.Pods{Of: func(socket.Peer) (string, error) {
			if uid := caller.Load().(string); uid != "" {
				return uid, nil
			}
			return "", errors.New("not in a pod")
		}},
	}})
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
		if err := relay.run(t.Context()); err != nil {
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
	_, _, err := load(t, `{server: "localhost:1", serverRoots: r, trustDomain: td, tokenFile: t, socket: s/a,
  node: {captureInstaller: s/i}}`)
	if err == nil || !strings.Contains(err.Error(), "which pods mount") {
		t.Errorf("got %v", err)
	}
}
