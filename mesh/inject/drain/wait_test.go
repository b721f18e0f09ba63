package drain

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// lateEnvoy refuses connections until a time.
type lateEnvoy time.Time

func (l lateEnvoy) RoundTrip(*http.Request) (*http.Response, error) {
	if time.Now().Before(time.Time(l)) {
		return nil, errors.New("connection refused")
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(""))}, nil
}

func TestOnlyASlowStartIsExplained(t *testing.T) {
	for delay, warnings := range map[time.Duration]int{time.Second: 0, time.Hour: 1} {
		synctest.Test(t, func(t *testing.T) {
			var log strings.Builder
			start := time.Now()
			p := Proxy{
				Client: &http.Client{Transport: lateEnvoy(start.Add(delay))}, Logger: slog.New(slog.NewTextHandler(&log, nil)),
			}
			early, cancel := context.WithTimeout(t.Context(), delay/1000)
			defer cancel()
			if p.AwaitReady(early, "http://envoy") == nil {
				t.Error("the proxy counts as ready before it answers")
			}
			err := p.AwaitReady(t.Context(), "http://envoy")
			if late := time.Since(start) - delay; err != nil || late < 0 || late > slowInterval {
				t.Errorf("got %v, %s after Envoy was ready", err, late)
			}
			if strings.Count(log.String(), "chancery why") != warnings {
				t.Errorf("after %s, the log is %q", delay, log.String())
			}
		})
	}
}
