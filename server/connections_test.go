package server

import (
	"strings"
	"testing"
	"time"
)

func TestParse(t *testing.T) {
	for _, tc := range []struct {
		in    ConnectionsConfig
		want  ConnectionTimes
		error string
	}{
		{ConnectionsConfig{}, ConnectionTimes{}, ""},
		{ConnectionsConfig{"1m", "5m"}, ConnectionTimes{time.Minute, 5 * time.Minute}, ""},
		{ConnectionsConfig{MaxAge: "59s"}, ConnectionTimes{}, "connections.maxAge: 59s must be between 1m and 1d;"},
		{ConnectionsConfig{MaxAge: "25h"}, ConnectionTimes{}, "must be between"},
		{ConnectionsConfig{MaxAge: "long"}, ConnectionTimes{}, "connections.maxAge: \"long\" is not a duration"},
		{ConnectionsConfig{DrainDelay: "6m"}, ConnectionTimes{}, "connections.drainDelay: 6m must be at most 5m;"},
		{ConnectionsConfig{DrainDelay: "-1s"}, ConnectionTimes{}, "connections.drainDelay: -1s is negative"},
	} {
		got, err := ParseConnections(tc.in)
		if (err == nil) != (tc.error == "") || (err != nil && !strings.Contains(err.Error(), tc.error)) || (err == nil && got != tc.want) {
			t.Errorf("%+v: got %+v and %v, want %+v and %q", tc.in, got, err, tc.want, tc.error)
		}
	}
}
