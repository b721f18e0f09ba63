package jwtkeys

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/clock/clocktest"
)

func TestKeysFromTheFutureMoveOn(t *testing.T) {
	bubble(t, func(t *testing.T, f *fleet) {
		f.add("a", &Config{})
		f.after(0)
		ahead := clocktest.New(t)
		ahead.Set(365 * day)
		ahead.Do(func() { f.after(0) })
		f.expect("a year ahead", "retiring active")
		f.after(0)
		f.after(4 * time.Minute)
		f.expect("within the TTL of the correction", "retiring active")
		f.after(3 * time.Minute)
		f.expect("after the TTL", "active")
		f.after(day)
		f.expect("after a day", "retiring active")
	})
}
