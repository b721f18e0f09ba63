package kube

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
)

func TestWatchesOfOneClientGetLargeAndSmallEventsWhole(t *testing.T) {
	sizes := []int{0, 1000, 1 << 20, 1, largeEvent, 2 * largeEvent, largeEvent, largeEvent / 2, 2, 3 << 20}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		for _, size := range sizes {
			fmt.Fprintf(w, `{"type":"ADDED","object":{"kind":"ConfigMap","apiVersion":"v1","data":{"text":"%s"}}}`+"\n",
				strings.Repeat(r.URL.Query().Get("fill"), size))
		}
		io.WriteString(w, `{"type":"ADDED","object":{"kind":"Conf`) // a connection that breaks
	}))
	defer s.Close()
	client, err := Group(&rest.Config{Host: s.URL}, s.Client(), scheme.Scheme, corev1.SchemeGroupVersion)
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	for _, fill := range []string{"a", "}", "{"} {
		wg.Go(func() {
			w, err := client.Get().Resource("configmaps").Param("fill", fill).Watch(t.Context())
			if err != nil {
				t.Error(err)
				return
			}
			defer w.Stop()
			n := 0
			for e := range w.ResultChan() {
				o, ok := e.Object.(*corev1.ConfigMap)
				if !ok || e.Type != watch.Added || n == len(sizes) || o.Data["text"] != strings.Repeat(fill, sizes[n]) {
					t.Errorf("watch %q: event %d is wrong: %s of a %T", fill, n, e.Type, e.Object)
					return
				}
				n++
			}
			if n != len(sizes) {
				t.Errorf("watch %q: got %d of %d events", fill, n, len(sizes))
			}
		})
	}
	wg.Wait()
}

func TestAnOpenWatchKeepsNoCopyOfALargeEvent(t *testing.T) {
	const size = 16 << 20
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		for _, parts := range []int{size >> 10, 0, 0} {
			io.WriteString(w, `{"type":"ADDED","object":{"kind":"ConfigMap","apiVersion":"v1","data":{"text":"`)
			for range parts {
				io.WriteString(w, strings.Repeat("a", 1<<10))
			}
			io.WriteString(w, `"}}}`+"\n")
		}
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}))
	defer s.Close()
	client, err := Group(&rest.Config{Host: s.URL}, s.Client(), scheme.Scheme, corev1.SchemeGroupVersion)
	if err != nil {
		t.Fatal(err)
	}
	heap := func() int64 {
		runtime.GC()
		runtime.GC() // empties the pools
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := heap()
	w, err := client.Get().Resource("configmaps").Watch(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer w.Stop()
	for range 3 {
		if e := <-w.ResultChan(); e.Type != watch.Added {
			t.Fatalf("got %v", e)
		}
	}
	if kept := heap() - before; kept > size/2 {
		t.Errorf("the watch keeps %d bytes after an event of %d", kept, size)
	}
}
