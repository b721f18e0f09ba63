package kube

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
)

// crdServer serves the kind things0 once it is installed.
type crdServer struct {
	installed atomic.Bool
	requests  atomic.Int32
}

func (s *crdServer) RoundTrip(q *http.Request) (*http.Response, error) {
	s.requests.Add(1)
	bodies := map[string]string{"/apis": `{"kind":"APIGroupList"}`}
	if s.installed.Load() {
		bodies = map[string]string{
			"/apis":                   `{"kind":"APIGroupList","groups":[{"name":"a.test","versions":[{"groupVersion":"a.test/v1"}]}]}`,
			"/apis/a.test/v1":         `{"kind":"APIResourceList","resources":[{"name":"things0"}]}`,
			"/apis/a.test/v1/things0": `{}`,
		}
	}
	resp := &http.Response{
		StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {"application/json"}},
		Body: io.NopCloser(strings.NewReader(bodies[q.URL.Path])),
	}
	if bodies[q.URL.Path] == "" {
		resp.StatusCode = http.StatusNotFound
	}
	return resp, nil
}

func TestAbsentKindsShareTheirRequests(t *testing.T) {
	for offset := range 15 {
		synctest.Test(t, func(t *testing.T) {
			server := new(crdServer)
			api, err := NewAPI(&rest.Config{Host: "http://api.test"}, &http.Client{Transport: server})
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithCancel(t.Context())
			var running sync.WaitGroup
			kinds := make([]KindWatch, 5)
			for i := range kinds {
				k := &kinds[i]
				k.OnAbsent = func() {}
				k.WrapRun = func(ctx context.Context, _ *Watch) { <-ctx.Done() }
				k.Logger = slog.New(slog.DiscardHandler)
				api.WatchKind(JSONKind[metav1.PartialObjectMetadata]("a.test", "Thing", fmt.Sprint("things", i), "v2", "v1"),
					k, func() *Watch { return new(Watch) })
				running.Go(func() { k.Run(ctx) })
			}
			time.Sleep(time.Minute + time.Duration(offset)*time.Second)
			server.requests.Store(0)
			time.Sleep(10 * time.Minute)
			if n := server.requests.Load(); n > 51 {
				t.Errorf("%d requests in ten minutes", n)
			}
			server.installed.Store(true)
			time.Sleep(16 * time.Second)
			if kinds[0].Absent() || !kinds[1].Absent() {
				t.Errorf("after 16 s, absent: the new kind %t, another %t", kinds[0].Absent(), kinds[1].Absent())
			}
			cancel()
			running.Wait()
		})
	}
}
