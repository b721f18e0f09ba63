package main

import (
	"os"
	"time"

	"github.com/chancery-project/chancery/internal/clock/clocktest"
)

// The tests add this file to their build of cmd/chancery, so that it can run at a fixture's time.
func init() {
	offset, err := time.ParseDuration(os.Getenv("COMPAT_CLOCK_OFFSET"))
	if err == nil {
		err = clocktest.SetProcess(offset)
	}
	if err != nil {
		panic(err)
	}
}
