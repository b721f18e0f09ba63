package agent

import (
	"errors"
	"fmt"
	"testing"

	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
)

func TestRefusalsAreCountedByPodAndReason(t *testing.T) {
	var l refusalLog
	refused := &sds.Refused{Reason: reasonUnknownPod, Err: errors.New("no such pod")}
	l.add(socket.Peer{PodUID: "a", PID: 7}, refused)
	for range 2 * maxRefusals {
		l.add(socket.Peer{PodUID: "noisy"}, refused)
	}
	l.add(socket.Peer{}, errors.New("no cgroup"))
	got := l.list("a")
	if len(got) != 2 || got[0].Reason != "not_attested" || got[0].Pod != "" || got[1].Detail != "pid 7: no such pod" {
		t.Errorf("pod a: %v", got)
	}
	for i := range 2 * maxRefusals {
		l.add(socket.Peer{PodUID: fmt.Sprint(i)}, refused)
	}
	if len(l.rows) != maxRefusals {
		t.Errorf("%d rows", len(l.rows))
	}
}
