package client

import (
	"crypto/x509"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
)

// The numbers are literal, because servers of 0.8.0 read them.
func TestARequestAnnouncesWhatTheAgentUses(t *testing.T) {
	for name, c := range map[string]struct {
		config        SyncConfig
		reads         uint32
		node, machine bool
	}{
		"a sidecar":    {reads: 1567},
		"a node agent": {config: SyncConfig{Pods: func(*chanceryv1.NodePods) {}}, reads: 1567, node: true},
		"a machine agent": {
			config: SyncConfig{Registrations: func(*chanceryv1.MachineRegistrations) {}}, reads: 1567, machine: true,
		},
		"queries":   {config: SyncConfig{Report: func(string) []byte { return nil }}, reads: 1567},
		"pod names": {config: SyncConfig{Renew: func(*x509.Certificate) {}}, reads: 1567 + 256},
	} {
		c.config.Served = func() ([]*trust.Identity, <-chan struct{}) { return nil, nil }
		w := &syncStream{
			Client: New(Config{}), config: c.config, stream: new(sendCounter), state: new(chanceryv1.SyncRequest),
			types: resourceTypes(new(Config), &c.config), unwatch: func() {},
		}
		_, err := w.sendRequest()
		w.unwatch()
		if w.sent.GetRelease() == "" {
			t.Errorf("%s: it names no release, and would be refused", name)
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
	r.receive(&chanceryv1.SyncUpdate{Queries: []*chanceryv1.AgentQuery{{Id: 1, PodUid: "a"}, {Id: 2, PodUid: "large"}}})
	r.receive(&chanceryv1.SyncUpdate{Queries: []*chanceryv1.AgentQuery{{Id: 3}, {Id: 4}, {Id: 5}}})
	first := new(chanceryv1.SyncRequest)
	second := new(chanceryv1.SyncRequest)
	r.subscribe(first)
	r.subscribe(second)
	all := first.GetAnswers()
	if len(all) != 4 || string(all[0].GetReport()) != "a" || len(all[1].GetReport()) != 0 || all[3].GetId() != 4 {
		t.Errorf("%d answers; want those to the first four queries, without the large report", len(all))
	}
	if n := len(second.GetAnswers()); n != 0 {
		t.Errorf("%d answers were repeated", n)
	}
}
