package server

import (
	"runtime/debug"
	"testing"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // saves processor time; GOGC would also reach the programs that tests start
	m.Run()
}
