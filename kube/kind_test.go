package kube

import (
	"context"
	"errors"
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
	"k8s.io/apimachinery/pkg/runtime/schema"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
)

// One of client-go's global error handlers compares the time with that of the process's start, and so would sleep for
// decades on the fake clock.
func init() { utilruntime.ErrorHandlers = nil }

// kindServer serves ConfigMaps in version v1 only, with a status that a test sets. Its watches last ten seconds.
type kindServer struct{ status atomic.Int32 }

func (s *kindServer) RoundTrip(q *http.Request) (*http.Response, error) {
	resp := &http.Response{
		StatusCode: int(s.status.Load()), Header: http.Header{"Content-Type": {"application/json"}}, Body: http.NoBody,
	}
	switch query := q.URL.Query(); {
	case resp.StatusCode != http.StatusOK:
	case !strings.HasPrefix(q.URL.Path, "/api/v1/"):
		resp.StatusCode = http.StatusNotFound
	case query.Get("sendInitialEvents") == "true":
		resp.StatusCode = http.StatusBadRequest
	case query.Get("watch") != "":
		r, w := io.Pipe()
		time.AfterFunc(10*time.Second, func() { w.Close() })
		resp.Body = r
	default:
		resp.Body = io.NopCloser(strings.NewReader(
			`{"kind":"ConfigMapList","apiVersion":"v1","metadata":{"resourceVersion":"7"},"items":[]}`))
	}
	return resp, nil
}

func TestKindWatchTellsAbsenceFromFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var absences, lists atomic.Int32
		var doubted atomic.Bool
		server := new(kindServer)
		k := &KindWatch{
			OnAbsent: func() { absences.Add(1) }, Logger: slog.New(slog.DiscardHandler),
			NotFound: func(context.Context, error) error {
				if doubted.Load() {
					return errors.New("still advertised")
				}
				return nil
			},
		}
		for _, version := range []string{"v2", "v1"} {
			client, err := Group(&rest.Config{Host: "http://api.test"}, &http.Client{Transport: server}, scheme.Scheme,
				schema.GroupVersion{Version: version})
			if err != nil {
				t.Fatal(err)
			}
			k.Versions = append(k.Versions, &Watch{
				Client: client, Scheme: scheme.Scheme, Resource: "configmaps", Object: &corev1.ConfigMap{},
				List:    func() runtime.Object { return &corev1.ConfigMapList{} },
				Replace: func([]runtime.Object) { lists.Add(1) }, Logger: k.Logger,
			})
		}
		server.status.Store(http.StatusForbidden)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { k.Run(ctx) })
		for _, step := range []struct {
			name                    string
			status                  int32
			doubted, absent, listed bool
			failingFor              time.Duration // at least
			absences                int32
		}{
			{name: "forbidden at the start", status: 403, failingFor: 4 * time.Minute},
			{name: "no CRD", status: 404, absent: true, absences: 1},
			{name: "the second version is served", status: 200, listed: true, absences: 1},
			{name: "outage", status: 500, failingFor: 4 * time.Minute, absences: 1},
			{name: "unconfirmed 404", status: 404, doubted: true, failingFor: 9 * time.Minute, absences: 1},
			{name: "recovery", status: 200, listed: true, absences: 1},
			{name: "CRD removed", status: 404, absent: true, absences: 2},
		} {
			lists.Store(0)
			doubted.Store(step.doubted)
			server.status.Store(step.status)
			time.Sleep(5 * time.Minute)
			synctest.Wait()
			since, err := k.Failing()
			if (err != nil) != (step.failingFor > 0) || (err != nil && time.Since(since) < step.failingFor) {
				t.Errorf("%s: failing for %s: %v", step.name, time.Since(since), err)
			}
			if k.Absent() != step.absent || absences.Load() != step.absences || (lists.Load() > 0) != step.listed {
				t.Errorf("%s: absent %t, %d times; %d lists", step.name, k.Absent(), absences.Load(), lists.Load())
			}
		}
		cancel()
		running.Wait()
		time.Sleep(time.Minute) // for the reflector's last backoff
	})
}
