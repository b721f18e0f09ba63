package sds

import (
	"context"
	"fmt"
	"testing"

	"github.com/chancery-project/chancery/sds/socket"
)

type anyServices struct{}

func (anyServices) Subscribe(string) error { return nil }
func (anyServices) Unsubscribe(string)     {}

func TestAPodCannotTakeAllSubscriptions(t *testing.T) {
	s, err := NewServer(Config{Services: anyServices{}, Attest: func(context.Context, socket.Peer) (Source, error) { return nil, nil }})
	if err != nil {
		t.Fatal(err)
	}
	name := func(i int) string { return fmt.Sprint("service:shop/s", i) }
	greedy := s.Streams.shared.newSubscription(APIDelta, socket.Peer{PodUID: "a"}, nil)
	for i := range maxPodServices + 1 {
		if held := greedy.Add(name(i)).held; held != (i < maxPodServices) {
			t.Fatalf("name %d: held is %t", i, held)
		}
	}
	same := s.Streams.shared.newSubscription(APIDelta, socket.Peer{PodUID: "a"}, nil)
	other := s.Streams.shared.newSubscription(APIDelta, socket.Peer{PodUID: "b"}, nil)
	if !same.Add(name(0)).held || !other.Add(name(-1)).held {
		t.Error("a name that the pod already has, or one of another pod, was refused")
	}
	for _, sub := range []*subscription{greedy, same, other} {
		sub.Clear()
	}
	if len(s.Streams.shared.watches.shares.streams) != 0 || greedy.Bytes() != 0 {
		t.Errorf("left over: %v, %d bytes", s.Streams.shared.watches.shares.streams, greedy.Bytes())
	}
}
