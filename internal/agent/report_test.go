package agent

import (
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/sds"
)

// checkWhy checks that a node agent reports a consumer for its own pod only. Only served has fetched an SVID.
func (s *nodeSite) checkWhy(served, idle *corev1.Pod, svid *x509svid.SVID) {
	serial := fmt.Sprintf("%x", svid.Certificates[0].SerialNumber.Bytes())
	for _, p := range []*corev1.Pod{served, idle} {
		out, _ := exec.Command(s.binary, "why", "default/"+p.Name, "-c", s.dir+"/server.yaml").CombinedOutput()
		text := string(out)
		if !strings.Contains(text, "node agent default/agent is connected") ||
			strings.Contains(text, "the workload (pod default/"+served.Name) != (p == served) ||
			strings.Contains(text, serial) != (p == served) {
			s.Errorf("why %s:\n%s", p.Name, out)
		}
	}
}

func TestRefusalsAreCountedByPodAndReason(t *testing.T) {
	var l refusalLog
	refused := &sds.Refused{Reason: reasonUnknownPod, Err: errors.New("no such pod")}
	l.add(sds.Peer{PodUID: "a", PID: 7}, refused)
	for range 2 * maxRefusals {
		l.add(sds.Peer{PodUID: "noisy"}, refused)
	}
	l.add(sds.Peer{}, errors.New("no cgroup"))
	got := l.list("a")
	if len(got) != 2 || got[0].Reason != "not_attested" || got[0].Pod != "" || got[1].Detail != "pid 7: no such pod" {
		t.Errorf("pod a: %v", got)
	}
	for i := range 2 * maxRefusals {
		l.add(sds.Peer{PodUID: fmt.Sprint(i)}, refused)
	}
	if len(l.rows) != maxRefusals {
		t.Errorf("%d rows", len(l.rows))
	}
}
