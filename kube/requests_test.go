package kube

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
)

// refusals are the ways in which an API server turns down a streaming list. Each reports whether it did.
var refusals = map[string]func(http.ResponseWriter, url.Values) bool{
	"feature off": func(w http.ResponseWriter, q url.Values) bool {
		if q.Has("sendInitialEvents") {
			w.WriteHeader(http.StatusUnprocessableEntity)
		}
		return q.Has("sendInitialEvents")
	},
	"older etcd": func(w http.ResponseWriter, q url.Values) bool {
		byDefault := q.Has("watch") && !q.Has("sendInitialEvents") && q.Get("resourceVersion") == ""
		if !byDefault && q.Get("sendInitialEvents") != "true" {
			return false
		}
		fmt.Fprintln(w, `{"type":"ERROR","object":{"kind":"Status","apiVersion":"v1","status":"Failure","code":500}}`)
		return true
	},
}

// runUntilEvent runs w against a server with three pages of one object each, until a change arrives by a watch.
func runUntilEvent(t *testing.T, w *Watch, refuse func(http.ResponseWriter, url.Values) bool, onPage func(int)) {
	s := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		out.Header().Set("Content-Type", "application/json")
		switch q := r.URL.Query(); {
		case refuse(out, q):
		case q.Has("watch"):
			fmt.Fprintln(out, `{"type":"ADDED","object":{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"x"}}}`)
			out.(http.Flusher).Flush()
			<-r.Context().Done()
		default:
			if q.Get("resourceVersion") != "" || q.Get("limit") == "" {
				t.Errorf("an API server would not page the list %s", r.URL)
			}
			page, _ := strconv.Atoi(q.Get("continue"))
			onPage(page)
			fmt.Fprintf(out, `{"kind":"ConfigMapList","apiVersion":"v1","metadata":{"resourceVersion":"7","continue":%q},
				"items":[{"metadata":{"name":"%d"}}]}`, []string{"1", "2", ""}[page], page)
		}
	}))
	defer s.Close()
	client, err := Group(&rest.Config{Host: s.URL}, s.Client(), scheme.Scheme, corev1.SchemeGroupVersion)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	w.Client = client
	w.Scheme = scheme.Scheme
	w.Resource = "configmaps"
	w.Logger = slog.New(slog.DiscardHandler)
	w.Hint = func(err error) error {
		t.Errorf("reported as a failure: %v", err)
		cancel()
		return err
	}
	w.Put = func(runtime.Object) {
		if lag, listed := w.Lag(time.Now()); lag != 0 || !listed || w.Err() != nil {
			t.Errorf("lag %v, listed %t, error %v", lag, listed, w.Err())
		}
		cancel()
	}
	w.Run(ctx)
}

func TestListIsTrimmedPageByPage(t *testing.T) {
	for name, refuse := range refusals {
		t.Run(name, func(t *testing.T) {
			var trimmed atomic.Int32
			listed := 0
			runUntilEvent(t, &Watch{
				Object: &corev1.ConfigMap{}, List: func() runtime.Object { return &corev1.ConfigMapList{} },
				Trim:    func(o runtime.Object) runtime.Object { trimmed.Add(1); return o },
				Replace: func(all []runtime.Object) { listed = len(all) },
			}, refuse, func(page int) {
				if n := int(trimmed.Load()); n != page {
					t.Errorf("%d objects were trimmed before page %d", n, page)
				}
			})
			if listed != 3 {
				t.Errorf("%d objects were listed, want 3", listed)
			}
		})
	}
}

func TestWatchWithoutList(t *testing.T) {
	for name, refuse := range refusals {
		t.Run(name, func(t *testing.T) {
			opened := 0
			runUntilEvent(t, &Watch{Replace: func([]runtime.Object) { opened++ }}, refuse, func(int) { t.Error("it listed") })
			if opened != 1 {
				t.Errorf("the watch opened %d times, want 1", opened)
			}
		})
	}
}
