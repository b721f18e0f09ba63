//go:build !noclientset

package kubestore

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/clock/clocktest"
)

func TestTimeIsTheAPIServers(t *testing.T) {
	s := create(t, namespace(t, server(t)))
	wall := clocktest.New(t)
	wall.Set(time.Hour)
	var now time.Time
	var err error
	wall.Do(func() {
		if _, err = s.StatusRecords(t.Context()); err == nil {
			wall.Set(-time.Hour)
			now, err = s.Time(t.Context())
		}
	})
	if err != nil || time.Since(now).Abs() > clock.Tolerance {
		t.Errorf("the API server's time is %s, %v", now, err)
	}
}
