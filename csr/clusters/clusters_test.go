package clusters

import (
	"bytes"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/csr/podauth"
)

// TestWhatTheConfigSaysOfTokens checks that tokenReview, maxRenewalAge and maxOutage are parsed per cluster, and that
// token review is off by default.
func TestWhatTheConfigSaysOfTokens(t *testing.T) {
	all, err := Parse([]Config{
		{Name: "a", TokenReview: "fallback", MaxRenewalAge: "2h"}, {Name: "b", TokenReview: "always"},
		{Name: "c", MaxOutage: "3d"},
	})
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(all.reviews, []podauth.Mode{podauth.Fallback, podauth.Always, podauth.Never}) {
		t.Errorf("reviews: %v", all.reviews)
	}
	if !slices.Equal(all.renewalAges, []time.Duration{2 * time.Hour, 0, 0}) { // 0 selects package csr's default of 24h
		t.Errorf("renewal ages: %v", all.renewalAges)
	}
	if !slices.Equal(all.outages, []time.Duration{0, 0, 72 * time.Hour}) {
		t.Errorf("outages: %v", all.outages)
	}
	for _, bad := range []string{"0s", "59s", "-1h", "long"} {
		_, err := Parse([]Config{{Name: "a", MaxOutage: bad}})
		if err == nil || !strings.Contains(err.Error(), "clusters[0].maxOutage") {
			t.Errorf("maxOutage %s: %v", bad, err)
		}
	}
}

// TestLostClusterDoesNotStopTheServer checks that a cluster blocks the server's readiness only until it has been ready
// once. Its later loss and recovery are each logged once.
func TestLostClusterDoesNotStopTheServer(t *testing.T) {
	var state error
	var log bytes.Buffer
	logger := slog.New(slog.NewTextHandler(&log, nil))
	c := &Cluster{Name: "east", Ready: func() error { return state }}

	state = errors.New("pods: not listed yet")
	c.LogHealth(logger)
	if c.Blocks() == nil || log.Len() > 0 {
		t.Error("a cluster that was never ready counts as ready, or as lost:", log.String())
	}
	state = nil
	c.LogHealth(logger)
	if err := c.Blocks(); err != nil {
		t.Error(err)
	}
	state = errors.New("pods: the watch is broken")
	for range 3 {
		c.LogHealth(logger)
	}
	if err := c.Blocks(); err != nil {
		t.Errorf("a cluster that is lost stops the server: %v", err)
	}
	if n := strings.Count(log.String(), "level=WARN"); n != 1 || !strings.Contains(log.String(), "cluster=east") || !strings.Contains(log.String(), "the watch is broken") {
		t.Errorf("a lost cluster is logged %d times: %s", n, log.String())
	}
	state = nil
	c.LogHealth(logger)
	c.LogHealth(logger)
	if n := strings.Count(log.String(), "cluster recovered"); n != 1 {
		t.Errorf("its return is logged %d times", n)
	}
}

func TestServerStartsWithoutALostCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lost := errors.New("connection refused")
		var needed error
		eastState := lost
		all := []*Cluster{
			{Name: "east", Ready: func() error { return eastState }, opened: time.Now()},
			{Name: "west", Ready: func() error { return lost }, opened: time.Now()},
		}
		blocked := func() bool { return Blocking(all, func(string) error { return needed }) != nil }
		if time.Sleep(StartupWait); !blocked() {
			t.Error("the server is ready without any cluster")
		}
		if eastState = nil; blocked() {
			t.Error("west keeps the server from serving east")
		}
		if needed = errors.New("east inherits from it"); !blocked() {
			t.Error("the server is ready although it cannot give east its policies")
		}
		needed = nil
		all[1].opened = time.Now()
		if !blocked() {
			t.Error("a starting server does not wait for west")
		}
	})
}
