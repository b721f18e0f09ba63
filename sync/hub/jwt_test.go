package hub

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

func TestJWTBundlesGoToTheAgentsThatNeedThem(t *testing.T) {
	h := New(Config{})
	type agent struct {
		Subscriber
		woken bool
	}
	connect := func(have uint64) *agent {
		a := new(agent)
		a.Subscriber = h.JWT.open(&stream{timer: time.NewTimer(time.Hour)}, func() { a.woken = true })
		a.Subscribe(&chanceryv1.SyncRequest{JwtVersion: have})
		return a
	}
	publish := func(version, since uint64, empty bool) {
		if err := h.JWT.PublishJWT(JWTUpdate{
			&chanceryv1.SignedJWTBundles{Bundles: []byte{byte(version)}}, version, since, empty,
		}); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(when string, a *agent, want byte) {
		t.Helper()
		var u chanceryv1.SyncUpdate
		if err := proto.Unmarshal(a.Parts().Materialize(), &u); err != nil {
			t.Fatal(err)
		}
		if got := append(u.GetJwt().GetBundles(), 0)[0]; got != want || a.woken != (want != 0) {
			t.Errorf("%s: sent version %d, woken %t; want %d", when, got, a.woken, want)
		}
		a.woken = false
	}
	behind := func(when string, version uint64, want int) {
		t.Helper()
		if n := h.JWT.JWTBehind(version); n != want {
			t.Errorf("%s: %d agents are behind; want %d", when, n, want)
		}
	}

	fresh := connect(0)
	publish(1, 1, true)
	expect("without keys", fresh, 0)
	behind("without keys", 1, 0)
	publish(2, 2, false)
	expect("the first key", fresh, 2)
	behind("before the acknowledgment", 2, 1)
	fresh.Subscribe(&chanceryv1.SyncRequest{JwtVersion: 2})
	behind("after it", 2, 0)
	publish(3, 2, false)
	expect("the same keys", fresh, 0)

	ahead := connect(4)
	expect("a new stream", ahead, 3)
	publish(5, 2, false)
	expect("an agent with a version that this server skipped", ahead, 5)
	expect("the same keys again", fresh, 0)

	publish(6, 6, true)
	expect("the last key is removed", fresh, 6)
	expect("an agent that was away meanwhile", connect(2), 6)
	behind("three agents have keys", 6, 3)
	ahead.Close()
	ahead.Subscribe(&chanceryv1.SyncRequest{})
	behind("one has left", 6, 2)
}
