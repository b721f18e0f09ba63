package health

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// start runs a gauge, and returns a function that scrapes it and compares the series.
func start(t *testing.T, check FindingsFunc) (expect func(want string)) {
	g := NewGauge(check, slog.New(slog.DiscardHandler))
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(g)
	go g.Run(t.Context())
	return func(want string) {
		t.Helper()
		began := time.Now()
		families, err := registry.Gather()
		if err != nil || time.Since(began) > maxWait {
			t.Fatalf("the scrape took %s: %v", time.Since(began), err)
		}
		var got []string
		for _, m := range families[0].GetMetric() {
			labels := m.GetLabel()
			got = append(got, fmt.Sprint(labels[0].GetValue(), "/", labels[1].GetValue(), "=", m.GetGauge().GetValue()))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("got %q, want %s", got, want)
		}
	}
}

func TestFindingsAreCountedByCodeAndSeverity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := []Finding{
			Found("disk.low", Warning, "a", "is low"),
			Found("disk.low", Warning, "b", "is low"),
			Found("disk.low", Critical, "c", "is full"),
			Found("future.code", Critical, "a part", "fails"),
		}
		expect := start(t, func(context.Context) ([]Finding, error) { return all, nil })
		expect("disk.low/critical=1 disk.low/warning=2 future.code/critical=1 unchecked/warning=0")
		all = nil
		time.Sleep(minPause)
		expect("unchecked/warning=0")
	})
}

func TestOnlyScrapesCauseChecksAndNotEachOne(t *testing.T) {
	for took, want := range map[time.Duration]int32{0: 24, 200 * time.Millisecond: 6} {
		synctest.Test(t, func(t *testing.T) {
			var checks atomic.Int32
			expect := start(t, func(context.Context) ([]Finding, error) {
				checks.Add(1)
				time.Sleep(took)
				return nil, nil
			})
			time.Sleep(time.Hour)
			for range 120 {
				expect("unchecked/warning=0")
				time.Sleep(time.Second)
			}
			if checks.Load() != want {
				t.Errorf("%d checks of %s, want %d", checks.Load(), took, want)
			}
		})
	}
}

func TestACheckThatDoesNotSucceedNeverLooksHealthy(t *testing.T) {
	for name, spoil := range map[string]func(release <-chan struct{}) error{
		"error": func(<-chan struct{}) error { return errors.New("no state") },
		"panic": func(<-chan struct{}) error { panic("a bug") },
		"hang":  func(release <-chan struct{}) error { <-release; return nil },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var broken atomic.Bool
				release := make(chan struct{}, 1)
				expect := start(t, func(context.Context) (_ []Finding, err error) {
					if broken.Load() {
						err = spoil(release)
					}
					return []Finding{Found("key.slow", Warning, "key", "is slow")}, err
				})
				for _, earlier := range []string{"", "key.slow/warning=1 "} {
					broken.Store(true)
					time.Sleep(maxAge + time.Second)
					expect(earlier + "unchecked/warning=1")
					broken.Store(false)
					if name == "hang" {
						release <- struct{}{}
					}
					time.Sleep(2 * maxPause)
					expect("key.slow/warning=1 unchecked/warning=0")
				}
			})
		})
	}
}
