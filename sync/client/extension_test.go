package client

import (
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/test/synchandler"
)

// amending is an extension that has one field which is sent once, and then one amendment.
type amending struct {
	ResourceDefaults
	amended   bool
	overruled int
}

func (*amending) Receive(*chanceryv1.SyncUpdate) {}
func (*amending) Sent(m *chanceryv1.SyncRequest) { m.MeshInterest = nil }
func (a *amending) Overruled()                   { a.overruled++ }

func (*amending) Subscribe(m *chanceryv1.SyncRequest) <-chan struct{} {
	if !m.Mesh {
		m.MeshInterest = new(chanceryv1.MeshInterest)
	}
	m.Mesh = true
	return nil
}

func (a *amending) Amendment(last *chanceryv1.SyncRequest) (*chanceryv1.SyncRequest, <-chan struct{}) {
	if last == nil || a.amended {
		return nil, nil
	}
	a.amended = true
	return new(chanceryv1.SyncRequest), make(chan struct{})
}

func TestAnExtensionSubscribesAndAmends(t *testing.T) {
	w := New(Config{Extensions: []Resource{new(amending)}}).newStream(t.Context(), synchandler.Idle{})
	stream := new(sendCounter)
	w.stream = stream
	for i, want := range []bool{true, false} {
		_, requestErr := w.sendRequest()
		w.unwatch()
		changed, err := w.sendAmendments()
		if requestErr != nil || err != nil || stream.sent != 2 || (changed != nil) != want {
			t.Errorf("round %d: %d messages, channel %v, errors %v and %v", i, stream.sent, changed, requestErr, err)
		}
	}
	if !w.sent.GetMesh() || w.sent.GetMeshInterest() != nil {
		t.Errorf("the last request is kept as %v", w.sent)
	}
}

func TestVersionsAreForgottenOnceForEachOverruledKey(t *testing.T) {
	x := new(amending)
	c := New(Config{Extensions: []Resource{x}})
	c.Witness.seeMark(&chanceryv1.DocumentMark{Version: 7})
	c.forgetOverruled(synchandler.Idle{})
	if x.overruled != 0 || c.Witness.highestMark() == nil {
		t.Error("versions were forgotten under the same key")
	}
	c.config.PinnedTrust.era = t.Context()
	c.forgetOverruled(synchandler.Idle{})
	c.forgetOverruled(synchandler.Idle{})
	if x.overruled != 1 || c.Witness.highestMark() != nil {
		t.Errorf("the extension was told %d times, and the mark is %v", x.overruled, c.Witness.highestMark())
	}
}
