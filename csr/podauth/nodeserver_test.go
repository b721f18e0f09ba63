package podauth

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
)

// nodeServer is the part of apiServer that serves Nodes. It fails and lags independently of the pods.
type nodeServer struct {
	mu      sync.Mutex // guards the rest
	all     map[string]corev1.Node
	watches []chan metav1.WatchEvent
	created int  // makes UIDs
	status  int  // of every response, if it is not 0
	stale   bool // a watch cannot resume, because it has missed changes
}

func nodeEvent(kind string, node corev1.Node) metav1.WatchEvent {
	node.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Node"}
	node.ResourceVersion = "1"
	raw, _ := json.Marshal(node)
	return metav1.WatchEvent{Type: kind, Object: runtime.RawExtension{Raw: raw}}
}

func (s *nodeServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	events := s.open(w, r)
	for events != nil {
		select {
		case e, ok := <-events:
			if !ok || json.NewEncoder(w).Encode(e) != nil {
				return
			}
		case <-r.Context().Done():
			s.mu.Lock()
			defer s.mu.Unlock()
			s.watches = slices.DeleteFunc(s.watches, func(c chan metav1.WatchEvent) bool { return c == events })
			return
		}
	}
}

// open answers a request, and returns the events of a watch.
func (s *nodeServer) open(w http.ResponseWriter, r *http.Request) chan metav1.WatchEvent {
	s.mu.Lock()
	defer s.mu.Unlock()
	initial := r.URL.Query().Get("sendInitialEvents") == "true"
	switch {
	case s.status != 0:
		w.WriteHeader(s.status)
		return nil
	case !r.URL.Query().Has("watch"):
		s.stale = false
		json.NewEncoder(w).Encode(corev1.NodeList{
			TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "NodeList"},
			ListMeta: metav1.ListMeta{ResourceVersion: "1"}, Items: slices.Collect(maps.Values(s.all)),
		})
		return nil
	case s.stale && !initial:
		w.WriteHeader(http.StatusGone)
		return nil
	}
	events := make(chan metav1.WatchEvent, 100)
	if initial {
		s.stale = false
		for _, node := range s.all {
			events <- nodeEvent("ADDED", node)
		}
		end := metav1.ObjectMeta{Annotations: map[string]string{metav1.InitialEventsAnnotationKey: "true"}}
		events <- nodeEvent("BOOKMARK", corev1.Node{ObjectMeta: end})
	}
	s.watches = append(s.watches, events)
	w.WriteHeader(http.StatusOK)
	return events
}

// put stores a Node. It has no Ready condition if ready is empty.
func (s *nodeServer) put(name string, ready corev1.ConditionStatus, taints ...string) {
	node := corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeDiskPressure, Status: corev1.ConditionTrue}}
	if ready != "" {
		node.Status.Conditions = append(node.Status.Conditions,
			corev1.NodeCondition{Type: corev1.NodeReady, Status: ready})
	}
	for _, key := range taints {
		node.Spec.Taints = append(node.Spec.Taints, corev1.Taint{Key: key, Effect: corev1.TaintEffectNoSchedule})
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all = map[string]corev1.Node{}
	}
	s.created++
	node.UID = cmp.Or(s.all[name].UID, types.UID(fmt.Sprint("node-uid-", s.created)))
	s.all[name] = node
	for _, w := range s.watches {
		w <- nodeEvent("MODIFIED", node)
	}
}

func (s *nodeServer) remove(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.watches {
		w <- nodeEvent("DELETED", s.all[name])
	}
	delete(s.all, name)
}

// fail ends all watches, and answers with a status until it is called with 0.
func (s *nodeServer) fail(status int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.status = status
	s.stale = true
	for _, w := range s.watches {
		close(w)
	}
	s.watches = nil
}
