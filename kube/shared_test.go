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

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"
)

// namespaceServer lists the namespace "first". Each watch adds "second", and lasts ten seconds.
type namespaceServer struct{ status, watches atomic.Int32 }

func (s *namespaceServer) RoundTrip(q *http.Request) (*http.Response, error) {
	resp := &http.Response{
		StatusCode: int(s.status.Load()), Header: http.Header{"Content-Type": {"application/json"}}, Body: http.NoBody,
	}
	const namespace = `{"kind":"Namespace","apiVersion":"v1","metadata":{"name":%q,"resourceVersion":"7"}}`
	switch query := q.URL.Query(); {
	case resp.StatusCode != http.StatusOK:
	case query.Get("sendInitialEvents") == "true":
		resp.StatusCode = http.StatusBadRequest
	case query.Get("watch") != "":
		r, w := io.Pipe()
		resp.Body = r
		s.watches.Add(1)
		go func() {
			fmt.Fprintf(w, `{"type":"ADDED","object":`+namespace+"}\n", "second")
			select {
			case <-q.Context().Done():
			case <-time.After(10 * time.Second):
			}
			s.watches.Add(-1)
			w.Close()
		}()
	default:
		resp.Body = io.NopCloser(strings.NewReader(fmt.Sprintf(
			`{"kind":"NamespaceList","apiVersion":"v1","metadata":{"resourceVersion":"7"},"items":[`+namespace+`]}`, "first")))
	}
	return resp, nil
}

func TestReadersShareAWatchAndKnowItsHealth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := new(namespaceServer)
		api, err := NewAPI(&rest.Config{Host: "http://api.test"}, &http.Client{Transport: server})
		if err != nil {
			t.Fatal(err)
		}
		var seen sync.Map
		watches := map[string]*Watch{}
		join := func(reader string) (leave func()) {
			put := func(name string) { seen.Store(name, reader) }
			w := api.Watch(Namespaces, Reader[string]{
				Parse: func(o runtime.Object) string { return reader + " " + o.(*corev1.Namespace).Name },
				Put:   put, Replace: func(all []string) { put(strings.Join(all, ",")) },
			}.Attach(&Watch{
				Logger: slog.New(slog.DiscardHandler), Hint: func(err error) error { return fmt.Errorf("%s: %w", reader, err) },
			}))
			watches[reader] = w
			ctx, cancel := context.WithCancel(t.Context())
			go w.Run(ctx)
			return func() { cancel(); delete(watches, reader) }
		}
		expect := func(step string, status, open int32) {
			server.status.Store(status)
			time.Sleep(5 * time.Minute)
			synctest.Wait()
			if n := server.watches.Load(); n != open {
				t.Errorf("%s: %d watches; want %d", step, n, open)
			}
			for reader, w := range watches {
				lag, _ := w.Lag(time.Now())
				healthy := lag == 0 && w.Err() == nil
				failing := lag > 4*time.Minute && strings.Contains(fmt.Sprint(w.Err()), reader+": ")
				if (status == 200 && !healthy) || (status != 200 && !failing) {
					t.Errorf("%s: %s lags by %s: %v", step, reader, lag, w.Err())
				}
				for _, name := range []string{"first", "second"} {
					if by, _ := seen.Load(reader + " " + name); status == 200 && by != reader {
						t.Errorf("%s: %s has not seen %s", step, reader, name)
					}
				}
			}
		}
		server.status.Store(200)
		a := join("a")
		b := join("b")
		expect("start", 200, 1)
		late := join("late")
		expect("a late reader", 200, 1)
		a()
		expect("the first reader has left", 200, 1)
		expect("outage", 500, 0)
		a = join("again")
		expect("a reader joins in the outage", 500, 0)
		expect("recovery", 200, 1)
		a()
		b()
		late()
		expect("all have left", 200, 0)
	})
}
