package client

import (
	"context"
	"crypto/x509"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/test/synchandler"
)

type (
	idlePool    struct{ synchandler.Idle }
	idleNode    struct{ idlePool }
	idleMachine struct{ idlePool }
	idleRenamer struct{ synchandler.Idle }
)

func (idlePool) SetTrustError(error)                                                   {}
func (idleNode) SetPods(context.Context, *chanceryv1.NodePods)                         {}
func (idleNode) Disconnected()                                                         {}
func (idleNode) Reconnect() <-chan struct{}                                            { return nil }
func (idleMachine) SetRegistrations(context.Context, *chanceryv1.MachineRegistrations) {}
func (idleMachine) Refused(*Refused)                                                   {}
func (idleMachine) Overruled()                                                         {}
func (idleRenamer) Rename(*x509.Certificate)                                           {}

// The numbers are literal, because servers of other releases read them.
func TestARequestAnnouncesWhatTheAgentUses(t *testing.T) {
	for name, c := range map[string]struct {
		handler       Handler
		reads         uint32
		node, machine bool
	}{
		"a sidecar":       {handler: synchandler.Idle{}},
		"a node agent":    {handler: idleNode{}, node: true},
		"a machine agent": {handler: idleMachine{}, machine: true},
		"pod names":       {handler: idleRenamer{}, reads: 256},
	} {
		w := New(Config{}).newStream(t.Context(), c.handler)
		w.stream = new(sendCounter)
		_, err := w.sendRequest()
		w.unwatch()
		if w.sent.GetRelease() == "" || w.sent.GetProtocol() != syncwire.Protocol {
			t.Errorf("%s: it names no release or no protocol, and would be refused", name)
		}
		if r := w.sent; err != nil || r.GetReads() != c.reads || r.GetNode() != c.node || r.GetMachine() != c.machine {
			t.Errorf("%s: sent %v, error %v; want reads %d, node %t, machine %t",
				name, r, err, c.reads, c.node, c.machine)
		}
	}
}

// A server closes the stream of an agent whose answers exceed its limits.
func TestAnswersStayWithinTheLimits(t *testing.T) {
	r := &queriesResource{report: func(podUID string) []byte {
		if podUID == "large" {
			return make([]byte, 128<<10+1)
		}
		return []byte(podUID)
	}}
	r.Receive(&chanceryv1.SyncUpdate{Queries: []*chanceryv1.AgentQuery{{Id: 1, PodUid: "a"}, {Id: 2, PodUid: "large"}}})
	r.Receive(&chanceryv1.SyncUpdate{Queries: []*chanceryv1.AgentQuery{{Id: 3}, {Id: 4}, {Id: 5}}})
	first := new(chanceryv1.SyncRequest)
	second := new(chanceryv1.SyncRequest)
	r.Subscribe(first)
	r.Subscribe(second)
	all := first.GetAnswers()
	if len(all) != 4 || string(all[0].GetReport()) != "a" || len(all[1].GetReport()) != 0 || all[3].GetId() != 4 {
		t.Errorf("%d answers; want those to the first four queries, without the large report", len(all))
	}
	if n := len(second.GetAnswers()); n != 0 {
		t.Errorf("%d answers were repeated", n)
	}
}
