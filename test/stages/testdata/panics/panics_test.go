package panics

import "testing"

func TestPanics(t *testing.T) {
	go panic("in a goroutine")
	<-t.Context().Done()
}
