package meshagent

import (
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/mesh"
)

// This file keeps the agent's subscription to the mesh in step with the topics that its proxies use. An interest is a
// request to add and remove topics, and only one is unanswered at a time. An interest that restarts the subscription
// offers the digests of the resources that the agent has, so that the server need not send those again.

// meshSession is the state of the subscription on one Sync stream.
type meshSession struct {
	asked   *chanceryv1.MeshInterest // the interest that the server has not answered yet, or nil
	offered []string                 // the keys of the resources whose digests are in asked.Held, in that order
	// whole is set once the server sends everything, because there are too many topics.
	whole bool
	// lost is set while the subscription has to restart. Updates are dropped until the server has answered the restart.
	lost bool
	// changed is closed when the topics may differ from the answered ones. If it is nil, they must be compared now.
	changed <-chan struct{}
}

// FirstInterest returns the interest that restarts the subscription on a new stream.
func (t *meshTable) FirstInterest() *chanceryv1.MeshInterest {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.session = meshSession{lost: true}
	t.begin(false)
	return t.ask()
}

// NextInterest returns the interest that is due. If none is, it returns nil and a channel, possibly nil, that is closed
// when the topics change.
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

// ask returns the interest that brings the subscription up to date, or nil if nothing has changed.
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

// applyAnswer adds the effects of a server's answer to the pending update. After a restart, bit i of kept is set if the
// resource offered[i] is still current, and so stays.
//
// Each answered topic gets a mark, which is an empty resource under the topic's key. The marks change together with the
// resources, so that a reader of the table can tell an unknown address from one that is not answered yet.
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
