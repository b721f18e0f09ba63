package kube

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/test/wait"
)

// TestConnectionsThatEndAtOnce checks that a watch reports an error while its connections are closed without a
// response, as by a load balancer whose API server is down, and that it recovers afterwards.
func TestConnectionsThatEndAtOnce(t *testing.T) {
	var away atomic.Bool
	away.Store(true)
	var versions []string
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		watching := q.URL.Query().Get("watch") != ""
		if watching && away.Load() {
			c, _, err := w.(http.Hijacker).Hijack()
			if err != nil {
				t.Error(err)
				return
			}
			c.Close()
			return
		}
		w.Header().Set("Content-Type", "application/json")
		if !watching {
			w.Write([]byte(`{"kind":"ConfigMapList","apiVersion":"v1","metadata":{"resourceVersion":"7"},"items":[]}`))
			return
		}
		if q.URL.Query().Get("allowWatchBookmarks") != "true" {
			t.Error("bookmarks are not asked for")
		}
		bookmark := `{"type":"BOOKMARK","object":{"kind":"ConfigMap","apiVersion":"v1","metadata":{"resourceVersion":"%s"%s}}}` + "\n"
		if q.URL.Query().Get("sendInitialEvents") == "true" { // a streaming list
			fmt.Fprintf(w, bookmark, "7", `,"annotations":{"k8s.io/initial-events-end":"true"}`)
		}
		fmt.Fprintf(w, bookmark, "9", "")
		w.(http.Flusher).Flush()
		<-q.Context().Done()
	}))
	defer s.Close()
	client, err := Group(&rest.Config{Host: s.URL}, s.Client(), scheme.Scheme, corev1.SchemeGroupVersion)
	if err != nil {
		t.Fatal(err)
	}
	marked := make(chan struct{})
	w := &Watch{
		Client: client, Scheme: scheme.Scheme, Resource: "configmaps", Object: &corev1.ConfigMap{}, List: func() runtime.Object { return &corev1.ConfigMapList{} },
		Put: func(runtime.Object) {}, Drop: func(runtime.Object) {}, Replace: func([]runtime.Object) {}, Logger: slog.New(slog.DiscardHandler),
		Version: func(version string, listed bool) { // never called concurrently
			if len(versions) == 0 && (version != "7" || !listed) {
				t.Errorf("first it is told that %s was read, listed %t", version, listed)
			}
			if versions = append(versions, version); version == "9" && !listed {
				close(marked)
			}
		},
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { defer close(ended); w.Run(ctx) }()
	defer func() { cancel(); <-ended }()
	until := func(what string, is func() bool) {
		t.Helper()
		for end := time.Now().Add(wait.Limit); !is(); time.Sleep(5 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("timed out: %s; it is %v", what, w.Err())
			}
		}
	}
	until("it fails", func() bool { return errors.Is(w.Err(), errNoAnswer) && strings.Contains(w.Err().Error(), "configmaps") })
	away.Store(false)
	until("it is followed", func() bool { return w.Err() == nil })
	select {
	case <-marked:
	case <-time.After(wait.Limit):
		t.Fatal("a bookmark is not told")
	}
}
