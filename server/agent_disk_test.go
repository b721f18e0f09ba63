package server

import (
	"fmt"
	"io/fs"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/test/simulation/world"
)

func TestD1AnAgentDeliversWithoutItsDisk(t *testing.T) {
	t.Parallel()
	for _, fault := range []string{"read-only", "hanging"} {
		inWorld(t, func(t *testing.T, w *world.World) {
			m := newCluster(w, "ca", 1)
			m.configure("profile: {defaultTTL: 4m}")
			m.create()
			m.startReplicas()
			m.startPod("web")
			pod := m.pods[0]
			served := func() error {
				if v := m.svid(); v == nil || time.Until(v.Leaf().NotAfter) < time.Minute {
					return fmt.Errorf("%s: the workload lacks a fresh SVID", fault)
				}
				return nil
			}
			w.Within(time.Minute, served)
			thawed := make(chan struct{})
			remove := durable.Inject(pod.Dir, func(s durable.Step, do func(int) error) error {
				if fault == "read-only" {
					return &fs.PathError{Op: "open", Path: s.Path, Err: syscall.EROFS}
				}
				<-thawed
				return do(-1)
			})
			repair := sync.OnceFunc(func() { remove(); close(thawed) })
			defer repair()
			w.Throughout(time.Now().Add(6*time.Minute), served)

			// It starts on that disk, and now also needs a cache and its key.
			pod.Write("agent.yaml", "{cache: {keyFile: cache.key}, "+string(must(os.ReadFile(pod.Path("agent.yaml")))[1:]))
			pod.Start()
			w.Throughout(time.Now().Add(6*time.Minute), served)
			if all := m.findings(0, "agent."); len(all) != 1 || !strings.Contains(all[0], pod.Dir) {
				t.Errorf("%s: the findings are %q", fault, all)
			}
			m.exports(0, "chancery_findings", "agent.disk/warning:1 unchecked/warning:0")

			repair()
			time.Sleep(15 * time.Second)
			if all := m.findings(0, "agent."); all != nil {
				t.Errorf("%s: after the repair: %q", fault, all)
			}
			pod.Start()
			time.Sleep(5 * time.Second)
			w.Check(m.rotateAt(0, rotationOf(document.KindRoot)))
			time.Sleep(30 * time.Second)
			if lines := fmt.Sprint(m.waiting()); strings.Contains(lines, "unrecorded") {
				t.Errorf("%s: the rotation waits for %s", fault, lines)
			}
		})
	}
}
