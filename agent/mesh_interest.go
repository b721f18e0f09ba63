package agent

import (
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/mesh"
)

// meshSession is the state of the subscription on one Sync stream.
type meshSession struct {
	asked   *chanceryv1.MeshInterest // is not answered yet
	offered []string                 // the keys of asked.Held
	// whole is set once the server sends everything, because there are too many topics.
	whole bool
	// lost is set while the subscription has to restart. Updates do not apply until that is answered.
	lost bool
	// changed is closed when the topics may differ from the answered ones. It is nil if they may already.
	changed <-chan struct{}
}

// FirstInterest implements client.Mesh.
func (t *meshTable) FirstInterest() *chanceryv1.MeshInterest {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.session = meshSession{lost: true}
	t.begin(false)
	return t.ask()
}

// NextInterest implements client.Mesh.
func (t *meshTable) NextInterest() (*chanceryv1.MeshInterest, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := &t.session
	if s.whole || s.asked != nil {
		return nil, nil
	}
	t.topics.expire(time.Now())
	if s.changed != nil && !s.lost {
		select {
		case <-s.changed:
		default:
			return nil, s.changed
		}
	}
	if in := t.ask(); in != nil {
		in.Alone = true
		return in, nil
	}
	return nil, s.changed
}

// ask returns the interest that brings the subscription up to date, or nil if it is.
func (t *meshTable) ask() *chanceryv1.MeshInterest {
	s := &t.session
	answered := t.answered
	if s.lost {
		answered = nil
	}
	t.serial++
	in := &chanceryv1.MeshInterest{Serial: t.serial, Restart: s.lost}
	in.Add, in.Remove, s.changed = t.topics.compare(answered)
	switch n := len(answered) + len(in.Add) - len(in.Remove); {
	case n > mesh.MaxTopics:
		t.logger.Warn("proxies use too many addresses to subscribe to each; receiving the whole mesh",
			"topics", n, "limit", mesh.MaxTopics)
		in = &chanceryv1.MeshInterest{Serial: t.serial, All: true}
	case s.lost:
		s.offered = nil
		for key, value := range t.values {
			if len(s.offered) < mesh.MaxHeld {
				digest := mesh.DigestOf(key, value)
				s.offered = append(s.offered, key)
				in.Held = append(in.Held, digest[:]...)
			}
		}
	case len(in.Add)+len(in.Remove) == 0:
		return nil
	}
	s.asked = in
	return in
}

// applyAnswer adds the effects of a server's answer to the pending update: the resources that stay, and the marks of
// the topics. The marks change together with the resources, so no reader takes a missing answer for an unknown address.
func (t *meshTable) applyAnswer(kept []byte) {
	s := &t.session
	mark := new(mesh.Resource)
	if s.asked.GetRestart() {
		t.reset = true
		t.answered = map[mesh.Topic]bool{}
		t.pending[mesh.PartialKey] = mark
		for i, key := range s.offered {
			if _, sent := t.pending[key]; !sent && i/8 < len(kept) && kept[i/8]&(1<<(i%8)) != 0 {
				t.pending[key], _ = t.table.Get(key)
				t.received[key] = t.values[key]
			}
		}
		s.lost = false
		s.offered = nil
	}
	for _, topic := range s.asked.GetAdd() {
		t.answered[mesh.Topic(topic)] = true
		t.pending[mesh.Topic(topic).Key()] = mark
	}
	for _, topic := range s.asked.GetRemove() {
		delete(t.answered, mesh.Topic(topic))
		t.pending[mesh.Topic(topic).Key()] = nil
	}
	s.asked = nil
}
