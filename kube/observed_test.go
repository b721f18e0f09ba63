package kube

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

// skewedServer responds after a delay, with a clock that is behind.
type skewedServer struct{ behind, delay time.Duration }

func (s skewedServer) RoundTrip(*http.Request) (*http.Response, error) {
	date := time.Now().Add(-s.behind).UTC().Format(http.TimeFormat)
	time.Sleep(s.delay)
	return &http.Response{Header: http.Header{"Date": {date}}}, nil
}

func TestClockOffsets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for host, s := range map[string]skewedServer{
			"same.test": {}, "behind.test": {time.Minute, maxRoundTrip}, "ahead.test": {-7300 * time.Millisecond, 0},
			"slow.test": {0, 20 * time.Second},
		} {
			if _, err := (clockReader{s}).RoundTrip(httptest.NewRequest("GET", "https://"+host, nil)); err != nil {
				t.Fatal(err)
			}
			got, ok := ClockOffsets()[host]
			if ok != (s.delay <= maxRoundTrip) || (ok && (got-s.behind).Abs() > 1500*time.Millisecond) {
				t.Errorf("%s: offset %v, measured %t", host, got, ok)
			}
		}
		time.Sleep(offsetLifetime)
		if got, ok := ClockOffsets()["same.test"]; ok {
			t.Errorf("a stale offset is reported: %v", got)
		}
	})
}
